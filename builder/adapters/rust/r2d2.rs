//! Takes the place of r2d2's threads. Their jobs, which open and close connections, run when the program asks for one.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use crate::{ManageConnection, PoolInternals, SharedPool};

type Job = Box<dyn FnOnce() + Send>;

const ALL_IN_USE: &str = "all connections are in use, and a task has no other thread that could return one; raise max_size";

#[derive(Default)]
pub struct Jobs {
    /// Attempts to connect, with the times at which they are due.
    attempts: Mutex<Vec<(Instant, Job)>>,
    failing_since: Mutex<Option<Instant>>,
    /// It closes the connections that are too old.
    reaper: Mutex<Option<(Instant, Duration, Arc<dyn Fn() + Send + Sync>)>>,
}

impl Jobs {
    pub(crate) fn with_name(_: &str, _: usize) -> Self {
        Self::default()
    }

    pub(crate) fn execute_after(&self, delay: Duration, job: impl FnOnce() + Send + 'static) {
        self.attempts.lock().unwrap().push((Instant::now() + delay, Box::new(job)));
    }

    pub(crate) fn execute_at_fixed_rate(&self, delay: Duration, rate: Duration, job: impl Fn() + Send + Sync + 'static) {
        *self.reaper.lock().unwrap() = Some((Instant::now() + delay, rate, Arc::new(job)));
    }

    pub(crate) fn reap(&self) {
        let now = Instant::now();
        let reaper = self.reaper.lock().unwrap().as_mut().filter(|it| it.0 <= now).map(|it| {
            it.0 = now + it.1;
            it.2.clone()
        });
        reaper.into_iter().for_each(|job| job());
    }

    /// Makes the next attempt when it is due, or at once if that is after `end`. Returns whether there is time for another.
    fn attempt(&self, end: Instant) -> bool {
        let mut all = self.attempts.lock().unwrap();
        let next = (0..all.len()).min_by_key(|at| all[*at].0);
        let Some((due, job)) = next.map(|at| all.remove(at)) else { return false };
        drop(all);
        if due <= end {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        job();
        due.max(Instant::now()) < end
    }
}

/// Replaces the wait for a connection, and returns whether it has timed out.
///
/// Callers wait one after another, so they share one timeout for each outage. Later ones get a single attempt.
pub(crate) fn times_out<M: ManageConnection>(
    pool: &SharedPool<M>,
    internals: &mut MutexGuard<'_, PoolInternals<M::Connection>>,
    end: Instant,
) -> bool {
    let (jobs, pending) = (&pool.config.thread_pool, internals.pending_conns);
    if pending == 0 {
        internals.last_error = Some(ALL_IN_USE.to_owned());
        return true;
    }
    let since = *jobs.failing_since.lock().unwrap().get_or_insert_with(Instant::now);
    let end = end.min(since + pool.config.connection_timeout);
    let has_time = MutexGuard::unlocked(internals, || jobs.attempt(end));
    if internals.pending_conns < pending {
        *jobs.failing_since.lock().unwrap() = None;
        return false;
    }
    !has_time
}

/// Precedes `try_get`, which would otherwise never find a connection in an empty pool.
pub(crate) fn attempt_if_empty<M: ManageConnection>(pool: &SharedPool<M>) {
    pool.config.thread_pool.reap();
    let mut internals = pool.internals.lock();
    if internals.conns.is_empty() && internals.pending_conns > 0 {
        times_out(pool, &mut internals, Instant::now());
    }
}
