//! The connections to a store in this process. They can all be closed while their users are idle.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use skep_storage::StoreResult;
use skep_wal::StoreFiles;
use tokio::sync::OwnedMutexGuard;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::database::Database;
use super::descriptors::ChargedConnection;
use crate::call::failed;

pub(crate) const CLOSED: &str = "the store was closed during the call, which may have taken effect";

/// The right to write a database, which a connection keeps for the length of a transaction.
pub(crate) type WriteLock = Option<OwnedMutexGuard<()>>;

/// The open connections, or `None` once they have been closed.
pub(crate) struct Connections(Mutex<Option<Vec<Weak<StoreConnection>>>>);

/// A connection that is opened by its first use.
pub(crate) struct StoreConnection {
    /// Set to interrupt it permanently.
    pub(crate) cancelled: Arc<AtomicBool>,
    state: Mutex<Option<State>>,
}

struct State {
    connection: Option<ChargedConnection>,
    /// Released after the connection has closed, which rolls back.
    write_lock: WriteLock,
    database: Arc<Database>,
    _files: Arc<StoreFiles>,
    _user: TaskTrackerToken,
}

impl Connections {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(Vec::new()))))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Adds a connection to `database`.
    pub(crate) fn add(&self, database: &Arc<Database>) -> StoreResult<Arc<StoreConnection>> {
        let mut all = self.0.lock();
        let all = all.as_mut().ok_or_else(|| failed(CLOSED))?;
        let state = State {
            connection: None,
            write_lock: None,
            database: database.clone(),
            _files: database.store.files(),
            _user: database.store.users.token(),
        };
        let state = Mutex::new(Some(state));
        let connection = Arc::new(StoreConnection { cancelled: Arc::default(), state });
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    /// Refuses new connections and interrupts the others, which the caller must close.
    pub(crate) fn cancel(&self) -> Vec<Arc<StoreConnection>> {
        let all = self.0.lock().take().unwrap_or_default();
        let all = Vec::from_iter(all.iter().filter_map(Weak::upgrade));
        all.iter().for_each(|connection| connection.cancelled.store(true, Ordering::Relaxed));
        all
    }
}

impl StoreConnection {
    /// Runs `work`, unless the connection has been closed. Blocks.
    pub(crate) fn with<T>(
        &self,
        work: impl FnOnce(&mut Connection) -> StoreResult<T>,
    ) -> StoreResult<T> {
        self.with_write_lock(|connection, _| work(connection))
    }

    /// Like [`Self::with`]. A write lock that `work` stores is released when the connection closes.
    pub(crate) fn with_write_lock<T>(
        &self,
        work: impl FnOnce(&mut Connection, &mut WriteLock) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let mut state = self.state.lock();
        let state = state.as_mut().filter(|_| !self.cancelled.load(Ordering::Relaxed));
        let state = state.ok_or_else(|| failed(CLOSED))?;
        let connection = match &mut state.connection {
            Some(connection) => connection,
            none => none.insert(state.database.open()?),
        };
        work(connection, &mut state.write_lock)
    }

    /// Like [`Self::with`], unless that would have to wait or to open the file.
    pub(crate) fn try_with<T>(&self, work: impl FnOnce(&Connection) -> T) -> Option<T> {
        let state = self.state.try_lock()?;
        let state = state.as_ref().filter(|_| !self.cancelled.load(Ordering::Relaxed))?;
        state.connection.as_deref().map(work)
    }

    /// Rolls back and closes the connection, and returns its write lock. Blocks.
    pub(crate) fn close(&self) -> WriteLock {
        let state = self.state.lock().take();
        state?.write_lock.take()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        self.database.store.checkpoints.close(|may_checkpoint| {
            // If this fails, the log is kept, which loses nothing.
            let option = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
            let _ = connection.set_db_config(option, !may_checkpoint);
            drop(connection);
        });
    }
}
