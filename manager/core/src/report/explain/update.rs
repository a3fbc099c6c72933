//! Explains why an update or rollback is waiting or has stopped.

use std::time::Duration;

use skep_api::{Id, Service, Task, Time, UpdateState, format_duration};

use super::task::left;
use crate::query::depends_on;
use crate::query::tasks::stays;
use crate::state::{Rollout, View};
use crate::write::decide::{UpdateReason, UpdateWait, proof, stages, waits_for};

/// Describes a running or stopped update; empty if there is none or it is done.
pub(super) fn lines(view: &View, service: &Service, now: Time) -> Vec<String> {
    let Some(status) = &service.update_status else { return Vec::new() };
    let way_on = match status.state {
        UpdateState::Updating | UpdateState::RollbackStarted => {
            if let Some(line) = obstacle(view, service, now) {
                return vec![line];
            }
            return waits_for(view, service, now)
                .map(|wait| waits(view, service, wait, now))
                .unwrap_or_default();
        }
        UpdateState::Completed | UpdateState::RollbackCompleted => return Vec::new(),
        UpdateState::Paused if Rollout::staged(view, service).is_some() => {
            "deploy a corrected version, or see `skep service rollout --help`"
        }
        UpdateState::Paused => {
            "update the service again to resume, or revert it with `skep service rollback`"
        }
        UpdateState::RollbackPaused => "update the service again to resume",
    };
    vec![status.message.clone(), way_on.to_owned()]
}

/// Whether [`lines`] describes the delay between tasks.
pub(super) fn is_delayed(view: &View, service: &Service, now: Time) -> bool {
    service.update_state().is_some_and(UpdateState::is_in_progress)
        && obstacle(view, service, now).is_none()
        && waits_for(view, service, now).is_some_and(|it| matches!(it.reason, UpdateReason::Delay))
}

/// What holds a running update, apart from its own tasks and delays.
fn obstacle(view: &View, service: &Service, now: Time) -> Option<String> {
    let needs = depends_on::waits_for(view, service);
    if !needs.is_empty() {
        return Some(format!("waits for {}", needs.join(", and for ")));
    }
    let staged = Rollout::staged(view, service);
    let stage = staged.and_then(|it| stages::describe(view, service, it, now));
    stage.map(|(_, line)| line).or_else(|| proof::obstacle(view, service, now))
}

/// Describes a wait and its time limit.
fn waits(view: &View, service: &Service, wait: UpdateWait, now: Time) -> Vec<String> {
    let more = wait.until.map(|until| format!("{} more", left(until, now)));
    match (wait.reason, more) {
        (UpdateReason::Tasks { first, more: others }, more) => {
            let most = more.map(|more| format!(", at most {more}")).unwrap_or_default();
            let task = starting(view, service, first, now);
            let mut lines = vec![format!("waits for {task}{most}")];
            if others > 0 {
                lines.push(format!("and for {others} more"));
            }
            lines
        }
        (UpdateReason::Upgrade(node), _) => vec![format!(
            "waits for node {} to be upgraded",
            crate::query::moves::hostname(view, node)
        )],
        (UpdateReason::Delay, Some(more)) => vec![format!("waits {more}: the delay between tasks")],
        (UpdateReason::Delay, None) => vec!["waits for the delay between tasks".to_owned()],
        (UpdateReason::Monitor, Some(more)) => vec![format!("watches the new tasks for {more}")],
        (UpdateReason::Monitor, None) => vec!["watches the new tasks".to_owned()],
    }
}

/// A task that does not run yet: `web.3 to run (pending for 1m40s: no suitable node)`.
fn starting(view: &View, service: &Service, id: Id<Task>, now: Time) -> String {
    let Some(task) = view.task(id) else { return format!("task {id} to run") };
    let name = task.short_name(&service.spec.name);
    if stays(view, task) {
        return format!("the node of {name} to reconnect");
    }
    let state = task.status.state.name();
    let since = Duration::from_secs(now.since(task.meta.created_at).as_secs());
    let err = match task.status.err.as_str() {
        "" => String::new(),
        err => format!(": {err}"),
    };
    format!("{name} to run ({state}, created {} ago{err})", format_duration(since))
}
