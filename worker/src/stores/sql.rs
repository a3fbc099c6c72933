//! The SQLite database of a store on its home node.
//!
//! Each guest connection is a SQLite connection of its own. Writers queue for an asynchronous lock
//! instead of SQLite's, which would park a thread per waiter and starve the lock's holder.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Statement, params_from_iter};
use skep_runtime::{SqlMemory, StoreError, StoreResult};
use skep_wire::pb;
use skep_wire::pb::sql_value::Value;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use super::confine::{CancelOnDrop, as_host, confine};
use super::database::{Database, THREADS_MAX, blocking, close, sqlite};
use super::descriptors::ChargedConnection;
use super::tenant::TenantSession;
use super::{MESSAGE_BYTES_MAX, Response, check_size, failed};

/// The connections to one database; more wait. Each holds two file descriptors.
const CONNECTIONS_MAX: usize = 256;
/// The statements that run at once in one database; more wait.
const RUNNING_MAX: usize = 4;
/// The memory for one task's connections is its own limit, within these bounds. The lower one
/// holds the page caches of all its connections.
const MEMORY_BYTES_MIN: u64 = 32 << 20;
pub(super) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// How far the write-ahead log may outgrow the size limit. It grows while a transaction reads.
const LOG_SURPLUS_BYTES_MAX: u64 = 64 << 20;

pub(super) const INTERRUPTED: &str = "the transaction was interrupted; run ROLLBACK to continue";

/// Leaves half of the threads to key-value calls and jobs, however slow guests' statements are.
static NODE_RUNNING: Semaphore = Semaphore::const_new(THREADS_MAX / 2);

pub(super) struct Sql {
    database: Database,
    /// Keeps the write-ahead log open between guests' connections.
    host: Mutex<ChargedConnection>,
    connections: Arc<Semaphore>,
    running: Arc<Semaphore>,
    writing: Arc<tokio::sync::Mutex<()>>,
    /// By task.
    budgets: Mutex<BTreeMap<String, Weak<SqlMemory>>>,
}

/// One guest connection, opened by its first statement. Cancelling a call closes it.
#[derive(Default)]
pub(super) struct Session(Option<Box<Open>>, TenantSession);

struct Open {
    /// Dropped first, which rolls back before the write lock is released.
    connection: Option<ChargedConnection>,
    write_lock: Option<OwnedMutexGuard<()>>,
    sql: Arc<Sql>,
    memory: Arc<SqlMemory>,
    cancelled: Arc<AtomicBool>,
    _permit: OwnedSemaphorePermit,
}

impl Sql {
    /// Blocks.
    pub(super) fn open(database: Database) -> StoreResult<Arc<Self>> {
        let host = database.connect()?;
        host.busy_timeout(Duration::ZERO).map_err(sqlite)?;
        Ok(Arc::new(Self {
            host: Mutex::new(host),
            database,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            writing: Arc::default(),
            budgets: Mutex::default(),
        }))
    }

    fn budget(&self, statement: &pb::SqlStatement) -> Arc<SqlMemory> {
        let mut budgets = self.budgets.lock();
        budgets.get(&statement.task).and_then(Weak::upgrade).unwrap_or_else(|| {
            let bytes = statement.memory_bytes.clamp(MEMORY_BYTES_MIN, MEMORY_BYTES_MAX);
            let budget = SqlMemory::new(bytes as usize);
            budgets.retain(|_, budget| budget.strong_count() > 0);
            budgets.insert(statement.task.clone(), Arc::downgrade(&budget));
            budget
        })
    }

    fn limit_log(&self) -> StoreResult<()> {
        let max = self.database.size_bytes.load(Ordering::Relaxed) + LOG_SURPLUS_BYTES_MAX;
        let log = self.database.path.with_extension("db-wal");
        let truncate_is_blocked =
            || self.host.lock().query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
        if log.metadata().is_ok_and(|log| log.len() > max)
            && truncate_is_blocked().map_err(sqlite)?
        {
            let message = "the write-ahead log is full, because an old transaction is still open";
            return Err(StoreError::Full(message.to_owned()));
        }
        Ok(())
    }
}

impl Session {
    pub(super) fn in_transaction(&self) -> bool {
        self.0.as_ref().is_some_and(|open| open.in_transaction()) || self.1.in_transaction
    }

    /// The session in a tenant's process. Closes a connection from before the store had a tenant.
    pub(super) fn confined(&mut self) -> &mut TenantSession {
        self.1.in_transaction = self.in_transaction();
        self.0.take().into_iter().for_each(close);
        &mut self.1
    }

