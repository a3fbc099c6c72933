//! The problems of a service.
//!
//! | situation | problem |
//! |---|---|
//! | too few slots serve, and the task of one has ended, has no node, or has been starting for long | `replicas-missing` |
//! | ... where a slot does not serve if its restarted task backs off, or has just ended several times | `replicas-missing` |
//! | a device of a global service is `failing` | `replicas-missing` |
//! | too few slots serve, because tasks are starting or a global service's node is down | none |
//! | an update is paused, was rolled back automatically or by its deploy, or has long had no node for a task | `rollout-failed` |
//! | a job has a slot that failed or has no node, and has not completed | `job-failed` |
//! | the last run of a scheduled job that has a result failed | `job-failed` |
//! | the runs of a scheduled job do not end | `job-failed` |
//! | the service is a user's command, is being restored, or is a job that is scaled to zero | none |

use std::time::Duration;

use skep_api::{
    Id, Mode, Node, NodeRuns, Origin, RestartPolicy, RunState, ScheduleStatus, ScheduledRun,
    Service, ServiceVerdict, Task, TaskState, Time, UpdateState,
};

use super::verdict::{ServiceFault, fault};
use super::{cron, running};
use crate::query::faults::{Fault, ending, has_failed, is_unplaceable};
use crate::query::targets::resuming;
use crate::query::targets::state::{DeviceProgress, device_states, runs};
use crate::query::tasks::{is_current, is_finished};
use crate::query::{standing, stop};
use crate::state::{Problem, View};
use crate::write::decide::job::ended_by_itself;
use crate::write::undone;
use crate::{is_command_job, service_status};

/// How long a task may take to start: enough to fetch and compile a large image.
const STARTING_MAX: Duration = Duration::from_secs(300);
/// A slot with that many ends in that time is in a crash loop. A run of that length ends the loop,
/// as it ends the back-off.
const LOOP_FAILURES: usize = 3;
const LOOP_WINDOW: Duration = RestartPolicy::BACKOFF_MAX;
/// A scheduled job hangs if that many runs were replaced in a row, or skipped for one long run.
const OVERLAPS_MAX: usize = 3;
/// A run is long from this duration, or from twice that of the last complete run.
const LONG_RUN: Duration = Duration::from_secs(3600);

/// The tasks that should be running now. Unlike the desired count, it omits those that have finished.
pub fn replicas_wanted(view: &View, service: &Service) -> u64 {
    let desired = service_status(view, service).desired;
    match service.spec.mode {
        Mode::Global => desired,
        Mode::Replicated { .. } => {
            let tasks = current_tasks(view, service);
            let finished = slots(&tasks).filter(|slot| has_finished(view, slot));
            desired.saturating_sub(finished.count() as u64)
        }
        Mode::ReplicatedJob { .. } | Mode::GlobalJob => desired.min(view.at_work(service.id)),
    }
}

/// The fault of a deploy that is or was rolled back has the verdict `RollingBack`.
pub(super) fn faults(view: &View, service: &Service, now: Time) -> Vec<ServiceFault> {
    if is_command_job(&service.spec) || stop::is_restoring(view, service) {
        return Vec::new();
    }
    let tasks = current_tasks(view, service);
    let of = |(verdict, (cause, since)): (_, Fault)| fault(verdict, service, &cause, since);
    let mut faults = Vec::from_iter(match service.job {
        Some(_) => {
            failed_job(view, service, &tasks, now).map(|it| of((ServiceVerdict::JobFailed, it)))
        }
        None => missing_replicas(view, service, &tasks, now),
    });
    faults.extend(failed_rollout(view, service, &tasks, now).map(of));
    faults.extend(running::faults(view, service, now));
    faults.extend(cron::fault(view, service));
    faults
}

fn missing_replicas(
    view: &View,
    service: &Service,
    tasks: &[&Task],
    now: Time,
) -> Option<ServiceFault> {
    let (mut serving, mut faults) = (0, Vec::new());
    for slot in slots(tasks) {
        let is_closed = slot[0].slot.node().is_some_and(|node| !view.is_sound(node));
        if is_closed || has_finished(view, slot) {
            continue;
        }
        let fault = match slot.iter().find(|task| task.is_wanted() && runs(view, task)) {
            Some(task) => crash_loop(view, task, slot, now),
            None => slot_fault(view, slot, now),
        };
        serving += u64::from(fault.is_none() && slot.iter().any(|task| runs(view, task)));
        faults.extend(fault.map(|fault| (down_node(view, slot), fault)));
    }
    let devices = device_states(view, service);
    let failing = devices.iter().find(|device| device.progress == DeviceProgress::Failing);
    if let Some(device) = failing {
        // Tasks that are stopping, or whose nodes have no target, make up for no device.
        serving = devices.iter().filter(|device| device.serving.is_some()).count() as u64;
        if faults.is_empty() {
            let host = &device.node.description.hostname;
            faults.push((None, (format!("its task on {host} cannot run"), now)));
        }
    }
    // A fault of the service itself comes first, so that no node's problem hides it.
    let (down_node, (cause, since)) =
        faults.into_iter().min_by_key(|(node, (_, since))| (node.is_some(), *since))?;
    let wanted = replicas_wanted(view, service);
    let cause = format!("{serving} of {wanted} replicas run: {cause}");
    // The cause of a crash loop alternates.
    let fingerprint = format!("{serving} of version {}", service.spec_version.0);
    let verdict =
        if serving == 0 { ServiceVerdict::NotRunning } else { ServiceVerdict::NotAllRunning };
    let problem = Problem { fingerprint, down_node, ..fault(verdict, service, &cause, since).1 };
    (serving < wanted || failing.is_some()).then_some((verdict, problem))
}

