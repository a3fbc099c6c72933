//! A guest's connection. It borrows one of SQLite's for each call, and keeps that only during a
//! transaction, or permanently once it has a temporary object, an attached database or a pragma.
//!
//! | a call | runs |
//! |---|---|
//! | of a session that keeps a connection | there, on a store thread |
//! | that is a short query | [inline](super::inline), if the session allows that |
//! | that is one statement which changes rows | in a [batch](super::batch) |
//! | of any other kind | alone, on a store thread |

use std::sync::{Arc, Weak};

use skep_runtime_base::Pipe;
use skep_sqlite_limits::SqlMemory;
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb;
use tokio::sync::OwnedSemaphorePermit;

use super::batch::Written;
use super::call::{Call, Caller, Kind};
use super::connection::{GuestConnection, Open};
use super::{INTERRUPTED, STATE_LOST, SessionState, Sql, is_rollback, may_vacuum};
use crate::call::{Request, Response, failed};
use crate::sqlite::checkpoints::LOG_BYTES_KEPT;
use crate::sqlite::connections::WriteLock;
use crate::sqlite::database::blocking;
use crate::store::{Databases, Entry};

/// One guest connection, opened by its first statement. Cancelling a call closes it.
#[derive(Default)]
pub(crate) struct Session {
    guest: Option<Box<Guest>>,
    /// The connection to a tenant's process, instead of `guest`.
    pub(crate) pipe: Option<Pipe>,
    /// What the connection belongs to.
    databases: Weak<Databases>,
    /// Whether the guest has a transaction to end, even if it was interrupted.
    pub(crate) in_transaction: bool,
    /// Between the calls of a transaction that was not interrupted.
    entry: Option<Box<Entry>>,
    reads_inline: bool,
    /// As of the last completed call. It outlives `guest` and `pipe`.
    pub(crate) state: SessionState,
}

struct Guest {
    sql: Arc<Sql>,
    memory: Arc<SqlMemory>,
    state: SessionState,
    cached: Option<GuestConnection>,
    has_write_lock: bool,
    /// Held during a call on a store thread, and as long as it keeps a connection.
    permit: Option<OwnedSemaphorePermit>,
}

impl Session {
    /// A session for a thread whose time is charged to the guest or its tenant.
    pub(crate) fn with_inline_reads() -> Self {
        Self { reads_inline: true, ..Self::default() }
    }

    /// A session that takes over from one with this state.
    pub(crate) fn successor(state: SessionState) -> Self {
        Self { state, ..Self::default() }
    }

    pub(crate) fn in_transaction(&self) -> bool {
        self.in_transaction
    }

    /// Whether it has no connection, to SQLite or to a tenant's process, until its next call.
    pub(crate) fn holds_nothing(&self) -> bool {
        self.pipe.is_none() && self.guest.as_ref().is_none_or(|guest| guest.cached.is_none())
    }

    /// The entry of the open transaction, unless it was interrupted.
    pub(crate) fn resume(&mut self) -> Option<Entry> {
        let entry = self.entry.take().filter(|entry| !entry.databases.connections.is_closed());
        entry.map(|entry| *entry)
    }

    /// Keeps the entry of a call that leaves a transaction open.
    pub(crate) fn suspend(&mut self, entry: Entry) {
        if self.in_transaction && (self.guest.is_some() || self.pipe.is_some()) {
            self.entry = Some(Box::new(entry));
        }
    }

    /// Handles a request in an interrupted transaction. A new connection would commit the rest of
    /// the transaction statement by statement.
    pub(crate) fn interrupted(&mut self, request: &Request) -> StoreResult<Response> {
        self.disconnect();
        if !matches!(request, Request::Sql(sql) if is_rollback(&sql.text)) {
            return Err(failed(INTERRUPTED));
        }
        self.in_transaction = false;
        Ok(Response::default())
    }

    /// Drops a connection from before the store was last closed.
    pub(crate) fn attach(&mut self, entry: &Entry) {
        if self.databases.as_ptr() != Arc::as_ptr(&entry.databases) {
            self.disconnect();
            self.databases = Arc::downgrade(&entry.databases);
        }
    }

    pub(crate) async fn execute(
        &mut self,
        sql: &Arc<Sql>,
        statement: pb::SqlStatement,
    ) -> StoreResult<Response> {
        if statement.text.contains('\0') {
            return Err(failed("the statement contains a NUL character"));
        }
        let guest = match self.guest.take() {
            Some(guest) => guest,
            None if self.state.affects_statements() => {
                Box::pin(Guest::new(sql, &statement, self.state).restore(sql)).await?
            }
            None => Guest::new(sql, &statement, self.state),
        };
        let call = Call::new(statement, guest.memory.clone());
        if self.reads_inline
            && call.kind == Kind::Query
            && guest.cached.is_none()
            && let Some(response) = sql.read_inline(&call, guest.state.counters).await
        {
            self.guest = Some(guest);
            return Ok(response);
        }
        // Boxed, to keep the future of an inline read small.
        let (mut guest, outcome) = Box::pin(guest.execute(sql, call)).await?;
        if guest.cached.is_none() {
            guest.permit = None;
        }
        let cached = guest.cached.as_ref();
        // Closing the store rolls back, which the guest must acknowledge.
        let was_interrupted =
            outcome.is_err() && cached.is_some_and(|it| it.confinement.is_cancelled());
        self.in_transaction =
            cached.is_some_and(|it| it.in_transaction) || (self.in_transaction && was_interrupted);
        self.state = guest.state;
        self.guest = Some(guest);
        outcome
    }

