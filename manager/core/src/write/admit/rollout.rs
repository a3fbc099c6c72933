//! What users' writes do to a roll-out.
//!
//! | the write | the roll-out |
//! |---|---|
//! | replaces the tasks of a service that has run | begins |
//! | replaces them again | begins again, and keeps its previous version |
//! | returns to the previous version | ends, so no stage delays the way back |
//! | rolls back to any other version with stages | is that of an update |
//! | interrupts a rollback | has the rollback's target as its previous version, unless no task shows that the service ran |
//! | changes the stages | returns to the first stage; slots that have the new version keep it |
//! | changes the placement or registry credentials | is judged again if its stage had failed |
//! | finishes the restore of its stack | none begins |
//! | changes anything else, or nothing | continues, or stays paused |

use std::sync::Arc;

use skep_api::{
    Compat, Error, Id, Origin, Result, RolloutStage, Service, ServiceSpec, SpecVersion, TaskState,
    Time, UpdateFailureAction, UpdateState,
};

use crate::query::constraint::Constraint;
use crate::query::depends_on;
use crate::query::live::connectivity;
use crate::query::live::retention::{self, Author};
use crate::query::outdated::Outdated;
use crate::query::rollout::{previous_spec, restored_workload, unplaced};
use crate::query::tasks::is_failure;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::state::{
    Change, KeptWorkload, NodeFaults, Object, Rollout, Tolerated, View, not_found, refused,
};
use crate::write::decide::{stages, withdrawal};
use crate::write::routes::rollback::with_edits;
use crate::write::secret_rotation;

/// Which stages a promotion may leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// Only one that has passed.
    AfterPass,
    /// Any, also one that has failed.
    Forced,
}

/// Adds the records that the services in `changes` need. A service that returns to its previous image
/// gets the recorded workload, if this manager does not hold the image.
pub fn note_rollouts(view: &View, changes: &mut Vec<Change>) {
    for index in (0..changes.len()).rev() {
        let Change::Update(Object::Service(next)) = &mut changes[index] else { continue };
        let Some(stored) = view.service(next.id) else { continue };
        if next.workload.is_none() {
            next.workload = restored_workload(view, stored, &next.spec);
        }
        if crate::query::stop::is_restoring(view, stored) {
            continue;
        }
        let rotation = secret_rotation::overtaken(view, stored, next);
        let exchanged = secret_rotation::of_write(view, stored, next);
        let key = next.id.to_string();
        let record = record(view, stored, next);
        if record.is_none() && next.update_status.is_none() {
            next.update_status = withdrawal::begun_by_write(view, next);
        }
        let is_stored = |record: &Rollout| {
            view.get::<Rollout>(&key) == Some(record)
                && view.record_meta::<Rollout>(&key).is_some_and(|it| it.stack == next.meta.stack)
        };
        // A large request spans several entries, and no cut may leave an update without its record.
        let (at, change) = match record {
            Some(record) if is_stored(&record) => (index, None),
            Some(record) => (index, Some(record.put(view, next))),
            None => (index + 1, view.remove_record::<Rollout>(&key)),
        };
        // In this order, or the previous version would follow both rotations.
        for rotation in exchanged.into_iter().chain(rotation) {
            if secret_rotation::merge(&rotation, changes).is_none() {
                changes.insert(index + 1, rotation);
            }
        }
        if let Some(change) = change {
            changes.insert(at, change);
        }
    }
    connectivity::note(view, changes);
    retention::note(view, changes, Author::User);
}

/// Admits opening the next stage. In the last stage, a forced promotion accepts the failures.
pub fn admit_promote_rollout(
    view: &View,
    id: Id<Service>,
    promotion: Promotion,
) -> Result<Vec<Change>> {
    let service = view.service(id).ok_or_else(|| not_found("service", &id.to_string()))?;
    let name = &service.spec.name;
    let (Some(record), Some(status)) = (Rollout::staged(view, service), &service.update_status)
    else {
        return Err(refused(format!("service {name} has no roll-out with stages in progress"))
            .hint(format!("see `skep service rollout status {name}`")));
    };
    let last = view.service_settings(service).stages.len() - 1;
    let is_halted = record.halted.is_some() || status.state == UpdateState::Paused;
    if record.stage >= last && !is_halted {
        return Err(refused(format!("the last stage of service {name} is already open"))
            .hint("it completes by itself"));
    }
    if promotion == Promotion::AfterPass && (is_halted || !record.passed) {
        let (stage, how) = (record.stage + 1, if is_halted { "failed" } else { "not passed" });
        return Err(refused(format!("stage {stage} of service {name} has {how}")).hint(format!(
            "see `skep service rollout status {name}`, or continue anyway with --force"
        )));
    }
    let now = Time::from_nanos(view.time().as_nanos() + 1);
    let failed = stages::failed(view, service, record, now);
    let next = record.opening(last.min(record.stage + 1), now, &failed);
    let message = stages::message(view, service, &next);
    let update_status = Some(status.with(UpdateState::Updating, message));
    // A new spec version gives the slots that returned to the previous version another turn.
    let spec_version =
        if is_halted { SpecVersion(service.meta.version) } else { service.spec_version };
    let resumed = Service { spec_version, update_status, ..service.clone() };
    Ok(vec![next.put(view, service), Change::Update(Object::Service(resumed))])
}

