//! A restored route stays in maintenance, so that its data can be checked before visitors return.

use std::collections::BTreeSet;

use skep_api::{RouteSpec, ServiceSpec};

use crate::warnings;

/// Gives the routes of `services` the maintenance of the `present` ones. Returns lines for the plan.
pub(super) fn keep(present: &[RouteSpec], services: &mut [ServiceSpec]) -> BTreeSet<String> {
    let (mut lines, mut restored) = (BTreeSet::new(), Vec::new());
    for spec in services {
        let mut routes = spec.options().routes.clone();
        for route in &mut routes {
            if let Some(now) = serving(present, route).filter(|it| it.maintenance.is_some()) {
                route.maintenance.clone_from(&now.maintenance);
                lines.insert(format!("Keep route {route} in maintenance"));
            }
        }
        spec.set_maintenance(&routes);
        restored.extend(routes);
    }
    let is_closed = |all: &[RouteSpec], route: &RouteSpec| {
        serving(all, route).is_some_and(|it| it.maintenance.is_some())
    };
    for route in present.iter().filter(|it| is_closed(present, it) && !is_closed(&restored, it)) {
        lines.insert(warnings::ended_maintenance(route).into());
    }
    lines
}

/// The one of `all` that gets the requests of `route`. A shared route is open if any share is.
fn serving<'a>(all: &'a [RouteSpec], route: &RouteSpec) -> Option<&'a RouteSpec> {
    let covering = all.iter().filter(|it| it.covers(route));
    covering.max_by_key(|it| (it.host == route.host, it.path.len(), it.maintenance.is_none()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(routes: &str) -> ServiceSpec {
        let labels = [(RouteSpec::LABEL.to_owned(), routes.to_owned())].into();
        ServiceSpec { labels, ..ServiceSpec::default() }
    }

    #[test]
    fn a_restore_keeps_maintenance_or_names_its_end() {
        let now = r#"[{"host":"a","maintenance":true},{"host":"b"},
            {"host":"b","path":"/new","maintenance":true}]"#;
        let mut saved = [service(r#"[{"host":"a"},{"host":"a","path":"/old"},{"host":"b"}]"#)];
        let lines = keep(&service(now).options().routes, &mut saved);
        let routes = saved[0].options().routes.clone();
        let closed = Vec::from_iter(routes.iter().map(|it| it.maintenance.is_some()));
        assert_eq!((closed, lines.len()), (vec![true, true, false], 3));
        assert!(lines.last().unwrap().starts_with("warning: route b/new"), "{lines:?}");
    }
}
