//! The JSON of a service's routes.
//!
//! Skep 0.2.0 ignores the keys that it does not know, and would serve a route without its password.
//! If the route were left out, a shorter prefix would get its requests. So that release reads a closed
//! route in its place, and later ones read a second list.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Id, RouteSpec, Secret, Service, ServiceRoutes};

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedRoutes {
    service: Id<Service>,
    routes: Vec<RouteSpec>,
    /// Replaces `routes`, unless it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    with_options: Vec<RouteSpec>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    password_files: BTreeMap<String, Id<Secret>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
}

impl From<ServiceRoutes> for EncodedRoutes {
    fn from(item: ServiceRoutes) -> Self {
        let ServiceRoutes { service, routes, password_files, tenant } = item;
        if !routes.iter().any(RouteSpec::has_options) {
            return Self { service, routes, with_options: Vec::new(), password_files, tenant };
        }
        let released = |route: &RouteSpec| match route.needs_options() {
            true => route.closed(),
            false => route.without_options(),
        };
        let released = routes.iter().map(released).collect();
        Self { service, routes: released, with_options: routes, password_files, tenant }
    }
}

impl From<EncodedRoutes> for ServiceRoutes {
    fn from(encoded: EncodedRoutes) -> Self {
        let EncodedRoutes { service, routes, with_options, password_files, tenant } = encoded;
        let routes = if with_options.is_empty() { routes } else { with_options };
        Self { service, routes, password_files, tenant }
    }
}
