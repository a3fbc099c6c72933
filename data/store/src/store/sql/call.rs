//! One call of a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use skep_sqlite_limits::SqlMemory;
use skep_storage::StoreResult;
use skep_wire::pb;

use super::may_be_script;
use crate::call::failed;
use crate::sqlite::script::Statements;

/// A longer text is not scanned on the caller's thread, and its statement is not kept.
const SCANNED_BYTES_MAX: usize = 16 << 10;

pub(super) const CANCELLED: &str = "the call was cancelled";

pub(super) struct Call {
    pub(super) statement: pb::SqlStatement,
    pub(super) kind: Kind,
    pub(super) memory: Arc<SqlMemory>,
    state: Mutex<State>,
}

/// What a call's text is, judging by its first words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// `SELECT`, `VALUES`, or `WITH`, which may turn out to write.
    Query,
    /// `INSERT`, `REPLACE`, `UPDATE` or `DELETE`.
    Change,
    /// A table or an index `IF NOT EXISTS`, which many apps create in every request.
    Creation,
    /// Any other statement. Some, such as pragmas, take effect when they are prepared.
    Other,
    /// Possibly several statements.
    Script,
}

enum State {
    Waiting,
    /// With the flag that interrupts its connection.
    Running(Arc<AtomicBool>),
    Cancelled,
}

/// Cancels a call when its caller is gone.
pub(super) struct Caller(pub(super) Arc<Call>);

impl Call {
    pub(super) fn new(statement: pb::SqlStatement, memory: Arc<SqlMemory>) -> Self {
        let kind = Kind::of(&statement.text);
        Self { statement, kind, memory, state: Mutex::new(State::Waiting) }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(*self.state.lock(), State::Cancelled)
    }

    /// Runs `work` within the task's memory. Cancelling the call sets `cancelled` only meanwhile,
    /// because the connection may serve another call afterwards.
    pub(super) fn run<T>(
        &self,
        cancelled: &Arc<AtomicBool>,
        work: impl FnOnce() -> T,
    ) -> StoreResult<T> {
        if !self.advance(State::Running(cancelled.clone())) {
            return Err(failed(CANCELLED));
        }
        let outcome = self.memory.charge(cancelled, work);
        self.advance(State::Waiting);
        Ok(outcome)
    }

    /// Returns `false` if the call was cancelled.
    fn advance(&self, next: State) -> bool {
        let mut state = self.state.lock();
        let is_wanted = !matches!(*state, State::Cancelled);
        if is_wanted {
            *state = next;
        }
        is_wanted
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if let State::Running(cancelled) = &*state {
            cancelled.store(true, Ordering::Relaxed);
        }
        *state = State::Cancelled;
    }
}

impl Kind {
    fn of(text: &str) -> Self {
        let mut statements = Statements::new(text);
        let first = (text.len() <= SCANNED_BYTES_MAX).then(|| statements.next()).flatten();
        match first.filter(|_| statements.next().is_none()) {
            Some(only) if only.begins_with(&["SELECT", "VALUES", "WITH"]) => Self::Query,
            Some(only) if only.may_change_rows() => Self::Change,
            Some(only) if only.creates_if_absent() => Self::Creation,
            _ if may_be_script(text) => Self::Script,
            _ => Self::Other,
        }
    }

    /// Whether it is one statement that can be kept prepared, and can share a transaction.
    pub(super) fn is_plain(self) -> bool {
        matches!(self, Self::Query | Self::Change | Self::Creation)
    }
}
