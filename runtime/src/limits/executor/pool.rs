//! The threads.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, Runtime};

use super::deferred::Batch;
use super::job::{self, Job, JobHandle, Polled};
use super::share::{GroupId, Nanos, Pick, Share, Shares, Urgency};
use crate::limits::ticker::Ticker;

/// How many threads wait for files on behalf of all guests: a disk that is slow for one guest holds
/// up the files of others, but nothing else.
const FILE_THREADS_MAX: usize = 8;
/// Threads that drive guests' timers and connections.
const IO_THREADS: usize = 2;
/// How often at most those who run are interrupted for one who wakes: guests that do nothing but wake
/// each other must not keep all others from getting anywhere.
const PREEMPT_PERIOD_MIN: Nanos = 100_000;

/// Runs guests. Dropping it ends its threads; what runs then is dropped.
pub(crate) struct Executor {
    pool: Arc<Pool>,
    io: Option<Runtime>,
}

/// What guests' CPU time is accounted to: a task.
pub(crate) struct Account {
    group: GroupId,
    pool: Arc<Pool>,
    is_cut: AtomicBool,
    cpu: AtomicU64,
}

/// What the threads share.
pub(super) struct Pool {
    began: Instant,
    ticker: Ticker,
    state: Mutex<State>,
    /// Something is to be done.
    work: Condvar,
}

#[derive(Default)]
struct State {
    shares: Shares<Arc<Job>>,
    /// Jobs whose futures are to be dropped, before anything else.
    dropping: Vec<Arc<Job>>,
    /// Threads that wait.
    idle: usize,
    /// How many of them were notified and have not woken yet.
    notified: usize,
    /// Whether one of them waits for the next parked group.
    has_timer: bool,
    /// When those who ran were last interrupted for one who woke.
    preempted: Nanos,
    has_ended: bool,
}

enum Next {
    Run(Arc<Job>),
    Drop(Arc<Job>),
    /// Nothing, and the thread must not wait yet.
    Idle,
    End,
}

impl Executor {
    /// Starts so many threads.
    pub(crate) fn new(threads: usize, ticker: Ticker) -> std::io::Result<Self> {
        let io = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(IO_THREADS)
            .max_blocking_threads(FILE_THREADS_MAX)
            .thread_name("skep-io")
            .enable_all()
            .build()?;
        let pool = Arc::new(Pool {
            began: Instant::now(),
            ticker,
            state: Mutex::default(),
            work: Condvar::new(),
        });
        // Made before its threads: if one of them can't be, the others end with it.
        let executor = Self { pool: pool.clone(), io: Some(io) };
        for number in 0..threads.max(1) {
            let (pool, io) = (pool.clone(), executor.io());
            let thread = std::thread::Builder::new().name(format!("skep-guest-{number}"));
            thread.spawn(move || {
                let _entered = io.enter();
                pool.work();
            })?;
        }
        pool.ticker.start()?;
        Ok(executor)
    }

    /// An account for one task.
    pub(crate) fn account(&self, share: Share) -> Arc<Account> {
        let group = self.pool.lock().shares.add(share);
        let (is_cut, cpu) = (AtomicBool::new(false), AtomicU64::new(0));
        Arc::new(Account { group, pool: self.pool.clone(), is_cut, cpu })
    }

    /// Runs a future on the guests' threads, accounted to a task.
    pub(crate) fn spawn<F>(&self, account: &Arc<Account>, future: F) -> JobHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        job::new(self.pool.clone(), account.clone(), future)
    }

    /// The tokio runtime behind the guests' threads.
    pub(crate) fn io(&self) -> Handle {
        let Some(io) = &self.io else { unreachable!("it is there until the executor is dropped") };
        io.handle().clone()
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let waiting = self.pool.end();
        drop(waiting);
        self.pool.ticker.stop();
        if let Some(io) = self.io.take() {
            // The last one to hold the executor may itself be a future.
            io.shutdown_background();
        }
    }
}

impl Account {
    /// The CPU time used so far.
    pub(crate) fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.cpu.load(Ordering::Relaxed))
    }

    /// How long its quota kept it from running.
    pub(crate) fn throttled_time(&self) -> Duration {
        Duration::from_nanos(self.pool.lock().shares.parked_for(self.group))
    }

    /// Has all futures of the task dropped: those that run are interrupted, those that want to run
    /// don't any more. Those that wait for something must be woken by that.
    pub(crate) fn cut(&self) {
        self.is_cut.store(true, Ordering::SeqCst);
        let mut state = self.pool.lock();
        let waiting = state.shares.drain(self.group);
        state.dropping.extend(waiting);
        drop(state);
        self.pool.work.notify_one();
        self.pool.interrupt();
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::SeqCst)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        // Its jobs hold it: none is left.
        self.pool.lock().shares.remove(self.group);
    }
}

