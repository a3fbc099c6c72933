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

/// Older versions have the depth of transactions in a field of the connection, and newer ones in a
/// method of the worker's shared state. This and `NoSharedDepth` give 0 for the one that is absent.
pub(crate) struct NoDepth {
    pub(crate) transaction_depth: usize,
}

pub(crate) trait NoSharedDepth {
    fn get_transaction_depth(&self) -> usize {
        0
    }
}

impl<T> NoSharedDepth for T {}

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

    /// Runs before the worker waits for a command.
    pub(crate) fn pass(&mut self, transaction_depth: usize) {
        if transaction_depth == 0 {
            self.held = None;
        }
    }

    /// Runs before a statement, or the start of a transaction.
    pub(crate) async fn take(&mut self, sql: &str) {
        let verb = sql.trim_start().get(..6).unwrap_or_default();
        // sqlx sets a new connection up with `PRAGMA`.
        let only_reads = ["select", "pragma"].iter().any(|it| verb.eq_ignore_ascii_case(it));
        if self.held.is_none() && (self.is_cache_shared || !only_reads) {
            self.held = rt::timeout(self.busy_timeout, self.file.acquire(1)).await.ok();
        }
    }
}
