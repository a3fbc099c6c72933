//! SQLite files, their size limit, and the threads that wait for them.

use std::any::Any;
use std::ffi::c_int;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use rusqlite::config::DbConfig;
use rusqlite::hooks::Wal;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use skep_api::Bytes;
use skep_sqlite_limits::{SqlDisk, SqlMemory};
use skep_storage::{DiskReserve, StoreError, StoreResult};
use skep_wal::StoreFile;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::checkpoints::{LOG_BYTES_KEPT, LOG_FRAMES};
use super::confine::PATTERN_BYTES_MAX;
use super::connections::{Connections, StoreConnection};
use super::descriptors::{ChargedConnection, Descriptors};
use super::{Durability, StoreContext};
use crate::call::{VALUE_BYTES_MAX, failed};

/// The threads of all stores. They start on demand and mostly wait for the disk. Their stacks are
/// large, and 64 would take a third of a 32-bit address space.
pub(crate) const THREADS_MAX: usize = if usize::BITS < 64 { 16 } else { 64 };

/// One SQLite file of a store.
pub(crate) struct Database {
    pub(crate) file: StoreFile,
    pub(crate) path: PathBuf,
    pub(crate) store: Arc<StoreContext>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) descriptors: Descriptors,
}

impl Database {
    /// A new connection, unless the store has been closed.
    pub(crate) fn connect(self: &Arc<Self>) -> StoreResult<Arc<StoreConnection>> {
        self.connections.add(self)
    }

    /// Opens the file, if the database has the file descriptors for it. Blocks.
    pub(crate) fn open(&self) -> StoreResult<ChargedConnection> {
        let mut connection = self.descriptors.connect(&self.path)?;
        if self.store.durability == Durability::Disposable {
            connection.pragma_update(None, "synchronous", "OFF").map_err(sqlite)?;
        }
        let checkpoints = self.store.checkpoints.clone();
        let after_commit = move |log: &mut Wal, frames: c_int| {
            if frames >= LOG_FRAMES && log.name() == c"main" {
                // The commit has succeeded, and the next one tries again.
                let _ = checkpoints.unless_held(|| log.checkpoint());
            }
            Ok(())
        };
        connection.wal_hook(Some(after_commit)).map_err(sqlite)?;
        Ok(connection)
    }

    /// The lock that the database's writers queue for.
    pub(crate) fn writing(&self) -> Arc<tokio::sync::Mutex<()>> {
        self.store.writing[self.file.index()].clone()
    }

    pub(crate) fn size_limit(&self) -> u64 {
        self.store.size_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.store.log_bytes(self.file)
    }

    /// Lets `connection` grow the file up to the size limit, but not into the disk's reserve.
    /// Deleting data stays possible in either case.
    pub(crate) fn limit_growth(&self, connection: &Connection) -> StoreResult<()> {
        let (used, page_bytes) = (used_bytes(connection)?, pragma(connection, "page_size")?);
        let free = free_bytes(&self.path, self.store.reserve)?;
        let pages = self.size_limit().min(used + free) / page_bytes;
        connection.pragma_update(None, "max_page_count", pages.max(1)).map_err(sqlite)
    }
}

/// Opens an existing file. A commit returns only after it is on the disk. Closing the connection
/// runs no checkpoint, because the store may be captured.
pub(crate) fn connect(path: &Path) -> StoreResult<Connection> {
    let Some(vfs) = SqlDisk::vfs() else {
        return Err(failed("SQLite was initialised before its limits were installed"));
    };
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    // This VFS locks the file once for the whole process, so a read takes no lock in the kernel.
    let connection =
        Connection::open_with_flags_and_vfs(path, flags, vfs).map_err(|error| match error {
            // The message would show a guest the path.
            rusqlite::Error::SqliteFailure(code, _) => failed(code),
            error => sqlite(error),
        })?;
    skep_sqlite_limits::add_sql_math(&connection).map_err(sqlite)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true).map_err(sqlite)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(sqlite)?;
    let settings = format!(
        "PRAGMA cell_size_check = ON; PRAGMA synchronous = FULL; PRAGMA temp_store = FILE; \
         PRAGMA cache_size = -256; PRAGMA journal_size_limit = {LOG_BYTES_KEPT}"
    );
    connection.execute_batch(&settings).map_err(sqlite)?;
    Ok(connection)
}

/// The size of a database, free pages included.
pub(crate) fn used_bytes(connection: &Connection) -> StoreResult<u64> {
    Ok(pragma(connection, "page_count")? * pragma(connection, "page_size")?)
}

/// The free space above the reserve on the disk of `path`.
pub(crate) fn free_bytes(path: &Path, reserve: DiskReserve) -> StoreResult<u64> {
    let disk = rustix::fs::statvfs(path).map_err(failed)?;
    Ok((disk.f_bavail * disk.f_frsize).saturating_sub(reserve.of(disk.f_blocks * disk.f_frsize)))
}

pub(crate) fn check_space(needed: u64, free: u64) -> StoreResult<()> {
    if needed > free {
        let (needed, free) = (Bytes(needed), Bytes(free));
        return Err(failed(format!(
            "the home node needs {needed} above its disk reserve, and has {free}"
        )));
    }
    Ok(())
}

/// Starts `work` on a store thread. The node's own blocking threads are few, and Raft needs them.
pub(crate) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> StoreResult<T> + Send + 'static,
) -> impl Future<Output = StoreResult<T>> {
    let started = start_blocking(Box::new(|| Box::new(work())));
    async {
        let result = started?.await.map_err(failed)?;
        *result.downcast::<StoreResult<T>>().expect("the closure returns this type")
    }
}

type AnyValue = Box<dyn Any + Send>;

/// Without the boxes, each caller would get its own copy of tokio's task code.
fn start_blocking(work: Box<dyn FnOnce() -> AnyValue + Send>) -> StoreResult<JoinHandle<AnyValue>> {
    static THREADS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_current_thread()
            .max_blocking_threads(THREADS_MAX)
            .thread_stack_size(SqlMemory::STACK_BYTES)
            .thread_name("skep-store")
            .build()
    });
    THREADS.as_ref().map(|threads| threads.spawn_blocking(work)).map_err(failed)
}

/// Drops `value` on a store thread: closing a connection can write to the disk.
pub(crate) fn close(value: impl Send + 'static) {
    drop(blocking(move || {
        drop(value);
        Ok(())
    }));
}

pub(crate) fn sqlite(error: rusqlite::Error) -> StoreError {
    match (error.sqlite_error_code(), error) {
        (Some(ErrorCode::DiskFull), _) => StoreError::Full(
            "the store has reached its size limit, or its home node's disk is full".to_owned(),
        ),
        (Some(ErrorCode::OutOfMemory), _) => failed("the statement exceeded its memory limit"),
        (Some(ErrorCode::TooBig), _) => {
            let max = Bytes(VALUE_BYTES_MAX as u64);
            failed(format!("string or blob too big: the limit for a value or row is {max}"))
        }
        // Without the statement, which can be long.
        (_, rusqlite::Error::SqlInputError { msg, .. }) => failed(msg),
        // SQLite has no code for this error.
        (_, error) if error.to_string() == "LIKE or GLOB pattern too complex" => {
            failed(format!("{error}: the limit is {PATTERN_BYTES_MAX} bytes"))
        }
        (_, error) => failed(error),
    }
}

fn pragma(connection: &Connection, name: &str) -> StoreResult<u64> {
    connection.pragma_query_value(None, name, |row| row.get(0)).map_err(sqlite)
}
