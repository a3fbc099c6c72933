//! Ends an update or rollback that has failed. [`super::update`] has the decision table.

use std::sync::Arc;

use skep_api::{
    Origin, Service, ServiceSpec, SpecVersion, TaskState, Time, UpdateFailureAction, UpdateState,
    UpdateStatus,
};

use super::update::{outdated_slots, with_status};
use super::{replicated, restart};
use crate::query::outdated::is_up_to_date;
use crate::query::secrets::kept_secrets::{self, Return};
use crate::query::updates::predecessor;
use crate::query::{depends_on, rollout};
use crate::state::{Change, Object, View};
use crate::write::admit::rollout::rollback_target;
use crate::write::revise::revise;
use crate::write::{rollback_workload, secret_rotation};

/// Ends an update whose migration failed. No task of the new spec has run.
pub(super) fn abandon(
    view: &View,
    service: &Service,
    status: &UpdateStatus,
    migration: &str,
    now: Time,
) -> Vec<Change> {
    let because = format!("because the migration {migration} failed");
    let mut changes = stop(view, service, status, because, UpdateFailureAction::Rollback);
    for change in &mut changes {
        if let Change::Update(Object::Service(ended)) = change
            && let Some(status) = ended.update_status.as_mut().filter(|_| ended.id == service.id)
        {
            status.failed_migration = Some(migration.to_owned());
        }
    }
    if let [Change::Update(Object::Service(back))] = changes.as_mut_slice()
        && view
            .tasks_of(service.id)
            .filter(|it| {
                it.is_wanted() && (depends_on::was_let_in(it) || is_up_to_date(view, back, it))
            })
            .all(|it| it.status.state == TaskState::Running && is_up_to_date(view, back, it))
        && let Some(status) = &mut back.update_status
        && (status.state, status.slots) == (UpdateState::RollbackStarted, 0)
    {
        // The previous version runs undisturbed, or sleeps, so there is nothing to prove.
        status.state = UpdateState::RollbackCompleted;
        status.completed_at = Some(now);
    }
    let held = view.tasks_of(service.id).filter(|task| {
        // A task of an overtaken update would start beside the one that stays.
        let is_overtaken = || task.origin == Origin::Update && predecessor(view, task).is_some();
        task.is_wanted()
            && !depends_on::was_let_in(task)
            && (task.spec_version == service.spec_version || is_overtaken())
    });
    // Before the rollback, which opens their gate.
    changes.splice(..0, held.filter_map(replicated::removed));
    changes
}

/// Ends an update that failed.
pub(super) fn stop(
    view: &View,
    service: &Service,
    status: &UpdateStatus,
    mut because: String,
    action: UpdateFailureAction,
) -> Vec<Change> {
    let is_update = status.state == UpdateState::Updating;
    if let (true, UpdateFailureAction::Rollback, Some(previous)) =
        (is_update, action, &rollback_target(view, service))
    {
        match roll_back(view, service, status, previous, &because) {
            Ok(changes) => return changes,
            Err(error) => because = format!("{because}; cannot roll back: {}", error.message),
        }
    }
    let (state, what) = if is_update {
        (UpdateState::Paused, "update")
    } else {
        (UpdateState::RollbackPaused, "rollback")
    };
    let message = format!("{what} paused {because}");
    vec![with_status(service, status.with(state, message))]
}

fn roll_back(
    view: &View,
    service: &Service,
    status: &UpdateStatus,
    previous: &ServiceSpec,
    because: &str,
) -> skep_api::Result<Vec<Change>> {
    let spec = kept_secrets::apply(view, Some(service), previous, Return::Undo)?;
    let mut back = revise(view, service, Arc::new(spec));
    // An earlier step of this pass may have written the service, with the draft's own version.
    back.spec_version = SpecVersion(service.meta.version.min(view.version() - 1));
    // There is nothing to go back to from here: doing it again would be an update.
    back.previous = None;
    back.workload = rollout::restored_workload(view, service, previous)
        .or_else(|| rollback_workload::restored(view, &back))
        .or_else(|| service.workload.clone())
        .filter(|_| view.service_settings(&back).external.is_none());
    back.update_status = Some(UpdateStatus {
        slots: outdated_slots(view, &back),
        ..status.with(UpdateState::RollbackStarted, format!("update rolled back {because}"))
    });
    // They stop first, because the rollback does not wait for tasks that run.
    let stops = restart::running_beside_heirs(view, &back);
    let restored = secret_rotation::of_write(view, service, &back);
    let changes = vec![Change::Update(Object::Service(back))];
    admit_rollback(view, service, &changes)?;
    Ok([stops, changes, Vec::from_iter(restored)].concat())
}

/// Another service may have taken a port of the previous spec, and a tenant's may no longer fit its
/// quotas and policy.
fn admit_rollback(view: &View, service: &Service, changes: &[Change]) -> skep_api::Result<()> {
    for change in changes {
        if let Change::Update(Object::Service(back)) = change
            && back.spec.endpoint != service.spec.endpoint
        {
            crate::write::admit::check_conflicts(view, back.id, &back.spec)?;
        }
    }
    if view.tenant_of_stack(&service.meta.stack).is_none() {
        return Ok(());
    }
    crate::admit_tenant_limits(view, changes)?;
    crate::admit_routes(view, &view.of_stack(&service.meta.stack), changes)
}
