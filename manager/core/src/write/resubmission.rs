//! Remembers that the last update of a service left its spec unchanged.
//!
//! Swarm then overwrites the previous spec, and image watchers rely on that: they update a service
//! to its own tag, and compare the images of the two specs. Skep keeps the previous spec for
//! rollbacks, and only shows the current one in its place.

use skep_api::{Id, Service};

use crate::state::{Change, Object, Resubmission, View};

impl View {
    /// Whether the last update of `service` left its spec unchanged.
    pub fn is_resubmitted(&self, service: &Service) -> bool {
        let record = self.get::<Resubmission>(&service.id.to_string());
        record.is_some_and(|record| record.spec_version == service.spec_version.0)
    }

    /// The record to write with `changes`, an update of service `id`, if they keep its spec.
    pub fn resubmission(&self, id: Id<Service>, changes: &[Change]) -> Option<Change> {
        let stored = self.service(id)?;
        let written = changes.iter().find_map(|change| match change {
            Change::Update(Object::Service(next)) if next.id == id => Some(next),
            _ => None,
        });
        let next = written.unwrap_or(stored);
        if next.spec != stored.spec || self.is_resubmitted(next) {
            return None;
        }
        let record = Resubmission { spec_version: next.spec_version.0 };
        Some(self.put_record(&id.to_string(), &stored.meta.stack, &record))
    }
}

/// Removes the record of a service that is gone.
pub(crate) fn clean_up(view: &View, id: Id<Service>) -> Option<Change> {
    view.service(id).is_none().then(|| view.remove_record::<Resubmission>(&id.to_string()))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, cluster};
    use crate::{ServiceWrite, admit_update_service};

    fn web(swarm: &Cluster) -> Service {
        swarm.view().service_named("web").unwrap().clone()
    }

    fn poll(swarm: &Cluster) -> Vec<Change> {
        let (view, web) = (swarm.view(), web(swarm));
        let write = ServiceWrite::Spec(Box::new((*web.spec).clone()));
        let mut changes = admit_update_service(&view, web.id, web.meta.version, write).unwrap();
        changes.extend(view.resubmission(web.id, &changes));
        changes
    }

    #[test]
    fn an_unchanged_spec_is_recorded_once_and_keeps_the_rollback_target() {
        let mut swarm = cluster("node n1");
        for script in ["svc web image=web:1\nrun", "update web image=web:2\nrun\nwait 60\nrun"] {
            swarm.run(script);
            assert!(!swarm.view().is_resubmitted(&web(&swarm)), "{script}");
            swarm.apply(poll(&swarm));
            swarm.run("run");
            assert!(swarm.view().is_resubmitted(&web(&swarm)), "{script}");
            assert!(poll(&swarm).is_empty(), "{script}");
        }
        swarm.run("rollback web");
        assert_eq!(web(&swarm).spec.task.component.image, "web:1");
        assert!(!swarm.view().is_resubmitted(&web(&swarm)));
        swarm.run("rm web\nrun");
        assert_eq!(swarm.view().services_with::<Resubmission>().count(), 0);
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = serde_json::to_string(&Resubmission { spec_version: 9 }).unwrap();
        assert_eq!(
            stored,
            include_str!("../../../../tests/golden/level-7.resubmission.json").trim()
        );
    }
}
