//! Wakes services that are scaled to zero while no manager is reachable.

use std::time::Duration;

use skep_api::{DirSource, Id, Task};

use super::Supervisor;
use crate::clock;
use crate::tasks::engine::Engine;

/// How often a task checks whether the standby task that it replaces has stopped.
const REPLACE_POLL: Duration = Duration::from_millis(20);

impl<E: Engine> Supervisor<E> {
    /// Starts the standby tasks of the services that clients are waiting for.
    pub(super) async fn wake_standbys(&mut self) {
        for service in self.parts.fabric.loads().demands().awaited() {
            let Some(affected) = self.wanted.wake(service, self.parts.node) else { continue };
            tracing::info!(%service, "no manager is reachable; waking a service on this node");
            self.woken.retain(|_, task| self.tasks.contains_key(task));
            self.woken.extend(affected.tasks.iter().map(|task| (service, *task)));
            self.look_at(affected).await;
        }
    }

    /// Whether a task must not start yet, because the standby task that it replaces may still be
    /// writing to the same directories. If so, the task is advanced again shortly.
    pub(super) fn waits_for_standby(&mut self, id: Id<Task>) -> bool {
        let Some(task) = self.wanted.task(id) else { return false };
        let standby = self.woken.get(&task.service).and_then(|standby| self.tasks.get(standby));
        let is_shared = |source: &_| matches!(source, DirSource::Volume(_) | DirSource::Host(_));
        let waits = standby.is_some_and(|entry| entry.running.is_some())
            && task.grant.dirs.iter().any(|dir| !dir.read_only && is_shared(&dir.source));
        if waits {
            self.wakes.insert(id, clock::steady().after(REPLACE_POLL));
        }
        waits
    }
}
