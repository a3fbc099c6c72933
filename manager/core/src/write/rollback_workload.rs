//! Remembers what a service's previous image is, for an automatic rollback.
//!
//! A service stores the [`Workload`] of its current image only. A manual rollback inspects the
//! previous image again, but the reconcilers cannot.

use skep_api::{Id, Service, UpdateFailureAction, Workload};

use crate::query::depends_on;
use crate::state::{Change, KeptWorkload, Object, RollbackWorkload, View};

/// Adds a record for each update in `changes` that changes a workload and may roll back.
pub fn note_rollback_workloads(view: &View, changes: &mut Vec<Change>) {
    let records = changes.iter().filter_map(|change| {
        let Change::Update(Object::Service(next)) = change else { return None };
        let stored = view.service(next.id).filter(|stored| stored.workload != next.workload)?;
        let action = next.spec.update.as_ref().map(|update| update.failure_action);
        let may_roll_back = action == Some(UpdateFailureAction::Rollback)
            || view.service_settings(next).has_migrations();
        // Behind a held update, the previous spec is in effect. Without a record, it has the same workload.
        let earlier = stored.previous.as_ref().filter(|_| depends_on::holds_update(view, stored));
        let image = &earlier.unwrap_or(&stored.spec).task.component.image;
        let known = view.get::<RollbackWorkload>(&next.id.to_string());
        let is_recorded = earlier.and(known).is_some_and(|record| record.image == *image);
        let workload = stored.workload.as_ref().filter(|_| may_roll_back && !is_recorded)?;
        let record =
            RollbackWorkload { image: image.clone(), workload: KeptWorkload(workload.clone()) };
        Some(view.put_record(&next.id.to_string(), &stored.meta.stack, &record))
    });
    let records: Vec<_> = records.collect();
    changes.extend(records);
}

/// The recorded workload of the image that `service` has returned to, if there is one.
pub(crate) fn restored(view: &View, service: &Service) -> Option<Workload> {
    let record = view.get::<RollbackWorkload>(&service.id.to_string())?;
    (record.image == service.spec.task.component.image).then(|| record.workload.0.clone())
}

/// Removes the record of a service that is gone.
pub(crate) fn clean_up(view: &View, id: Id<Service>) -> Option<Change> {
    view.service(id).is_none().then(|| view.remove_record::<RollbackWorkload>(&id.to_string()))?
}

#[cfg(test)]
mod tests {
    use skep_api::{Need, WorkloadKind};

    use super::*;
    use crate::tests::{cluster, service_spec};
    use crate::{ServiceWrite, admit_update_service};

    #[test]
    fn an_automatic_rollback_restores_the_previous_images_workload() {
        let mut swarm = cluster("node n1\nsvc web\nrun");
        let workload = |kind, needs| Some(Workload { needs, ..Workload::new(kind, "") });
        let before = workload(WorkloadKind::Http, vec![Need::Sockets]);
        let web = Service {
            workload: before.clone(),
            ..swarm.view().service_named("web").unwrap().clone()
        };
        let id = web.id;
        swarm.apply(vec![Change::Update(Object::Service(web))]);

        let view = swarm.view();
        let spec = service_spec("web", &["image=web:2", "update.action=rollback"]);
        let version = view.service(id).unwrap().meta.version;
        let write = ServiceWrite::Spec(Box::new(spec));
        let mut changes = admit_update_service(&view, id, version, write).unwrap();
        let Change::Update(Object::Service(next)) = &mut changes[0] else { panic!("no update") };
        next.workload = workload(WorkloadKind::Command, Vec::new());
        note_rollback_workloads(&view, &mut changes);
        swarm.apply(changes);
        let stored =
            serde_json::to_string(swarm.view().get::<RollbackWorkload>(&id.to_string()).unwrap());
        let expected =
            r#"{"image":"web:1","is_http":true,"platform":"","needs":["wasi:sockets/"]}"#;
        assert_eq!(stored.unwrap(), expected);

        swarm.run("run\nstate web.1 failed\nrun");
        assert_eq!(swarm.view().service(id).unwrap().workload, before);
        swarm.run("rm web\nrun");
        assert_eq!(swarm.view().services_with::<RollbackWorkload>().count(), 0);
    }

    #[test]
    fn a_second_update_behind_a_migration_records_the_image_that_runs() {
        let mut swarm = cluster("node n1\nsvc job restart=none\nrun\nstate job.1 complete");
        swarm.run("svc web label=skep.depends_on:job:completed_successfully\nrun");
        swarm.run("update job image=job:2\nupdate web image=web:2\nrun");
        let web = |it: &View| it.service_named("web").unwrap().clone();
        let http = Workload::new(WorkloadKind::Http, "");
        let held = Service { workload: Some(http.clone()), ..web(&swarm.view()) };
        swarm.apply(vec![Change::Update(Object::Service(held))]);

        let next = Service { workload: None, ..web(&swarm.view()) };
        let mut changes = vec![Change::Update(Object::Service(next))];
        note_rollback_workloads(&swarm.view(), &mut changes);
        swarm.apply(changes);
        swarm.run("state job.1 failed\nrun");
        assert_eq!(web(&swarm.view()).workload, Some(http));
    }
}
