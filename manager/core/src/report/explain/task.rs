//! Why a task is waiting, is not replaced, or is on its node.

use std::time::Duration;

use skep_api::{
    NodeState, Preference, RestartCondition, ServiceSpec, Slot, Task, TaskState, Time,
    format_duration,
};

use super::node;
use crate::query::targets::{self, HoldReason};
use crate::query::tasks::{attempts, is_restarted, stays};
use crate::query::updates::predecessor;
use crate::query::{depends_on, owned_slot};
use crate::state::{View, held_until};
use crate::write::decide::{drain, global, restart};

/// Whether it is waiting to be scheduled.
pub(super) fn waits_for_a_node(task: &Task) -> bool {
    task.node.is_none() && task.is_wanted() && task.status.state == TaskState::Pending
}

/// The addresses or ports that it lacks.
pub(super) fn unallocated(task: &Task) -> Option<String> {
    let waits = task.is_wanted() && task.status.state == TaskState::New;
    let said = waits && !task.status.err.is_empty();
    said.then(|| format!("is not scheduled yet: {}", task.status.err))
}

/// When a held task starts, and what it waits for.
pub(super) fn held(view: &View, task: &Task, now: Time) -> Option<String> {
    if task.status.state.is_terminal() {
        return None;
    }
    let earliest = held_until(task)?;
    let waits = depends_on::waits_for(view, view.service(task.service)?);
    if !waits.is_empty() && restart::start_at(view, task).is_none() {
        return Some(format!("waits for {}", waits.join(", and for ")));
    }
    if task.status.state < TaskState::Ready && predecessor(view, task).is_some() {
        let until =
            if task.node.is_some() { "the image is fetched" } else { "this one has a node" };
        return Some(format!("the previous task runs until {until}"));
    }
    let start = restart::start_at(view, task)?;
    if start > earliest {
        let at_most = left(start, now);
        return Some(format!("waits for the previous task to stop, at most {at_most} more"));
    }
    match start > now {
        true => Some(format!("starts in {}", left(start, now))),
        false => Some("starts next".to_owned()),
    }
}

/// Why a task that exited is not replaced.
pub(super) fn given_up(view: &View, task: &Task, now: Time) -> Option<String> {
    let ended =
        matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected);
    let is_newest = || view.newest_in(task.service, task.slot).is_some_and(|n| n.id == task.id);
    let service = view.service(task.service)?;
    let is_job = service.job.is_some();
    let is_done = is_job && task.status.state == TaskState::Complete;
    let is_old = service.job.is_some_and(|job| job.iteration != task.job_iteration);
    if !ended || is_done || is_old || task.desired >= TaskState::Remove || !is_newest() {
        return None;
    }
    let why = if !is_restarted(view, task, now) {
        policy(view, view.spec_of(task)?, task, now)?
    } else if !global::is_open(view, service, task.slot) {
        let node = view.node(task.slot.node()?)?;
        format!("{} {}", node.description.hostname, node::closed(node))
    } else {
        return None;
    };
    let job = if is_job { "; the job won't complete" } else { "" };
    Some(format!("not restarted: {why}{job}"))
}

/// The policy rule that prevents a restart.
fn policy(view: &View, spec: &ServiceSpec, task: &Task, now: Time) -> Option<String> {
    let policy = &spec.task.restart;
    let name = match policy.condition {
        RestartCondition::None => return Some("restart policy none".to_owned()),
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Any => "any",
    };
    if policy.condition == RestartCondition::OnFailure && task.status.state == TaskState::Complete {
        return Some(format!("restart policy {name}, and it completed"));
    }
    let used = attempts(view, task, (task.spec_version, policy), now);
    let window = match policy.window {
        Duration::ZERO => String::new(),
        window => format!(" within {}", format_duration(window)),
    };
    (policy.max_attempts > 0).then(|| {
        format!("restart policy {name}, {used} of {} attempts used{window}", policy.max_attempts)
    })
}

/// Why a task is on its node, and what happened to it there without managers.
pub(super) fn on_its_node(view: &View, task: &Task, now: Time) -> Vec<String> {
    let is_live = task.is_wanted() && !task.status.state.is_terminal();
    let (Some(node), Some(spec)) = (task.node.filter(|_| is_live), view.spec_of(task)) else {
        return Vec::new();
    };
    let Some(node) = view.node(node) else { return Vec::new() };
    let name = &node.description.hostname;
    let mut lines = Vec::new();
    let mut why = Vec::new();
    if matches!(task.slot, Slot::Node(_)) {
        why.push("one task on each node".to_owned());
    }
    why.extend(crate::query::constraint::of(spec).map(str::to_owned));
    let spread = spec.task.placement.preferences.iter();
    why.extend(spread.map(|Preference::Spread(label)| format!("spread over {label}")));
    if !why.is_empty() {
        lines.push(format!("on {name} by {}", why.join(", ")));
    }
    if node.is_held() {
        lines.push(format!("node {name} needs an upgrade: the task's status may be stale"));
    } else if matches!(node.status.state, NodeState::Unknown | NodeState::Disconnected) {
        let state = node.status.state.name().to_lowercase();
        lines.push(format!("node {name} is {state}: the task's status may be stale"));
    }
    if task.is_standing() {
        lines.push(format!("node {name} starts it for each scheduled run"));
    }
    if stays(view, task) {
        lines.push(format!("node {name} is down: the task stays there until the node is drained"));
    }
    let hold = view.service(task.service).and_then(|it| targets::hold(view, it, task.slot));
    lines.extend(match hold {
        Some(HoldReason::Pinned) => Some(format!("node {name} is pinned to this version")),
        Some(HoldReason::Downloading) => Some(format!("node {name} is downloading an update")),
        Some(HoldReason::Window) => Some(format!("an update waits for the window of {name}")),
        Some(HoldReason::Locked) => Some(format!("an update waits for the lock on {name}")),
        Some(HoldReason::Excluded) => {
            Some(format!("the new placement excludes {name}: the task runs until the update ends"))
        }
        Some(HoldReason::Migration(job)) => view.service(job).map(|job| {
            format!("the current version waits for {} to complete on {name}", job.spec.name)
        }),
        _ => None,
    });
    if targets::resuming::is_resuming(view, task) {
        lines.push(format!("node {name} is starting it again"));
    }
    let failed = owned_slot::last_rolled_back(view, task.service, task.slot);
    if let Some(failed) = failed.filter(|failed| failed.spec_version > task.spec_version) {
        let failed = failed.id.short();
        lines.push(format!("node {name} returned to this version, because task {failed} failed"));
    }
    if drain::hands_over(view, task, now) {
        lines.push(format!("node {name} is drained: the task serves until its successor runs"));
    }
    lines.extend(node.conditions().iter().map(|condition| format!("the node's {condition}")));
    if task.status.restarts > 0 {
        let (restarts, failures) = (task.status.restarts, task.status.failures);
        lines.push(format!("its node restarted it {restarts} times, {failures} after a failure"));
    }
    lines
}

/// The remaining time, in whole seconds, rounded up from the millisecond.
pub(super) fn left(until: Time, now: Time) -> String {
    let seconds = until.since(now).as_millis().div_ceil(1000);
    format_duration(Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX)))
}
