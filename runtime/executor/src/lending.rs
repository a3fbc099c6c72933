//! The threads of HTTP connections, which *lend* their time to short jobs.
//!
//! Passing a request to a guest's thread and its response back costs more than a small guest. A connection's thread
//! therefore polls a new job itself. A job that then waits, or is not short, continues on the guests' threads.
//!
//! | a thread lends nothing | so that |
//! |---|---|
//! | while a job waits for a guest's thread, or the task has used its quota | shares hold, and a backlog waits in the scheduler and not among the connections |
//! | for a while to a task after one of its polls was long | it delays other connections 1 % of the time at most |
//! | once it has lent [`ROUND_MAX`] since it last served all its ready connections | many short jobs hardly delay them |
//! | if all other threads are lent | one can take over the connections of a thread whose guest does not yield |

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};

use crate::pool::thread_cpu_time;
use crate::share::Nanos;

/// The most CPU time of a short poll.
const SHORT_POLL_MAX: Nanos = 1_000_000;
/// A poll that takes this long has blocked, however little CPU time it used.
const BLOCKED_MIN: Nanos = 20_000_000;
/// After a long poll, its task gets no lent thread for this many times as long.
const PAUSE_FACTOR: Nanos = 100;
const ROUND_MAX: Nanos = 1_000_000;
/// The lent time at which a thread starts to look for the end of its round.
const ROUND_CHECK: Nanos = ROUND_MAX / 4;
/// The thread's CPU clock is a system call, so a shorter poll is charged its elapsed time.
pub(crate) const UNMEASURED_MAX: Duration = Duration::from_micros(250);
/// How many tasks a busy thread runs before it looks for new requests.
const EVENT_INTERVAL: u32 = 15;
/// For the files of static sites, and the hashes of passwords.
const BLOCKING_THREADS_MAX: usize = 16;
/// How long their end waits for a guest or a file.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

thread_local! {
    /// `None` on other threads, and while this one is lent.
    static LENDER: Cell<Option<Lender>> = const { Cell::new(None) };
}

/// The threads that serve a node's HTTP connections. Dropping it ends those connections.
pub struct ConnectionThreads {
    handle: Handle,
    runtime: Option<Runtime>,
}

/// A thread that can be lent.
pub(crate) struct Lender {
    pub(crate) runtime: Handle,
    /// How many threads of its runtime may be lent at once.
    pub(crate) threads_max: usize,
    /// The CPU time that it has lent in this round.
    lent: Arc<AtomicU64>,
    /// The last reading of its CPU clock, and when that was.
    clock: (Nanos, Instant),
}

/// What a poll on a lent thread took.
pub(crate) struct Usage {
    pub(crate) cpu: Nanos,
    pub(crate) elapsed: Nanos,
    pub(crate) ended: Instant,
}

impl ConnectionThreads {
    /// Starts a thread for each of that many cores, and a spare one.
    pub fn new(cores: usize) -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(cores + 1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .event_interval(EVENT_INTERVAL)
            .thread_name("skep-http")
            // Only the threads that run tasks ever park.
            .on_thread_unpark(move || {
                let new = || Lender {
                    runtime: Handle::current(),
                    threads_max: cores,
                    lent: Arc::default(),
                    clock: (thread_cpu_time(), Instant::now()),
                };
                let lender = LENDER.take().unwrap_or_else(new);
                // It had no ready connection, so its round has ended.
                lender.lent.store(0, Ordering::Relaxed);
                LENDER.set(Some(lender));
            })
            .enable_all()
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Spawns connections on these threads.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for ConnectionThreads {
    fn drop(&mut self) {
        // Before a restart, no connection may still be written. Tokio refuses to wait in an async context.
        let shutdown =
            || self.runtime.take().into_iter().for_each(|it| it.shutdown_timeout(SHUTDOWN_MAX));
        std::thread::scope(|scope| drop(std::thread::Builder::new().spawn_scoped(scope, shutdown)));
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Lender {
    /// Calls `borrow` if this thread can be lent now.
    pub(crate) fn with<T>(borrow: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut lender = LENDER.take()?;
        let has_time = lender.lent.load(Ordering::Relaxed) < ROUND_MAX;
        let result = if has_time { borrow(&mut lender) } else { None };
        LENDER.set(Some(lender));
        result
    }

    /// Measures a poll that begins at `began`. `poll` gets a recent reading of the thread's CPU clock.
    pub(crate) fn measure<T>(
        &mut self,
        began: Instant,
        poll: impl FnOnce(Nanos) -> T,
    ) -> (T, Usage) {
        if began.saturating_duration_since(self.clock.1) > UNMEASURED_MAX {
            self.clock = (thread_cpu_time(), began);
        }
        let result = poll(self.clock.0);
        let ended = Instant::now();
        let elapsed = ended.saturating_duration_since(began);
        let mut usage =
            Usage { cpu: elapsed.as_nanos() as u64, elapsed: elapsed.as_nanos() as u64, ended };
        if elapsed > UNMEASURED_MAX {
            // The kernel may have run another thread meanwhile.
            let (before, _) = std::mem::replace(&mut self.clock, (thread_cpu_time(), ended));
            usage.cpu = usage.cpu.min(self.clock.0.saturating_sub(before));
        }
        self.count(usage.cpu);
        (result, usage)
    }

    fn count(&self, cpu: Nanos) {
        let before = self.lent.fetch_add(cpu, Ordering::Relaxed);
        if before < ROUND_CHECK && before + cpu >= ROUND_CHECK {
            let lent = self.lent.clone();
            tokio::spawn(async move {
                // It resumes after the runtime has looked for new requests, and behind those.
                tokio::task::yield_now().await;
                lent.store(0, Ordering::Relaxed);
            });
        }
    }
}

/// How long a task gets no lent thread after a poll that took this CPU time, and kept a lent thread this long.
pub(crate) fn pause_after(cpu: Nanos, lent_for: Nanos) -> Option<Nanos> {
    let delay = if lent_for >= BLOCKED_MIN { lent_for } else { cpu };
    (delay > SHORT_POLL_MAX).then(|| delay.saturating_mul(PAUSE_FACTOR))
}

#[cfg(test)]
mod tests;
