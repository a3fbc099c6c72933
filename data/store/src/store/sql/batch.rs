//! Commits the single statements that arrive during one commit in the next, with one sync.
//!
//! Each has the outcome that it would have had alone, and learns it only after the commit.
//!
//! | a statement | then |
//! |---|---|
//! | succeeds | it is committed with the others |
//! | violates a constraint, and SQLite undoes no more than that statement | the same, with its error |
//! | fails otherwise, rolls back, defers a violation, takes long or is cancelled | the transaction is rolled back; the statements before it run again, and it runs alone |
//!
//! If a commit fails and has certainly written nothing, each statement runs alone.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rusqlite::ErrorCode;
use skep_sqlite_limits::{SqlMemory, SqlState};
use skep_storage::{StoreError, StoreResult};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::Sql;
use super::call::Call;
use super::connection::Open;
use super::counters::Counters;
use crate::call::Response;
use crate::sqlite::checkpoints::LOG_BYTES_KEPT;
use crate::sqlite::connections::WriteLock;
use crate::sqlite::database::blocking;

/// A statement that takes longer gains little from a shared sync. A batch that has run for this
/// long takes no further statement, so little is ever repeated.
const STATEMENT_TIME_MAX: Duration = Duration::from_millis(20);
/// For what a commit does before it writes, such as merging a full-text index.
const PREPARATION_TIME_MAX: Duration = Duration::from_secs(1);
/// The memory that beginning and committing need belongs to no task, so that none can fail them.
const MEMORY_OWNER: &str = "batches";

/// At most one write per session.
#[derive(Default)]
pub(super) struct Queue(Mutex<VecDeque<Write>>);

/// Dropping it without a response tells its caller to run it alone.
struct Write {
    call: Arc<Call>,
    counters: Counters,
    caller: oneshot::Sender<Outcome>,
}

/// With the session's counters afterwards.
type Outcome = (StoreResult<Response>, Counters);

/// A write's outcome.
pub(super) enum Written {
    Done(Outcome),
    /// It has had no effect, and must run alone.
    Alone(WriteLock),
}

/// Why a transaction was not committed.
enum Abort {
    /// Because of the last statement that ran.
    Last,
    /// Because of no particular statement.
    All,
    /// It may have been committed after all.
    Unknown(StoreError),
}

impl Sql {
    /// Queues a write. Whichever waiting caller gets the write lock starts the next batch.
    pub(super) async fn write(self: &Arc<Self>, call: &Arc<Call>, counters: Counters) -> Written {
        let (caller, mut response) = oneshot::channel();
        {
            let mut queue = self.batches.0.lock();
            queue.retain(|write| !write.call.is_cancelled());
            queue.push_back(Write { call: call.clone(), counters, caller });
        }
        loop {
            let writing = tokio::select! {
                biased;
                outcome = &mut response => return outcome.map_or(Written::Alone(None), Written::Done),
                writing = self.database.writing().lock_owned() => writing,
            };
            // A batch responds before it releases the lock, so an unanswered write is in the queue.
            match response.try_recv() {
                Ok(outcome) => return Written::Done(outcome),
                Err(TryRecvError::Closed) => return Written::Alone(Some(writing)),
                Err(TryRecvError::Empty) => {}
            }
            {
                let mut queue = self.batches.0.lock();
                if queue.len() == 1 {
                    queue.clear();
                    return Written::Alone(Some(writing));
                }
            }
            let turn = self.turn().await;
            let this = self.clone();
            drop(blocking(move || {
                let _held = (turn, writing);
                this.commit_batch();
                Ok(())
            }));
        }
    }

