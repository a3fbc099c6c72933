//! Judges a connection's state by the text of its calls, where the other node runs 0.3.0 or older
//! and neither reports nor restores a [`SessionState`].
//!
//! Such a node also replaces a session without notice when it reopens a store. A call that needs
//! state therefore begins with a guard, a statement that fails in a new session.
//!
//! | the call | its guard checks |
//! |---|---|
//! | reads a counter | that counter, or `total_changes()` for `changes()` |
//! | sets a pragma or creates a temporary object, or follows such a call | that [`MARK`] has run |
//! | does so in a transaction | nothing, since the node reports an interrupted transaction |

use std::io;

use skep_storage::StoreResult;
use skep_wire::pb;

use super::state::STATE_LOST;
use super::{Session, SessionState};
use crate::call::{Request, Response, failed};
use crate::host::Stream;
use crate::sqlite::pragmas::{CONNECTION_PRAGMAS, TRUE};
use crate::sqlite::script::{Statement, Statements};
use crate::store::remote::{Options, exchange};

/// Marks a session. It has no other effect, since no connection shares its cache.
const MARK: &str = "PRAGMA read_uncommitted = 1";
/// An invalid JSON path, which the error of a guard quotes. `RAISE` works only in triggers.
pub(crate) const GUARD_FAILED: &str = "skep_state_lost";

impl SessionState {
    /// Whether a call would go wrong in a session that lacks this state.
    pub(crate) fn is_needed_by(&self, text: &str) -> bool {
        self.affects_statements() || !self.counter_checks(text).is_empty()
    }

    /// Whether a call must run in a session that has [`MARK`].
    pub(crate) fn needs_mark(&self, text: &str) -> bool {
        self.affects_statements() || Statements::new(text).any(|it| leaves_state(&it))
    }

    /// The statement to put before a call's text, if any.
    fn guard(&self, call: &pb::SqlStatement, in_transaction: bool) -> Option<String> {
        let mut checks = self.counter_checks(&call.text);
        if !in_transaction && self.needs_mark(&call.text) {
            checks.push("(SELECT * FROM pragma_read_uncommitted)".to_owned());
        }
        // Each statement of a script must take all the parameters.
        let last = match call.parameters.len() {
            0 => String::new(),
            count => format!(", ?{count}"),
        };
        let all = (!checks.is_empty()).then(|| checks.join(" AND "))?;
        Some(format!("SELECT json_extract('0', iif({all}, '$', '{GUARD_FAILED}')){last};"))
    }

    /// For each counter that a call needs, a condition that is false in a new session.
    fn counter_checks(&self, text: &str) -> Vec<String> {
        let reads = |function: &str, is_set_by: fn(&Statement<'_>) -> bool| {
            let first = Statements::new(text).find(|it| it.calls(function) || is_set_by(it));
            first.is_some_and(|it| it.calls(function))
        };
        let mut checks = Vec::new();
        // An insert earlier in the script may be ignored, or be into a `WITHOUT ROWID` table.
        if self.counters.row_id != 0 && reads("last_insert_rowid", |_| false) {
            checks.push("last_insert_rowid()".to_owned());
        }
        if self.counters.changes != 0 && reads("changes", changes_rows) {
            // A failed write resets `changes()` in the same session.
            checks.push("total_changes()".to_owned());
        }
        if self.counters.total_changes != 0 && reads("total_changes", |_| false) {
            checks.push(format!("total_changes() >= {}", self.counters.total_changes));
        }
        checks
    }

    /// Follows a call to an older node, and removes what it has overwritten from `missing`.
    pub(crate) fn infer(&mut self, missing: &mut Self, text: &str, response: &Response) {
        self.is_pinned |= Statements::new(text).any(|it| leaves_state(&it));
        if response.error.is_some() {
            return;
        }
        let counters = &mut self.counters;
        if response.number != 0 {
            (counters.row_id, missing.counters.row_id) = (response.number, 0);
        } else if missing.counters.row_id == 0
            && response.changes != 0
            && Statements::new(text).any(|it| inserts(&it))
        {
            // Either the row's ID is 0, or it has none and the session is new.
            missing.counters.row_id = std::mem::take(&mut counters.row_id);
        }
        if response.changes != 0 {
            counters.changes = response.changes;
        }
        if Statements::new(text).any(|it| changes_rows(&it)) {
            (counters.changes, missing.counters.changes) = (response.changes, 0);
            counters.total_changes = counters.total_changes.saturating_add(response.changes);
        }
    }
}

impl Session {
    /// Refuses to store `last_insert_rowid()` for an older node that has inserted nothing in this
    /// session. Such a node does not say that it has reconnected.
    pub(crate) fn check_released_call(&mut self, text: &str) -> StoreResult<()> {
        for statement in Statements::new(text) {
            if self.has_inserted || self.state.counters.row_id != 0 {
                break;
            }
            let is_stored = changes_rows(&statement) && !statement.contains(&[&["RETURNING"]]);
            if is_stored && statement.calls("last_insert_rowid") {
                return Err(failed(STATE_LOST));
            }
            self.has_inserted = inserts(&statement);
        }
        Ok(())
    }
}

/// Calls an older node behind a guard. Also returns whether `sql` was sent.
pub(crate) async fn call_guarded(
    stream: &mut impl Stream,
    sql: pb::SqlStatement,
    state: &SessionState,
    in_transaction: bool,
) -> io::Result<(Response, bool)> {
    let options = Options::with_state(*state);
    let mut prefix = state.guard(&sql, in_transaction).unwrap_or_default();
    let preparation = match state.affects_statements() {
        // The guard is a transaction, whose end clears this pragma.
        true => (!in_transaction).then_some("PRAGMA defer_foreign_keys"),
        false => state.needs_mark(&sql.text).then_some(MARK),
    };
    if let Some(text) = preparation {
        let own = pb::SqlStatement { text: text.to_owned(), parameters: Vec::new(), ..sql.clone() };
        let (response, _) = exchange(stream, Some(Request::Sql(own)), options.clone()).await?;
        if response.error.is_some() {
            return Ok((response, false));
        }
        if response.values.iter().any(|it| it.value == Some(pb::sql_value::Value::Integer(1))) {
            prefix.push_str("PRAGMA defer_foreign_keys = 1;");
        }
    }
    let guarded = pb::SqlStatement { text: format!("{prefix}{}", sql.text), ..sql };
    Ok((exchange(stream, Some(Request::Sql(guarded)), options).await?.0, true))
}

fn inserts(statement: &Statement<'_>) -> bool {
    statement.may_change_rows() && statement.contains(&[&["INTO"]])
}

fn changes_rows(statement: &Statement<'_>) -> bool {
    statement.may_change_rows() && statement.contains(&[&["INTO", "UPDATE", "DELETE"]])
}

fn leaves_state(statement: &Statement<'_>) -> bool {
    let sets_pragma = || {
        statement.contains(&[CONNECTION_PRAGMAS, &["=", "("]])
            && !statement.contains(&[&["foreign_keys"], &["=", "("], TRUE])
    };
    statement.begins_with(&["ATTACH"])
        || statement.reads_data_version()
        || (statement.begins_with(&["PRAGMA"]) && sets_pragma())
        || (statement.begins_with(&["CREATE"])
            && (statement.contains(&[&["CREATE"], &["TEMP", "TEMPORARY"]])
                || statement.contains(&[&["temp"], &["."]])))
}
