//! Keeps an interpreter's cache usable when a build is killed or the machine loses power.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::io::{FdFlags, fcntl_setfd};
use tempfile::TempDir;

use crate::diagnostics::{Error, Result};
use crate::perform::Note;
use crate::perform::tools::remove_directory;

/// Exclusive use of the cache. The build's tools inherit it, since they go on writing if only this
/// process is killed.
pub(super) struct Lock(File);

impl Lock {
    pub(super) fn acquire(path: &Path, note: Note) -> Result<Self> {
        let failed = |error: io::Error| Error::io("lock", path, &error);
        let file = File::options().create(true).append(true).open(path).map_err(failed)?;
        if file.try_lock().is_err() {
            note("Waiting for another build that uses this interpreter");
            file.lock().map_err(failed)?;
        }
        fcntl_setfd(&file, FdFlags::empty()).map_err(|error| failed(error.into()))?;
        Ok(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing it would leave it to any daemon that a tool has started.
        let _ = self.0.unlock();
    }
}

/// Creates a directory for a new entry, and removes those of killed builds. Needs the [`Lock`].
pub(crate) fn draft(cache: &Path) -> Result<TempDir> {
    let drafts = cache.join("drafts");
    // What remains only takes space.
    let _ = fs::remove_dir_all(&drafts);
    fs::create_dir_all(&drafts)
        .and_then(|()| tempfile::tempdir_in(&drafts))
        .map_err(|error| Error::io("create", &drafts, &error))
}

/// Gives an entry the name that marks it as complete, once all that the tools wrote is on disk.
pub(crate) fn commit(draft: &Path, entry: &Path) -> Result<()> {
    // Syncing thousands of files one by one would take longer than installing them.
    rustix::fs::sync();
    if entry.is_dir() {
        // A directory that is half removed must not have the entry's name.
        let old = entry.with_file_name("drafts").join("replaced");
        skep_durable::rename(entry, &old).map_err(|error| Error::io("replace", entry, &error))?;
        remove_directory(&old)?;
    }
    skep_durable::rename(draft, entry).map_err(|error| Error::io("create", entry, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_draft_of_a_killed_build_is_removed() {
        let cache = tempfile::tempdir().unwrap();
        let abandoned = draft(cache.path()).unwrap();
        fs::write(abandoned.path().join("half"), "").unwrap();
        let next = draft(cache.path()).unwrap();
        assert!(next.path().is_dir() && !abandoned.path().exists());
    }
}
