//! A confined connection to SQLite, and the statements that run on it.

use std::sync::Arc;

use prost::Message;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Connection, ErrorCode, Row, Statement, StatementStatus, params_from_iter};
use skep_sqlite_limits::SqlMemory;
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb;
use skep_wire::pb::sql_value::Value;

use super::SessionState;
use super::call::{CANCELLED, Call, Kind};
use super::counters::{Counters, Counting};
use crate::call::{MESSAGE_BYTES_MAX, Response, check_size, failed};
use crate::sqlite::TABLE;
use crate::sqlite::confine::{Confinement, Nested};
use crate::sqlite::connections::{StoreConnection, WriteLock};
use crate::sqlite::database::{Database, sqlite};
use crate::sqlite::dump::{COMMANDS, Declaration};
use crate::sqlite::pragmas;
use crate::sqlite::script::Statements;

/// The prepared statements that a connection keeps. With the limit below, they take at most 2 MiB.
const PREPARED_MAX: usize = 64;
/// A larger statement is not kept. This also bounds the work between two loops of an inline read.
const PREPARED_BYTES_MAX: i32 = 32 << 10;

/// Dropping it blocks.
pub(super) struct GuestConnection {
    pub(super) handle: Arc<StoreConnection>,
    pub(super) confinement: Arc<Confinement>,
    database: Arc<Database>,
    counting: Counting,
    /// That of the pool when it was opened.
    pub(super) generation: u64,
    is_confined: bool,
    pub(super) in_transaction: bool,
}

/// A connection that is in use.
pub(super) struct Open<'a> {
    pub(super) sqlite: &'a Connection,
    pub(super) connection: &'a GuestConnection,
}

/// Why a statement failed.
pub(super) struct Failure {
    pub(super) error: StoreError,
    /// Set if SQLite reported it.
    pub(super) code: Option<ErrorCode>,
}

/// Called before a statement writes. If it returns `false`, the statement does not run.
type MayWrite<'a> = &'a dyn Fn() -> StoreResult<bool>;

impl GuestConnection {
    pub(super) fn new(database: &Arc<Database>, generation: u64) -> StoreResult<Self> {
        let handle = database.connect()?;
        Ok(Self {
            confinement: Confinement::new(&handle.cancelled),
            handle,
            database: database.clone(),
            counting: Counting::default(),
            generation,
            is_confined: false,
            in_transaction: false,
        })
    }

    /// Whether its session must keep it. No other session may ever get it in that condition.
    pub(super) fn is_bound(&self) -> bool {
        self.in_transaction || self.confinement.is_private()
    }

    pub(super) fn is_reusable(&self) -> bool {
        self.is_confined && !self.is_bound()
    }

    /// Runs `work`, unless the store has been closed. Blocks.
    pub(super) fn with<T>(
        &mut self,
        work: impl FnOnce(&Open<'_>, &mut WriteLock) -> T,
    ) -> StoreResult<T> {
        self.handle.clone().with_write_lock(|connection, write_lock| {
            if !self.is_confined {
                connection.set_prepared_statement_cache_capacity(PREPARED_MAX);
                self.confinement.apply(connection).map_err(sqlite)?;
                self.counting.install(connection, &self.confinement).map_err(sqlite)?;
                Open { sqlite: connection, connection: self }.limit_growth()?;
                self.is_confined = true;
            }
            let outcome = work(&Open { sqlite: connection, connection: self }, write_lock);
            self.in_transaction = !connection.is_autocommit();
            Ok(outcome)
        })
    }
}

impl Open<'_> {
    pub(super) fn limit_growth(&self) -> StoreResult<()> {
        self.connection.confinement.as_host(|| self.connection.database.limit_growth(self.sqlite))
    }

    /// Loads the schema again if another connection has changed it. SQLite does that by itself only
    /// for a statement that the old schema accepts.
    pub(super) fn refresh_schema(&self) -> Result<(), Failure> {
        self.execute("SELECT 1 FROM main.sqlite_schema LIMIT 0")
    }

    /// Runs a statement of the host. It is kept prepared, so it must be one that guests may run.
    pub(super) fn execute(&self, text: &str) -> Result<(), Failure> {
        self.sqlite.prepare_cached(text)?.raw_query().next()?;
        Ok(())
    }

    /// Runs a call's text. Returns `None` if `may_write` has stopped it.
    pub(super) fn run(
        &self,
        call: &Call,
        counters: &mut Counters,
        may_write: MayWrite<'_>,
    ) -> Result<Option<Response>, Failure> {
        let confinement = &self.connection.confinement;
        confinement.hooks.lock().is_plain = call.kind.is_plain();
        let may_declare = call.statement.task == COMMANDS && self.connection.in_transaction;
        let response = match Declaration::parse(&call.statement.text).filter(|_| may_declare) {
            Some(_) if !may_write()? => Ok(None),
            Some(table) => {
                table.apply(self.sqlite, confinement)?;
                Ok(Some(Response::default()))
            }
            None if call.kind.is_plain() => self.run_plain(call, counters, may_write),
            None => self.run_script(call, counters, may_write),
        };
        let response = response.map_err(|failure| match confinement.hooks.lock().refused_pragma.take() {
            Some(name) => Failure { error: failed(format!("not authorized: a store does not allow this use of `PRAGMA {name}`; remove it")), ..failure },
            None => failure,
        })?;
        Ok(response.map(|it| Response { number: counters.row_id, changes: counters.changes, ..it }))
    }

    /// Updates `state` after a call, whatever its outcome.
    pub(super) fn record(&self, call: &Call, state: &mut SessionState) {
        let confinement = &self.connection.confinement;
        let may_differ = confinement.hooks.lock().has_state
            && (!matches!(call.kind, Kind::Query | Kind::Change) || state.defers_foreign_keys());
        let is_unknown = may_differ && confinement.as_host(|| state.read(self.sqlite)).is_err();
        state.is_pinned |= is_unknown || confinement.hooks.lock().has_read_version;
    }

