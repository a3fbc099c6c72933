//! The restart delay of a slot whose tasks keep ending.
//!
//! | situation | delay |
//! |---|---|
//! | the service states a delay, or `--compat=swarm` | the policy's |
//! | a user or a manager ended the task, or its spec is out of date | the policy's |
//! | the task trapped after it had received a request | none: that request may have caused it |
//! | a server trapped, for the first time or after [`SERVED_MIN`] | none |
//! | the task ended by itself, or its node rejected it | twice its own: [`RestartPolicy::backoff`] |
//! | the successor of a rejected task is prepared | back to the policy's: the cause is gone |
//!
//! A task stores its own delay, so the back-off needs no history and survives a change of leader.

use std::time::Duration;

use skep_api::{Compat, ExitInfo, Origin, RestartPolicy, Service, Task, TaskState, Time};

use crate::query::outdated::is_up_to_date;
use crate::query::tasks::{Fate, fate, is_thrown_out};
use crate::state::{Change, Object, View, held_until};

/// A shorter run may be a failed start. Docker resets its back-off after the same time.
const SERVED_MIN: Duration = Duration::from_secs(10);

/// The delay before the successor of `task`, which ran under `policy`.
pub(super) fn delay(view: &View, task: &Task, policy: &RestartPolicy) -> Duration {
    let is_own_fault = fate(task) != Fate::Moved && !is_thrown_out(task) && task.kill.is_none();
    if !is_own_fault || !view.service(task.service).is_some_and(|s| applies(view, s, task)) {
        return policy.delay;
    }
    let waited = task.start_after.map_or(Duration::ZERO, |at| at.since(task.meta.created_at));
    // The task was stored a moment after its delay began.
    let previous = Duration::from_secs(waited.saturating_add(Duration::from_millis(999)).as_secs());
    let ran = task.status.started_at.map_or(Duration::ZERO, |at| task.status.at.since(at));
    let is_server = !task.ports.is_empty() || !view.routes_of(task.service).is_empty();
    let has_trapped = task.status.exit.is_some_and(|exit| exit.code == ExitInfo::TRAPPED);
    let is_isolated = task.origin != Origin::Restart || ran >= SERVED_MIN;
    // A limited number of attempts relies on the delay to outlast a fault.
    if has_trapped
        && (task.status.has_served || (is_server && is_isolated))
        && policy.max_attempts == 0
    {
        return Duration::ZERO;
    }
    policy.backoff(previous, ran)
}

/// Ends the back-off of a task that was prepared after its predecessor could not be.
pub(super) fn cut_short(view: &View, task: &Task, now: Time) -> Option<Change> {
    let is_cured = task.origin == Origin::Move && task.status.state == TaskState::Ready;
    // Its own spec decides, because a change of the service does not mark this slot.
    let spec = view.spec_of(task)?;
    let backs_off = view.task_settings(task)?.backs_off;
    let start = now.after(spec.task.restart.delay);
    (is_cured && held_until(task)? > start && backs_off && view.compat() == Compat::Skep)
        .then(|| Change::Update(Object::Task(Task { start_after: Some(start), ..task.clone() })))
}

fn applies(view: &View, service: &Service, task: &Task) -> bool {
    view.compat() == Compat::Skep
        && view.service_settings(service).backs_off
        && (is_up_to_date(view, service, task) || crate::query::rollout::is_previous(view, task))
}
