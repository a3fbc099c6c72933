//! Charges the file descriptors of SQLite connections to the node's budget for guests' files.
//!
//! A connection opens the database file and its write-ahead log. When it closes, SQLite keeps the
//! first descriptor for a later connection, because closing it would release the process's lock.
//! That descriptor stays charged until the database is closed.

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;
use skep_runtime_base::{FileShare, FileSlot};
use skep_storage::StoreResult;

use super::database::connect;
use crate::call::failed;

const EXHAUSTED: &str = "the store has used its share of the home node's file descriptors; \
                         close some connections, or raise that node's `RLIMIT_NOFILE`";

/// The descriptors of one database.
#[derive(Default)]
pub(crate) struct Descriptors {
    share: FileShare,
    /// Those that SQLite kept from closed connections.
    retained: Arc<Mutex<Vec<FileSlot>>>,
}

/// A connection whose descriptors are charged.
pub(crate) struct ChargedConnection {
    connection: Connection,
    _log: FileSlot,
    _file: RetainedSlot,
}

/// The slot of a database file, which returns to `retained` on drop.
struct RetainedSlot {
    slot: Option<FileSlot>,
    retained: Arc<Mutex<Vec<FileSlot>>>,
}

impl Descriptors {
    /// Blocks.
    pub(crate) fn connect(&self, path: &Path) -> StoreResult<ChargedConnection> {
        let acquire = || self.share.try_acquire().ok_or_else(|| failed(EXHAUSTED));
        let log = acquire()?;
        let reused = self.retained.lock().pop();
        let slot = Some(reused.map_or_else(acquire, Ok)?);
        let file = RetainedSlot { slot, retained: self.retained.clone() };
        Ok(ChargedConnection { connection: connect(path)?, _log: log, _file: file })
    }
}

impl Deref for ChargedConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for ChargedConnection {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl Drop for RetainedSlot {
    fn drop(&mut self) {
        self.retained.lock().extend(self.slot.take());
    }
}
