//! Limits how many components compile at once, so that a small one never waits for a large one.

use std::path::Path;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Components up to this size compile in a second or two.
const SMALL_BYTES_MAX: u64 = 2 << 20;
/// Concurrent requests for code between workers and managers, which have their own queues.
const REMOTE_MAX: usize = 4;

/// One small and one large component compile at a time: each can use all cores.
pub(crate) struct CompileQueue {
    small: Semaphore,
    large: Semaphore,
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
        let lane = match wasm.map(Path::metadata) {
            None => &self.remote,
            Some(Ok(file)) if file.len() > SMALL_BYTES_MAX => &self.large,
            // The compiler reports a file that it cannot read.
            Some(_) => &self.small,
        };
        lane.acquire().await.expect("the semaphores are never closed")
    }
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
}
