//! Services (semantics part 1.4).

use std::sync::Arc;

use skep_api::{
    Error, ErrorKind, Id, IdGen, JobStatus, Mode, Result, Service, ServiceSpec, SpecVersion, Time,
    UpdateState, UpdateStatus,
};

use super::{Admitted, automation, migration, out_of_sequence, port, reference, spec};
use crate::query::owned_slot::release::lasting_status;
use crate::query::secrets::kept_secrets::{self, Return};
use crate::query::secrets::{current_version, version};
use crate::state::{Change, Key, Object, Rollout, View, not_found};
use crate::write::admit::rollout::{needs_stages, spec_to_restore};
use crate::write::decide::outdated_slots;
use crate::write::revise::revise;
use crate::write::routes::maintenance;
use crate::write::routes::rollback::with_edits;

/// Rejects a service that its component cannot support, once the component's kind is known.
pub fn admit_workload(service: &Service) -> Result<()> {
    let component = &service.spec.task.component;
    let (Some(check), Some(workload)) = (&component.healthcheck, &service.workload) else {
        return Ok(());
    };
    match check.resolve_for(Some(workload))? {
        Some(grant) => grant.probe.for_kind(workload.kind).map(drop),
        None => Ok(()),
    }
}

/// The requested change to a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceWrite {
    /// A new spec.
    Spec(Box<ServiceSpec>),
    /// The previous spec, which is swapped with the current one.
    Rollback,
    /// The spec with this version.
    RollbackTo(SpecVersion),
}

/// Admits a new service. References without ids are looked up by name.
pub fn admit_create_service(
    view: &View,
    mut spec: ServiceSpec,
    ids: &mut IdGen,
) -> Result<Admitted<Service>> {
    current_version::follow(view, &mut spec.task.component, |_, _| false);
    let admitted = draft_create(view, spec, ids)?;
    if let [Change::Create(Object::Service(service))] = admitted.changes.as_slice() {
        port::check_conflicts(view, service.id, &service.spec)?;
    }
    Ok(admitted)
}

/// Admits a service update. An unchanged spec produces no change, except that a job runs again.
///
/// `version` is any version read since the last spec write: the system also writes services (ports,
/// update status), which must not fail a user's update. `spec_version` is the version that the last
/// spec write replaced, so any later one is accepted.
pub fn admit_update_service(
    view: &View,
    id: Id<Service>,
    version: u64,
    write: ServiceWrite,
) -> Result<Vec<Change>> {
    let service = view.service(id).ok_or_else(|| not_found("service", &id.to_string()))?;
    if version <= service.spec_version.0 || version > service.meta.version {
        return Err(out_of_sequence());
    }
    let is_forward = matches!(write, ServiceWrite::Spec(_));
    let mut changes = match write {
        ServiceWrite::Spec(mut spec) => {
            // A service that was rolled back keeps the versions that it has.
            let has = |key, _: &str| {
                version::references(&service.spec.task.component).any(|held| held == key)
            };
            current_version::follow(view, &mut spec.task.component, has);
            let changes = draft_update(view, service, *spec)?;
            if let Some(switch) = maintenance::switch(view, service, &changes) {
                return Ok(vec![switch]);
            }
            if changes.is_empty() { rerun(service) } else { changes }
        }
        ServiceWrite::Rollback => {
            draft_rollback(view, service, previous(service)?, Return::Rollback)?
        }
        ServiceWrite::RollbackTo(version) => {
            draft_rollback(view, service, revision(service, version)?, Return::Rollback)?
        }
    };
    if let [Change::Update(Object::Service(next))] = changes.as_slice()
        && next.spec.endpoint != service.spec.endpoint
    {
        port::check_conflicts(view, id, &next.spec)?;
    }
    if is_forward {
        migration::add_runs(view, &[], &mut changes);
    }
    Ok(changes)
}