/// The last node of a slot, if it is down and its task had not ended before.
fn down_node(view: &View, slot: &[&Task]) -> Option<Id<Node>> {
    let last = newest(slot.iter().copied().filter(|task| task.node.is_some()))?;
    last.node.filter(|node| view.is_lost(*node) && !ended_by_itself(last))
}

fn crash_loop(view: &View, running: &Task, slot: &[&Task], now: Time) -> Option<Fault> {
    let (created, started) = (running.meta.created_at, running.status.started_at);
    if running.origin != Origin::Restart
        || now.since(started.unwrap_or(running.status.at)) >= LOOP_WINDOW
    {
        return None;
    }
    // The delay has doubled twice after the third end. It is stored, so it needs no history.
    let waited = running.start_after.map_or(Duration::ZERO, |at| at.since(created));
    let backs_off = view.spec_of(running).is_some_and(|spec| {
        let policy = &spec.task.restart;
        policy.has_default_delay() && waited > policy.delay.saturating_mul(2)
    });
    // The tasks that waited in vain for an external server belong to one outage.
    let is_external = view.task_settings(running).is_some_and(|it| it.external.is_some());
    let counted = slot.iter().filter(|task| !is_external || task.status.started_at.is_some());
    let ends = counted.filter(|task| ended_by_itself(task)).map(|task| task.status.at);
    let recent = Vec::from_iter(ends.filter(|at| now.since(*at) < LOOP_WINDOW));
    let since = recent.iter().copied().min().unwrap_or(created);
    let is_looping = backs_off || recent.len() >= LOOP_FAILURES;
    is_looping.then(|| ("a task keeps restarting".to_owned(), since))
}

/// Why a task that has been running does not serve, once that has lasted as long as a start may.
fn interruption(view: &View, task: &Task, now: Time) -> Option<Fault> {
    let node = view.node(task.node?)?;
    let (cause, since) = if view.is_lost(node.id) {
        ("a task stays on a node that is down", node.status.since)
    } else {
        ("a task has not resumed on its node", resuming::reported_at(view, node.id)?)
    };
    (now.since(since) >= STARTING_MAX).then(|| (cause.to_owned(), since))
}

/// Why a slot has no running task. `None` while one is starting as it should.
fn slot_fault(view: &View, slot: &[&Task], now: Time) -> Option<Fault> {
    let task = newest(slot.iter().copied())?;
    let since = task.meta.created_at;
    if ended_by_itself(task) {
        return Some(ending(view, task));
    }
    if !task.is_wanted() {
        let is_abandoned = now.since(task.meta.updated_at) >= STARTING_MAX;
        return is_abandoned.then(|| ("a task was not replaced".to_owned(), task.meta.updated_at));
    }
    if task.status.state == TaskState::Running {
        return interruption(view, task, now);
    }
    if is_unplaceable(task) {
        return Some((task.status.err.clone(), since));
    }
    let before = newest(slot.iter().copied().filter(|other| other.id != task.id));
    // The replacement of a rejected task counts as a move.
    match (task.origin, before.filter(|before| ended_by_itself(before))) {
        (Origin::Restart | Origin::Move, Some(ended)) => return Some(ending(view, ended)),
        (Origin::Restart, None) => return Some(("a task is being restarted".to_owned(), since)),
        _ => {}
    }
    let is_late = now.since(since) >= STARTING_MAX;
    is_late.then(|| ("a task has not started".to_owned(), since))
}

fn failed_job(view: &View, service: &Service, tasks: &[&Task], now: Time) -> Option<Fault> {
    if matches!(service.spec.mode, Mode::ReplicatedJob { total_completions: 0, .. }) {
        return None;
    }
    let on_node = standing::tasks(view, service).find_map(|task| standing_fault(view, task, now));
    if on_node.is_some() || standing::covers_all_nodes(view, service) {
        return on_node;
    }
    let is_done = |slot: &[&Task]| slot.iter().any(|it| it.status.state == TaskState::Complete);
    let is_gone = |slot: &[&Task]| slot[0].slot.node().is_some_and(|it| view.node(it).is_none());
    // The tasks of a large job wait for each other's resources.
    let is_idle = !tasks.iter().any(|task| runs(view, task));
    let open = slots(tasks).filter(|slot| !is_done(slot) && !is_gone(slot));
    let faults = open.filter_map(|slot| {
        let failed = newest(slot.iter().copied().filter(|task| has_failed(task)));
        let stuck = slot.iter().find(|task| is_idle && is_stalled(task, now));
        let fault = failed.map(|task| ending(view, task));
        fault.or_else(|| stuck.map(|it| (it.status.err.clone(), it.meta.created_at)))
    });
    faults.min_by_key(|(_, since)| *since).or_else(|| {
        let schedule = view.get::<ScheduleStatus>(&service.id.to_string())?;
        failed_runs(&schedule.runs, view.date(now)).map(|cause| (cause.to_owned(), now))
    })
}

