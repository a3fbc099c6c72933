//! HTTP routes: which ones may be written, and why one is failing.

mod admit;
mod status;
#[cfg(test)]
mod tests;

pub use self::admit::admit_routes;
pub use self::status::{RouteStatus, route_statuses, route_warnings};

use skep_api::RouteSpec;

/// Whether two services cannot both have these routes of one host.
fn conflict(route: &RouteSpec, other: &RouteSpec) -> bool {
    route.path == other.path && (route.weight.is_none() || other.weight.is_none())
}
