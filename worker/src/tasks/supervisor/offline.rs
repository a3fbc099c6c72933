//! Writes the assignment cache, and starts tasks from it while no manager is reachable.
//!
//! The cache is written after a change, one file at a time. The pause that follows is longer than the
//! write, which bounds the cost on a node with thousands of tasks. A crash may lose the last second,
//! but not the reported end of a job, or of a task with a named volume ([`jobs`](super::jobs)).

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, Task, TaskReport, TaskState, Time};
use skep_worker_core::{Contact, Kept, RECALL_AFTER};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Supervisor;
use crate::agent::reports::Reports;
use crate::certificates;
use crate::clock::{self, Clock, ExpiryClock};
use crate::storage::assignment_cache::AssignmentCache;
use crate::tasks::engine::Engine;

/// The pause between two writes: at least this long, or a multiple of the last write's duration.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_TIMES: u32 = 10;
/// The pause after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The longest that offline secrets outlast a step of the clock, or a suspend.
const EXPIRY_CHECK_MAX: Duration = Duration::from_secs(2);

/// Schedules writes of the cache and the fallback to it.
pub(super) struct CacheWriter {
    /// `None` during a write.
    disk: Option<AssignmentCache>,
    writing: Option<JoinHandle<(AssignmentCache, Written)>>,
    reports: Arc<Reports>,
    /// The reports that wait for the next write, and those that wait for the one in progress.
    unsaved: Vec<TaskReport>,
    saving: Vec<TaskReport>,
    /// When the next write may begin if reports wait for it.
    urgent_at: Instant,
    began: Instant,
    rest_until: Instant,
    clock: ExpiryClock,
    /// When the node falls back to its cache, unless assignments arrive first.
    restore_at: Option<Instant>,
    /// The time of the last contact with managers.
    heard_at: Time,
    changed: bool,
    /// Whether the last write failed. Its retries are not logged.
    is_failing: bool,
    /// When an unchanged cache gets a new timestamp.
    stamp_at: Option<Instant>,
}

/// The outcome of a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Written {
    Saved,
    /// It failed, but no ended job would be started from the disk.
    Harmless,
    Failed,
}

/// The cache operation that is due.
pub(super) enum Due {
    /// Apply the cached assignments.
    Restore,
    /// Write the current assignments.
    Write,
}

impl CacheWriter {
    pub(super) fn new(disk: AssignmentCache, clock: Clock, reports: Arc<Reports>) -> Self {
        let now = Instant::now();
        Self {
            disk: Some(disk),
            writing: None,
            reports,
            unsaved: Vec::new(),
            saving: Vec::new(),
            urgent_at: now,
            began: now,
            rest_until: now,
            clock: ExpiryClock::new(clock),
            restore_at: Some(now + RECALL_AFTER),
            heard_at: Time::ZERO,
            changed: false,
            is_failing: false,
            stamp_at: None,
        }
    }

    /// The time that decides whether offline secrets have expired.
    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Records that managers sent assignments, and returns whether the node had none before.
    pub(super) fn heard(&mut self) -> bool {
        self.changed = true;
        self.restore_at.take().is_some()
    }

    /// Sends `reports` once the cache has their statuses.
    pub(super) fn report_after_write(&mut self, reports: Vec<TaskReport>) {
        self.unsaved.extend(reports);
    }

    pub(super) fn note_change(&mut self, some: bool) {
        self.changed |= some;
    }

    /// Waits until an operation is due. Cancel-safe.
    pub(super) async fn due(&mut self) -> Due {
        self.written().await;
        let (due, at) = match (self.restore_at, self.changed, self.stamp_at) {
            (Some(at), ..) => (Due::Restore, at),
            _ if !self.unsaved.is_empty() => (Due::Write, self.urgent_at),
            (None, true, _) => (Due::Write, self.rest_until),
            (None, false, Some(at)) => (Due::Write, at.max(self.rest_until)),
            (None, false, None) => return std::future::pending().await,
        };
        tokio::time::sleep_until(at).await;
        due
    }

    /// Waits for the end of a write.
    async fn written(&mut self) {
        let Some(writing) = &mut self.writing else { return };
        let written = match writing.await {
            Ok((disk, written)) => {
                self.disk = Some(disk);
                written
            }
            Err(panic) => {
                tracing::error!(%panic, "assignments are not cached for an offline start");
                Written::Failed
            }
        };
        self.writing = None;
        let now = Instant::now();
        let took = self.began.elapsed();
        self.rest_until = now + (took * REST_TIMES).max(REST_MIN);
        self.urgent_at = now + took;
        self.is_failing = written != Written::Saved;
        if self.is_failing {
            self.changed = true;
            self.rest_until = now + RETRY_AFTER;
        }
        if written == Written::Failed {
            // A volume must be able to leave a disk that has failed.
            let jobs = self.saving.extract_if(.., |it| it.status.state != TaskState::Shutdown);
            self.unsaved.extend(jobs);
            self.urgent_at = now + RETRY_AFTER;
        }
        self.reports.put(self.saving.drain(..));
    }

