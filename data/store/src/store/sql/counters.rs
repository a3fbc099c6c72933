//! `last_insert_rowid()`, `changes()` and `total_changes()` of a session.
//!
//! SQLite keeps them per connection, and only the first can be set. The other two are replaced by
//! functions that count from the session's values.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use skep_sqlite_limits::SqlState;

use crate::sqlite::confine::Confinement;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) row_id: i64,
    pub(crate) changes: u64,
    pub(super) total_changes: u64,
}

/// Keeps the counters of whichever session uses one connection.
#[derive(Default)]
pub(super) struct Counting(Arc<Mutex<Start>>);

/// The values when the running statement began.
#[derive(Clone, Copy, Default)]
struct Start {
    session: Counters,
    /// SQLite's own.
    changes: u64,
    total_changes: u64,
}

impl Counting {
    pub(super) fn install(
        &self,
        sqlite: &Connection,
        confinement: &Arc<Confinement>,
    ) -> rusqlite::Result<()> {
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
        let start = self.0.clone();
        sqlite.create_scalar_function(
            "total_changes",
            0,
            flags,
            move |call: &mut Context<'_>| {
                let start = *start.lock();
                let added = SqlState::changes(call)?.1 - start.total_changes;
                Ok(start.session.total_changes.saturating_add(added))
            },
        )?;
        let start = self.0.clone();
        let confinement = confinement.clone();
        sqlite.create_scalar_function("changes", 0, flags, move |call: &mut Context<'_>| {
            let start = *start.lock();
            let nested = confinement.hooks.lock().nested;
            let (changes, total) = SqlState::changes(call)?;
            // During a statement, only the statements of a trigger change the result.
            let is_stale = changes != 0 && (changes, total) == (start.changes, start.total_changes);
            let is_triggers = nested.writes && nested.reads_changes && !is_stale;
            Ok(if is_triggers { changes } else { start.session.changes })
        })
    }

    /// Runs one statement of the session that has `counters`.
    pub(super) fn count<T>(
        &self,
        sqlite: &Connection,
        counters: &mut Counters,
        changes_rows: bool,
        statement: impl FnOnce() -> T,
    ) -> T {
        let total_changes = sqlite.total_changes();
        *self.0.lock() = Start { session: *counters, changes: sqlite.changes(), total_changes };
        SqlState::set_last_row_id(sqlite, counters.row_id);
        let outcome = statement();
        let added = sqlite.total_changes() - total_changes;
        counters.row_id = sqlite.last_insert_rowid();
        counters.total_changes = counters.total_changes.saturating_add(added);
        if added > 0 {
            counters.changes = sqlite.changes();
        } else if changes_rows {
            counters.changes = 0;
        }
        outcome
    }
}
