//! The queue of status reports: the newest status of each task, until managers acknowledge it.
//!
//! Managers are *stalled* while they say that they can store nothing, or leave a batch unacknowledged
//! for [`STORE_WAIT_MAX`]. The node then handles task failures itself, as it does without a link.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{CronOutcome, Id, NodeRuns, ReadinessReport, Service, Task, TaskReport};
use skep_wire::pb::{ReportFaultsRequest, WrittenFiles};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The most statuses in one request: far below gRPC's 4 MiB, a few Raft entries.
const BATCH_MAX: usize = 1000;
/// Longer than an election, or a commit on a slow disk.
const STORE_WAIT_MAX: Duration = Duration::from_secs(15);

/// How the latest run of each cron trigger has ended, by task.
pub(super) type CronOutcomes = BTreeMap<Id<Task>, Vec<CronOutcome>>;
/// The runs of the jobs that this node starts itself.
pub(crate) type Runs = BTreeMap<Id<Service>, NodeRuns>;

/// The unacknowledged reports: at most one queued and one in flight for each task.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    state: Mutex<State>,
    notify: Notify,
    /// When a batch was first sent since the last acknowledgement.
    unstored_since: watch::Sender<Option<Instant>>,
    stall: watch::Sender<Stall>,
    /// The tasks that are reported as running, but have yet to run again.
    resuming: watch::Sender<BTreeSet<Id<Task>>>,
    cron_outcomes: watch::Sender<CronOutcomes>,
    runs: watch::Sender<Runs>,
    faults: watch::Sender<ReportFaultsRequest>,
    written_files: watch::Sender<WrittenFiles>,
    readiness: watch::Sender<ReadinessReport>,
}

/// Why managers are stalled.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    refuses_writes: bool,
    is_overdue: bool,
}

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<Id<Task>, TaskReport>,
    sent: BTreeMap<Id<Task>, TaskReport>,
}

impl Reports {
    /// Queues reports. Each replaces any queued report of the same task.
    pub(crate) fn put(&self, reports: impl IntoIterator<Item = TaskReport>) {
        let mut state = self.state.lock();
        state.waiting.extend(reports.into_iter().map(|report| (report.task, report)));
        let is_empty = state.waiting.is_empty();
        drop(state);
        if !is_empty {
            self.notify.notify_one();
        }
    }

    /// Drops the pending reports of a task that managers no longer list.
    pub(crate) fn forget(&self, task: Id<Task>) {
        let mut state = self.state.lock();
        state.waiting.remove(&task);
        state.sent.remove(&task);
        if state.waiting.is_empty() && state.sent.is_empty() {
            self.unstored_since.send_replace(None);
        }
        self.set_resuming(task, false);
        self.set_cron_outcomes(task, Vec::new());
    }

    pub(crate) fn set_resuming(&self, task: Id<Task>, is_resuming: bool) {
        self.resuming
            .send_if_modified(|all| if is_resuming { all.insert(task) } else { all.remove(&task) });
    }

    pub(super) fn resuming(&self) -> watch::Receiver<BTreeSet<Id<Task>>> {
        self.resuming.subscribe()
    }

    pub(crate) fn set_cron_outcomes(&self, task: Id<Task>, outcomes: Vec<CronOutcome>) {
        self.cron_outcomes.send_if_modified(|all| {
            if outcomes.is_empty() {
                return all.remove(&task).is_some();
            }
            all.insert(task, outcomes.clone()) != Some(outcomes)
        });
    }

    pub(super) fn cron_outcomes(&self) -> watch::Receiver<CronOutcomes> {
        self.cron_outcomes.subscribe()
    }

    /// Returns the previous runs, if they differ.
    pub(crate) fn set_runs(&self, runs: &Runs) -> Option<Runs> {
        let has_changed = *self.runs.borrow() != *runs;
        has_changed.then(|| self.runs.send_replace(runs.clone()))
    }

    pub(super) fn runs(&self) -> watch::Receiver<Runs> {
        self.runs.subscribe()
    }

    pub(crate) fn set_faults(&self, faults: ReportFaultsRequest) {
        self.faults.send_if_modified(|last| std::mem::replace(last, faults) != *last);
    }

    pub(super) fn faults(&self) -> watch::Receiver<ReportFaultsRequest> {
        self.faults.subscribe()
    }

    pub(crate) fn set_written_files(&self, files: WrittenFiles) {
        self.written_files.send_if_modified(|last| std::mem::replace(last, files) != *last);
    }

    pub(super) fn written_files(&self) -> watch::Receiver<WrittenFiles> {
        self.written_files.subscribe()
    }

    pub(crate) fn set_readiness(&self, report: ReadinessReport) {
        self.readiness.send_if_modified(|last| std::mem::replace(last, report) != *last);
    }

