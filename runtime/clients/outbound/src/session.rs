//! A connection's place in its pool, which it has from before it connects until it has ended.
//!
//! A caller can go away at any time, but the server does not notice that. Opening and closing
//! therefore finish in the background.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{PoolKey, Pooled};

/// How long the connections of an ended task may take to close: enough to cancel a statement.
pub(super) const LINGER_TIME_MAX: Duration = Duration::from_secs(1);

/// The places that one limit allows.
pub(super) struct Slots {
    pub(super) free: Arc<Semaphore>,
    /// Held by the caller that has waited longest.
    pub(super) queue: Mutex<()>,
    /// Notified when a connection becomes idle.
    pub(super) returned: Notify,
}

/// One of those places.
pub(super) struct Slot {
    pub(super) of: Arc<Slots>,
    pub(super) _permit: OwnedSemaphorePermit,
    pub(super) _tracked: TaskTrackerToken,
}

/// A connection of any protocol. Dropping it closes the connection, and then frees its slot.
pub(super) struct Session {
    /// Set once it is open, and taken by the drop.
    pub(super) connection: Option<Box<dyn Erased>>,
    pub(super) slot: Arc<Slot>,
    pub(super) key: PoolKey,
    /// Shared by the connections to one address, until one finds its server gone or read-only.
    pub(super) is_stale: Arc<AtomicBool>,
    pub(super) started_at: Instant,
    pub(super) age_max: Duration,
    pub(super) background: Background,
}

/// A [`Pooled`] connection without its type.
pub(super) trait Erased: Any + Send {
    fn end(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// Runs work that outlives its caller, but not its task.
#[derive(Clone)]
pub(super) struct Background {
    pub(super) runtime: Handle,
    pub(super) task_ended: CancellationToken,
}

/// A future that runs to its end even if this is dropped.
pub(super) struct Opening<T: Send + 'static> {
    pub(super) future: Option<BoxFuture<'static, T>>,
    pub(super) background: Background,
}

impl Slots {
    pub(super) fn new(size: usize) -> Self {
        let free = Arc::new(Semaphore::new(size));
        Self { free, queue: Mutex::new(()), returned: Notify::new() }
    }
}

impl Session {
    pub(super) fn get<C: Pooled>(&self) -> &C {
        let connection = self.connection.as_deref().map(|it| it as &dyn Any);
        connection.and_then(|it| it.downcast_ref()).expect("a key belongs to one protocol")
    }

    pub(super) fn get_mut<C: Pooled>(&mut self) -> &mut C {
        let connection = self.connection.as_deref_mut().map(|it| it as &mut dyn Any);
        connection.and_then(|it| it.downcast_mut()).expect("a key belongs to one protocol")
    }

    /// How much longer it may be reused.
    pub(super) fn time_left(&self) -> Duration {
        self.age_max.saturating_sub(self.started_at.elapsed())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        let slot = self.slot.clone();
        self.background.spawn(Box::pin(async move {
            connection.end().await;
            drop(slot);
        }));
    }
}

impl<C: Pooled> Erased for C {
    fn end(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move { C::close(&mut self).await })
    }
}

impl Background {
    fn spawn(&self, mut work: BoxFuture<'static, ()>) {
        let ended = self.task_ended.clone();
        self.runtime.spawn(skep_api::boxed(async move {
            if ended.run_until_cancelled(&mut work).await.is_none() {
                let _ = timeout(LINGER_TIME_MAX, work).await;
            }
        }));
    }
}

impl<T: Send + 'static> Opening<T> {
    /// Can be cancelled, and called again until it has returned.
    pub(super) async fn finish(&mut self) -> T {
        let output = self.future.as_mut().expect("it has not finished").await;
        self.future = None;
        output
    }
}

impl<T: Send + 'static> Drop for Opening<T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take().filter(|_| !std::thread::panicking()) {
            self.background.spawn(Box::pin(async move { drop(future.await) }));
        }
    }
}
