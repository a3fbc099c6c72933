//! The queue of requests that wait for memory which other requests of the task hold.
//!
//! A request that finds too little memory waits for the holders, and fails only if there was no
//! other holder during its attempt. The queue is first in, first out, and its head retries whenever
//! a holder leaves.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, MutexGuard, Notify};

/// The upper half of the counter counts arrivals, and the lower half the current holders.
const ONE_ARRIVAL: u64 = 1 << 32;
const ONE_HOLDER: u64 = 1;

/// Counts the holders of a task's memory, and queues the requests that wait for them.
#[derive(Default)]
pub(super) struct Holders {
    counts: AtomicU64,
    left: Notify,
    queue: Mutex<()>,
}

/// A request that may hold memory. It must be dropped after that memory.
pub(super) struct Holder<'a>(&'a Holders);

/// The head of the queue.
pub(super) struct Turn<'a> {
    holders: &'a Holders,
    _first: MutexGuard<'a, ()>,
}

/// A snapshot of the counter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Snapshot(u64);

impl Holders {
    pub(super) fn enter(&self) -> Holder<'_> {
        self.counts.fetch_add(ONE_ARRIVAL + ONE_HOLDER, Ordering::SeqCst);
        Holder(self)
    }

    /// Whether any request is queued, in which case a new one must queue too.
    pub(super) fn has_queue(&self) -> bool {
        self.queue.try_lock().is_err()
    }

    /// Joins the queue, and waits to become its head.
    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn { _first: self.queue.lock().await, holders: self }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot(self.counts.load(Ordering::SeqCst))
    }

    /// Whether there has been no holder since the snapshot, or at its time.
    pub(super) fn had_none_since(&self, snapshot: Snapshot) -> bool {
        snapshot.0.is_multiple_of(ONE_ARRIVAL) && self.snapshot() == snapshot
    }
}

impl Turn<'_> {
    /// Waits until a holder leaves. One that left since the last call counts, so none is missed.
    pub(super) async fn one_left(&self) {
        self.holders.left.notified().await;
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        self.0.counts.fetch_sub(ONE_HOLDER, Ordering::SeqCst);
        self.0.left.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn only_a_request_that_was_alone_knows_that_it_never_fits() {
        let holders = Holders::default();
        let snapshot = holders.snapshot();
        assert!(holders.had_none_since(snapshot));
        let one = holders.enter();
        assert!(!holders.had_none_since(snapshot), "one came");
        let snapshot = holders.snapshot();
        drop(one);
        assert!(!holders.had_none_since(snapshot), "one was there");
        let snapshot = holders.snapshot();
        drop(holders.enter());
        assert!(!holders.had_none_since(snapshot), "one came and left");
        assert!(holders.had_none_since(holders.snapshot()));
    }

    #[test]
    fn waiters_see_each_release_and_are_served_in_order() {
        let holders = Holders::default();
        assert!(!holders.has_queue());
        let one = holders.enter();
        let Poll::Ready(turn) = poll(pin!(holders.turn())) else { panic!("nobody else waits") };
        assert!(holders.has_queue());
        let mut next = pin!(holders.turn());
        assert!(poll(next.as_mut()).is_pending());
        {
            let mut left = pin!(turn.one_left());
            assert!(poll(left.as_mut()).is_pending());
            drop(one);
            assert!(poll(left).is_ready());
        }
        drop(holders.enter());
        assert!(poll(pin!(turn.one_left())).is_ready(), "it left before the question");
        assert!(poll(pin!(turn.one_left())).is_pending());
        assert!(poll(next.as_mut()).is_pending());
        drop(turn);
        assert!(poll(next).is_ready());
    }
}
