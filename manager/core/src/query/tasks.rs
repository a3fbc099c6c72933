//! How a task ended, and whether it is restarted.

use std::time::Duration;

use skep_api::{
    Availability, Compat, LoadMetric, Mode, Node, NodeState, Origin, RestartCondition,
    RestartPolicy, Service, ServiceSpec, Sleeps, SpecVersion, Task, TaskState, Time, UpdateConfig,
    UpdateState,
};

use crate::query::outdated::Outdated;
use crate::query::owned_slot;
use crate::query::targets::{self, HoldReason};
use crate::state::View;

/// The outcome of a task that needs replacing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It exited on its own.
    Ended,
    /// Its node could not run it, or no longer met its constraints.
    Rejected,
    /// Its node was lost or drained.
    Moved,
}

/// The outcome of a task that ended or whose node is unavailable.
pub(crate) fn fate(task: &Task) -> Fate {
    match task.status.state {
        TaskState::Complete | TaskState::Failed => Fate::Ended,
        TaskState::Rejected => Fate::Rejected,
        _ => Fate::Moved,
    }
}

/// Whether a task exited with 0 under a policy that then leaves it alone: a one-shot, such as a
/// migration.
pub(crate) fn is_finished(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::Complete
        && view.compat() == Compat::Skep
        && view.spec_of(task).is_some_and(|s| s.task.restart.condition != RestartCondition::Any)
}

/// Whether a replacement could repeat work that must not restart. A server must keep serving instead.
pub(crate) fn runs_once(view: &View, task: &Task) -> bool {
    let Some(spec) = view.spec_of(task) else { return false };
    let is_private =
        spec.endpoint.ports.is_empty() && view.declared_routes(task.service).is_empty();
    spec.task.restart.condition == RestartCondition::None && (spec.mode.is_job() || is_private)
}

/// Whether the restart policy allows replacing this task.
pub(crate) fn is_restarted(view: &View, task: &Task, now: Time) -> bool {
    let Some(spec) = view.spec_of(task) else { return false };
    let policy = &spec.task.restart;
    let complete = task.status.state == TaskState::Complete;
    let by_condition = match policy.condition {
        RestartCondition::None => false,
        RestartCondition::OnFailure => !complete,
        // Completed jobs never restart.
        RestartCondition::Any => !spec.mode.is_job() || !complete,
    };
    // The replacement uses the current spec, which may already have failed beside this task.
    let may_try = || {
        let present = view.service(task.service).and_then(|service| {
            let version = targets::after(view, service, task.slot, Some(task)).version;
            Some((version, view.spec(service.id, version)?))
        });
        let present = present.filter(|(version, _)| *version != task.spec_version);
        let mut specs = present.into_iter().chain([(task.spec_version, spec)]);
        specs.all(|(version, spec)| has_tries(view, task, (version, spec), now))
    };
    match fate(task) {
        Fate::Moved if view.compat() == Compat::Skep => true,
        Fate::Ended | Fate::Rejected if is_left_behind(view, task) => false,
        Fate::Ended | Fate::Rejected if owned_slot::is_undone(view, task) => true,
        Fate::Rejected if view.compat() == Compat::Skep => by_condition,
        Fate::Ended | Fate::Rejected | Fate::Moved => by_condition && may_try(),
    }
}

/// Whether an ended task's slot has attempts left for a spec.
fn has_tries(
    view: &View,
    task: &Task,
    (version, spec): (SpecVersion, &ServiceSpec),
    now: Time,
) -> bool {
    let policy = &spec.task.restart;
    // Swarm records and looks up a global job's attempts under different keys, so it finds none.
    let is_unlimited = view.compat() == Compat::Swarm && spec.mode == Mode::GlobalJob;
    policy.max_attempts == 0
        || is_unlimited
        || attempts(view, task, (version, policy), now) < policy.max_attempts
}

/// Whether a task failed under a spec that is being rolled back. The rollback replaces it, without
/// the restart delay, and monitors the replacement. It passes by a node that keeps its own version.
fn is_left_behind(view: &View, task: &Task) -> bool {
    let Some(service) = view.service(task.service) else { return false };
    service.update_state() == Some(UpdateState::RollbackStarted)
        && Outdated::new(view, service).is_outdated(task)
        && !matches!(
            targets::hold(view, service, task.slot),
            Some(HoldReason::Pinned | HoldReason::RolledBack)
        )
}