    pub(super) async fn execute(
        &mut self,
        sql: &Arc<Sql>,
        statement: pb::SqlStatement,
    ) -> StoreResult<Response> {
        // The store no longer belongs to a tenant.
        if std::mem::take(&mut self.1).in_transaction && !is_rollback(&statement.text) {
            self.1.in_transaction = true;
            return Err(failed(INTERRUPTED));
        }
        let mut open = match self.0.take() {
            Some(open) => open,
            None => Box::new(Open {
                _permit: sql.connections.clone().acquire_owned().await.map_err(failed)?,
                connection: None,
                write_lock: None,
                sql: sql.clone(),
                memory: sql.budget(&statement),
                cancelled: Arc::default(),
            }),
        };
        let mut cancel = CancelOnDrop(Some(open.cancelled.clone()));
        let statement = Arc::new(statement);
        loop {
            let permits = (sql.running.clone().acquire_owned().await, NODE_RUNNING.acquire().await);
            let (statement, memory) = (statement.clone(), open.memory.clone());
            let (back, outcome) = blocking(move || {
                let (_permits, cancelled) = (permits, open.cancelled.clone());
                let outcome = memory.charge(&cancelled, || open.run(&statement));
                if !open.in_transaction() {
                    open.write_lock = None;
                }
                Ok((open, outcome))
            })
            .await?;
            open = back;
            if let Some(outcome) = outcome.transpose() {
                cancel.0.take();
                self.0 = Some(open);
                return outcome;
            }
            open.write_lock = Some(sql.writing.clone().lock_owned().await);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(close);
    }
}

impl Open {
    fn in_transaction(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.is_autocommit())
    }

    /// Runs a statement or a script. Returns `None`, having run nothing, if it needs the write lock.
    fn run(&mut self, request: &pb::SqlStatement) -> StoreResult<Option<Response>> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let mut connection = self.sql.database.connect()?;
                confine(&mut connection, &self.cancelled).map_err(sqlite)?;
                as_host(&mut connection, |connection| self.sql.database.limit_growth(connection))?;
                none.insert(connection)
            }
        };
        if request.text.contains('\0') {
            return Err(failed("the statement contains a NUL character"));
        }
        // A later statement of a script cannot be prepared before the earlier ones have run.
        let may_be_script = request.text.trim_end().trim_end_matches(';').contains(';');
        if self.write_lock.is_some() {
            as_host(connection, |connection| self.sql.database.limit_growth(connection))?;
        } else if may_be_script {
            return Ok(None);
        }
        let (mut script, mut response) =
            (Batch::new(connection, &request.text), Response::default());
        while let Some(mut statement) = script.next().map_err(sqlite)? {
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(failed("the call was cancelled"));
            }
            match (statement.readonly(), &self.write_lock) {
                (true, _) => {}
                (false, None) => return Ok(None),
                (false, Some(_)) => self.sql.limit_log()?,
            }
            response = query(&mut statement, &request.parameters)?;
        }
        (response.number, response.changes) =
            (connection.last_insert_rowid(), connection.changes());
        Ok(Some(response))
    }
}

pub(super) fn is_rollback(statement: &str) -> bool {
    let command = statement.trim().trim_end_matches(';');
    ["ROLLBACK", "ROLLBACK TRANSACTION"].iter().any(|it| it.eq_ignore_ascii_case(command))
}

fn query(statement: &mut Statement<'_>, parameters: &[pb::SqlValue]) -> StoreResult<Response> {
    let parameters = parameters.iter().map(|parameter| match &parameter.value {
        None => ValueRef::Null,
        Some(Value::Integer(number)) => ValueRef::Integer(*number),
        Some(Value::Real(number)) => ValueRef::Real(*number),
        Some(Value::Text(text)) => ValueRef::Text(text.as_bytes()),
        Some(Value::Blob(bytes)) => ValueRef::Blob(bytes),
    });
    let mut rows = statement.query(params_from_iter(parameters)).map_err(sqlite)?;
    let (mut response, mut bytes) = (Response::default(), 0);
    while let Some(row) = rows.next().map_err(sqlite)? {
        for column in 0..row.as_ref().column_count() {
            let value = match row.get_ref(column).map_err(sqlite)? {
                ValueRef::Null => None,
                ValueRef::Integer(number) => Some(Value::Integer(number)),
                ValueRef::Real(number) => Some(Value::Real(number)),
                ValueRef::Text(text) => Some(Value::Text(String::from_utf8_lossy(text).into())),
                ValueRef::Blob(bytes) => Some(Value::Blob(bytes.to_vec())),
            };
            let value = pb::SqlValue { value };
            bytes += size_of::<pb::SqlValue>() + value.encoded_len();
            check_size("result", bytes, MESSAGE_BYTES_MAX)?;
            response.values.push(value);
        }
    }
    drop(rows);
    // Only now: the first step recompiles the statement if another connection changed the schema.
    for name in statement.column_names() {
        bytes += name.len();
        check_size("result", bytes, MESSAGE_BYTES_MAX)?;
        response.names.push(name.to_owned());
    }
    Ok(response)
}
