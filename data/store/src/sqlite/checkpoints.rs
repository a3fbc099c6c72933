//! Decides whether SQLite or a capture runs a store's checkpoints.
//!
//! Normally SQLite runs one, after a commit. A checkpoint lets it overwrite the log, so while the store
//! is captured they are *held*, and only `capture` runs them. A tenant's process follows the
//! daemon's setting, which it receives with each request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use skep_storage::StoreResult;

use super::database::sqlite;

/// The frames after which SQLite runs a checkpoint: its default.
pub(super) const LOG_FRAMES: i32 = 1000;
/// A longer log is truncated after a checkpoint. A shorter one is reused, which syncs faster.
pub(crate) const LOG_BYTES_KEPT: u64 = 8 << 20;

/// Whether checkpoints are held, in the lowest bit. The other bits count up, so that a process
/// recognises the newest setting in whatever order they arrive.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Setting(u64);

pub(crate) struct Checkpoints {
    setting: AtomicU64,
    holds: Mutex<usize>,
    was_held: AtomicBool,
    /// Read-locked during a checkpoint. Lock it only after the connection.
    running: RwLock<()>,
}

/// Holds the checkpoints of a store until it is dropped.
pub(crate) struct Hold(Arc<Checkpoints>);

/// How far a checkpoint came.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Copied {
    /// The frames of the log that the database file holds.
    pub(crate) frames: u32,
    /// Whether those are all.
    pub(crate) is_complete: bool,
}

impl Setting {
    fn new(holds: usize) -> Self {
        // A tenant's process starts at 0, below every setting that the daemon sends.
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self(LAST.fetch_add(2, Ordering::SeqCst) + u64::from(holds > 0))
    }
}

impl Checkpoints {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            setting: AtomicU64::new(Setting::new(0).0),
            holds: Mutex::new(0),
            was_held: AtomicBool::new(false),
            running: RwLock::new(()),
        })
    }

    pub(crate) fn setting(&self) -> Setting {
        Setting(self.setting.load(Ordering::SeqCst))
    }

    /// Applies a setting, unless a newer one is known.
    pub(crate) fn apply(&self, setting: Setting) {
        self.setting.fetch_max(setting.0, Ordering::SeqCst);
        self.was_held.fetch_or(setting.0 & 1 == 1, Ordering::SeqCst);
    }

    /// Stops new automatic checkpoints. [`Self::wait`] waits for a running one.
    pub(crate) fn hold(self: &Arc<Self>) -> Hold {
        let mut holds = self.holds.lock();
        *holds += 1;
        self.apply(Setting::new(*holds));
        Hold(self.clone())
    }

    /// Blocks until the checkpoints that have begun have ended.
    pub(crate) fn wait(&self) {
        drop(self.running.write());
    }

    /// Runs an automatic checkpoint, unless they are held.
    pub(crate) fn unless_held<T>(&self, checkpoint: impl FnOnce() -> T) -> Option<T> {
        let _running = self.running.read();
        (self.setting().0 & 1 == 0).then(checkpoint)
    }

    /// Closes a connection, and tells `close` whether that may run a checkpoint. It may not in a
    /// store that was captured, whose backup resumes from the log after a restart.
    pub(crate) fn close(&self, close: impl FnOnce(bool)) {
        let _running = self.running.read();
        close(!self.was_held.load(Ordering::SeqCst));
    }

    /// Runs a checkpoint although they are held. Blocks.
    pub(crate) fn force(&self, connection: &Connection, log_bytes: u64) -> StoreResult<Copied> {
        let _running = self.running.read();
        let copied = checkpoint(connection, "PASSIVE")?;
        if copied.is_complete && log_bytes > LOG_BYTES_KEPT {
            checkpoint(connection, "TRUNCATE")?;
        }
        Ok(copied)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut holds = self.0.holds.lock();
        *holds -= 1;
        self.0.apply(Setting::new(*holds));
    }
}

/// The committed frames in the log of a database. Blocks.
pub(crate) fn committed_frames(connection: &Connection) -> StoreResult<u32> {
    connection.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| row.get(1)).map_err(sqlite)
}

/// Runs a checkpoint in one of SQLite's modes. Blocks.
pub(crate) fn checkpoint(connection: &Connection, mode: &str) -> StoreResult<Copied> {
    let query = format!("PRAGMA wal_checkpoint({mode})");
    let copied = connection.query_row(&query, [], |row| {
        let is_blocked: bool = row.get(0)?;
        let logged: i64 = row.get(1)?;
        let frames: i64 = row.get(2)?;
        let is_complete = !is_blocked && frames == logged;
        Ok(Copied { frames: frames.try_into().unwrap_or(0), is_complete })
    });
    copied.map_err(sqlite)
}
