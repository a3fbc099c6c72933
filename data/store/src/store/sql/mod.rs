//! The SQLite database of a store on its home node.
//!
//! | module | job |
//! |---|---|
//! | `session` | a guest's connection, and where each of its calls runs |
//! | `call` | one call: the kind of its text, and its cancellation |
//! | `connection`, `pool` | SQLite's connections, which sessions borrow |
//! | `counters` | `last_insert_rowid()` and `changes()`, which belong to the session |
//! | `state` | what a connection carries to its next session |
//! | `inline` | short reads on the caller's thread |
//! | `batch` | concurrent writes in one commit |
//!
//! Writers queue for an asynchronous lock instead of SQLite's, which would park a thread per waiter
//! and starve the lock's holder.

mod batch;
mod call;
mod connection;
mod counters;
mod inline;
mod pool;
mod session;
mod state;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_sqlite_limits::{SqlDisk, SqlDiskLimits, SqlMemory};
use skep_storage::{StoreError, StoreResult};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) use self::session::Session;
pub(crate) use self::state::{STATE_LOST, SessionState};
use crate::call::time_limit;
use crate::sqlite::checkpoints::{LOG_BYTES_KEPT, checkpoint};
use crate::sqlite::connections::StoreConnection;
use crate::sqlite::database::{Database, THREADS_MAX, sqlite};

/// The sessions of one database that are in a call or keep a connection; more wait. A connection has
/// two file descriptors.
const CONNECTIONS_MAX: usize = 256;
/// The statements that run at once in one database; more wait.
const RUNNING_MAX: usize = 4;
/// The memory for one task's connections is its own limit, within these bounds. The lower one
/// holds the page caches of all its connections.
const MEMORY_BYTES_MIN: u64 = 32 << 20;
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// It is also at least the size limit divided by this. Sorting a whole database takes a page of
/// memory per megabyte, and the index of its log half as much again.
const MEMORY_DIVISOR: u64 = 64;
/// The temporary files of a database may take this many times its size limit, plus
/// [`MEMORY_BYTES_MAX`]. A sort needs twice the size of its input.
const TEMPORARY_FACTOR_MAX: u64 = 3;
/// A call that writes gets one more second for this much of the database and its log. `VACUUM`
/// writes everything three times, so this allows for a memory card.
const WRITE_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// The size up to which the usual time limit is enough.
const SMALL_DATABASE_BYTES_MAX: u64 = 16 << 20;
/// How often a call that writes extends its time limit.
const EXTENSION_PERIOD: Duration = Duration::from_millis(500);
/// How far the write-ahead log may outgrow the size limit. It grows while a transaction reads.
const LOG_SURPLUS_BYTES_MAX: u64 = 64 << 20;

pub(crate) const INTERRUPTED: &str = "the transaction was interrupted; run ROLLBACK to continue";

/// Leaves half of the threads to key-value calls and jobs, however slow guests' statements are.
static NODE_RUNNING: Semaphore = Semaphore::const_new(THREADS_MAX / 2);

pub(crate) struct Sql {
    database: Arc<Database>,
    /// Keeps the write-ahead log open, and runs checkpoints.
    pub(crate) host: Arc<StoreConnection>,
    disk: Arc<SqlDisk>,
    connections: Arc<Semaphore>,
    running: Arc<Semaphore>,
    /// By task.
    budgets: Mutex<BTreeMap<String, Weak<SqlMemory>>>,
    pool: pool::Pool,
    inline: inline::InlineReads,
    batches: batch::Queue,
}

impl Sql {
    /// Blocks.
    pub(crate) fn open(database: Arc<Database>) -> StoreResult<Arc<Self>> {
        let host = database.connect()?;
        host.with(|host| host.busy_timeout(Duration::ZERO).map_err(sqlite))?;
        Ok(Arc::new(Self {
            host,
            disk: SqlDisk::new(&database.store.directory, database.store.reserve),
            pool: pool::Pool::new(database.clone()),
            database,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            budgets: Mutex::default(),
            inline: inline::InlineReads::new(),
            batches: batch::Queue::default(),
        }))
    }

