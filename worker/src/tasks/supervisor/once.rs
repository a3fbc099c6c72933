//! Marks the starts of the tasks that must not restart, each with an empty file that has the task's ID.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

use skep_api::{Id, Task};

use super::storage::on_disk;

/// The tasks that have a mark.
pub(super) struct StartMarks {
    dir: PathBuf,
    tasks: BTreeSet<Id<Task>>,
}

impl StartMarks {
    pub(super) fn open(dir: PathBuf) -> Self {
        // Now, because the disk may be full later. `add` reports a failure.
        let _ = skep_durable::create_directories(&dir);
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let tasks = entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).collect();
        Self { dir, tasks }
    }

    pub(super) fn has(&self, task: Id<Task>) -> bool {
        self.tasks.contains(&task)
    }

    /// Returns whether this is the task's first start.
    pub(super) fn add(&mut self, task: Id<Task>) -> bool {
        let path = self.dir.join(task.to_string());
        let mark = || File::create(&path).and_then(|_| skep_durable::sync_parent(&path));
        // A user must be able to run the command that frees a full disk.
        if let Err(error) = on_disk(mark) {
            tracing::warn!(%error, "only the managers will know that a task has started");
        }
        self.tasks.insert(task)
    }

    pub(super) fn remove_where(&mut self, is_doomed: impl Fn(Id<Task>) -> bool) {
        for task in self.tasks.extract_if(.., |task| is_doomed(*task)) {
            if let Err(error) = on_disk(|| fs::remove_file(self.dir.join(task.to_string()))) {
                tracing::debug!(%task, %error, "cannot delete the mark of its start");
            }
        }
    }
}
