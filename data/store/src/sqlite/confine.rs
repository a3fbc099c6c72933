//! What a guest's SQL may do: use its own database, and nothing else.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, params_from_iter};
use skep_sqlite_limits::SqlMemory;

use super::TABLE;
use super::pragmas::{
    CONNECTION_PRAGMAS, HOST_PRAGMAS, OPEN_PRAGMAS, READ_ONLY_PRAGMAS, REPORTING_HOST_PRAGMAS, TRUE,
};
use super::script::is_any;
use crate::call::{SQL_BYTES_MAX, VALUE_BYTES_MAX};

/// The length of a `LIKE` or `GLOB` pattern: a match cannot be interrupted.
pub(crate) const PATTERN_BYTES_MAX: usize = 256;
/// The product of the lengths of the first two arguments of a [`QUADRATIC`] function: a few
/// seconds in the worst case.
const COMPARISONS_MAX: usize = 1 << 30;
/// The same for a statement that runs inline: a tenth of a millisecond.
const INLINE_COMPARISONS_MAX: usize = 1 << 15;
/// Virtual machine instructions between two checks for cancellation.
const CHECK_PERIOD: i32 = 100;

/// Functions that could run for hours without an interruption, with their number of arguments.
const QUADRATIC: [(&str, usize); 6] =
    [("instr", 2), ("replace", 3), ("trim", 2), ("ltrim", 2), ("rtrim", 2), ("unhex", 2)];

/// Sets a cancellation flag when it is dropped, unless it was emptied.
pub(crate) struct CancelOnDrop(pub(crate) Option<Arc<AtomicBool>>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(cancelled) = &self.0 {
            cancelled.store(true, Ordering::Relaxed);
        }
    }
}

/// The limits on one connection.
pub(crate) struct Confinement {
    cancelled: Arc<AtomicBool>,
    pub(crate) hooks: Mutex<Hooks>,
}

/// What SQLite's callbacks obey, and what they have seen. Never locked while SQLite runs.
#[derive(Default)]
pub(crate) struct Hooks {
    /// When the running statement is interrupted. A commit clears it before it writes.
    pub(crate) deadline: Option<Instant>,
    pub(crate) is_inline: bool,
    /// Whether the call is one statement that is not a pragma.
    pub(crate) is_plain: bool,
    is_host: bool,
    /// Whether the statement that is being compiled is a pragma that the host responds to.
    pub(crate) is_substituted: bool,
    /// The name of a pragma that was refused, which SQLite's error lacks.
    pub(crate) refused_pragma: Option<String>,
    /// Whether the connection may differ from a new one, outside a transaction.
    pub(crate) has_state: bool,
    /// Whether the guest has read `data_version`, which is comparable only within one connection.
    pub(crate) has_read_version: bool,
    /// Whether it has gathered statistics, which other open connections do not load.
    pub(crate) has_analyzed: bool,
    pub(crate) nested: Nested,
}

/// What the triggers, views and subqueries of the statement that was compiled last do.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Nested {
    pub(crate) writes: bool,
    pub(crate) reads_changes: bool,
}