/// The attempts of a spec version in a task's slot, within that spec's window before the task
/// ended.
pub(crate) fn attempts(
    view: &View,
    task: &Task,
    (version, policy): (SpecVersion, &RestartPolicy),
    now: Time,
) -> u64 {
    let end =
        if task.status.state.is_terminal() { task.status.at } else { lost_at(view, task, now) };
    let in_window = |moment: Time| policy.window.is_zero() || end.since(moment) < policy.window;
    let same = view
        .tasks_in(task.service, task.slot)
        .filter(|other| (other.spec_version, other.job_iteration) == (version, task.job_iteration));
    let counts = same.map(|other| {
        let made = other.meta.created_at;
        let attempt = is_attempt(view, other) && made <= end && in_window(made);
        // The times of local restarts are unknown, but precede its end.
        let failures = if in_window(other.status.at) { other.status.failures } else { 0 };
        u64::from(attempt) + failures
    });
    counts.sum()
}

/// Whether a task counts as a restart attempt.
pub(crate) fn is_attempt(view: &View, task: &Task) -> bool {
    match task.origin {
        Origin::Restart => true,
        Origin::Move => view.compat() == Compat::Swarm,
        Origin::Fill | Origin::Update => false,
    }
}

/// When an unfinished task was lost with its node. This must not advance with the clock, or the
/// decision would change later with no timer to trigger it.
fn lost_at(view: &View, task: &Task, now: Time) -> Time {
    let node = task.home().and_then(|node| view.node(node));
    node.map_or(now, |node| match node.status.state {
        NodeState::Down => node.status.since,
        _ => node.meta.updated_at,
    })
}

/// Whether a task may still run.
pub(crate) fn may_run(view: &View, task: &Task) -> bool {
    !task.status.state.is_terminal() && task.node.is_some_and(|node| !view.is_lost(node))
}

/// Whether managers stopped a task because its node no longer met its constraints.
pub(crate) fn is_thrown_out(task: &Task) -> bool {
    task.status.state == TaskState::Rejected
        && task.status.cause == Some(skep_api::TaskCause::Evicted)
}

/// Whether a task speaks against its version.
pub(crate) fn is_failure(view: &View, task: &Task) -> bool {
    let exited_early = || {
        let update = view.spec_of(task).and_then(|spec| spec.update.as_ref());
        let monitor = update.map_or_else(|| UpdateConfig::default().monitor, |it| it.monitor);
        let ran = task.status.started_at.map_or(Duration::ZERO, |at| task.status.at.since(at));
        ran < monitor && !is_finished(view, task)
    };
    task.status.failures > 0
        || match task.status.state {
            _ if task.kill.is_some() => false,
            TaskState::Failed => true,
            TaskState::Rejected => !is_thrown_out(task),
            TaskState::Complete => exited_early(),
            _ => false,
        }
}

pub(crate) fn is_current(service: &Service, task: &Task) -> bool {
    service.job.is_some_and(|job| job.iteration == task.job_iteration)
}

/// Whether `task` keeps its slot although its node is down.
pub(crate) fn stays(view: &View, task: &Task) -> bool {
    let is_away = |node: &Node| {
        node.status.state == NodeState::Down && node.spec.availability != Availability::Drain
    };
    if task.is_standing() {
        return task.is_active() && task.node.and_then(|node| view.node(node)).is_some_and(is_away);
    }
    task.is_wanted()
        && task.status.state == TaskState::Running
        && task.node.and_then(|node| view.node(node)).is_some_and(is_away)
        && view
            .service(task.service)
            .is_some_and(|service| view.service_settings(service).options.stays_on_disconnect)
}

/// Makes nodes report the load of a service that sleeps or autoscales on requests.
pub(crate) fn sleeps(service: &Service) -> Option<Sleeps> {
    let policy = service.spec.autoscale().filter(|policy| policy.metric == LoadMetric::Requests);
    let idle = service.scale_to_zero().map(|scale| scale.idle);
    let idle = idle.or(policy.map(|policy| policy.scale_down_delay))?;
    Some(Sleeps { idle, wait: service.spec.options().wait_for_task })
}

/// The newest task of a standalone service that has run. Its node has the service's files.
pub(crate) fn last_standalone_run(view: &View, service: skep_api::Id<Service>) -> Option<&Task> {
    view.service(service).filter(|it| skep_api::standalone::is_marked(&it.spec))?;
    let has_run = |task: &&Task| task.status.started_at.is_some() || task.status.exit.is_some();
    view.tasks_of(service).filter(has_run).max_by_key(|task| (task.meta.created_at, task.id))
}
