//! Space that is set aside for the log. When something else has taken the disk's last byte, a member
//! can still store votes and blank entries, so the group keeps a leader and serves reads.

use std::fs::{self, File};
use std::io;
use std::sync::atomic::Ordering;

use rustix::fs::{FallocateFlags, fallocate};

use super::Log;

const NAME: &str = "reserve";
/// Enough for several elections.
const BYTES: u64 = 256 << 10;

impl Log {
    /// Creates the file if it is missing and the disk has room.
    pub(super) async fn restore_reserve_file(&self) {
        if self.full_disk().is_some() || self.has_reserve_file.swap(true, Ordering::Relaxed) {
            return;
        }
        let path = self.dir.join(NAME);
        let create = move || -> io::Result<()> {
            let file = File::options().write(true).create(true).truncate(false).open(path)?;
            Ok(fallocate(file, FallocateFlags::empty(), 0, BYTES)?)
        };
        let _running = self.disk.begin();
        if let Err(error) = self.writer.run(create).await {
            tracing::debug!(%error, "cannot set space aside for the replicated stores' log");
        }
    }

    /// Gives up the space after a write has found none. Returns whether there was any.
    pub(super) async fn release_reserve_file(&self) -> bool {
        // Until the next measurement, so that the file is not created again at once.
        self.free.lock().0 = 0;
        self.changed.notify_one();
        let path = self.dir.join(NAME);
        let removed = self.writer.run(move || fs::remove_file(path)).await;
        // Only now, or the removal could undo another write's creation and leave the flag set.
        self.has_reserve_file.store(false, Ordering::Relaxed);
        removed.is_ok()
    }
}