    /// Ends at least one write of the queue. Needs the write lock. Blocks.
    fn commit_batch(&self) {
        let memory = self.budget(MEMORY_OWNER, 0);
        let mut writes = std::mem::take(&mut *self.batches.0.lock());
        writes.retain(|write| !write.call.is_cancelled());
        while !writes.is_empty() {
            let mut outcomes = Vec::new();
            let run = || self.transact(&memory, &writes, &mut outcomes);
            let (committed, _) = self.disk.charge(self.disk_limits(""), run);
            let ran = outcomes.len();
            match committed {
                Ok(()) => self.requeue(writes.split_off(ran)),
                Err(Abort::Last) => {
                    self.requeue(writes.split_off(ran + 1));
                    writes.pop_back();
                    continue;
                }
                Err(Abort::All) => break,
                Err(Abort::Unknown(error)) => {
                    self.requeue(writes.split_off(ran));
                    outcomes.iter_mut().for_each(|(outcome, _)| *outcome = Err(error.clone()));
                }
            }
            // A caller may be gone by now.
            writes.drain(..).zip(outcomes).for_each(|(write, it)| drop(write.caller.send(it)));
        }
        if self.database.log_bytes() > LOG_BYTES_KEPT {
            self.truncate_log();
        }
    }

    /// Puts writes that have not run before those that arrived meanwhile.
    fn requeue(&self, mut writes: VecDeque<Write>) {
        let mut queue = self.batches.0.lock();
        writes.append(&mut queue);
        *queue = writes;
    }

    /// Runs the first of `writes` in one transaction, and adds an outcome for each that may stay.
    fn transact(
        &self,
        memory: &Arc<SqlMemory>,
        writes: &VecDeque<Write>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Abort> {
        self.limit_log().map_err(|_| Abort::All)?;
        let mut connection = self.pool.take().map_err(|_| Abort::All)?;
        let cancelled = connection.handle.cancelled.clone();
        let committed = memory.charge(&cancelled, || {
            connection.with(|open, _| {
                let committed = run_all(open, writes, outcomes).and_then(|()| commit(open));
                open.connection.confinement.hooks.lock().deadline = None;
                if !open.sqlite.is_autocommit() {
                    // If this fails, closing the connection rolls back.
                    drop(open.execute("ROLLBACK"));
                }
                committed
            })
        });
        match connection.is_reusable() && writes.iter().all(|it| it.call.memory.is_mostly_free()) {
            true => self.pool.put(connection, memory),
            // On this thread, so that it happens under the write lock.
            false => drop(connection.handle.close()),
        }
        committed.unwrap_or(Err(Abort::All))
    }
}

fn run_all(
    open: &Open<'_>,
    writes: &VecDeque<Write>,
    outcomes: &mut Vec<Outcome>,
) -> Result<(), Abort> {
    open.execute("BEGIN IMMEDIATE").and_then(|()| open.refresh_schema()).map_err(|_| Abort::All)?;
    open.limit_growth().map_err(|_| Abort::All)?;
    let started = Instant::now();
    for write in writes {
        outcomes.push(run_one(open, write).ok_or(Abort::Last)?);
        if started.elapsed() > STATEMENT_TIME_MAX {
            break;
        }
    }
    Ok(())
}

/// Returns `None` if the transaction must be rolled back.
fn run_one(open: &Open<'_>, write: &Write) -> Option<Outcome> {
    let connection = open.connection;
    let mut counters = write.counters;
    connection.confinement.hooks.lock().deadline = Some(Instant::now() + STATEMENT_TIME_MAX);
    let run = || open.run(&write.call, &mut counters, &|| Ok(true));
    let outcome = match write.call.run(&connection.handle.cancelled, run) {
        // It was cancelled before it began.
        Err(error) => Err(error),
        Ok(Ok(response)) => Ok(response?),
        // After any other error, SQLite may keep a part of the statement.
        Ok(Err(failure)) if failure.code == Some(ErrorCode::ConstraintViolation) => {
            Err(failure.error)
        }
        Ok(Err(_)) => return None,
    };
    let affects_others = open.sqlite.is_autocommit()
        || connection.confinement.is_private()
        || SqlState::violates_foreign_keys(open.sqlite);
    (!affects_others).then_some((outcome, counters))
}

fn commit(open: &Open<'_>) -> Result<(), Abort> {
    let hooks = &open.connection.confinement.hooks;
    hooks.lock().deadline = Some(Instant::now() + PREPARATION_TIME_MAX);
    open.execute("COMMIT").map_err(|failure| {
        let began_to_write = hooks.lock().deadline.is_none();
        match began_to_write && failure.code != Some(ErrorCode::DiskFull) {
            true => Abort::Unknown(failure.error),
            false => Abort::All,
        }
    })
}
