//! What the supervisor keeps on the disk, and starts by while no manager is in reach.
//!
//! It is written when something changed, one file at a time, and then rests for longer than that took:
//! a node with thousands of tasks has better things to do. What a crash may lose is the newest second.

use std::time::Duration;

use skep_api::{Id, Task, Time};
use skep_worker_core::{Contact, Kept, RECALL_AFTER};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Supervisor;
use crate::TaskHere;
use crate::clock::{self, Clock, Judged};
use crate::storage::assignment_cache::Keep;
use crate::tasks::engine::Engine;

/// How long it rests between two writes: so long, or so many times the time that the last one took.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_TIMES: u32 = 10;

/// When what is written to the disk, and whether it is gone by.
pub(super) struct Keeper {
    /// Away while it is written.
    keep: Option<Keep>,
    writing: Option<JoinHandle<Keep>>,
    began: Instant,
    rest_until: Instant,
    judged: Judged,
    /// When the node goes by what it kept, unless managers say something before.
    recall_at: Option<Instant>,
    /// When managers were last heard.
    heard_at: Time,
    changed: bool,
    /// When the time is written down though nothing changed.
    stamp_at: Option<Instant>,
}

/// What is to be done.
pub(super) enum Due {
    /// Go by what was kept.
    Recall,
    /// Write what is known now.
    Write,
}

impl Keeper {
    pub(super) fn new(keep: Keep, clock: Clock) -> Self {
        let now = Instant::now();
        Self {
            keep: Some(keep),
            writing: None,
            began: now,
            rest_until: now,
            judged: Judged::new(clock),
            recall_at: Some(now + RECALL_AFTER),
            heard_at: Time::ZERO,
            changed: false,
            stamp_at: None,
        }
    }

    /// The time that secrets are judged by.
    pub(super) fn now(&self) -> Time {
        self.judged.now()
    }

    /// Managers said what is wanted.
    pub(super) fn heard(&mut self) {
        self.recall_at = None;
        self.changed = true;
    }

    pub(super) fn note_change(&mut self, some: bool) {
        self.changed |= some;
    }

    /// Comes back when there is something to do. May be dropped at any time.
    pub(super) async fn due(&mut self) -> Due {
        self.written().await;
        let (due, at) = match (self.recall_at, self.changed, self.stamp_at) {
            (Some(at), ..) => (Due::Recall, at),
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
        match writing.await {
            Ok(keep) => self.keep = Some(keep),
            Err(panic) => {
                tracing::error!(%panic, "assignments are not cached for an offline start")
            }
        }
        self.writing = None;
        self.rest_until = Instant::now() + (self.began.elapsed() * REST_TIMES).max(REST_MIN);
    }

    /// Begins to write, if nothing is being written.
    fn write(&mut self, kept: Kept, stamp_every: Option<Duration>) {
        self.changed = false;
        self.began = Instant::now();
        self.stamp_at = stamp_every.map(|after| self.began + after);
        let Some(mut keep) = self.keep.take() else { return };
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if let Err(error) = keep.write(&kept) {
                tracing::warn!(%error, "cannot cache the assignments for an offline start");
            }
            keep
        }));
    }

    /// What was kept.
    async fn read(&mut self) -> Option<Kept> {
        let mut keep = self.keep.take()?;
        let read = tokio::task::spawn_blocking(move || {
            let kept = keep.read();
            (keep, kept)
        });
        let (keep, kept) = read.await.ok()?;
        self.keep = Some(keep);
        kept
    }
}

impl<E: Engine> Supervisor<E> {
    pub(super) async fn keep(&mut self, due: Due) {
        match due {
            Due::Recall => self.recall().await,
            Due::Write => self.write_kept(),
        }
    }

    /// Whether managers decide about tasks that fail: not before they said what is wanted.
    pub(super) fn contact(&self) -> Contact {
        match self.wanted.is_recalled() {
            true => Contact::CutOff,
            false => *self.parts.contact.borrow(),
        }
    }

    /// When a task has to give back secrets that were lent to the node.
    pub(super) fn secrets_return(&self, task: Id<Task>) -> Option<Time> {
        let left = self.wanted.lent_for(task, self.keeper.now())?;
        Some(clock::now().after(left))
    }

    /// No manager said anything since this process started: it goes by what they said before.
    async fn recall(&mut self) {
        self.keeper.recall_at = None;
        let Some(kept) = self.keeper.read().await else { return };
        tracing::warn!(
            heard_at = %kept.heard_at,
            "no manager is reachable; running the cached assignments"
        );
        self.keeper.judged.go_on_from(kept.stored_at);
        self.keeper.changed = true;
        let affected = self.wanted.recall(kept, self.parts.node);
        self.look_at(affected).await;
    }

    /// Managers are back, and what the tasks did without them is compared with what they know.
    pub(super) fn meet(&mut self) {
        for task in self.wanted.tasks() {
            if let Some(entry) = self.tasks.get_mut(&task.task) {
                entry.seen.meet(&task.status);
            }
        }
        let contact = self.contact();
        self.tasks.values_mut().for_each(|entry| entry.seen.contact = contact);
    }

    fn write_kept(&mut self) {
        let now = self.keeper.now();
        if self.contact() == Contact::Managed {
            self.keeper.heard_at = now;
        }
        self.wanted.return_secrets(now);
        let newest = |task| self.tasks.get(&task).map(|entry| entry.seen.status.clone());
        let kept = self.wanted.keep(self.keeper.heard_at, now, newest);
        self.keeper.write(kept, self.wanted.stamp_every());
    }

    /// Writes what is not written yet: the node stops.
    pub(super) async fn keep_last(&mut self) {
        self.keeper.written().await;
        if self.keeper.changed && self.keeper.recall_at.is_none() {
            self.write_kept();
            self.keeper.written().await;
        }
    }

    /// Tells which tasks are here.
    pub(super) fn tell(&self, asker: oneshot::Sender<Vec<TaskHere>>) {
        let here = self.wanted.tasks().filter_map(|task| {
            let seen = &self.tasks.get(&task.task)?.seen;
            let (state, status) = (seen.state_here(), seen.status.clone());
            Some(TaskHere { task: task.clone(), state, status })
        });
        // Who asked may have gone away.
        let _ = asker.send(here.collect());
    }
}
