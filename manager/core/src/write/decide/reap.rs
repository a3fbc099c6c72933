//! Removes tasks that are no longer needed, even as history.
//!
//! | situation | change |
//! |---|---|
//! | a task is to be removed, and it ended or never had a node | removed |
//! | a task of a service that is gone ended or never had a node | removed |
//! | a slot has more tasks than the history limit | the oldest that ended, or are unwanted and never had a node, are removed |
//! | several tasks of a slot are live | none: the slot is in transition |
//! | a task of a suspended tenant had a node | none: its log is kept |
//!
//! The limit counts the live task too. A policy with a number of attempts overrides it, since
//! attempts are counted from the tasks that are kept. Whatever the limit, these stay:
//! - the newest task of a slot: it says that the slot was given up;
//! - tasks that count as attempts of the slot's spec version, as many as there may be;
//! - the task that the last update created: that update may be in progress and count its failures;
//! - the last task with stages that failed, since a roll-out counts it;
//! - the task that an [owned slot](crate::query::owned_slot) returns to, and the one that it rolled back;
//! - the last task of a [pinned](crate::query::targets::pin) version;
//! - the last run of a standalone task, whose node has its files;
//! - a job's completed tasks in the slot's latest iteration.
//!
//! A job's other tasks are trimmed like those of any service, since a task that fails forever must
//! not fill the managers' memory. With `--compat=swarm`, they all stay until the next iteration.

use skep_api::{Compat, OrderBy, Origin, Task, TaskState};

use super::SlotKey;
use crate::query::owned_slot;
use crate::query::tasks::{is_attempt, is_failure, last_standalone_run};
use crate::state::{Change, Key, Pin, View};
use crate::write::tenancy::tasks::is_preserved;

/// Swarm's default of `task-history-limit`, for a store without a swarm.
const HISTORY_DEFAULT: i64 = 5;
/// How many tasks of a slot are kept to be counted. A slot that was restarted that often is as good
/// as restarted without limit: a higher number of attempts is never reached.
const COUNTED_MAX: usize = 1000;

/// Reconciles one slot.
pub(crate) fn reconcile(view: &View, (service, slot): SlotKey) -> Vec<Change> {
    let remove = |task: &Task| Change::Remove(Key::Task(task.id));
    let Some(service) = view.service(service) else {
        return view.tasks_in(service, slot).filter(|task| has_gone(task)).map(remove).collect();
    };
    let mut tasks: Vec<_> = view.tasks_in(service.id, slot).collect();
    let is_disposable = |task: &Task| has_gone(task) && !is_preserved(view, task);
    let mut changes = Vec::new();
    tasks.retain(|task| {
        let gone = task.desired >= TaskState::Remove && is_disposable(task);
        if gone {
            changes.push(remove(task));
        }
        !gone
    });
    let live = tasks.iter().filter(|task| task.is_wanted() && !task.status.state.is_terminal());
    // In Swarm such a slot keeps all. A start-first update whose new task fails again and again
    // would make it grow forever.
    let is_busy = live.count() > 1 && view.compat() == Compat::Swarm;
    tasks.order_by_key(|task| (task.meta.created_at, task.id));
    let number = tasks.len();
    let Some(newest) = tasks.pop() else { return changes };
    let Some(limit) = limit(view, newest).filter(|_| !is_busy) else { return changes };
    let surplus = number.saturating_sub(limit);
    let kept = Retained::new(view, newest);
    let has_stages = |task: &Task| view.task_settings(task).is_some_and(|it| !it.stages.is_empty());
    let mut latest_first = [newest].into_iter().chain(tasks.iter().rev().copied());
    let failure = latest_first.find(|task| is_failure(view, task) && has_stages(task));
    tasks.retain(|task| failure.is_none_or(|failure| failure.id != task.id));
    let stays = view.task_settings(newest).is_some_and(|it| it.options.stays_on_disconnect);
    let rolled_back = owned_slot::last_rolled_back(view, service.id, slot);
    if (stays || rolled_back.is_some()) && service.job.is_none() && view.compat() == Compat::Skep {
        let needed = [rolled_back, owned_slot::last_established(view, service.id, slot)];
        tasks.retain(|task| needed.iter().flatten().all(|needed| needed.id != task.id));
    }
    let is_pinned = |task: &&Task| Pin::of_task(view, task).is_some();
    if let Some(last) = tasks.iter().rposition(is_pinned).filter(|_| !is_pinned(&newest)) {
        tasks.remove(last);
    }
    if let Some(last) = last_standalone_run(view, service.id) {
        tasks.retain(|task| task.id != last.id);
    }
    let mut counted = 0;
    // Newest first, so that the oldest counted attempts are removed first.
    let mut old: Vec<_> = tasks.into_iter().rev().collect();
    old.retain(|task| {
        let stays = kept.counts(task) && counted < kept.counted_max;
        counted += usize::from(stays);
        !stays && !kept.is_watched(task) && !task.is_wanted() && is_disposable(task)
    });
    changes.extend(old.into_iter().rev().take(surplus).map(remove));
    changes
}

/// How many tasks a slot keeps; `None` for all. The policy of its newest task applies, because
/// attempts are counted under that policy.
fn limit(view: &View, newest: &Task) -> Option<usize> {
    let spec = view.spec_of(newest)?;
    let is_scheduled = view.task_settings(newest)?.is_scheduled;
    if spec.mode.is_job() && !is_scheduled && view.compat() == Compat::Swarm {
        return None;
    }
    let history = view.cluster().map_or(HISTORY_DEFAULT, |c| c.spec.task_history_limit);
    let limit = match spec.task.restart.max_attempts {
        0 => history,
        // The attempts of the current run stay in any case.
        _ if is_scheduled => history,
        attempts => i64::try_from(attempts.saturating_add(1)).unwrap_or(i64::MAX),
    };
    // A negative limit keeps all.
    usize::try_from(limit).ok()
}

/// The tasks that a slot keeps regardless of the limit.
struct Retained<'a> {
    view: &'a View,
    newest: &'a Task,
    counted_max: usize,
}

impl<'a> Retained<'a> {
    fn new(view: &'a View, newest: &'a Task) -> Self {
        let attempts = view.spec_of(newest).map_or(0, |spec| spec.task.restart.max_attempts);
        let attempts = usize::try_from(attempts).unwrap_or(COUNTED_MAX);
        Self { view, newest, counted_max: attempts.min(COUNTED_MAX) }
    }

    /// Whether the restart policy counts the task: it is an attempt, or was restarted by its node.
    fn counts(&self, task: &Task) -> bool {
        let is_counted = is_attempt(self.view, task) || task.status.failures > 0;
        let (version, iteration) = (self.newest.spec_version, self.newest.job_iteration);
        is_counted && (task.spec_version, task.job_iteration) == (version, iteration)
    }

    fn is_watched(&self, task: &Task) -> bool {
        let is_of_update = |task: &Task| {
            task.origin == Origin::Update && task.spec_version == self.newest.spec_version
        };
        // An update that a disconnection interrupted makes another task.
        let mut later = self.view.tasks_in(task.service, task.slot);
        let by_update = is_of_update(task)
            && !later.any(|t| is_of_update(t) && t.meta.created_at > task.meta.created_at);
        // Its slot is done, whatever its desired state.
        let is_current = self.view.service(task.service).is_some_and(|s| s.job.is_some())
            && task.job_iteration == self.newest.job_iteration;
        by_update || (is_current && task.status.state == TaskState::Complete)
    }
}

/// Whether no node still holds the task.
fn has_gone(task: &Task) -> bool {
    task.status.state.is_terminal() || task.status.state < TaskState::Assigned
}