/// Refuses stages that the rest of the spec contradicts.
pub(crate) fn check_stages(spec: &ServiceSpec, stages: &[RolloutStage]) -> Result<()> {
    let invalid = |what: String| Error::invalid_option(RolloutStage::LABEL, what);
    if spec.mode.is_job() {
        return Err(invalid(format!("a {} has no rolling updates", spec.mode.name()))
            .hint("remove the option, or set the mode to `replicated` or `global`"));
    }
    if spec.update.as_ref().is_some_and(|it| it.failure_action == UpdateFailureAction::Continue) {
        return Err(invalid("the update's failure action `continue` would ignore stages".into())
            .hint("use `pause` or `rollback`, and tolerate failures with `max_failures`"));
    }
    for text in stages.iter().filter_map(|stage| stage.constraint.as_deref()) {
        let shown = skep_api::excerpt(text);
        let constraint = Constraint::parse(text).map_err(|why| {
            invalid(format!("`{shown}`: {why}"))
                .hint("a stage has one constraint, such as `node.labels.ring == canary`")
        })?;
        if constraint.has_unknown_key() {
            return Err(invalid(format!("`{shown}` matches no node, because its key is unknown"))
                .hint("write a node label like `node.labels.ring == canary`"));
        }
    }
    Ok(())
}

/// The spec to which an abort returns: the previous version, as it was last scaled.
pub(crate) fn spec_to_restore(view: &View, service: &Service) -> Option<Arc<ServiceSpec>> {
    let placed = unplaced::previous_placement(view, service);
    let kept = previous_spec(view, service).or_else(|| view.spec(service.id, placed?))?;
    let last = service.previous.clone().filter(|spec| {
        !replaces_tasks(kept, spec)
            && placed.is_none_or(|it| unplaced::fits(view, service, it, spec))
    });
    last.or_else(|| Some(Arc::new(ServiceSpec { mode: service.spec.mode, ..(**kept).clone() })))
}

/// The spec to which a failed update returns. Swarm takes the spec before the last write, which
/// after scaling or a second attempt is a failing one.
pub(crate) fn rollback_target(view: &View, service: &Service) -> Option<Arc<ServiceSpec>> {
    // A failed migration leaves the version before it in place, provided that it runs.
    let running =
        view.tasks_of(service.id).filter(|it| it.is_active() && it.status.started_at.is_some());
    let mut running = running.filter_map(|task| view.spec_of(task).zip(service.previous.as_ref()));
    let stays = depends_on::holds_update(view, service)
        && running.any(|(own, previous)| !replaces_tasks(own, previous));
    let skips_attempts = view.compat() == Compat::Skep && !stays;
    let restored = spec_to_restore(view, service).filter(|_| skips_attempts);
    let target = restored.or_else(|| service.previous.clone())?;
    Some(Arc::new(with_edits(
        view,
        service,
        &crate::query::live::with_current_login(service, &target),
    )))
}

/// Whether an update that is not over has paused, or a task of its version has failed or found no
/// node.
fn has_failed(view: &View, service: &Service) -> bool {
    let outdated = Outdated::new(view, service);
    Rollout::of(view, service).is_some_and(|record| {
        let mut new = view.tasks_of(service.id).filter(|task| record.is_new(&outdated, task));
        let is_stuck = |task: &skep_api::Task| {
            task.origin == Origin::Update && task.node.is_none() && !task.status.err.is_empty()
        };
        service.update_state() == Some(UpdateState::Paused)
            || new.any(|task| is_failure(view, task) || is_stuck(task))
    })
}

