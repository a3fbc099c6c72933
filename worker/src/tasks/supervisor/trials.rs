//! Counts the runs of an unconfirmed version that ended with the whole node.
//!
//! Such a run reports nothing, and may end before the assignment cache is written. So each start first
//! lengthens the file `SERVICE.SLOT.VERSION` by one byte, which needs no block on a full disk. The file
//! is deleted when the version is confirmed, when the run ends, and when the daemon stops in order.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use skep_api::{Assignment, Error, ErrorKind, Id, SlotGrant, Task};
use skep_worker_core::reset_failure;

use super::storage::on_disk;

/// The runs of unconfirmed versions.
pub(super) struct Trials {
    dir: PathBuf,
    running: BTreeMap<Id<Task>, PathBuf>,
}

impl Trials {
    pub(super) fn new(dir: PathBuf) -> Self {
        // Now, because the disk may be full later. `count_start` reports a failure.
        let _ = fs::create_dir_all(&dir);
        Self { dir, running: BTreeMap::new() }
    }

    /// Counts a start, or refuses it.
    pub(super) fn begin(&mut self, task: &Assignment, slot: &SlotGrant) -> Result<(), Error> {
        let path = self.dir.join(format!("{}.{}.{}", task.service, slot.number, slot.version));
        let mut counted = Ok(None);
        on_disk(|| counted = self.count_start(&path));
        match counted {
            Ok(Some(why)) => return Err(Error::new(ErrorKind::FailedPrecondition, why)),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "a reset of the node cannot roll this version back")
            }
        }
        self.running.insert(task.task, path);
        Ok(())
    }

    fn count_start(&self, path: &Path) -> io::Result<Option<String>> {
        for entry in fs::read_dir(&self.dir)? {
            let other = entry?.path();
            if other != path && other.file_stem() == path.file_stem() {
                fs::remove_file(other)?;
            }
        }
        let file = File::options().append(true).create(true).open(path)?;
        let resets = file.metadata()?.len();
        let failure = reset_failure(resets);
        if failure.is_none() {
            file.set_len(resets + 1)?;
            file.sync_all()?;
            skep_durable::sync_parent(path)?;
        }
        Ok(failure)
    }

    /// The node has outlasted the trial of `task`, if it had one.
    pub(super) fn end(&mut self, task: Id<Task>) {
        let Some(path) = self.running.remove(&task) else { return };
        on_disk(|| {
            if let Err(error) = skep_durable::remove_if_exists(&path) {
                tracing::warn!(%error, "a task's run will count as a reset of the node");
            }
        });
    }
}
