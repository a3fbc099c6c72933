//! What a guest's connection carries from one session to the next.
//!
//! The task's node sends it with each call and gets it back with each response, so it outlives any
//! session, process or node.
//!
//! | a connection has | in a new session |
//! |---|---|
//! | counters or pragmas | they are restored |
//! | a temporary object or an attached database, or has read `data_version` | every call fails |

use rusqlite::Connection;
use skep_wire::pb;

use super::counters::Counters;

pub(crate) const STATE_LOST: &str = "the store was moved or reopened, or a call was interrupted, and this connection has lost \
     state that cannot be restored, such as a temporary table; the call had no effect; \
     open a new connection";

/// The pragmas that are restored, with their defaults. Their order is part of the protocol.
const PRAGMAS: [(&str, bool); 8] = [
    ("defer_foreign_keys", false),
    ("case_sensitive_like", false),
    ("foreign_keys", true),
    ("ignore_check_constraints", false),
    ("legacy_alter_table", false),
    ("query_only", false),
    ("read_uncommitted", false),
    ("recursive_triggers", false),
];
/// The bit of `defer_foreign_keys`, which SQLite clears at the end of each transaction.
const DEFERS: u32 = 1;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SessionState {
    pub(crate) counters: Counters,
    /// A bit for each of [`PRAGMAS`] that differs from its default.
    pragmas: u32,
    /// Whether it has anything that a new session cannot restore.
    pub(super) is_pinned: bool,
}

impl From<SessionState> for pb::SqlSessionState {
    fn from(SessionState { counters, pragmas, is_pinned }: SessionState) -> Self {
        let Counters { row_id, changes, total_changes } = counters;
        let counters = Some(pb::sql_session_state::Counters { row_id, changes, total_changes });
        Self { counters, pragmas, is_pinned }
    }
}

impl From<pb::SqlSessionState> for SessionState {
    fn from(pb::SqlSessionState { counters, pragmas, is_pinned }: pb::SqlSessionState) -> Self {
        let pb::sql_session_state::Counters { row_id, changes, total_changes } =
            counters.unwrap_or_default();
        Self { counters: Counters { row_id, changes, total_changes }, pragmas, is_pinned }
    }
}

impl SessionState {
    /// Whether any statement could behave differently on a new connection.
    pub(crate) fn affects_statements(&self) -> bool {
        self.pragmas != 0 || self.is_pinned
    }

    pub(super) fn defers_foreign_keys(&self) -> bool {
        self.pragmas & DEFERS != 0
    }

    /// The statements that give a new connection these pragmas.
    pub(super) fn pragma_statements(&self) -> Vec<String> {
        let changed = PRAGMAS.iter().enumerate().filter(|(bit, _)| self.pragmas & (1 << bit) != 0);
        changed.map(|(_, (name, default))| format!("PRAGMA {name} = {}", !default)).collect()
    }

    /// Asks SQLite, since a statement can fail halfway, have no effect or undo an earlier one.
    pub(super) fn read(&mut self, sqlite: &Connection) -> rusqlite::Result<()> {
        let read_flag = |query: &str| sqlite.query_row(query, [], |row| row.get::<_, bool>(0));
        self.pragmas = 0;
        for (bit, (name, default)) in PRAGMAS.into_iter().enumerate() {
            let value = match name {
                "case_sensitive_like" => read_flag("SELECT 'a' NOT LIKE 'A'")?,
                "defer_foreign_keys" if !sqlite.is_autocommit() => default,
                _ => read_flag(&format!("PRAGMA {name}"))?,
            };
            self.pragmas |= u32::from(value != default) << bit;
        }
        // A rollback can bring a dropped table back.
        self.is_pinned &= !sqlite.is_autocommit();
        sqlite.pragma_query(None, "database_list", |database| {
            self.is_pinned |= match database.get::<_, String>(1)?.as_str() {
                "main" => false,
                "temp" => {
                    read_flag("SELECT count(*) FROM temp.sqlite_schema")?
                        || read_flag("PRAGMA temp.user_version")?
                }
                _ => true,
            };
            Ok(())
        })?;
        if self.defers_foreign_keys() {
            // Reading the schema was a transaction.
            sqlite.execute_batch("PRAGMA defer_foreign_keys = true")?;
        }
        Ok(())
    }
}
