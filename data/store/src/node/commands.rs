//! Runs a user's `skep store sql`, `get`, `set` or `keys` on the store's home node.
//!
//! A command makes the same calls as a task, so the same limits, quotas and confinement apply.
//!
//! | a script | runs |
//! |---|---|
//! | has one statement | as written |
//! | has a statement that [needs autocommit](Statement::needs_autocommit) | as written |
//! | any other | in one transaction |
//!
//! It stops at the first error. Results are sent afterwards, so a slow reader holds no lock.

use prost::Message;
use skep_api::{Bytes, Id, StoreHome, StoreRecord};
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb::access_store::Access;
use skep_wire::{STORE_DATA_BYTES_MAX, pb};

use super::NodeStores;
use crate::call::time_limit::in_time;
use crate::call::{
    MESSAGE_BYTES_MAX, Request, Response, VALUE_BYTES_MAX, check_limits, check_size, failed,
};
use crate::home::Home;
use crate::replicated::{Replicas, ServedSession};
use crate::sqlite::dump::{COMMANDS, in_load_order};
use crate::sqlite::script::{Statement, Statements};
use crate::store::sql::Session;
use crate::transfer::streams::JobStreams;

/// The memory of SQLite that all commands in a store share.
const MEMORY_BYTES: u64 = 64 << 20;
/// The size from which a message takes no further value.
const PIECE_BYTES: usize = 256 << 10;
/// The length of an error, which can quote a statement and travels in a header.
const ERROR_CHARS_MAX: usize = 400;

/// A command's connection to a store on this node.
pub(crate) struct Connection<'a> {
    id: Id<StoreRecord>,
    route: Route<'a>,
    in_transaction: bool,
}

pub(crate) enum Route<'a> {
    Home(&'a Home, Session),
    Group(&'a Replicas, ServedSession),
}

/// What a script has produced so far.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) results: Vec<Response>,
    pub(crate) summary: pb::SqlSummary,
    bytes: usize,
}

impl NodeStores {
    pub(super) async fn access_store(
        &self,
        store: StoreRecord,
        access: Access,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<()> {
        let id = store.id;
        let (home, route) = match store.home {
            StoreHome::Group => {
                (&self.replicas.home, Route::Group(&self.replicas, ServedSession::default()))
            }
            StoreHome::Node(_) => (&self.home, Route::Home(&self.home, Session::default())),
        };
        home.await_listing(id).await;
        let pin = home.pin(id);
        let _turn = streams.unless_cancelled(pin.turns.acquire()).await?;
        let mut connection = Connection::new(id, route);
        match access {
            Access::Sql(script) => {
                let mut output = Output::default();
                let run = Box::pin(connection.run_script(&script, &mut output));
                // After an error, dropping the connection rolls back.
                streams.unless_cancelled(run).await??;
                drop(connection);
                for result in output.results {
                    send_result(result, streams).await?;
                }
                let last = pb::SqlOutput { summary: Some(output.summary), ..Default::default() };
                streams.send_piece(last.encode_to_vec()).await
            }
            Access::Get(key) => {
                let request = Request::Get(pb::StoreKeys { keys: vec![key] });
                let value = match connection.call(request).await?.values.pop() {
                    Some(pb::SqlValue { value: Some(pb::sql_value::Value::Blob(it)) }) => Some(it),
                    _ => None,
                };
                streams.send_piece(pb::StoreValue { value }.encode_to_vec()).await
            }
            Access::Set(entry) => {
                connection.call(Request::Put(pb::StoreEntries { entries: vec![entry] })).await?;
                streams.send_piece(pb::SetKeyResponse {}.encode_to_vec()).await
            }
            Access::List(prefix) => connection.send_keys(&prefix, streams).await,
        }
    }
}

impl<'a> Connection<'a> {
    pub(crate) fn new(id: Id<StoreRecord>, route: Route<'a>) -> Self {
        Self { id, route, in_transaction: false }
    }