    /// Starts a write, unless one is in progress.
    fn write(&mut self, cached: Kept, stamp_every: Option<Duration>) {
        self.changed = false;
        self.began = Instant::now();
        self.stamp_at = stamp_every.map(|after| self.began + after);
        let Some(mut disk) = self.disk.take() else {
            // A write has panicked, so there will be no other.
            return self.reports.put(self.unsaved.drain(..));
        };
        self.saving = std::mem::take(&mut self.unsaved);
        let ended = self.saving.iter().map(|report| report.task).collect();
        let is_retry = self.is_failing;
        self.writing = Some(tokio::task::spawn_blocking(move || {
            let Err(error) = disk.write(&cached) else { return (disk, Written::Saved) };
            if !is_retry {
                tracing::warn!(%error, "cannot cache the assignments for an offline start");
            }
            let Err(error) = disk.exclude(&ended) else { return (disk, Written::Harmless) };
            tracing::warn!(%error, "the end of a job cannot be saved, so it is not reported yet");
            (disk, Written::Failed)
        }));
    }

    /// Reads the cached assignments.
    pub(super) async fn read(&mut self) -> Option<Kept> {
        let mut disk = self.disk.take()?;
        let read = tokio::task::spawn_blocking(move || {
            let cached = disk.read();
            (disk, cached)
        });
        let (disk, cached) = read.await.ok()?;
        self.disk = Some(disk);
        cached
    }
}

impl<E: Engine> Supervisor<E> {
    pub(super) async fn sync_cache(&mut self, due: Due) {
        match due {
            Due::Restore => self.restore_cache().await,
            Due::Write => self.write_cache(),
        }
    }

    /// Handles lost or restored contact with managers, which decides whether they or this node handle task
    /// failures.
    pub(super) fn contact_changed(&mut self) {
        self.parts.contact.mark_unchanged();
        let contact = self.contact();
        tracing::debug!(?contact, "contact with managers changed");
        for id in self.tasks.keys().copied().collect::<Vec<_>>() {
            if let Some(entry) = self.tasks.get_mut(&id) {
                entry.seen.contact = contact;
                self.advance(id);
            }
        }
    }

    /// Whether managers handle task failures. For that, they must also be able to store changes.
    pub(super) fn contact(&self) -> Contact {
        if self.parts.reports.is_stalled() { Contact::CutOff } else { self.connection() }
    }

    /// Whether managers are reachable. They are not while the node runs on cached assignments.
    pub(super) fn connection(&self) -> Contact {
        match self.wanted.is_recalled() {
            true => Contact::CutOff,
            false => *self.parts.contact.borrow(),
        }
    }

    /// When to check whether a task's offline secrets have expired.
    pub(super) fn secrets_return(&self, task: Id<Task>) -> Option<Time> {
        let left = self.wanted.lent_for(task, self.cache.now())?;
        Some(clock::steady().after(left.min(EXPIRY_CHECK_MAX)))
    }

    /// Applies the cached assignments, because none have arrived since this process started.
    async fn restore_cache(&mut self) {
        self.cache.restore_at = None;
        let Some(cached) = self.cache.read().await else { return };
        tracing::warn!(
            heard_at = %cached.heard_at,
            "no manager is reachable; running the cached assignments"
        );
        self.cache.clock.advance_to(cached.stored_at);
        self.cache.changed = true;
        let affected = self.wanted.recall(cached, self.parts.node);
        self.wanted.return_secrets(self.cache.now());
        self.look_at(affected).await;
    }

    /// Reconciles the tasks' local status with the managers' after contact is restored.
    pub(super) fn meet(&mut self) {
        for task in self.wanted.tasks() {
            if let Some(entry) = self.tasks.get_mut(&task.task) {
                entry.seen.meet(&task.status);
            }
        }
        let contact = self.contact();
        self.tasks.values_mut().for_each(|entry| entry.seen.contact = contact);
    }

    fn write_cache(&mut self) {
        if self.connection() == Contact::Managed {
            self.cache.clock.reset();
            self.cache.heard_at = self.cache.now();
        }
        let now = self.cache.now();
        self.wanted.return_secrets(now);
        let newest = |task| self.tasks.get(&task).map(|entry| entry.seen.status.clone());
        let mut cached = self.wanted.keep(self.cache.heard_at, now, newest);
        let services = self.wanted.offline_services(self.cache.heard_at, now);
        cached.items.extend(certificates::offline::items(&self.wanted, &services));
        // Expired certificates are no longer served.
        self.parts.publisher.update_routes(&self.wanted);
        self.cache.write(cached, self.wanted.stamp_every());
    }

    /// Writes pending changes before the node stops.
    pub(super) async fn keep_last(&mut self) {
        self.cache.written().await;
        if (self.cache.changed || !self.cache.unsaved.is_empty()) && self.cache.restore_at.is_none()
        {
            self.write_cache();
            self.cache.written().await;
        }
    }
}