    fn disconnect(&mut self) {
        self.pipe = None;
        self.guest = None;
    }
}

impl Guest {
    fn new(sql: &Arc<Sql>, statement: &pb::SqlStatement, state: SessionState) -> Box<Self> {
        Box::new(Self {
            sql: sql.clone(),
            memory: sql.budget(&statement.task, statement.memory_bytes),
            state,
            cached: None,
            has_write_lock: false,
            permit: None,
        })
    }

    /// Sets the pragmas of the previous session, one by one: a script would need the write lock.
    async fn restore(mut self: Box<Self>, sql: &Arc<Sql>) -> StoreResult<Box<Self>> {
        if self.state.is_pinned {
            return Err(failed(STATE_LOST));
        }
        for text in self.state.pragma_statements() {
            let statement = pb::SqlStatement { text, ..Default::default() };
            let call = Call::new(statement, self.memory.clone());
            let (back, outcome) = self.execute(sql, call).await?;
            self = outcome.map(|_| back)?;
        }
        Ok(self)
    }

    /// Runs a call on a store thread.
    async fn execute(
        mut self: Box<Self>,
        sql: &Arc<Sql>,
        call: Call,
    ) -> StoreResult<(Box<Self>, StoreResult<Response>)> {
        if self.permit.is_none() {
            self.permit = Some(sql.connections.clone().acquire_owned().await.map_err(failed)?);
        }
        let caller = Caller(Arc::new(call));
        let kind = caller.0.kind;
        let mut writes = match kind {
            Kind::Change | Kind::Creation => self.cached.is_none(),
            // A later statement cannot be prepared before the earlier ones have run.
            Kind::Script => true,
            Kind::Query | Kind::Other => false,
        };
        loop {
            let mut write_lock = None;
            if writes && kind.is_plain() && self.cached.is_none() {
                match sql.write(&caller.0, self.state.counters).await {
                    Written::Done((outcome, counters)) => {
                        self.state.counters = counters;
                        return Ok((self, outcome));
                    }
                    Written::Alone(acquired) => write_lock = acquired,
                }
            }
            if writes && write_lock.is_none() && !self.has_write_lock {
                write_lock = Some(sql.database.writing().lock_owned().await);
            }
            let may_extend = writes || self.has_write_lock;
            let turn = sql.turn().await;
            let call = caller.0.clone();
            let running = blocking(move || {
                let _turn = turn;
                let outcome = self.call(&call, write_lock);
                Ok((self, outcome))
            });
            let (back, outcome) =
                if may_extend { sql.extend_while(running).await? } else { running.await? };
            self = back;
            if let Some(outcome) = outcome.transpose() {
                return Ok((self, outcome));
            }
            writes = true;
        }
    }

    /// Runs a call within the limits on memory and disk space. Returns `None`, having run nothing,
    /// if it needs the write lock. Blocks.
    fn call(&mut self, call: &Call, acquired: WriteLock) -> StoreResult<Option<Response>> {
        let sql = self.sql.clone();
        let text = &call.statement.text;
        let is_borrowed = self.cached.is_none();
        let mut connection = self.cached.take().map_or_else(|| sql.pool.take(), Ok)?;
        let cancelled = connection.handle.cancelled.clone();
        let run = |open: &Open<'_>, write_lock: &mut WriteLock| {
            *write_lock = acquired.or(write_lock.take());
            self.has_write_lock = write_lock.is_some();
            let outcome = self.run(open, call, is_borrowed);
            (outcome, write_lock.take_if(|_| open.sqlite.is_autocommit()))
        };
        let run = || call.run(&cancelled, || connection.with(run))?;
        let (outcome, refusal) = sql.disk.charge(sql.disk_limits(text), run);
        self.keep_or_return(connection);
        let (outcome, released) = outcome?;
        if released.is_some() {
            self.has_write_lock = false;
            if sql.database.log_bytes() > LOG_BYTES_KEPT || may_vacuum(text) {
                sql.truncate_log();
            }
        }
        match (outcome, refusal) {
            (Err(StoreError::Full(_)), Some(reason)) => Err(StoreError::Full(reason.to_owned())),
            (outcome, _) => outcome,
        }
    }

    fn run(
        &mut self,
        open: &Open<'_>,
        call: &Call,
        is_borrowed: bool,
    ) -> StoreResult<Option<Response>> {
        if is_borrowed {
            open.refresh_schema().map_err(|failure| failure.error)?;
        }
        if self.has_write_lock {
            open.limit_growth()?;
        }
        let may_write = || match self.has_write_lock {
            true => self.sql.limit_log().map(|()| true),
            false => Ok(false),
        };
        let outcome = open.run(call, &mut self.state.counters, &may_write);
        open.record(call, &mut self.state);
        outcome.map_err(|failure| failure.error)
    }

    /// Blocks.
    fn keep_or_return(&mut self, connection: GuestConnection) {
        if !connection.in_transaction
            && std::mem::take(&mut connection.confinement.hooks.lock().has_analyzed)
        {
            self.sql.pool.renew();
        }
        match connection.is_bound() {
            true => self.cached = Some(connection),
            false => self.sql.pool.put(connection, &self.memory),
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let Some(connection) = self.cached.take() else { return };
        let sql = self.sql.clone();
        drop(blocking(move || {
            if let Some(_write_lock) = connection.handle.close()
                && sql.database.log_bytes() > LOG_BYTES_KEPT
            {
                sql.truncate_log();
            }
            Ok(())
        }));
    }
}