/// What is wrong with the runs that the node of `task` starts itself.
fn standing_fault(view: &View, task: &Task, now: Time) -> Option<Fault> {
    let node =
        view.node(task.slot.node()?).filter(|it| task.is_active() && view.is_sound(it.id))?;
    let is_unprepared = task.status.state == TaskState::Preparing && !task.status.err.is_empty();
    let cause = if is_unprepared || is_stalled(task, now) {
        task.status.err.as_str()
    } else {
        let runs = view.get::<NodeRuns>(&standing::key(task.service, node.id))?;
        let obstacle = Some(runs.obstacle.as_str()).filter(|text| !text.is_empty());
        let failed = || (!runs.failure.is_empty()).then_some("its last run failed");
        obstacle.or_else(failed).or_else(|| failed_runs(&runs.status.runs, view.date(now)))?
    };
    Some((format!("on {}: {cause}", node.description.hostname), now))
}

/// What is wrong with a scheduled job. The times of its runs are dates.
fn failed_runs(runs: &[ScheduledRun], date: Time) -> Option<&'static str> {
    let count = |among: &[ScheduledRun], state: RunState| {
        among.iter().filter(|run| run.state == state).count()
    };
    let since_success = runs.rsplit(|run| run.state == RunState::Complete).next()?;
    if count(since_success, RunState::Failed) > 0 {
        return Some("its last run failed");
    }
    if count(since_success, RunState::Replaced) >= OVERLAPS_MAX {
        return Some("its runs are replaced before they end");
    }
    let active = runs.iter().position(|run| run.state == RunState::Running)?;
    let complete = runs.iter().rfind(|run| run.state == RunState::Complete);
    let usual = complete.and_then(|run| Some(run.ended?.since(run.started?))).unwrap_or_default();
    let is_long = date.since(runs[active].started?) >= LONG_RUN.max(usual.saturating_mul(2));
    (is_long && count(&runs[active..], RunState::Skipped) >= OVERLAPS_MAX)
        .then_some("a run does not end, so later runs are skipped")
}

fn failed_rollout(
    view: &View,
    service: &Service,
    tasks: &[&Task],
    now: Time,
) -> Option<(ServiceVerdict, Fault)> {
    let status = service.update_status.as_ref()?;
    let undone = undone::since(view, service, status.started_at);
    let (verdict, cause) = match status.state {
        UpdateState::Paused => {
            (ServiceVerdict::UpdatePaused, "the update is paused after a failure")
        }
        UpdateState::RollbackPaused => {
            (ServiceVerdict::UpdatePaused, "the rollback is paused after a failure")
        }
        // A rollback that a user requests keeps the spec that it replaces.
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted
            if service.previous.is_none() || undone.is_some() =>
        {
            (ServiceVerdict::RollingBack, "the update failed and was rolled back")
        }
        UpdateState::Updating | UpdateState::RollbackStarted => {
            let task = tasks.iter().find(|task| is_stalled(task, now))?;
            let cause = format!("the update waits: {}", task.status.err);
            return Some((ServiceVerdict::UpdateStuck, (cause, task.meta.created_at)));
        }
        UpdateState::Completed | UpdateState::RollbackCompleted => return None,
    };
    let failed = tasks.iter().filter(|it| has_failed(it) && it.status.at >= status.started_at);
    let fault = match newest(failed.copied()).map(|task| ending(view, task)) {
        Some((how, at)) => (format!("{cause}: {how}"), at),
        None => match undone.filter(|it| !it.cause.is_empty()) {
            Some(undone) => (format!("{cause}: {}", undone.cause), now),
            None => (cause.to_owned(), now),
        },
    };
    Some((verdict, fault))
}

/// The tasks that are not being removed, by slot. For a job, those of its current iteration.
fn current_tasks<'a>(view: &'a View, service: &Service) -> Vec<&'a Task> {
    let tasks = view.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove);
    tasks.filter(|task| service.job.is_none() || is_current(service, task)).collect()
}

fn slots<'a, 'b>(tasks: &'a [&'b Task]) -> impl Iterator<Item = &'a [&'b Task]> {
    tasks.chunk_by(|a, b| a.slot == b.slot)
}

fn newest<'a>(tasks: impl Iterator<Item = &'a Task>) -> Option<&'a Task> {
    tasks.max_by_key(|task| (task.meta.created_at, task.is_wanted(), task.id))
}

fn has_finished(view: &View, slot: &[&Task]) -> bool {
    newest(slot.iter().copied()).is_some_and(|task| is_finished(view, task))
}

fn is_stalled(task: &Task, now: Time) -> bool {
    is_unplaceable(task) && now.since(task.meta.created_at) >= STARTING_MAX
}
