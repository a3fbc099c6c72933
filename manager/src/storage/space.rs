//! Free space on the database's disk, and what a write does when the disk refuses it.
//!
//! One failed write makes redb refuse all further work and stops Raft. Proposals are therefore
//! rejected before the disk is full. Another process can still take the last byte; a write then
//! uses the reserve file, and after that waits until space returns. It also waits while the file
//! system is read-only.
//!
//! A follower uses its reserve only if there is no majority without it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use skep_raft::{DiskFault, DiskMonitor};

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
    monitor: Arc<DiskMonitor>,
    /// The last result of [`Self::free`].
    last_free: AtomicU64,
}

impl Space {
    /// The disk that holds `file`.
    pub(super) fn of(file: &Path) -> Self {
        let dir = file.parent().unwrap_or(file).to_owned();
        Self { dir, last_free: AtomicU64::new(u64::MAX), ..Self::default() }
    }

    /// Tracks the database's writes.
    pub(crate) fn monitor(&self) -> &Arc<DiskMonitor> {
        &self.monitor
    }

    /// Free bytes; unlimited if the system does not report them.
    pub(crate) fn free(&self) -> u64 {
        match self.monitor.fault() {
            Some(fault) if fault == DiskFault::FULL => 0,
            // A stalled file system may block this call too.
            Some(_) => self.last_free.load(Ordering::Relaxed),
            None => {
                let disk = statvfs(&self.dir);
                let free =
                    disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
                self.last_free.store(free, Ordering::Relaxed);
                free
            }
        }
    }

    /// Whether a write is waiting for the disk.
    pub(crate) fn is_stalled(&self) -> bool {
        self.monitor.fault().is_some()
    }

    /// Makes writes wait for a full or read-only disk.
    pub(crate) fn wait_when_full(&self) {
        self.waits.store(true, Ordering::Relaxed);
    }

    /// Makes such writes fail, so that the manager can stop.
    pub(crate) fn fail_when_full(&self) {
        self.waits.store(false, Ordering::Relaxed);
    }

    /// Creates the reserve file unless it exists. Blocks.
    pub(crate) fn reserve(&self) -> io::Result<()> {
        let path = self.dir.join(RESERVE_FILE);
        if path.metadata().is_ok_and(|file| file.len() == RESERVE_BYTES) {
            return Ok(());
        }
        Ok(fallocate(File::create(path)?, FallocateFlags::empty(), 0, RESERVE_BYTES)?)
    }

    /// Repeats an idempotent `write` while the disk is full or read-only. Blocks.
    pub(super) fn retry(&self, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let _running = self.monitor.begin();
        let mut result = write();
        if result.as_ref().is_err_and(is_full)
            && fs::remove_file(self.dir.join(RESERVE_FILE)).is_ok()
        {
            result = write();
        }
        let mut reported = None;
        while let Some(fault) = result.as_ref().err().map(DiskFault::of)
            && fault.condition.is_some()
            && self.waits.load(Ordering::Relaxed)
        {
            if reported.replace(self.monitor.report(fault)).is_none() {
                tracing::error!("the {fault}: a write to the Raft log is waiting for it");
            }
            std::thread::sleep(RETRY_AFTER);
            result = write();
        }
        result
    }

    /// Like [`Self::retry`], for a write whose failure ends the database.
    pub(super) fn write(&self, write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        self.retry(write).inspect_err(|error| self.monitor.report_permanent(DiskFault::of(error)))
    }

    /// Runs a sync. It is never repeated: the kernel may have dropped the pages that it could not
    /// write.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let running = self.monitor.begin();
        sync().inspect_err(|error| self.monitor.report_permanent(DiskFault::of(error)))?;
        running.finish_sync();
        Ok(())
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    DiskFault::of(error) == DiskFault::FULL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_a_read_only_disk_and_names_it() {
        let space = Space::default();
        space.wait_when_full();
        let mut seen = Vec::new();
        let written = space.write(|| {
            seen.push(space.monitor.fault().map(|fault| fault.to_string()));
            if seen.len() < 2 { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
        });
        assert!(written.is_ok() && !space.is_stalled());
        assert_eq!(seen, [None, Some("disk is read-only".to_owned())]);

        assert!(space.sync(|| Err(io::ErrorKind::StorageFull.into())).is_err());
        assert_eq!(space.monitor.fault(), Some(DiskFault::FULL), "a failed sync is final");
    }
}
