//! Carries out the core's decisions about the slots that this node owns.

use skep_api::{Assignment, Id, Task, Time};
use skep_worker_core::Step;

use super::Supervisor;
use crate::clock;
use crate::tasks::engine::Engine;

impl<E: Engine> Supervisor<E> {
    pub(super) async fn settle_slots(&mut self) {
        loop {
            let (node, contact) = (self.parts.node, self.contact());
            let seen = |id| self.tasks.get(&id).map(|entry| &entry.seen);
            let affected = self.wanted.settle_slots(node, contact, clock::steady(), seen);
            let Some(affected) = affected else { return };
            for task in affected.tasks.iter().filter_map(|id| self.wanted.task(*id)) {
                if !self.tasks.contains_key(&task.task) {
                    let (task, image) = (&task.name, &task.grant.image);
                    tracing::warn!(task, image, "no manager is reachable; starting a stand-in");
                }
            }
            self.look_at(affected).await;
        }
    }

    pub(super) fn slots_due(&self) -> Option<Time> {
        self.wanted.slots_due(self.contact())
    }

    pub(super) fn next_step(&mut self, id: Id<Task>) -> Option<Step> {
        let seen = |id| self.tasks.get(&id).map(|entry| &entry.seen);
        let times = (self.cache.now(), clock::steady());
        if let Some(step) = self.schedules.step(&self.wanted, id, times, seen(id)?) {
            return Some(step);
        }
        let step = self.wanted.step(id, times, seen)?;
        self.unless_locked(id, step)
    }

    /// Keeps the image of `task` on the disk for as long as it may have to run.
    pub(super) fn retain_image(&self, task: &Assignment) {
        let entry = self.tasks.get(&task.task);
        let has_ended = entry.is_some_and(|entry| entry.seen.status.state.is_terminal());
        if has_ended && !self.wanted.is_in_owned_slot(task.task) {
            self.parts.present.over(task.task);
        } else {
            self.parts.present.wanted(task);
        }
    }
}