/// Admits a rollback to the last version of a service that was rolled out completely.
pub fn admit_abort_rollout(view: &View, id: Id<Service>) -> Result<Vec<Change>> {
    let service = view.service(id).ok_or_else(|| not_found("service", &id.to_string()))?;
    let name = &service.spec.name;
    let spec = &spec_to_restore(view, service).ok_or_else(|| {
        Error::new(ErrorKind::FailedPrecondition, format!("service {name} has no update to abort"))
            .hint(format!("undo a completed update with `skep service rollback {name}`"))
    })?;
    if spec.endpoint != service.spec.endpoint {
        port::check_conflicts(view, id, spec)?;
    }
    draft_rollback(view, service, spec, Return::Undo)
}

/// Admits a service's removal. The leader loop stops its tasks.
pub fn admit_remove_service(view: &View, id: Id<Service>) -> Result<Vec<Change>> {
    view.service(id).ok_or_else(|| not_found("service", &id.to_string()))?;
    Ok(vec![Change::Remove(Key::Service(id))])
}

/// All checks of a new service except other services' ports.
pub(super) fn draft_create(
    view: &View,
    mut spec: ServiceSpec,
    ids: &mut IdGen,
) -> Result<Admitted<Service>> {
    spec::check(&spec)?;
    reference::resolve(view, &mut spec)?;
    automation::check(view, &spec)?;
    if view.service_named(&spec.name).is_some() {
        let message =
            format!("name conflicts with an existing object: service {} already exists", spec.name);
        return Err(Error::new(ErrorKind::AlreadyExists, message).hint(format!(
            "choose another name, or update it: `skep service update {}`",
            spec.name
        )));
    }
    let id = ids.next();
    let service = Service::new(id, spec);
    Ok(Admitted { id, changes: vec![Change::Create(Object::Service(service))] })
}

/// All checks of an updated service except other services' ports. For an unchanged spec, see
/// [`resumed`].
pub(super) fn draft_update(
    view: &View,
    service: &Service,
    mut spec: ServiceSpec,
) -> Result<Vec<Change>> {
    super::command::expect_no_command(&service.spec)?;
    if spec.name != service.spec.name {
        let message = "renaming services is not supported";
        return Err(Error::new(ErrorKind::Unimplemented, message));
    }
    let kind = |mode: &Mode| std::mem::discriminant(mode);
    if kind(&spec.mode) != kind(&service.spec.mode) {
        let message = "service mode change is not allowed";
        return Err(Error::new(ErrorKind::Unimplemented, message)
            .hint("remove the service and create it again")
            .in_setting("deploy.mode"));
    }
    // A request without credentials must not remove those that nodes pull with.
    let component = &mut spec.task.component;
    if component.registry_auth.is_none() {
        component.registry_auth = view.stored_login(service, &component.image);
    }
    spec::check(&spec)?;
    reference::resolve(view, &mut spec)?;
    automation::check(view, &spec)?;
    if spec == *service.spec {
        return Ok(resumed(view, service).into_iter().collect());
    }
    let is_forced = spec.task.force_update > service.spec.task.force_update;
    let job = if spec.is_scheduled() && !is_forced { service.job } else { next_iteration(service) };
    let update_status = lasting_status(view, service, &spec);
    let next = Service { job, update_status, ..revise(view, service, Arc::new(spec)) };
    Ok(vec![Change::Update(Object::Service(next))])
}

