//! HTTP routes: which ones may be written, and what a rollback does to their protection.

mod admit;
pub(crate) mod maintenance;
pub(crate) mod passwords;
#[cfg(test)]
mod retention_tests;
pub(crate) mod rollback;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;

pub use self::admit::admit_routes;

use skep_api::RouteSpec;

use crate::state::routes::merge;

/// Whether two routes of one host share a path, so that a client whom one refuses could get the other.
pub(crate) fn protections_differ(route: &RouteSpec, other: &RouteSpec) -> bool {
    route.path == other.path
        && (route.allow_from != other.allow_from
            || route.basic_auth.is_some() != other.basic_auth.is_some())
}

/// Whether `route` drops the password of the web UI's form from the `stored` routes of its service,
/// and only such a password sets `other` apart. The form edits one service at a time, and no deploy
/// removes its password, so the services of a shared route must be able to drop it in turn.
pub(crate) fn drops_shared_login(
    stored: &[RouteSpec],
    route: &RouteSpec,
    other: &RouteSpec,
) -> bool {
    let has_login = |it: &RouteSpec| merge::key(it) == merge::key(route) && it.login().is_some();
    route.basic_auth.is_none()
        && route.allow_from == other.allow_from
        && has_login(other)
        && stored.iter().any(has_login)
}