    /// Waits until another statement may run on a store thread, which holds the result meanwhile.
    async fn turn(&self) -> impl Send + use<> {
        (self.running.clone().acquire_owned().await, NODE_RUNNING.acquire().await)
    }

    /// Keeps statements off the store threads.
    #[cfg(test)]
    pub(crate) async fn take_all_turns(&self) -> impl Send + use<> {
        self.running.clone().acquire_many_owned(RUNNING_MAX as u32).await
    }

    fn budget(&self, task: &str, memory_bytes: u64) -> Arc<SqlMemory> {
        let mut budgets = self.budgets.lock();
        budgets.get(task).and_then(Weak::upgrade).unwrap_or_else(|| {
            let bytes = memory_bytes.clamp(MEMORY_BYTES_MIN, MEMORY_BYTES_MAX);
            let bytes = bytes.max(self.database.size_limit() / MEMORY_DIVISOR);
            let budget = SqlMemory::new(bytes as usize);
            budgets.retain(|_, budget| budget.strong_count() > 0);
            budgets.insert(task.to_owned(), Arc::downgrade(&budget));
            budget
        })
    }

    fn disk_limits(&self, text: &str) -> SqlDiskLimits {
        let deletes = begins_with(text, "DELETE") || begins_with(text, "DROP");
        SqlDiskLimits {
            temporary_bytes: self.database.size_limit() * TEMPORARY_FACTOR_MAX + MEMORY_BYTES_MAX,
            quota_bytes: self.database.store.quota_bytes.load(Ordering::Relaxed),
            free_log_bytes: if deletes && !may_be_script(text) { u64::MAX } else { LOG_BYTES_KEPT },
        }
    }

    /// Awaits a call that holds the write lock, and extends its time limit by the database's size.
    async fn extend_while<T>(&self, call: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let mut call = pin!(call);
        loop {
            if let Ok(outcome) = tokio::time::timeout(EXTENSION_PERIOD, &mut call).await {
                return outcome;
            }
            let file_bytes = self.database.path.metadata().map_or(0, |file| file.len());
            if started.elapsed() < extra_time(file_bytes + self.database.log_bytes()) {
                time_limit::extend();
            }
        }
    }

    fn limit_log(&self) -> StoreResult<()> {
        let is_full =
            || self.database.log_bytes() > self.database.size_limit() + LOG_SURPLUS_BYTES_MAX;
        if is_full() {
            self.truncate_log();
            if is_full() {
                let message =
                    "the write-ahead log is full, because an old transaction is still open";
                return Err(StoreError::Full(message.to_owned()));
            }
        }
        Ok(())
    }

    /// Frees the space of the log, and of pages that `VACUUM` cut off. Needs the write lock. Blocks.
    fn truncate_log(&self) {
        let checkpoints = &self.database.store.checkpoints;
        // An open transaction can prevent it. The next write tries again.
        let _ = self.host.with(|host| Ok(checkpoints.unless_held(|| checkpoint(host, "TRUNCATE"))));
    }
}

/// The time that a call which writes gets beyond the usual limit, in a database of this size.
fn extra_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes.saturating_sub(SMALL_DATABASE_BYTES_MAX) / WRITE_BYTES_PER_SECOND_MIN)
}

fn may_be_script(text: &str) -> bool {
    text.trim_end().trim_end_matches(';').contains(';')
}

fn may_vacuum(text: &str) -> bool {
    text.split([';', '\n']).any(|statement| begins_with(statement, "VACUUM"))
}

fn begins_with(text: &str, keyword: &str) -> bool {
    text.trim_start().get(..keyword.len()).is_some_and(|word| word.eq_ignore_ascii_case(keyword))
}

pub(crate) fn is_rollback(statement: &str) -> bool {
    let command = statement.trim().trim_end_matches(';');
    ["ROLLBACK", "ROLLBACK TRANSACTION"].iter().any(|it| it.eq_ignore_ascii_case(command))
}
