//! Takes a global service off the nodes that its new placement excludes, as the last part of an update.
//!
//! | the update excludes nodes that have tasks, and | result |
//! |---|---|
//! | no node suits the new spec | it fails, and the tasks stay; with `continue`, they stop as below |
//! | has other work left, or is paused | the tasks stay, and restart with their own version |
//! | would otherwise complete | they stop, by its parallelism and delay |
//! | is complete | [`super::nodes`] rejects those that stayed on offline nodes |
//!
//! With `--compat=swarm`, they all stop at once.

use skep_api::{Node, Service, Slot, Task, Time, UpdateFailureAction, UpdateState, UpdateStatus};

use super::restart::{self, STOP_WAIT_MAX};
use super::update::{Next, STEP_SLOTS_MAX, UpdateReason, UpdateWait};
use super::update_progress::UpdatePolicy;
use super::{proof, verdicts};
use crate::query::constraint;
use crate::query::nodes::{could_host, is_ready, suits};
use crate::query::tasks::{Fate, fate, may_run, stays};
use crate::query::updates::{has_changed_itself, kept, may_exclude, spares_tasks, stops_first};
use crate::state::{Change, Pin, View};

/// The update that begins with the write of `next`, if its constraints exclude the node of a task. A
/// pass could not tell that from a lost label once the node is written too, as when it reconnects.
pub(crate) fn begun_by_write(view: &View, next: &Service) -> Option<UpdateStatus> {
    let has_node = view.nodes().any(|node| constraint::all_hold(&next.spec, node));
    let is_excluded = |task: &Task| {
        let Some(node) = task.node.and_then(|node| view.node(node)) else { return false };
        task.is_wanted()
            && !constraint::all_hold(&next.spec, node)
            && view.spec_of(task).is_some_and(|own| constraint::all_hold(own, node))
            && (!has_node || Pin::of(view, task.service, task.slot).is_none())
    };
    let has_constraints = next.job.is_none() && constraint::of(&next.spec).next().is_some();
    if !has_constraints || !spares_tasks(view) || !view.tasks_of(next.id).any(is_excluded) {
        return None;
    }
    let status = UpdateStatus {
        state: UpdateState::Updating,
        // Set by the store.
        started_at: Time::ZERO,
        completed_at: None,
        message: "update in progress".to_owned(),
        failed_migration: None,
        slots: 0,
    };
    let begun = Service { update_status: Some(status.clone()), ..next.clone() };
    Some(UpdateStatus { slots: super::outdated_slots(view, &begun), ..status })
}

/// Stops the replicas on such nodes that have nowhere to go, and that the update would therefore spare.
pub(super) fn evictions(view: &View, service: &Service) -> Vec<Change> {
    if !spares_tasks(view) || !stops_first(view, service) {
        return Vec::new();
    }
    let is_unfit = |node: &Node| {
        is_ready(node)
            && has_changed_itself(view, service, node)
            && !constraint::all_hold(&service.spec, node)
    };
    let unfit = Vec::from_iter(view.tasks_of(service.id).filter(|task| {
        task.is_active() && task.node.and_then(|node| view.node(node)).is_some_and(is_unfit)
    }));
    let can_move = unfit.first().is_none_or(|task| {
        verdicts(view, &Task::new(task.id, service, task.slot))
            .iter()
            .any(|(_, filter)| filter.is_none())
    });
    unfit.into_iter().filter(|_| !can_move).map(restart::shut).collect()
}

/// A task of each slot that the update has yet to empty.
pub(super) fn remaining<'a>(
    view: &'a View,
    service: &'a Service,
) -> impl Iterator<Item = &'a Task> {
    excluded(view, service).filter(|task| Pin::of(view, task.service, task.slot).is_none())
}

/// The same with the pinned slots.
fn excluded<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let nodes = may_exclude(view, service).then(|| view.nodes()).into_iter().flatten();
    let tasks = nodes.filter_map(|node| kept(view, service, Slot::Node(node.id)));
    tasks.filter(|task| task.is_wanted())
}

/// An update's next step. `next_at` gives its step without the excluded nodes.
pub(super) fn next(
    view: &View,
    service: &Service,
    now: Time,
    next_at: &dyn Fn(Time) -> Next,
) -> Next {
    let Some(policy) =
        may_exclude(view, service).then(|| UpdatePolicy::of(view, service)).flatten()
    else {
        return next_at(now);
    };
    if !view.nodes().any(|node| could_host(view, service, node)) {
        if policy.action == UpdateFailureAction::Continue {
            let unowed = || (!proof::is_owed(view, service)).then_some(Next::Complete);
            return withdraw(view, service, &policy, now)
                .or_else(unowed)
                .unwrap_or_else(|| next_at(now));
        } else if excluded(view, service).next().is_some() {
            // Pinned nodes count, or they would lose their tasks when they are unpinned.
            return Next::Halt(format!("because {}", no_node(view, service)), policy.action);
        }
    }
    let next = next_at(now);
    match next {
        Next::Complete => withdraw(view, service, &policy, now).unwrap_or(next),
        Next::Wait(UpdateWait { until: Some(at), .. }) if matches!(next_at(at), Next::Complete) => {
            let later = withdraw(view, service, &policy, at);
            later.filter(|later| matches!(later, Next::Wait(_))).unwrap_or(next)
        }
        _ => next,
    }
}

/// The clause for a spec that suits no node.
pub(super) fn no_node(view: &View, service: &Service) -> String {
    let mut needs = Vec::from_iter(constraint::of(&service.spec).map(str::to_owned));
    let settings = view.service_settings(service);
    needs.extend(settings.options.devices.iter().map(|device| format!("device {}", device.source)));
    format!("no node matches its placement ({})", needs.join(", "))
}

/// The step that empties the next slots, or waits for that. `None` if none is left.
fn withdraw(view: &View, service: &Service, policy: &UpdatePolicy, now: Time) -> Option<Next> {
    let mut due = remaining(view, service).filter(|task| !stays(view, task)).peekable();
    due.peek()?;
    let started_at = service.update_status.as_ref()?.started_at;
    let excluded = view.nodes().filter(|node| !suits(view, service, node));
    let is_stopped = |task: &&Task| {
        !task.is_wanted() && fate(task) == Fate::Moved && task.meta.updated_at >= started_at
    };
    let end = |task: &Task| match may_run(view, task) {
        true => task.meta.updated_at.after(STOP_WAIT_MAX).after(policy.delay),
        false => task.meta.updated_at.after(policy.delay),
    };
    // The task that served need not be the slot's newest, which may have failed beside it.
    let ends = excluded.filter_map(|node| {
        view.tasks_in(service.id, Slot::Node(node.id)).filter(is_stopped).map(end).max()
    });
    let mut in_flight = Vec::from_iter(ends.filter(|end| *end > now));
    in_flight.sort_unstable();
    Some(match in_flight.len().checked_sub(policy.parallelism) {
        Some(nth) => {
            Next::Wait(UpdateWait { reason: UpdateReason::Delay, until: Some(in_flight[nth]) })
        }
        None => {
            let room = (policy.parallelism - in_flight.len()).min(STEP_SLOTS_MAX);
            Next::Withdraw(due.take(room).map(|task| task.slot).collect())
        }
    })
}