/// What a rollback returns to after `next` is written during a roll-out, unless that is the replaced
/// spec. It must not lead to a version that has failed, or that has not passed its stages.
pub(crate) fn previous_after_write(
    view: &View,
    service: &Service,
    next: &ServiceSpec,
) -> Option<Arc<ServiceSpec>> {
    let mut spec = spec_to_restore(view, service).filter(|_| !is_rolling_back(service))?;
    let replaces_failure = || {
        view.compat() == Compat::Skep && replaces_tasks(&spec, next) && has_failed(view, service)
    };
    let is_kept = match Rollout::of(view, service) {
        // Only the placement is being updated.
        None => next.task != spec.task && unplaced::before_failure(view, service).is_some(),
        Some(_) => has_stages(&service.spec) || has_stages(next) || replaces_failure(),
    };
    if !is_kept {
        return None;
    }
    if next.mode != service.spec.mode && next.task == service.spec.task {
        Arc::make_mut(&mut spec).mode = next.mode;
    }
    Some(spec)
}

/// Whether a rollback to `spec` must go through its stages, as an update does. The history also
/// has versions that failed in a stage, and does not say which.
pub(crate) fn needs_stages(view: &View, service: &Service, spec: &ServiceSpec) -> bool {
    let differs = |complete: &Arc<ServiceSpec>| replaces_tasks(complete, spec);
    has_stages(spec)
        && match previous_spec(view, service) {
            Some(previous) => differs(previous),
            None => differs(&service.spec) && service.previous.as_ref().is_none_or(differs),
        }
}

fn has_stages(spec: &ServiceSpec) -> bool {
    RolloutStage::of(spec).is_ok_and(|all| !all.is_empty())
}

/// The record that `stored` needs once it is `next`.
fn record(view: &View, stored: &Service, next: &Service) -> Option<Rollout> {
    let first = next.spec_version.0;
    let is_replaced = replaces_tasks(&stored.spec, &next.spec);
    let interrupts_rollback = is_rolling_back(stored)
        && next.spec_version != stored.spec_version
        && (!is_replaced || has_run(view, stored));
    let ongoing = Rollout::of(view, stored).filter(|_| !interrupts_rollback);
    let Some((record, previous)) = ongoing.zip(previous_spec(view, stored)) else {
        let is_restored = is_rolling_back(stored) && stored.workload.is_some();
        let can_return =
            || (is_restored || has_run(view, stored)) && !depends_on::holds_update(view, stored);
        return (is_replaced && !next.spec.mode.is_job() && can_return()).then(|| {
            let workload = stored.workload.clone().map(KeptWorkload);
            let previous = unplaced::before_failure(view, stored).unwrap_or(stored.spec_version).0;
            let missing_listener = view.tasks_of(stored.id).any(|it| lacks_listener(view, it));
            let tolerated = Tolerated {
                missing_listener,
                unusable_check: is_rotation(&stored.spec, &next.spec),
            };
            Rollout { previous, workload, first, tolerated, ..Rollout::default() }
        });
    };
    if !replaces_tasks(previous, &next.spec) {
        return None;
    }
    let tolerated =
        Tolerated { unusable_check: is_rotation(previous, &next.spec), ..record.tolerated };
    let Rollout { previous, workload, .. } = record.clone();
    Some(if is_replaced || record.is_ahead_of(stored) {
        Rollout { previous, workload, first, tolerated, ..Rollout::default() }
    } else if view.service_settings(stored).stages != view.service_settings(next).stages {
        record.opening(0, Time::ZERO, &[])
    } else if stored.spec.task != next.spec.task {
        Rollout { halted: None, ..record.clone() }
    } else {
        record.clone()
    })
}

/// Whether the tasks of two specs differ only in their secrets and configs.
fn is_rotation(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut rotated = old.clone();
    rotated.task.component.secrets.clone_from(&new.task.component.secrets);
    rotated.task.component.configs.clone_from(&new.task.component.configs);
    !replaces_tasks(&rotated, new)
}

fn lacks_listener(view: &View, task: &skep_api::Task) -> bool {
    NodeFaults::around(view, task).filter(|_| task.is_wanted()).is_some_and(|it| {
        it.unreachable_ports.contains(&task.id) || it.unreachable_routes.contains(&task.id)
    })
}

/// A service that has never run has no version to fall back to.
fn has_run(view: &View, service: &Service) -> bool {
    let mut tasks = view.tasks_of(service.id);
    // The task that ran may have been reaped since its node was lost.
    let is_rejected = view.tasks_of(service.id).any(|it| it.status.state == TaskState::Rejected);
    let may_have_moved = service.workload.is_some() && !is_rejected;
    let follows_another = |task: &skep_api::Task| {
        task.origin == Origin::Move || (task.origin == Origin::Fill && task.start_after.is_some())
    };
    service.is_asleep()
        || tasks.any(|task| {
            task.status.started_at.is_some()
                || task.status.exit.is_some()
                || task.origin == Origin::Restart
                || (may_have_moved && task.desired == TaskState::Running && follows_another(task))
        })
}