/// The effect of writing an unchanged spec: a paused update resumes, and a finished one's status is
/// cleared (semantics part 4). An update in progress or with a failed stage is unaffected.
fn resumed(view: &View, service: &Service) -> Option<Change> {
    let has_failed = Rollout::staged(view, service).is_some_and(|record| record.halted.is_some());
    let status = service.update_status.as_ref().filter(|_| !has_failed)?;
    // For a service with migrations, a completed update shows that its spec got past them.
    let is_over = status.state.is_over();
    let update_status = (is_over && view.service_settings(service).has_migrations()).then(|| {
        let message = "update completed".to_owned();
        status.with(UpdateState::Completed, message)
    });
    let update_status = update_status.or_else(|| lasting_status(view, service, &service.spec));
    #[cfg(feature = "planted-bugs")]
    let update_status = update_status
        .filter(|_| !crate::planted::is_planted(crate::planted::Bug::UnchangedDeployUpdates));
    let under_way = status.state.is_in_progress();
    let spec_version = SpecVersion(service.meta.version);
    (!under_way && update_status != service.update_status).then(|| {
        Change::Update(Object::Service(Service { spec_version, update_status, ..service.clone() }))
    })
}

/// A rollback to an earlier spec. Its tasks follow under that spec's rollback config, unless it may
/// not have passed its stages.
pub(super) fn draft_rollback(
    view: &View,
    service: &Service,
    spec: &ServiceSpec,
    why: Return,
) -> Result<Vec<Change>> {
    let spec = with_edits(view, service, &crate::query::live::with_current_login(service, spec));
    let kept = kept_secrets::apply(view, Some(service), &spec, why)?;
    let mut changes = draft_update(view, service, kept)?;
    if let [Change::Update(Object::Service(next))] = changes.as_mut_slice()
        && next.spec.is_scheduled()
    {
        // The earlier spec may count more forced updates.
        next.job = service.job;
    }
    if let [Change::Update(Object::Service(next))] = changes.as_mut_slice()
        && !next.spec.mode.is_job()
        && [&spec, &*next.spec].iter().any(|it| !needs_stages(view, service, it))
    {
        next.update_status = Some(requested_rollback(outdated_slots(view, next)));
    }
    Ok(changes)
}

/// The status with which a user's rollback of that many slots begins.
pub(super) fn requested_rollback(slots: u64) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::RollbackStarted,
        // Set by the store.
        started_at: Time::ZERO,
        completed_at: None,
        message: "manually requested rollback".to_owned(),
        failed_migration: None,
        slots,
    }
}

/// The spec that the service had before its last change.
pub(super) fn previous(service: &Service) -> Result<&ServiceSpec> {
    service.previous.as_deref().ok_or_else(|| {
        let message = format!("service {} does not have a previous spec", service.id);
        Error::new(ErrorKind::FailedPrecondition, message)
    })
}

/// An earlier spec of the service, by version.
fn revision(service: &Service, version: SpecVersion) -> Result<&ServiceSpec> {
    if version == service.spec_version {
        return Ok(&service.spec);
    }
    let kept = service.history.iter().find(|revision| revision.version == version);
    kept.map(|revision| revision.spec.as_ref()).ok_or_else(|| {
        let name = &service.spec.name;
        let versions: Vec<_> = service.history.iter().map(|r| r.version.0.to_string()).collect();
        let has = match versions.as_slice() {
            [] => "it has no older versions".to_owned(),
            versions => format!("it has {}", versions.join(", ")),
        };
        let message = format!("service {name} has no spec of version {}: {has}", version.0);
        Error::new(ErrorKind::NotFound, message)
            .hint(format!("`skep service history {name}` lists the available versions"))
    })
}

/// An updated job runs again, even if it is unchanged (semantics part 3.7). Redeploying a stack
/// skips unchanged jobs, unlike Swarm, which reruns them all. A scheduled job waits for its
/// schedule.
fn rerun(service: &Service) -> Vec<Change> {
    let next = Service {
        spec_version: SpecVersion(service.meta.version),
        job: next_iteration(service),
        ..service.clone()
    };
    let reruns = service.job.is_some() && !service.spec.is_scheduled();
    reruns.then_some(Change::Update(Object::Service(next))).into_iter().collect()
}

/// The store sets the start time.
pub(super) fn next_iteration(service: &Service) -> Option<JobStatus> {
    service.job.map(|job| JobStatus { iteration: job.iteration + 1, ..job })
}