impl Confinement {
    /// Statements are interrupted while `cancelled` is set.
    pub(crate) fn new(cancelled: &Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self { cancelled: cancelled.clone(), hooks: Mutex::default() })
    }

    pub(crate) fn apply(self: &Arc<Self>, connection: &mut Connection) -> Result<(), Error> {
        for (limit, value) in [
            // A row is a little longer than its largest value.
            (Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX + (64 << 10)),
            (Limit::SQLITE_LIMIT_SQL_LENGTH, SQL_BYTES_MAX),
            (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX),
            (Limit::SQLITE_LIMIT_ATTACHED, 1),
            (Limit::SQLITE_LIMIT_WORKER_THREADS, 0),
        ] {
            connection.set_limit(limit, value as i32)?;
        }
        for (name, arguments) in QUADRATIC {
            bound_function(connection, name, arguments, self.clone())?;
        }
        let this = self.clone();
        connection.progress_handler(CHECK_PERIOD, Some(move || this.is_interrupted()))?;
        let this = self.clone();
        connection.commit_hook(Some(move || {
            this.hooks.lock().deadline = None;
            false
        }))?;
        let this = self.clone();
        connection.authorizer(Some(move |it: AuthContext<'_>| this.hooks.lock().authorize(&it)))
    }

    /// Runs the host's own statements. Replacing the authorizer would discard prepared statements.
    pub(crate) fn as_host<T>(&self, work: impl FnOnce() -> T) -> T {
        self.hooks.lock().is_host = true;
        let outcome = work();
        self.hooks.lock().is_host = false;
        outcome
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }

    /// Whether the connection is of no use to another session, even after its transaction.
    pub(crate) fn is_private(&self) -> bool {
        self.is_cancelled() || self.hooks.lock().has_state
    }

    fn is_interrupted(&self) -> bool {
        self.is_cancelled() || self.hooks.lock().deadline.is_some_and(|at| Instant::now() > at)
    }
}

impl Hooks {
    fn authorize(&mut self, context: &AuthContext<'_>) -> Authorization {
        if self.is_host {
            return Authorization::Allow;
        }
        self.observe(context);
        match context.action {
            // FTS5 validates its own cache with it. The function `pragma_data_version` names no database.
            AuthAction::Pragma { pragma_name: "data_version", .. }
                if self.is_plain && context.database_name.is_some() =>
            {
                Authorization::Allow
            }
            AuthAction::Pragma { pragma_name, pragma_value } => {
                self.authorize_pragma(pragma_name, pragma_value)
            }
            // `VACUUM` attaches the nameless database, which is a temporary file.
            AuthAction::Attach { filename } => allow_if(filename.is_empty()),
            // Includes `ATTACH` with a computed file name.
            AuthAction::Unknown { .. } => Authorization::Deny,
            AuthAction::Function { function_name } => {
                allow_if(!is_any(function_name, &["load_extension", "fts3_tokenizer"]))
            }
            AuthAction::CreateTable { table_name: name }
            | AuthAction::CreateVtable { table_name: name, .. }
            | AuthAction::CreateIndex { index_name: name, .. }
            | AuthAction::CreateView { view_name: name } => allow_if(!is_any(name, &[TABLE])),
            _ => Authorization::Allow,
        }
    }

    fn authorize_pragma(&mut self, name: &str, value: Option<&str>) -> Authorization {
        if self.is_substituted {
            return Authorization::Ignore;
        }
        if is_any(name, HOST_PRAGMAS) || is_any(name, REPORTING_HOST_PRAGMAS) {
            return value.map_or(Authorization::Allow, |_| Authorization::Ignore);
        }
        if !is_any(name, CONNECTION_PRAGMAS) {
            let is_allowed =
                is_any(name, OPEN_PRAGMAS) || (value.is_none() && is_any(name, READ_ONLY_PRAGMAS));
            self.refused_pragma = (!is_allowed).then(|| skep_api::excerpt(name));
            return allow_if(is_allowed);
        }
        // Many libraries set this default on every connection.
        let is_default =
            is_any(name, &["foreign_keys"]) && value.is_some_and(|value| is_any(value, TRUE));
        if is_default && !self.has_state {
            return Authorization::Ignore;
        }
        self.has_state = true;
        Authorization::Allow
    }

    fn observe(&mut self, context: &AuthContext<'_>) {
        // Every temporary object is first written to the schema of the database `temp`.
        self.has_state |= context.database_name.is_some_and(|name| !is_any(name, &["main"]));
        let is_nested = context.accessor.is_some();
        match context.action {
            AuthAction::Attach { .. } => self.has_state = true,
            AuthAction::Pragma { pragma_name: "data_version", .. } => {
                self.has_read_version |= context.database_name.is_none();
            }
            AuthAction::Analyze { .. } => self.has_analyzed = true,
            AuthAction::Insert { .. } | AuthAction::Update { .. } | AuthAction::Delete { .. } => {
                self.nested.writes |= is_nested;
            }
            AuthAction::Function { function_name } => {
                self.nested.reads_changes |= is_nested && is_any(function_name, &["changes"]);
            }
            _ => {}
        }
    }
}

fn allow_if(is_allowed: bool) -> Authorization {
    if is_allowed { Authorization::Allow } else { Authorization::Deny }
}

/// Replaces a built-in function with one that checks its cost, then calls the original on an empty
/// database, so that the results stay exactly SQLite's.
fn bound_function(
    connection: &Connection,
    name: &'static str,
    arguments: usize,
    confinement: Arc<Confinement>,
) -> Result<(), Error> {
    let query = format!("SELECT {name}({})", vec!["?"; arguments].join(", "));
    let original = std::cell::OnceCell::new();
    let evaluate = move |call: &Context<'_>| {
        let len = |index| call.get_raw(index).as_bytes().map_or(1, <[u8]>::len);
        let is_inline = confinement.hooks.lock().is_inline;
        let max = if is_inline { INLINE_COMPARISONS_MAX } else { COMPARISONS_MAX };
        if len(0).saturating_mul(len(1)) > max || confinement.is_interrupted() {
            let message = format!("the arguments of {name}() are too long for the time limit");
            return Err(Error::UserFunctionError(message.into()));
        }
        let original = match original.get() {
            Some(original) => original,
            None => Connection::open_in_memory().map(|opened| original.get_or_init(|| opened))?,
        };
        original.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX as i32)?;
        let values = (0..arguments).map(|index| call.get_raw(index));
        original.prepare_cached(&query)?.query_row(params_from_iter(values), |row| {
            Ok(match row.get_ref(0)? {
                ValueRef::Text(text) => Value::Text(String::from_utf8_lossy(text).into_owned()),
                other => Value::try_from(other)?,
            })
        })
    };
    let function = move |call: &mut Context<'_>| SqlMemory::copy_values(|| evaluate(call));
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_DETERMINISTIC
        | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function(name, arguments as i32, flags, function)
}
