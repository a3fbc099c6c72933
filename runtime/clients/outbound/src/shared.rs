//! The connection behind a guest's handle.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};

use super::{Lease, Pooled};

/// A connection on which calls take turns, in the order in which they were made. It returns to its
/// pool once the handle is dropped and its calls have ended.
pub struct Shared<C: Pooled> {
    connection: Arc<Mutex<Lease<C>>>,
    /// The number of calls that wait for their turn.
    waiting: watch::Sender<usize>,
}

/// Counts as a waiting call until it is dropped.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl<C: Pooled> Shared<C> {
    pub fn new(connection: Lease<C>) -> Self {
        Self { connection: Arc::new(Mutex::new(connection)), waiting: watch::Sender::new(0) }
    }

    /// Waits for the caller's turn.
    pub async fn lock(&self) -> OwnedMutexGuard<Lease<C>> {
        self.waiting.send_modify(|count| *count += 1);
        let _waiting = Waiting(&self.waiting);
        self.connection.clone().lock_owned().await
    }

    /// Completes when a call waits for its turn.
    pub async fn wanted(&self) {
        let mut waiting = self.waiting.subscribe();
        let _ = waiting.wait_for(|count| *count > 0).await;
    }
}

impl<C: Pooled> Clone for Shared<C> {
    fn clone(&self) -> Self {
        Self { connection: self.connection.clone(), waiting: self.waiting.clone() }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
