//! Limits how many components compile at once, so that a small one never waits for a large one.

use std::path::Path;
use std::sync::Arc;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// Components up to this size compile in a second or two.
const SMALL_BYTES_MAX: u64 = 2 << 20;
/// Concurrent requests for code between workers and managers, which have their own queues.
const REMOTE_MAX: usize = 4;

/// One small and one large component compile at a time: each can use all cores.
pub(crate) struct CompileQueue {
    small: Semaphore,
    large: Semaphore,
    /// Each ordinary compilation that waits for `large` holds a clone, and signals `arrivals`.
    waiting: Arc<()>,
    arrivals: Notify,
    remote: Semaphore,
    /// Apart from `remote`, because a manager with little memory requests code from itself first.
    #[cfg(feature = "compiler")]
    lookups: Semaphore,
}

impl CompileQueue {
    pub(crate) fn new() -> Self {
        Self {
            small: Semaphore::new(1),
            large: Semaphore::new(1),
            waiting: Arc::default(),
            arrivals: Notify::new(),
            remote: Semaphore::new(REMOTE_MAX),
            #[cfg(feature = "compiler")]
            lookups: Semaphore::new(REMOTE_MAX),
        }
    }

    /// Waits for the right to look up code for another node.
    #[cfg(feature = "compiler")]
    pub(crate) async fn lookup(&self) -> SemaphorePermit<'_> {
        self.lookups.acquire().await.expect("the semaphores are never closed")
    }

    /// Waits for the right to compile the file `wasm`, or without one to request code.
    pub(crate) async fn turn(&self, wasm: Option<&Path>) -> SemaphorePermit<'_> {
        let (lane, _waiting) = match wasm.map(is_large) {
            None => (&self.remote, None),
            Some(true) => (&self.large, Some(self.waiting.clone())),
            Some(false) => (&self.small, None),
        };
        self.arrivals.notify_one();
        lane.acquire().await.expect("the semaphores are never closed")
    }
}

#[cfg(feature = "compiler")]
impl CompileQueue {
    /// Baseline code takes seconds, and must not wait for the optimised code of the same component.
    pub(crate) async fn baseline_turn(&self) -> SemaphorePermit<'_> {
        self.small.acquire().await.expect("the semaphores are never closed")
    }

    /// The right to compile a large component until the turn is [wanted](Self::wanted).
    pub(crate) async fn background_turn(&self) -> SemaphorePermit<'_> {
        self.large.acquire().await.expect("the semaphores are never closed")
    }

    /// Completes when an ordinary compilation waits for a large component's turn.
    pub(crate) async fn wanted(&self) {
        while Arc::strong_count(&self.waiting) == 1 {
            self.arrivals.notified().await;
        }
    }
}

/// The compiler reports a file that it cannot read.
pub(crate) fn is_large(wasm: &Path) -> bool {
    wasm.metadata().is_ok_and(|file| file.len() > SMALL_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_small_component_overtakes_large_ones() {
        let [small, large] = [SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1].map(|size| {
            let file = tempfile::NamedTempFile::new().unwrap();
            file.as_file().set_len(size).unwrap();
            file
        });
        let queue = CompileQueue::new();
        let turns = [&large, &large, &small, &small].map(|file| {
            pin!(queue.turn(Some(file.path()))).poll(&mut Context::from_waker(Waker::noop()))
        });
        assert_eq!(turns.map(|turn| turn.is_ready()), [true, false, true, false]);
    }

    #[test]
    fn only_an_ordinary_large_compilation_wants_the_background_turn() {
        let large = tempfile::NamedTempFile::new().unwrap();
        large.as_file().set_len(SMALL_BYTES_MAX + 1).unwrap();
        let (queue, mut context) = (CompileQueue::new(), Context::from_waker(Waker::noop()));
        let _turn = pin!(queue.background_turn()).poll(&mut context);
        let (mut wanted, mut second) = (pin!(queue.wanted()), pin!(queue.background_turn()));
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(pin!(queue.baseline_turn()).poll(&mut context).is_ready());
        assert!(wanted.as_mut().poll(&mut context).is_pending());
        let mut ordinary = pin!(queue.turn(Some(large.path())));
        assert!(ordinary.as_mut().poll(&mut context).is_pending());
        assert!(wanted.poll(&mut context).is_ready());
    }
}