    pub(crate) async fn run_script(
        &mut self,
        script: &str,
        output: &mut Output,
    ) -> StoreResult<()> {
        check_size("script", script.len(), VALUE_BYTES_MAX)?;
        let statements = Statements::new(script);
        let is_single = match statements.clone().take(2).count() {
            0 => return Err(failed("the script has no statement")),
            count => count == 1,
        };
        let is_atomic = !is_single && !statements.clone().any(|it| it.needs_autocommit());
        if is_atomic {
            let only_reads = statements.clone().all(|it| it.begins_with(&["SELECT"]));
            self.sql(if only_reads { "BEGIN" } else { "BEGIN IMMEDIATE" }).await?;
        }
        for statement in in_load_order(statements) {
            let was_in_transaction = self.in_transaction;
            let Err(error) = self.run_statement(&statement, output).await else { continue };
            let error = String::from_iter(error.to_string().chars().take(ERROR_CHARS_MAX));
            let effect = match (is_atomic, was_in_transaction) {
                _ if is_single => return Err(failed(error)),
                (true, _) => "nothing was changed",
                // The error of a `COMMIT` says whether it may have taken effect.
                (false, true) if !statement.begins_with(&["COMMIT", "END"]) => {
                    "its transaction was rolled back, and what was committed earlier stays"
                }
                (false, _) => "what was committed earlier stays",
            };
            return Err(failed(format!("line {}: {error}; {effect}", statement.line)));
        }
        if is_atomic {
            self.sql("COMMIT").await.map_err(|it| failed(format!("cannot commit: {it}")))?;
        }
        match self.in_transaction {
            true => Err(failed("the script's transaction has no `COMMIT`, so it was rolled back")),
            false => Ok(()),
        }
    }

    async fn run_statement(
        &mut self,
        statement: &Statement<'_>,
        output: &mut Output,
    ) -> StoreResult<()> {
        if statement.begins_with(&["."]) {
            return Err(failed(
                "commands of the `sqlite3` shell are not SQL; \
                 `SELECT sql FROM sqlite_schema` shows the tables",
            ));
        }
        let response = self.sql(statement.text).await?;
        output.summary.statements += 1;
        // After any other statement, SQLite repeats its previous count.
        if statement.begins_with(&["INSERT", "REPLACE", "UPDATE", "DELETE"])
            || (statement.begins_with(&["WITH"]) && response.names.is_empty())
        {
            output.summary.changed_rows += response.changes;
        }
        if response.names.is_empty() {
            return Ok(());
        }
        let overhead = size_of_val(&response.values[..]) + size_of_val(&response.names[..]);
        output.bytes += response.encoded_len() + overhead + size_of::<Response>();
        // The first result has passed its call's own limit.
        if output.bytes > MESSAGE_BYTES_MAX && !output.results.is_empty() {
            let limit = Bytes(MESSAGE_BYTES_MAX as u64);
            return Err(failed(format!("the script's results exceed the limit of {limit}")));
        }
        output.results.push(response);
        Ok(())
    }

    async fn send_keys(&mut self, prefix: &str, streams: &mut JobStreams<'_>) -> StoreResult<()> {
        let mut cursor = 0;
        loop {
            let page = self.call(Request::List(cursor)).await?;
            let keys = page.names.into_iter().filter(|key| key.starts_with(prefix)).collect();
            streams.send_piece(pb::StoreKeys { keys }.encode_to_vec()).await?;
            cursor = page.number.cast_unsigned();
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    async fn sql(&mut self, text: &str) -> StoreResult<Response> {
        let statement = pb::SqlStatement {
            text: text.to_owned(),
            parameters: Vec::new(),
            task: COMMANDS.to_owned(),
            memory_bytes: MEMORY_BYTES,
        };
        self.call(Request::Sql(statement)).await
    }

    async fn call(&mut self, request: Request) -> StoreResult<Response> {
        check_limits(&request)?;
        let id = self.id;
        let (outcome, in_transaction) = match &mut self.route {
            Route::Home(home, session) => {
                let call = Box::pin(home.call_unless_moving(id, session, request));
                let outcome = in_time(call).await;
                (outcome, session.in_transaction())
            }
            Route::Group(replicas, session) => {
                let outcome = in_time(Box::pin(replicas.call_here(id, session, request))).await;
                (outcome, session.in_transaction())
            }
        };
        self.in_transaction = in_transaction;
        outcome.map_err(|error| match error {
            StoreError::AccessDenied => {
                failed("the node does not serve the store at the moment; try again")
            }
            error => error,
        })
    }
}

/// Sends the columns of one statement, and then its values.
async fn send_result(result: Response, streams: &mut JobStreams<'_>) -> StoreResult<()> {
    let mut piece = pb::SqlOutput { columns: result.names, ..Default::default() };
    let mut bytes = piece.encoded_len();
    check_size("result's header", bytes, STORE_DATA_BYTES_MAX - PIECE_BYTES)?;
    for value in result.values {
        if bytes >= PIECE_BYTES {
            streams.send_piece(std::mem::take(&mut piece).encode_to_vec()).await?;
            bytes = 0;
        }
        bytes += size_of::<pb::SqlValue>() + value.encoded_len();
        piece.values.push(value);
    }
    streams.send_piece(piece.encode_to_vec()).await
}
