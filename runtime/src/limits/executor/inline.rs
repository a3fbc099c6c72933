//! Lets a thread that serves connections poll a new job once by itself.
//!
//! A short request then never changes threads. These *connection threads* belong to the executor and
//! run nothing of the node's own work, so no guest delays Raft. The poll is measured, charged and
//! interrupted like any other, and every later poll runs on a guest thread.
//!
//! | the first poll is left to the guest threads if | because |
//! |---|---|
//! | a job is queued, or no guest thread is idle | the scheduler must choose who is next |
//! | the task is out of quota | it must wait |
//! | one of the task's polls was recently longer than [`POLL_MAX`] | it would stall connections |
//! | a request on each connection would take longer than [`BACKLOG_MAX`] | the connections take turns without regard to weights |

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use futures_util::FutureExt;
use tokio::runtime::{Builder, Runtime};

use super::share::Nanos;

/// The longest poll that counts as short: about as long as a TLS handshake, and below a time slice.
const POLL_MAX: Nanos = 2_000_000;
/// A long poll bars its task for this many times its length, so that such polls take at most a
/// hundredth of a connection thread.
const PENALTY_FACTOR: u64 = 100;
/// How long a connection may have to wait for the guests of all others: one time slice.
const BACKLOG_MAX: Nanos = 5_000_000;

thread_local! {
    /// Whether this is a connection thread that is not polling a job.
    static MAY_POLL: Cell<bool> = const { Cell::new(false) };
}

/// How long the polls of one task have been. Updates that race may be lost.
#[derive(Default)]
pub(super) struct PollHistory {
    /// The moving average of its jobs' first polls.
    first_poll: AtomicU64,
    barred_until: AtomicU64,
}

impl PollHistory {
    pub(super) fn add(&self, cpu: Nanos, is_first: bool, now: impl FnOnce() -> Nanos) {
        if is_first {
            let average = self.first_poll.load(Ordering::Relaxed);
            self.first_poll.store(average - average / 8 + cpu / 8, Ordering::Relaxed);
        }
        if cpu > POLL_MAX {
            let until = now().saturating_add(cpu.saturating_mul(PENALTY_FACTOR));
            self.barred_until.fetch_max(until, Ordering::Relaxed);
        }
    }

    /// Whether a thread with this many connections may poll one of the task's new jobs.
    pub(super) fn is_short(&self, connections: usize, now: Nanos) -> bool {
        let backlog = self.first_poll.load(Ordering::Relaxed).saturating_mul(connections as u64);
        backlog <= BACKLOG_MAX && now >= self.barred_until.load(Ordering::Relaxed)
    }
}

pub(super) fn start_connection_threads(threads: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("skep-http")
        .on_thread_start(|| MAY_POLL.set(true))
        .enable_all()
        .build()
}

// Not inlined: a guest's stack moves between threads, so no caller may cache the thread-local's address.
#[inline(never)]
pub(super) fn is_free_connection_thread() -> bool {
    MAY_POLL.get()
}

/// Runs `poll`, which must not panic, as a guest thread would: the jobs that it starts are queued, and
/// tokio's budget does not apply.
#[inline(never)]
pub(super) fn as_guest_thread(mut poll: impl FnMut()) {
    MAY_POLL.set(false);
    let once = poll_fn(|_| {
        poll();
        Poll::Ready(())
    });
    tokio::task::coop::unconstrained(once).now_or_never();
    MAY_POLL.set(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_poll_bars_its_task_and_many_connections_need_shorter_ones() {
        let history = PollHistory::default();
        for _ in 0..100 {
            history.add(100_000, true, || 0);
            history.add(POLL_MAX, false, || 0);
        }
        assert_eq!([1, 45, 55].map(|count| history.is_short(count, 0)), [true, true, false]);
        history.add(5_000_000, false, || 7);
        assert_eq!([500_000_006, 500_000_007].map(|now| history.is_short(1, now)), [false, true]);
    }
}
