//! Who waits for the memory that other requests of the task hold.
//!
//! A request that finds too little waits for those who hold some, and only fails if nobody else did while it
//! tried. They wait in a queue, so that who came first is served first; the first of them tries again each
//! time that somebody leaves.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, MutexGuard, Notify};

/// Counts one who came, in the upper half, and one who is there, in the lower.
const CAME: u64 = 1 << 32;
const IS_THERE: u64 = 1;

/// See the module.
#[derive(Default)]
pub(super) struct Holders {
    counts: AtomicU64,
    left: Notify,
    queue: Mutex<()>,
}

/// One who may hold memory. It has to go after that.
pub(super) struct Holder<'a>(&'a Holders);

/// The first place in the queue.
pub(super) struct Turn<'a> {
    holders: &'a Holders,
    _first: MutexGuard<'a, ()>,
}

/// Who came and who was there at some moment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen(u64);

impl Holders {
    pub(super) fn enter(&self) -> Holder<'_> {
        self.counts.fetch_add(CAME + IS_THERE, Ordering::SeqCst);
        Holder(self)
    }

    /// Whether somebody stands in the queue: then who comes now has to, too.
    pub(super) fn are_awaited(&self) -> bool {
        self.queue.try_lock().is_err()
    }

    /// Stands in the queue.
    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn { _first: self.queue.lock().await, holders: self }
    }

    pub(super) fn seen(&self) -> Seen {
        Seen(self.counts.load(Ordering::SeqCst))
    }

    /// Whether nobody held anything, then and up to now.
    pub(super) fn were_none_since(&self, seen: Seen) -> bool {
        seen.0.is_multiple_of(CAME) && self.seen() == seen
    }
}

impl Turn<'_> {
    /// Waits until somebody leaves. Who left since the last time counts, so nobody is missed.
    pub(super) async fn one_left(&self) {
        self.holders.left.notified().await;
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        self.0.counts.fetch_sub(IS_THERE, Ordering::SeqCst);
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
    fn only_who_was_alone_all_the_time_knows_that_it_never_fits() {
        let holders = Holders::default();
        let seen = holders.seen();
        assert!(holders.were_none_since(seen));
        let one = holders.enter();
        assert!(!holders.were_none_since(seen), "one came");
        let seen = holders.seen();
        drop(one);
        assert!(!holders.were_none_since(seen), "one was there");
        let seen = holders.seen();
        drop(holders.enter());
        assert!(!holders.were_none_since(seen), "one came and left");
        assert!(holders.were_none_since(holders.seen()));
    }

    #[test]
    fn who_waits_is_told_of_each_that_leaves_and_served_in_order() {
        let holders = Holders::default();
        assert!(!holders.are_awaited());
        let one = holders.enter();
        let Poll::Ready(turn) = poll(pin!(holders.turn())) else { panic!("nobody else waits") };
        assert!(holders.are_awaited());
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
