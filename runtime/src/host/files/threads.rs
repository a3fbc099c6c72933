//! A task's share of the threads that wait for files.
//!
//! The executor's file threads serve operations in order of arrival. A task gives them only a few at
//! once, and its others go to separate overflow threads, so its backlog never delays a task that is
//! within its share. An operation does not wait for a permit instead: a guest need not poll the
//! operations that hold the permits, so it could deadlock.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One task's operations on the executor's file threads: half as many as there are threads.
const OPERATIONS_MAX: usize = 4;
/// The overflow threads of all tasks. With them, a task that runs alone still has eight.
const OVERFLOW_THREADS_MAX: usize = 4;

/// Only its blocking threads are used, and they start on demand.
static OVERFLOW: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread()
        .max_blocking_threads(OVERFLOW_THREADS_MAX)
        .thread_name("skep-overflow")
        .build()
});

/// Counts one task's operations.
#[derive(Clone)]
pub(super) struct ThreadShare(Arc<Semaphore>);

/// Selects the threads for one operation, and must live until it ends. Without a permit, they are
/// the overflow threads.
pub(super) struct ThreadLease(Option<OwnedSemaphorePermit>);

impl Default for ThreadShare {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(OPERATIONS_MAX)))
    }
}

impl ThreadShare {
    pub(super) fn lease(&self) -> ThreadLease {
        ThreadLease(self.0.clone().try_acquire_owned().ok())
    }
}

impl ThreadLease {
    /// Sends the blocking work that `start` spawns to the selected threads. `start` must not use
    /// timers or spawn futures.
    pub(super) fn enter<T>(&self, start: impl FnOnce() -> T) -> T {
        let overflow = if self.0.is_some() { None } else { OVERFLOW.as_ref().ok() };
        let _entered = overflow.map(Runtime::enter);
        start()
    }

    /// Like [`Self::enter`], for a future.
    pub(super) async fn run<F: Future>(&self, operation: F) -> F::Output {
        let mut operation = pin!(operation);
        poll_fn(|cx| self.enter(|| operation.as_mut().poll(cx))).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use parking_lot::RwLock;
    use tokio::task::spawn_blocking;

    use super::*;

    #[test]
    fn stalled_operations_leave_file_threads_for_a_neighbour() {
        let runtime =
            Builder::new_current_thread().max_blocking_threads(2 * OPERATIONS_MAX).build().unwrap();
        let _entered = runtime.enter();
        let (greedy, neighbour) = (ThreadShare::default(), ThreadShare::default());
        let disk = Arc::new(RwLock::new(()));
        let _stalled = disk.write();
        let leases: Vec<_> = (0..100).map(|_| greedy.lease()).collect();
        for lease in &leases {
            let disk = disk.clone();
            drop(lease.enter(|| spawn_blocking(move || drop(disk.read()))));
        }
        let (done, wait) = mpsc::channel();
        drop(neighbour.lease().enter(|| spawn_blocking(move || done.send(()))));
        assert_eq!(wait.recv_timeout(Duration::from_secs(60)), Ok(()));
    }
}
