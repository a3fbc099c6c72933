//! The idle connections of a database, with their schemas, prepared statements and page caches.
//!
//! Nothing is ever reset. A connection on which a session has left anything is closed instead.

use std::sync::Arc;

use parking_lot::Mutex;
use skep_sqlite_limits::SqlMemory;
use skep_storage::StoreResult;

use super::connection::GuestConnection;
use crate::sqlite::database::{Database, close};

/// Enough for the statements that run on store threads, and as many inline reads.
const IDLE_MAX: usize = 2 * super::RUNNING_MAX;

pub(super) struct Pool {
    database: Arc<Database>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last one was used last.
    idle: Vec<GuestConnection>,
    /// Counts the changes of the query planner's statistics.
    generation: u64,
}

impl Pool {
    pub(super) fn new(database: Arc<Database>) -> Self {
        Self { database, state: Mutex::default() }
    }

    pub(super) fn take_idle(&self) -> Option<GuestConnection> {
        self.state.lock().idle.pop()
    }

    /// An idle connection, or else a new one.
    pub(super) fn take(&self) -> StoreResult<GuestConnection> {
        self.take_idle().map(Ok).unwrap_or_else(|| {
            let generation = self.state.lock().generation;
            GuestConnection::new(&self.database, generation)
        })
    }

    /// Keeps a connection, or has it closed. Its caches stay charged to `memory`, whose statements
    /// need most of that.
    pub(super) fn put(&self, connection: GuestConnection, memory: &SqlMemory) {
        if connection.is_reusable() && memory.is_mostly_free() {
            let mut state = self.state.lock();
            if state.idle.len() < IDLE_MAX && connection.generation == state.generation {
                return state.idle.push(connection);
            }
        }
        close(connection);
    }

    /// Replaces all connections, so that they load the statistics again. Blocks.
    pub(super) fn renew(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        let idle = std::mem::take(&mut state.idle);
        drop(state);
        drop(idle);
    }
}
