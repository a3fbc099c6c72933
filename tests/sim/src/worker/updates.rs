//! The shell's part in update windows and locks. A download takes no time.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{Id, ReadinessReport, Task, Time};
use skep_worker_core::{Run, Step, UpdateLocks};

use super::{Turn, Worker};
use crate::sandbox::Image;

#[derive(Default)]
pub(crate) struct Updates {
    pub(crate) locks: UpdateLocks,
    pub(crate) delayed: BTreeSet<Id<Task>>,
    pub(crate) report: ReadinessReport,
    pub(crate) local_time: Option<Time>,
    /// The tasks that were told to stop since this was last emptied.
    pub(crate) stopped: BTreeSet<Id<Task>>,
    /// A planted bug: only managers observe a lock.
    pub(crate) trusts_managers: bool,
}

impl Worker {
    pub(crate) fn acquire_lock(&mut self, id: Id<Task>, now: Time) -> Option<Duration> {
        self.updates.locks.acquire(&self.wanted, id, &self.tasks.get(&id)?.seen, now)
    }

    pub(super) fn is_locked_out(&mut self, id: Id<Task>, step: &Step, now: Time) -> bool {
        let (seen, updates) = (&self.tasks[&id].seen, &mut self.updates);
        if !matches!(seen.run, Run::Running | Run::Stopping) {
            updates.locks.forget(id);
        }
        let task = (id, self.wanted.wanted(id, now));
        if !updates.trusts_managers && updates.locks.delays(&self.wanted, task, (seen, step), now) {
            updates.delayed.insert(id);
            return true;
        }
        updates.stopped.extend(matches!(step, Step::Stop { .. }).then_some(id));
        false
    }

    pub(super) fn settle_updates(&mut self, turn: &mut Turn<'_>) {
        std::mem::take(&mut self.updates.delayed).into_iter().for_each(|id| self.advance(id, turn));
        let offers =
            self.wanted.update_guards().filter(|it| it.1.offered.is_some() && !self.cannot_fetch);
        self.compiled.extend(offers.filter_map(|(_, guard)| Image::parse(&guard.image).1));
        let times = (self.updates.local_time, turn.now);
        self.updates.report = self.updates.locks.report(&self.wanted, times, |_| false);
    }
}
