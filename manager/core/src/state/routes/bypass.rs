//! Warns when a service can be reached without the `basic_auth` or `allow_from` of one of its routes.
//!
//! | the service also has | a warning |
//! |---|---|
//! | a published port that the route may lead to | yes |
//! | an open route to the same paths, on another host or through `strip_prefix` | yes |
//! | an open route above or below it on its host | no: the longest prefix decides |

use std::collections::BTreeSet;

use skep_api::{Protocol, RouteSpec, ServiceSpec, Warnings};

use crate::state::warnings;

/// The protected routes that are examined. Each is compared with all routes of its service.
const EXAMINED_MAX: usize = 64;

/// Adds the first open route and the first port that lead around a protection. `routes` are those of `spec`.
pub(crate) fn find(spec: &ServiceSpec, routes: &[RouteSpec], found: &mut Warnings) {
    let (protected, open): (Vec<_>, Vec<_>) = routes.iter().partition(|route| route.is_protected());
    let places: BTreeSet<_> = protected.iter().map(|route| (&route.host, &route.path)).collect();
    let (mut by_route, mut by_port) = (None, None);
    for route in protected.iter().take(EXAMINED_MAX) {
        let may_share = |port: Option<u16>| port.zip(route.port).is_none_or(|(a, b)| a == b);
        let mut ports = spec.endpoint.ports.iter();
        let is_published =
            ports.any(|it| it.protocol == Protocol::Tcp && may_share(Some(it.target)));
        let reaches = |other: &&&RouteSpec| {
            let is_shielded = !route.strip_prefix
                && !other.strip_prefix
                && places.contains(&(&other.host, &route.path));
            let rest = served_prefix(route).strip_prefix(served_prefix(other));
            other.redirect_to.is_none()
                && !is_shielded
                && may_share(other.port)
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let other = by_route.is_none().then(|| open.iter().find(reaches)).flatten();
        by_route = by_route.or(other.map(|other| warnings::open_route(&spec.name, other, route)));
        by_port = by_port.or(is_published.then(|| warnings::open_port(&spec.name, route)));
    }
    found.dangers.extend(by_route);
    found.notes.extend(by_port);
}

/// The prefix of the paths that the service sees.
pub(crate) fn served_prefix(route: &RouteSpec) -> &str {
    if route.strip_prefix { "" } else { &route.path }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::service_spec;

    #[test]
    fn another_way_to_the_protected_paths_is_named() {
        for (settings, others, way) in [
            ("replicas=1", r#""a", "a/admin/open", "b/api""#, None),
            ("replicas=1", r#""b", {"host": "b/admin", "basic_auth": "s"}"#, None),
            ("replicas=1", r#"{"host": "b", "port": 81}"#, None),
            ("replicas=1", r#""b""#, Some("route b serves")),
            ("replicas=1", r#"{"host": "a/x", "strip_prefix": true}"#, Some("route a/x serves")),
            ("port=8080:80", r#""a""#, Some("a published port serves")),
        ] {
            let admin =
                r#"{"host": "a/admin", "port": 80, "basic_auth": "s", "redirect_from": "c"}"#;
            let routes = RouteSpec::parse_list(&format!("[{admin}, {others}]")).unwrap();
            let mut found = Warnings::default();
            find(&service_spec("web", &[settings]), &routes, &mut found);
            assert_eq!(
                found.dangers.is_empty(),
                !way.is_some_and(|it| it.starts_with("route")),
                "{others}"
            );
            let warning = found.into_notes().pop().map(String::from);
            assert_eq!(warning.is_some(), way.is_some(), "{others}");
            assert!(warning.unwrap_or_default().contains(way.unwrap_or_default()), "{others}");
        }
    }
}
