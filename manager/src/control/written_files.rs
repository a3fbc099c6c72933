//! Some of the files in the tasks' writable layers.
//!
//! Only the leader's memory has them, so that a task's file names cause no write and reach no backup.
//! Nodes repeat their reports for a new leader.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use skep_api::{Id, Node, Service, Task};
use skep_manager_core::View;
use skep_wire::pb;

/// Nodes send fewer and shorter paths.
const PATHS_MAX: usize = 8;
const PATH_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct WrittenFiles(Mutex<BTreeMap<Id<Task>, Vec<String>>>);

impl WrittenFiles {
    /// Replaces the paths of the tasks of `node`.
    pub(super) fn report(&self, view: &View, node: Id<Node>, rows: Vec<pb::TaskFiles>) {
        let mut all = self.0.lock();
        all.retain(|id, _| view.task(*id).is_some_and(|task| task.node != Some(node)));
        for pb::TaskFiles { task, mut paths, .. } in rows {
            let Ok(id) = task.parse() else { continue };
            if view.task(id).is_some_and(|task| task.node == Some(node)) {
                paths.retain(|path| path.len() <= PATH_BYTES_MAX);
                paths.truncate(PATHS_MAX);
                all.insert(id, paths);
            }
        }
    }

    pub(super) fn of(&self, view: &View, service: Id<Service>) -> Vec<pb::TaskFiles> {
        let all = self.0.lock();
        let running = view.tasks_of(service).filter(|task| task.is_active());
        let rows = running.filter_map(|task| {
            let mut row = pb::TaskFiles { task: task.id.to_string(), ..Default::default() };
            row.paths.clone_from(all.get(&task.id)?);
            Some(row)
        });
        rows.collect()
    }
}
