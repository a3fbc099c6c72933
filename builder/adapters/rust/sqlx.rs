//! Runs the worker of a connection to SQLite as a task, instead of a thread.
//!
//! SQLite would wait for another connection's lock by sleeping, and so stop the task that has to
//! free it. The connections to one file therefore take turns: a statement runs to its end at once,
//! and a transaction keeps the turn. SQLite's own locks still decide, also once a wait has timed out.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::future::Future;
use std::sync::Mutex;
use std::time::Duration;

use futures_intrusive::sync::{SharedSemaphore, SharedSemaphoreReleaser};

use crate::skep_rt as rt;

/// The first words of the statements that write, or that begin a transaction.
const WRITES: &str = "alter begin create delete drop insert replace savepoint update vacuum";

/// Takes the place of `std::thread::Builder`.
pub(crate) struct Builder;

impl Builder {
    pub(crate) fn new() -> Self {
        Self
    }

    pub(crate) fn name(self, _: String) -> Self {
        self
    }

    pub(crate) fn stack_size(self, _: usize) -> Self {
        self
    }

    pub(crate) fn spawn(
        self,
        worker: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        rt::spawn(worker);
        Ok(())
    }
}

/// Ends a statement's results after the first error.
pub(crate) fn until_error<T, E>(
    mut results: impl Iterator<Item = Result<T, E>>,
) -> impl Iterator<Item = Result<T, E>> {
    let mut has_failed = false;
    std::iter::from_fn(move || {
        let result = if has_failed { None } else { results.next() }?;
        has_failed = result.is_err();
        Some(result)
    })
}

/// One connection's place among those to its file.
pub(crate) struct Turn {
    file: SharedSemaphore,
    held: Option<SharedSemaphoreReleaser>,
    busy_timeout: Duration,
    /// In a shared cache, a transaction also keeps readers out.
    is_cache_shared: bool,
}

impl Turn {
    pub(crate) fn new(name: &CStr, busy_timeout: Duration, is_cache_shared: bool) -> Self {
        static FILES: Mutex<BTreeMap<CString, SharedSemaphore>> = Mutex::new(BTreeMap::new());
        let mut files = FILES.lock().unwrap();
        let file = files.entry(name.into()).or_insert_with(|| SharedSemaphore::new(true, 1));
        Self { file: file.clone(), held: None, busy_timeout, is_cache_shared }
    }

    /// Runs before the worker waits for a command. sqlx does not know of a transaction that a statement
    /// has begun or ended, but SQLite refuses `BEGIN` within one. An empty transaction takes no lock.
    pub(crate) fn pass(&mut self, succeeds: impl FnOnce(&str) -> bool) {
        if self.held.is_some() && succeeds("BEGIN; COMMIT") {
            self.held = None;
        }
    }

    /// Runs before a statement, or the start of a transaction.
    pub(crate) async fn take(&mut self, sql: &str) {
        // sqlx sets a new connection up with `PRAGMA`. A semicolon may also be in a string.
        let only_reads = starts_with_any(sql, "select pragma")
            && !sql.split(';').any(|statement| starts_with_any(statement, WRITES));
        if self.held.is_none() && (self.is_cache_shared || !only_reads) {
            self.held = rt::timeout(self.busy_timeout, self.file.acquire(1)).await.ok();
        }
    }
}

fn starts_with_any(sql: &str, verbs: &str) -> bool {
    let first = sql.trim_start().split(|it: char| !it.is_ascii_alphabetic()).next();
    verbs.split(' ').any(|verb| verb.eq_ignore_ascii_case(first.unwrap_or_default()))
}
