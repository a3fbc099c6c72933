//! In a start-first update the task that runs is told to stop only when the new one runs. The
//! exception is a default order and a new task that got no node.

use skep_api::{Availability, Mode, NodeState, Origin, Task, TaskState, UpdateOrder};
use skep_manager_core::backup::restore::StackRestore;

use super::{Checked, config, may_be_suspended, name, order, others};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    // A restore stops all tasks, even during an update.
    if applied.before.all::<StackRestore>().next().is_some() {
        return Ok(());
    }
    let view = &applied.after;
    for (before, after) in applied.tasks() {
        let (Some(before), Some(task)) = (before, after) else { continue };
        let is_stopped = before.is_wanted() && task.desired == TaskState::Shutdown;
        let ran = before.status.state == TaskState::Running && can_stay(applied, before);
        if !is_stopped
            || !ran
            || may_be_suspended(applied, task.service)
            || task.status.state.is_terminal()
        {
            continue;
        }
        // A spec written meanwhile applies to later decisions, not this one.
        let known = |version: u64| version <= applied.seen || version == view.version();
        let service = view.service(task.service).filter(|s| known(s.meta.version));
        let Some(service) = service else { continue };
        let replicated = matches!(service.spec.mode, Mode::Replicated { .. });
        if !replicated || order(view, service) != UpdateOrder::StartFirst {
            continue;
        }
        let is_default = config(service).is_none_or(|config| config.order.is_none());
        let gave_way = |other: &Task| {
            other.status.state == TaskState::Pending && view.task(other.id).is_none()
        };
        if is_default && others(&applied.before, task).any(gave_way) {
            continue;
        }
        let newer = |other: &&Task| {
            other.origin == Origin::Update && other.meta.created_at > task.meta.created_at
        };
        let runs = |other: &Task| other.is_wanted() && other.status.state == TaskState::Running;
        let successors: Vec<_> = others(view, task).filter(newer).collect();
        // A held successor was created stop-first, before the order changed.
        if successors.iter().any(|other| other.desired == TaskState::Ready) {
            continue;
        }
        // The same goes for one that ran when it was decided.
        if successors.iter().any(|other| !known(other.meta.version)) {
            continue;
        }
        if !others(view, task).any(runs) && successors.iter().any(|t| t.is_wanted()) {
            let what = name(view, task);
            return Err(format!("{what} ran and is told to stop before its successor runs"));
        }
    }
    Ok(())
}

/// Whether the task's node gives no reason to stop it, and gave none at decision time.
fn can_stay(applied: &Applied, task: &Task) -> bool {
    let node = task.node.and_then(|node| applied.before.node(node));
    let known = task.meta.version <= applied.seen;
    known
        && node.is_some_and(|node| {
            node.meta.version <= applied.seen
                && node.status.state == NodeState::Ready
                && node.spec.availability == Availability::Active
        })
}
