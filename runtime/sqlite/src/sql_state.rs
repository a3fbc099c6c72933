//! The state of a SQLite connection that rusqlite has no safe calls for.
#![expect(unsafe_code, reason = "these calls take SQLite's handle")]

use rusqlite::functions::Context;
use rusqlite::{Connection, ffi};

/// Reads and sets the state that must not pass from one user of a connection to the next.
#[derive(Debug)]
pub struct SqlState;

impl SqlState {
    /// Sets the result of `last_insert_rowid()`.
    pub fn set_last_row_id(connection: &Connection, row_id: i64) {
        // SAFETY: the connection is open, and no other thread can use it.
        unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), row_id) }
    }

    /// Whether a deferred foreign key would fail the commit of the open transaction.
    pub fn violates_foreign_keys(connection: &Connection) -> bool {
        let mut current = 0;
        let mut highest = 0;
        // SAFETY: as above, and both pointers are valid for writing.
        let code = unsafe {
            let status = ffi::SQLITE_DBSTATUS_DEFERRED_FKS;
            ffi::sqlite3_db_status(
                connection.handle(),
                status,
                &raw mut current,
                &raw mut highest,
                0,
            )
        };
        code != ffi::SQLITE_OK || current != 0
    }

    /// SQLite's own `changes()` and `total_changes()`, from within a function.
    pub fn changes(call: &Context<'_>) -> rusqlite::Result<(u64, u64)> {
        // SAFETY: the reference stays on the thread that runs the statement.
        let connection = unsafe { call.get_connection() }?;
        Ok((connection.changes(), connection.total_changes()))
    }
}