    fn run_plain(
        &self,
        call: &Call,
        counters: &mut Counters,
        may_write: MayWrite<'_>,
    ) -> Result<Option<Response>, Failure> {
        let hooks = &self.connection.confinement.hooks;
        hooks.lock().nested = Nested::default();
        let mut statement = self.sqlite.prepare_cached(&call.statement.text)?;
        let is_change = call.kind != Kind::Creation;
        let outcome = self.run_statement(&mut statement, is_change, call, counters, may_write);
        statement.clear_bindings();
        // The counters learn only from its compilation that a trigger reads them.
        let reads_changes = hooks.lock().nested.reads_changes;
        if reads_changes || statement.get_status(StatementStatus::MemUsed) > PREPARED_BYTES_MAX {
            statement.discard();
        }
        outcome
    }

    fn run_script(
        &self,
        call: &Call,
        counters: &mut Counters,
        may_write: MayWrite<'_>,
    ) -> Result<Option<Response>, Failure> {
        let mut script = Batch::new(self.sqlite, &call.statement.text);
        let mut texts = Statements::new(&call.statement.text);
        let mut response = Some(Response::default());
        while response.is_some() {
            let confinement = &self.connection.confinement;
            confinement.hooks.lock().nested = Nested::default();
            let text = texts.next();
            // The authorizer does not see the new name.
            if text.as_ref().is_some_and(|text| text.renames_table_to(TABLE)) {
                let message = format!("the name `{TABLE}` is reserved for exports; choose another");
                return Err(rusqlite::Error::UserFunctionError(message.into()).into());
            }
            let substitute = text.as_ref().and_then(pragmas::substitute);
            confinement.hooks.lock().is_substituted = substitute.is_some();
            let compiled = script.next();
            confinement.hooks.lock().is_substituted = false;
            let Some(mut statement) = compiled? else { break };
            if let Some(text) = substitute {
                response =
                    Some(confinement.as_host(|| query(&mut self.sqlite.prepare(&text)?, &[]))?);
                continue;
            }
            // The authorizer cannot tell `PRAGMA main.data_version` from that of FTS5.
            if text.as_ref().is_some_and(|text| text.reads_data_version()) {
                confinement.hooks.lock().has_read_version = true;
            }
            let is_change = text.is_some_and(|text| text.may_change_rows());
            response = self.run_statement(&mut statement, is_change, call, counters, may_write)?;
        }
        Ok(response)
    }

    /// `is_change` says whether the statement sets `changes()`, if it writes.
    fn run_statement(
        &self,
        statement: &mut Statement<'_>,
        is_change: bool,
        call: &Call,
        counters: &mut Counters,
        may_write: MayWrite<'_>,
    ) -> Result<Option<Response>, Failure> {
        if self.connection.confinement.is_cancelled() {
            return Err(failed(CANCELLED).into());
        }
        let writes = !statement.readonly();
        if writes && !may_write()? {
            return Ok(None);
        }
        let run = || query(statement, &call.statement.parameters);
        self.connection.counting.count(self.sqlite, counters, writes && is_change, run).map(Some)
    }
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self { code: error.sqlite_error_code(), error: sqlite(error) }
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self { error, code: None }
    }
}

fn query(statement: &mut Statement<'_>, parameters: &[pb::SqlValue]) -> Result<Response, Failure> {
    let parameters = parameters.iter().map(|parameter| match &parameter.value {
        None => ValueRef::Null,
        Some(Value::Integer(number)) => ValueRef::Integer(*number),
        Some(Value::Real(number)) => ValueRef::Real(*number),
        Some(Value::Text(text)) => ValueRef::Text(text.as_bytes()),
        Some(Value::Blob(bytes)) => ValueRef::Blob(bytes),
    });
    let writes = !statement.readonly();
    // SQLite makes all changes before the first row of `RETURNING`, and keeps them.
    let with_effect = |error: StoreError| match writes {
        true => failed(format!("{error}; the statement may have taken effect")),
        false => error,
    };
    let mut rows = statement.query(params_from_iter(parameters))?;
    let mut response = Response::default();
    let mut bytes = 0;
    while let Some(row) = rows.next()? {
        SqlMemory::copy_values(|| copy_row(row, &mut response.values, &mut bytes))
            .map_err(with_effect)?;
    }
    drop(rows);
    // Only now: the first step recompiles the statement if another connection changed the schema.
    for name in statement.column_names() {
        bytes += name.len();
        check_size("result", bytes, MESSAGE_BYTES_MAX).map_err(with_effect)?;
        response.names.push(name.to_owned());
    }
    Ok(response)
}

/// Appends a row to `values`, and adds its size to `bytes`.
fn copy_row(row: &Row<'_>, values: &mut Vec<pb::SqlValue>, bytes: &mut usize) -> StoreResult<()> {
    for column in 0..row.as_ref().column_count() {
        let value = match row.get_ref(column).map_err(sqlite)? {
            ValueRef::Null => None,
            ValueRef::Integer(number) => Some(Value::Integer(number)),
            ValueRef::Real(number) => Some(Value::Real(number)),
            ValueRef::Text(text) => Some(Value::Text(String::from_utf8_lossy(text).into())),
            ValueRef::Blob(bytes) => Some(Value::Blob(bytes.to_vec())),
        };
        let value = pb::SqlValue { value };
        *bytes += size_of::<pb::SqlValue>() + value.encoded_len();
        check_size("result", *bytes, MESSAGE_BYTES_MAX)?;
        values.push(value);
    }
    Ok(())
}
