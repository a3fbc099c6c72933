//! Free space on the database's disk, and what a write does when there is none.
//!
//! One failed write makes redb refuse all further work and stops Raft. Proposals are therefore
//! rejected before the disk is full. Another process can still take the last byte; a write then
//! uses the reserve file, and after that waits until space returns.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

const RESERVE_FILE: &str = "raft.reserve";
/// Enough for the votes and blank entries of several elections.
const RESERVE_BYTES: u64 = 256 << 10;
/// The interval at which a waiting write is retried.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The disk under a database.
#[derive(Debug, Default)]
pub(crate) struct Space {
    dir: PathBuf,
    waits: AtomicBool,
    stalled: AtomicBool,
}

impl Space {
    /// The disk that holds `file`.
    pub(super) fn of(file: &Path) -> Self {
        Self { dir: file.parent().unwrap_or(file).to_owned(), ..Self::default() }
    }

    /// Free bytes; unlimited if the system does not report them.
    pub(crate) fn free(&self) -> u64 {
        if self.is_stalled() {
            return 0;
        }
        statvfs(&self.dir).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Whether a write is waiting for space.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Makes writes wait for space.
    pub(crate) fn wait_when_full(&self) {
        self.waits.store(true, Ordering::Relaxed);
    }

    /// Makes writes fail on a full disk, so that the manager can stop.
    pub(crate) fn fail_when_full(&self) {
        self.waits.store(false, Ordering::Relaxed);
    }

    /// Creates the reserve file unless it exists.
    pub(crate) fn reserve(&self) -> io::Result<()> {
        let path = self.dir.join(RESERVE_FILE);
        if path.metadata().is_ok_and(|file| file.len() == RESERVE_BYTES) {
            return Ok(());
        }
        Ok(fallocate(File::create(path)?, FallocateFlags::empty(), 0, RESERVE_BYTES)?)
    }

    /// Repeats an idempotent `write` while the disk is full. Blocks.
    pub(super) fn retry(&self, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let mut result = write();
        if result.as_ref().is_err_and(is_full)
            && fs::remove_file(self.dir.join(RESERVE_FILE)).is_ok()
        {
            result = write();
        }
        while result.as_ref().is_err_and(is_full) && self.waits.load(Ordering::Relaxed) {
            if !self.stalled.swap(true, Ordering::Relaxed) {
                tracing::error!("the disk is full: a write to the Raft log is waiting for space");
            }
            std::thread::sleep(RETRY_AFTER);
            result = write();
        }
        self.stalled.store(false, Ordering::Relaxed);
        result
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