impl Pool {
    /// A job wants to run.
    pub(super) fn push(&self, job: Arc<Job>) {
        let mut state = self.lock();
        if state.has_ended {
            return;
        }
        if job.is_aborted() {
            state.dropping.push(job);
            drop(state);
            self.work.notify_one();
            return;
        }
        let pushed = state.shares.push(job.account.group, job);
        let is_idle = state.idle > 0;
        let preempts = !is_idle && matches!(pushed, Ok(Urgency::Preempts)) && {
            let now = self.now();
            let is_due = now.saturating_sub(state.preempted) >= PREEMPT_PERIOD_MIN;
            state.preempted = if is_due { now } else { state.preempted };
            is_due
        };
        // A notification is a system call, and a burst of requests arrives before a thread wakes.
        let notifies = state.idle > state.notified;
        state.notified += usize::from(notifies);
        drop(state);
        if notifies {
            self.work.notify_one();
        } else if preempts {
            self.interrupt();
        }
    }

    /// A job that waits is to be dropped.
    pub(super) fn drop_soon(&self, job: Arc<Job>) {
        let mut state = self.lock();
        if !state.has_ended {
            state.dropping.push(job);
        }
        drop(state);
        self.work.notify_one();
        self.interrupt();
    }

    /// Guests that compute are to yield now.
    pub(super) fn interrupt(&self) {
        self.ticker.tick();
    }

    /// A thread's life.
    fn work(&self) {
        // Reading this clock is a system call. It stands still while the thread waits, so one
        // reading ends a poll and begins the next.
        let mut clock = thread_cpu_time();
        let mut batch = Batch::on_this_thread();
        loop {
            let next = self.next(!batch.is_open());
            if !matches!(&next, Next::Run(job) if batch.admits(job.account.group, clock)) {
                batch.end();
            }
            match next {
                Next::Run(job) => {
                    let (group, began) = (job.account.group, clock);
                    self.run(job, &mut clock);
                    batch.polled(group, began);
                }
                Next::Drop(job) => {
                    let group = job.account.group;
                    job.run();
                    clock = thread_cpu_time();
                    batch.polled(group, 0);
                }
                Next::Idle => {}
                Next::End => return,
            }
        }
    }

    fn run(&self, job: Arc<Job>, clock: &mut Nanos) {
        let account = job.account.clone();
        self.ticker.begin();
        let polled = job.run();
        self.ticker.end();
        let begin = std::mem::replace(clock, thread_cpu_time());
        let used = clock.saturating_sub(begin);
        account.cpu.fetch_add(used, Ordering::Relaxed);
        self.lock().shares.charge(account.group, used, polled);
        if polled == Polled::Again {
            self.push(job);
        }
    }

    /// Finds something to do.
    fn next(&self, may_wait: bool) -> Next {
        let mut state = self.lock();
        loop {
            if state.has_ended {
                return Next::End;
            }
            if let Some(job) = state.dropping.pop() {
                return Next::Drop(job);
            }
            match state.shares.pick(self.now()) {
                Pick::Run(_, job) => {
                    // Whoever waited for the next parked group may be this thread.
                    let is_needed = state.shares.next_due().is_some() && !state.has_timer;
                    if is_needed && state.idle > 0 {
                        self.work.notify_one();
                    }
                    return Next::Run(job);
                }
                Pick::Wait(_) if !may_wait => return Next::Idle,
                Pick::Wait(until) => state = self.wait(state, until),
            }
        }
    }

    /// Waits for a notice; one thread of those that wait also for a moment.
    fn wait<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        until: Option<Nanos>,
    ) -> MutexGuard<'a, State> {
        state.idle += 1;
        match until.filter(|_| !state.has_timer) {
            Some(until) => {
                state.has_timer = true;
                let pause = Duration::from_nanos(until.saturating_sub(self.now()));
                self.work.wait_for(&mut state, pause);
                state.has_timer = false;
            }
            None => self.work.wait(&mut state),
        }
        state.idle -= 1;
        state.notified = state.notified.saturating_sub(1);
        state
    }

    /// No thread takes anything more; answers what waited, to be dropped outside the lock.
    fn end(&self) -> Vec<Arc<Job>> {
        let mut state = self.lock();
        state.has_ended = true;
        let mut waiting = state.shares.drain_all();
        waiting.append(&mut state.dropping);
        drop(state);
        self.work.notify_all();
        waiting
    }

    fn now(&self) -> Nanos {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing above can panic half-way through a change.
        self.state.lock()
    }
}

/// The CPU time that this thread has used.
fn thread_cpu_time() -> Nanos {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let (seconds, nanos) = (time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs());
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

#[cfg(test)]
mod tests;
