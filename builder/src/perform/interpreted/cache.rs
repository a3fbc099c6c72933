//! Keeps the cache usable when builds run side by side, one is killed, or the machine loses power.
//!
//! | a lock covers | while |
//! |---|---|
//! | a project, or its copy for a Dockerfile | tools write there, and their output is collected |
//! | a set of dependencies | it is installed; builds that read npm packages share the lock |
//! | a Python app's copy of that set | the project's own steps run |
//! | an interpreter, a package manager or a recipe | it is built or downloaded |
//!
//! A build takes them in that order, so no two builds wait for each other.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use crate::diagnostics::{Error, Result, warnings};
use crate::formats::digest_of;
use crate::perform::tools::{remove_directory, required_cache};
use crate::perform::{Note, transcript};

/// The file that locks a directory of the cache.
pub(crate) const LOCK: &str = "lock";
/// Unlike a blocked thread, a build that polls can be cancelled.
const RETRY_EVERY: Duration = Duration::from_millis(50);

pub(crate) struct Lock(Arc<File>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

impl Lock {
    /// Creates and locks a directory of the cache.
    pub(crate) fn exclusive(directory: &Path, subject: &str, note: Note) -> Result<Self> {
        let failed = |error: io::Error| Error::io("lock", directory, &error);
        let file = open(&directory.join(LOCK)).map_err(failed)?;
        if file.try_lock().is_err() {
            note(&waiting(subject));
            file.lock().map_err(failed)?;
        }
        Ok(Self(file.into()))
    }

    /// The same for a lock that the build's tools inherit, since they go on writing if only this process is killed.
    pub(super) fn acquire(directory: &Path, subject: &str, note: Note) -> Result<Self> {
        Self::exclusive(directory, subject, note).map(Self::inherited)
    }

    /// Locks any path, with a file in the cache. Without a usable cache, the build warns and goes on.
    pub(crate) async fn of(path: &Path, access: Access, subject: &str, note: Note) -> Option<Self> {
        let warn = |error: &Error| note(&warnings::unlocked_cache(error, subject));
        Self::wait_for(path, access, subject, note).await.inspect_err(warn).ok()
    }

    async fn wait_for(path: &Path, access: Access, subject: &str, note: Note) -> Result<Self> {
        // The path itself may appear or be replaced meanwhile.
        let resolved = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        let path = resolved().unwrap_or_else(|| path.to_owned());
        let name = digest_of(path.as_os_str().as_encoded_bytes()).hex();
        let locks = required_cache("a lock")?.join("locks");
        let failed = |error: io::Error| Error::io("cannot take a lock in", &locks, &error);
        let file = open(&locks.join(&name[..32])).map_err(failed)?;
        let mut message = Some(waiting(subject));
        loop {
            let locked = match access {
                Access::Read => file.try_lock_shared(),
                Access::Write => file.try_lock(),
            };
            if !matches!(locked, Err(TryLockError::WouldBlock)) {
                return locked.map(|()| Self(file.into())).map_err(|error| failed(error.into()));
            }
            message.take().iter().for_each(|message| note(message));
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    /// Has the build's tools keep it if this process is killed.
    pub(crate) fn inherited(self) -> Self {
        transcript::inherit(&self.0);
        self
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing it would leave it to any daemon that a tool has started.
        let _ = self.0.unlock();
    }
}

fn waiting(subject: &str) -> String {
    format!("Waiting for another build of {subject}")
}

/// Opens a lock file. Truncating it records the time of its last use.
fn open(path: &Path) -> io::Result<File> {
    fs::create_dir_all(path.with_file_name("")).and_then(|()| File::create(path))
}

/// Creates a directory for a new entry, and removes those of killed builds. `cache` must belong to
/// that entry alone, whose [`Lock`] this needs.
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

/// Fills the directory `to` with hard links to the files below `from`, or else with copies.
pub(super) fn link_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in from.read_dir()? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            fs::create_dir(&to).and_then(|()| link_tree(&from, &to))?;
        } else if fs::hard_link(&from, &to).is_err() {
            fs::copy(&from, &to)?;
        }
    }
    Ok(())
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
