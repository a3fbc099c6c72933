//! Switching maintenance is not a new version of a service.
//!
//! It is mostly switched around a release that went wrong. As an ordinary write, it would resume the
//! paused update, and a rollback would then undo the switch instead of the release. So the update
//! keeps its status, and the earlier specs stay where they are and get the switch too.

use std::sync::Arc;

use skep_api::{RouteSpec, Service, ServiceSpec};

use crate::query::depends_on;
use crate::state::{Change, Object, View};

/// The change to make in place of `changes`, if those only switch the maintenance of `stored`.
pub(crate) fn switch(view: &View, stored: &Service, changes: &[Change]) -> Option<Change> {
    let [Change::Update(Object::Service(next))] = changes else { return None };
    let switched = switched_routes(&stored.spec, &next.spec)?;
    // Such an update keeps its previous spec anyway, and its held tasks depend on their version.
    if depends_on::holds_update(view, stored) {
        return None;
    }
    let mut service =
        Service { spec: Arc::clone(&next.spec), spec_version: next.spec_version, ..stored.clone() };
    let history = service.history.iter_mut().map(|revision| &mut revision.spec);
    for spec in history.chain(&mut service.previous) {
        let label = spec.labels.get(RouteSpec::LABEL);
        if let Some(label) = label.and_then(|it| RouteSpec::label_with_maintenance(it, &switched)) {
            Arc::make_mut(spec).labels.insert(RouteSpec::LABEL.to_owned(), label);
        }
    }
    Some(Change::Update(Object::Service(service)))
}

/// The routes of `new` with another `maintenance`, if there are any and nothing else differs.
fn switched_routes(old: &ServiceSpec, new: &ServiceSpec) -> Option<Vec<RouteSpec>> {
    let before = old.labels.get(RouteSpec::LABEL)?;
    let after = new.labels.get(RouteSpec::LABEL).filter(|after| *after != before)?;
    let mut same = old.clone();
    same.labels.insert(RouteSpec::LABEL.to_owned(), after.clone());
    let mut routes = old.options().routes.clone();
    let wanted = new.options().routes.clone();
    let mut switched = Vec::new();
    for (route, model) in routes.iter_mut().zip(&wanted) {
        if route.maintenance != model.maintenance {
            route.maintenance.clone_from(&model.maintenance);
            switched.push(model.clone());
        }
    }
    (same == *new && routes == wanted && !switched.is_empty()).then_some(switched)
}

#[cfg(test)]
mod tests {
    use skep_api::UpdateState;

    use super::*;
    use crate::tests::{Cluster, cluster};

    const ON: &str = r#"update web label=skep.routes:{"host":"a.test","maintenance":true}"#;
    const OFF: &str = "update web label=skep.routes:a.test";

    /// The image and whether maintenance is on, after `script`.
    fn after(swarm: &mut Cluster, script: &[&str]) -> (String, bool) {
        swarm.run(&script.join("\n"));
        let view = swarm.view();
        let spec = &view.service_named("web").unwrap().spec;
        let is_on = spec.options().routes[0].maintenance.is_some();
        (spec.task.component.image.clone(), is_on)
    }

    fn deployed() -> Cluster {
        let mut swarm = cluster("node n1");
        swarm.run("svc web image=web:1 label=skep.routes:a.test");
        swarm
    }

    #[test]
    fn a_rollback_undoes_the_release_and_leaves_maintenance_as_it_is() {
        let update = "update web image=web:2";
        for (script, is_on) in [
            ([update, ON, ON, "rollback web"], true),
            ([update, ON, OFF, "rollback web"], false),
            ([ON, update, OFF, "rollback web"], false),
            ([ON, update, OFF, "rollback web 1"], false),
        ] {
            assert_eq!(after(&mut deployed(), &script), ("web:1".to_owned(), is_on), "{script:?}");
        }
        let with_more = format!("{ON} image=web:3");
        let script = [update, with_more.as_str(), "rollback web"];
        assert_eq!(after(&mut deployed(), &script), ("web:2".to_owned(), false));
    }

    #[test]
    fn a_paused_update_stays_paused() {
        let mut swarm = deployed();
        let mut web = swarm.view().service_named("web").unwrap().clone();
        web.update_status = Some(skep_api::UpdateStatus {
            state: UpdateState::Paused,
            started_at: skep_api::Time::ZERO,
            completed_at: None,
            message: String::new(),
            failed_migration: None,
            slots: 1,
        });
        swarm.apply(vec![Change::Update(Object::Service(web))]);
        for line in [ON, OFF] {
            swarm.run(line);
            let status = swarm.view().service_named("web").unwrap().update_status.clone();
            assert_eq!(status.map(|status| status.state), Some(UpdateState::Paused));
        }
    }
}