    pub(super) fn readiness(&self) -> watch::Receiver<ReadinessReport> {
        self.readiness.subscribe()
    }

    pub(crate) fn is_stalled(&self) -> bool {
        let stall = self.stall.borrow();
        stall.refuses_writes || stall.is_overdue
    }

    /// Signals each change of [`Self::is_stalled`].
    pub(crate) fn stalls(&self) -> watch::Receiver<Stall> {
        self.stall.subscribe()
    }

    /// Records what the leader said with its last response to a heartbeat.
    pub(super) fn set_refuses_writes(&self, refuses: bool) {
        self.stall
            .send_if_modified(|it| std::mem::replace(&mut it.refuses_writes, refuses) != refuses);
    }

    /// Notices overdue batches for as long as it is polled, across sessions.
    pub(super) async fn watch_deadline(&self) -> Infallible {
        let mut since = self.unstored_since.subscribe();
        loop {
            let due = since.borrow_and_update().map(|since| since + STORE_WAIT_MAX);
            let is_overdue = due.is_some_and(|due| due <= Instant::now());
            self.stall.send_if_modified(|it| {
                std::mem::replace(&mut it.is_overdue, is_overdue) != is_overdue
            });
            // The sender is a field of `self`, so it is not dropped.
            let _ = match due.filter(|_| !is_overdue) {
                Some(due) => tokio::time::timeout_at(due, since.changed()).await,
                None => Ok(since.changed().await),
            };
        }
    }

    /// Waits for reports and returns a batch to send. No other batch is returned before
    /// [`Self::arrived`] or [`Self::lost`], so reports queued meanwhile form one batch.
    pub(crate) async fn next(&self) -> Vec<TaskReport> {
        loop {
            if let Some(batch) = self.state.lock().take() {
                self.unstored_since.send_modify(|since| *since = since.or(Some(Instant::now())));
                return batch;
            }
            self.notify.notified().await;
        }
    }

    /// Marks the batch in flight as acknowledged.
    pub(crate) fn arrived(&self) {
        self.state.lock().sent.clear();
        self.unstored_since.send_replace(None);
    }

    /// Requeues the batch in flight, which may be lost, except where a newer report is queued.
    pub(crate) fn lost(&self) {
        let mut state = self.state.lock();
        let sent = std::mem::take(&mut state.sent);
        for (task, report) in sent {
            state.waiting.entry(task).or_insert(report);
        }
    }
}

impl State {
    fn take(&mut self) -> Option<Vec<TaskReport>> {
        while self.sent.len() < BATCH_MAX {
            let Some((task, report)) = self.waiting.pop_first() else { break };
            self.sent.insert(task, report);
        }
        let batch: Vec<TaskReport> = self.sent.values().cloned().collect();
        (!batch.is_empty()).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{TaskState, TaskStatus, Time};

    use super::*;

    fn report(task: u128, state: TaskState) -> TaskReport {
        let status = TaskStatus { state, ..TaskStatus::default() };
        TaskReport { task: Id::from_u128(task), status, seen_at: Time::ZERO }
    }

    fn states(batch: &[TaskReport]) -> Vec<(u128, &'static str)> {
        batch.iter().map(|r| (r.task.as_u128(), r.status.state.name())).collect()
    }

    #[tokio::test]
    async fn behaviour_148_only_the_newest_status_of_a_task_is_sent() {
        let reports = Reports::default();
        reports.put([report(1, TaskState::Accepted), report(2, TaskState::Accepted)]);
        reports.put([report(1, TaskState::Preparing)]);
        assert_eq!(states(&reports.next().await), [(1, "preparing"), (2, "accepted")]);
        reports.put([report(1, TaskState::Ready)]);
        reports.put([report(1, TaskState::Running)]);
        reports.arrived();
        assert_eq!(states(&reports.next().await), [(1, "running")]);
    }

    #[tokio::test]
    async fn behaviour_148_what_was_lost_is_sent_again_unless_something_newer_waits() {
        let reports = Reports::default();
        reports.put([report(1, TaskState::Accepted), report(2, TaskState::Accepted)]);
        reports.next().await;
        reports.put([report(2, TaskState::Running)]);
        reports.lost();
        assert_eq!(states(&reports.next().await), [(1, "accepted"), (2, "running")]);
        reports.lost();
        reports.forget(Id::from_u128(2));
        assert_eq!(states(&reports.next().await), [(1, "accepted")]);
    }

    #[tokio::test]
    async fn a_batch_is_bounded() {
        let reports = Reports::default();
        reports.put((0..BATCH_MAX as u128 + 5).map(|task| report(task, TaskState::Running)));
        assert_eq!(reports.next().await.len(), BATCH_MAX);
        reports.arrived();
        assert_eq!(reports.next().await.len(), 5);
    }
}
