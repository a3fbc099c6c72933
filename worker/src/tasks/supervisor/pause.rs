//! Pauses the tasks of a volume while a restore replaces its files.

use std::collections::BTreeSet;

use skep_api::{DirGrant, DirSource, Id, Task};
use skep_worker_core::{Observed, Run, Step, Wanted, step_paused};
use tokio::sync::watch;

use super::Supervisor;
use crate::tasks::engine::Engine;

/// The paused volumes, and their tasks.
#[derive(Default)]
pub(super) struct Paused {
    volumes: Vec<String>,
    tasks: BTreeSet<Id<Task>>,
}

impl Paused {
    /// The next step of a task, whether or not it is paused.
    pub(super) fn step(
        &mut self,
        id: Id<Task>,
        wanted: Wanted<'_>,
        seen: &Observed,
        usual: Step,
    ) -> Step {
        let is_paused = |dir: &DirGrant| match &dir.source {
            DirSource::Volume(name) => self.volumes.contains(name),
            _ => false,
        };
        // A restore may give up while the task is stopping.
        let is_pausing =
            self.tasks.remove(&id) && matches!(seen.run, Run::Stopping | Run::Stopped(_));
        match wanted {
            Wanted::Listed(task) if is_pausing || task.grant.dirs.iter().any(is_paused) => {
                self.tasks.insert(id);
                step_paused(wanted, seen, usual)
            }
            _ => usual,
        }
    }
}

impl<E: Engine> Supervisor<E> {
    /// Pauses the tasks of these volumes, and resumes all others.
    pub(super) fn pause(&mut self, volumes: &watch::Receiver<Vec<String>>) {
        // A cancelled preparation may have queued a result with the replaced directory.
        while let Ok(event) = self.events.try_recv() {
            self.happened(event);
        }
        self.paused.volumes.clone_from(&volumes.borrow());
        for id in Vec::from_iter(self.tasks.keys().copied()) {
            self.advance(id);
        }
    }
}
