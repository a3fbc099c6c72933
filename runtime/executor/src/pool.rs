//! The executor's thread pool.

use std::cell::Cell;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, Runtime};
use tokio::task::coop::unconstrained;

use crate::deferred::Batch;
use crate::job::{self, Abort, Job, JobHandle, Polled};
use crate::kernel_usage::{Counters, KernelUsage};
use crate::lending::{Lender, UNMEASURED_MAX, pause_after};
use crate::load::Load;
use crate::share::{GroupId, Nanos, Pick, Share, Shares, Urgency};
use crate::sleepers::Sleepers;
use crate::ticker::Ticker;

/// The threads for all guests' file operations. A disk that is slow for one guest delays other
/// guests' files, but nothing else.
const FILE_THREADS_MAX: usize = 8;
/// Threads that drive guests' timers and connections.
const IO_THREADS: usize = 2;
/// The shortest time between two preemptions by a waking job. Otherwise guests that only wake each
/// other would starve all others.
const PREEMPT_PERIOD_MIN: Nanos = 100_000;

thread_local! {
    /// On a thread of the pool, its CPU time when the current poll began.
    static POLL_BEGAN: Cell<Option<Nanos>> = const { Cell::new(None) };
}

/// Runs guests. Dropping it stops its threads and drops their jobs.
pub struct Executor {
    pool: Arc<Pool>,
    io: Option<Runtime>,
    threads: usize,
}

/// The CPU account of one task.
pub struct Account {
    group: GroupId,
    pool: Arc<Pool>,
    is_killed: AtomicBool,
    cpu: AtomicU64,
    load: Mutex<Load>,
    kernel: OnceLock<Mutex<KernelUsage>>,
    /// Until when its jobs get no lent thread.
    slow_until: AtomicU64,
}

/// The state that the threads share.
pub(crate) struct Pool {
    began: Instant,
    ticker: Ticker,
    state: Mutex<State>,
    /// Signals to each thread that there is work.
    work: Vec<Condvar>,
    io: Handle,
}

#[derive(Default)]
struct State {
    shares: Shares<Arc<Job>>,
    /// Aborted jobs, whose futures are dropped before any other work.
    dropping: Vec<Arc<Job>>,
    /// The number of idle threads, including those that were notified and have not woken yet.
    idle: usize,
    /// The number of lent threads, and their runtime. A node gets a new one when it joins a swarm.
    lent: usize,
    connections: Option<Handle>,
    sleepers: Sleepers,
    /// When a waking job last preempted the running ones.
    preempted: Nanos,
    has_ended: bool,
}

enum Next {
    Run(Arc<Job>),
    Drop(Arc<Job>),
    /// There is no work, and the thread must not wait yet.
    Idle,
    End,
}

impl Executor {
    /// Starts that many threads.
    pub fn new(threads: usize, ticker: Ticker) -> std::io::Result<Self> {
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
            work: (0..threads.max(1)).map(|_| Condvar::new()).collect(),
            io: io.handle().clone(),
        });
        // Created before its threads, so that a failed spawn stops those that have started.
        let executor = Self { pool: pool.clone(), io: Some(io), threads: threads.max(1) };
        for number in 0..threads.max(1) {
            let (pool, io) = (pool.clone(), executor.io());
            let thread = std::thread::Builder::new().name(format!("skep-guest-{number}"));
            thread.spawn(move || {
                let _entered = io.enter();
                pool.work(number);
            })?;
        }
        pool.ticker.clone().start(move || pool.relieve_lenders())?;
        Ok(executor)
    }

    /// How many guests run at once.
    pub fn threads(&self) -> usize {
        self.threads
    }

    /// An account for one task.
    pub fn account(&self, share: Share) -> Arc<Account> {
        let group = self.pool.state.lock().shares.add(share);
        let (is_killed, cpu) = (AtomicBool::new(false), AtomicU64::new(0));
        let (pool, (load, kernel, slow_until)) = (self.pool.clone(), Default::default());
        Arc::new(Account { group, pool, is_killed, cpu, load, kernel, slow_until })
    }

    /// Runs a future on the guests' threads, accounted to a task.
    pub fn spawn<F>(&self, account: &Arc<Account>, future: F) -> JobHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        job::new(self.pool.clone(), account.clone(), future)
    }

    /// The same for a future whose end nothing awaits. On a [connection's thread](crate::ConnectionThreads),
    /// its first poll may happen during this call.
    pub fn start(&self, account: &Arc<Account>, future: BoxFuture<'static, ()>) -> Abort {
        let job = job::unqueued(self.pool.clone(), account.clone(), future);
        if Lender::with(|lender| self.pool.run_lent(&job, lender)) != Some(Polled::Idle) {
            self.pool.push(job.clone());
        }
        Abort(job)
    }

    /// The tokio runtime behind the guests' threads.
    pub fn io(&self) -> Handle {
        self.pool.io.clone()
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let waiting = self.pool.end();
        drop(waiting);
        self.pool.ticker.stop();
        if let Some(io) = self.io.take() {
            // The last reference to the executor may be dropped in an async context.
            io.shutdown_background();
        }
    }
}

impl Account {
    /// The CPU time used so far.
    pub fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.cpu.load(Ordering::Relaxed))
    }

    /// The CPU time including that of the current poll, which must be of one of the task's jobs.
    pub fn cpu_nanos_in_poll(&self) -> u64 {
        let running = POLL_BEGAN.get().map_or(0, |began| thread_cpu_time().saturating_sub(began));
        self.cpu.load(Ordering::Relaxed).saturating_add(running)
    }

    /// Has the kernel's figures counted from the next poll on.
    pub fn count_kernel_usage(&self) {
        self.kernel.get_or_init(Mutex::default);
    }

    /// The kernel's figures, for a task that has used that much CPU time.
    pub fn kernel_usage(&self, cpu: Nanos) -> KernelUsage {
        self.kernel.get_or_init(Mutex::default).lock().divide(cpu)
    }

    /// The average number of CPUs that it kept busy over 1, 5 and 15 minutes.
    pub fn load(&self) -> [f64; 3] {
        self.load.lock().averages(self.pool.now())
    }

    /// How long its quota kept it from running.
    pub fn throttled_time(&self) -> Duration {
        Duration::from_nanos(self.pool.state.lock().shares.parked_for(self.group))
    }

    /// Aborts all jobs of the task. Running ones are interrupted, and queued ones are not polled
    /// again. The caller must wake those that are pending.
    pub fn kill(&self) {
        self.is_killed.store(true, Ordering::SeqCst);
        let mut state = self.pool.state.lock();
        let waiting = state.shares.drain(self.group);
        state.dropping.extend(waiting);
        self.pool.notify(state);
        self.pool.interrupt();
    }

    /// Counts a poll that has ended at `now`, and has kept a lent thread for `lent_for`.
    fn charge(&self, cpu: Nanos, lent_for: Nanos, now: Nanos) {
        self.cpu.fetch_add(cpu, Ordering::Relaxed);
        self.load.lock().charge(cpu, now);
        if let Some(pause) = pause_after(cpu, lent_for) {
            self.slow_until.fetch_max(now.saturating_add(pause), Ordering::Relaxed);
        }
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::SeqCst)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        // Each job holds the account, so no job is left.
        self.pool.state.lock().shares.remove(self.group);
    }
}

impl Pool {
    /// Queues a runnable job.
    pub(crate) fn push(&self, job: Arc<Job>) {
        let mut state = self.state.lock();
        if state.has_ended {
            return;
        }
        if job.is_aborted() {
            state.dropping.push(job);
            return self.notify(state);
        }
        let used = job.cpu.load(Ordering::Relaxed);
        let pushed = state.shares.push(job.account.group, job, used);
        let is_idle = state.idle > 0;
        let preempts = !is_idle && matches!(pushed, Ok(Urgency::Preempts)) && {
            let now = self.now();
            let is_due = now.saturating_sub(state.preempted) >= PREEMPT_PERIOD_MIN;
            state.preempted = if is_due { now } else { state.preempted };
            is_due
        };
        self.notify(state);
        if preempts {
            self.interrupt();
        }
    }

    /// Schedules a queued job to be dropped.
    pub(crate) fn drop_soon(&self, job: Arc<Job>) {
        let mut state = self.state.lock();
        if !state.has_ended {
            state.dropping.push(job);
        }
        self.notify(state);
        self.interrupt();
    }

    /// Makes all running guests yield.
    pub(crate) fn interrupt(&self) {
        self.ticker.tick();
    }

    /// Unlocks the state, and wakes a thread if one sleeps.
    fn notify(&self, mut state: MutexGuard<'_, State>) {
        let thread = state.sleepers.take();
        drop(state);
        if let Some(thread) = thread {
            self.work[thread].notify_one();
        }
    }

    /// The main loop of a thread.
    fn work(&self, thread: usize) {
        // Reading this clock is a system call. It stands still while the thread waits, so one
        // reading ends a poll and begins the next. The same holds for the kernel's counters.
        let (mut clock, mut counters) = (thread_cpu_time(), None);
        let mut batch = Batch::on_this_thread();
        loop {
            let next = self.next(thread, !batch.is_open());
            if !matches!(&next, Next::Run(job) if batch.admits(job.account.group, clock)) {
                batch.end();
            }
            match next {
                Next::Run(job) => {
                    let (group, began) = (job.account.group, clock);
                    self.run(job, &mut clock, &mut counters);
                    batch.polled(group, began);
                }
                Next::Drop(job) => {
                    let group = job.account.group;
                    job.run();
                    (clock, counters) = (thread_cpu_time(), None);
                    batch.polled(group, 0);
                }
                Next::Idle => {}
                Next::End => return,
            }
        }
    }

    fn run(&self, job: Arc<Job>, clock: &mut Nanos, counters: &mut Option<Counters>) {
        let account = job.account.clone();
        job.cpu.fetch_max(1, Ordering::Relaxed);
        POLL_BEGAN.set(Some(*clock));
        let (usage, last) = (account.kernel.get(), counters.take());
        let counted = usage.map(|usage| (usage, last.unwrap_or_else(Counters::of_thread)));
        self.ticker.begin();
        let polled = job.run();
        self.ticker.end();
        if let Some((usage, before)) = counted {
            let now = *counters.insert(Counters::of_thread());
            usage.lock().charge(before, now, polled);
        }
        let begin = std::mem::replace(clock, thread_cpu_time());
        let used = clock.saturating_sub(begin);
        let total = job.cpu.fetch_add(used, Ordering::Relaxed) + used;
        account.charge(used, 0, self.now());
        let mut state = self.state.lock();
        state.shares.charge(account.group, used, polled);
        // This thread looks for work next, so it wakes no other, which would take the job away.
        match polled {
            Polled::Idle => {}
            Polled::Again if state.has_ended => {}
            Polled::Again if job.is_aborted() => state.dropping.push(job),
            // The group exists while `account` does.
            Polled::Again => drop(state.shares.push(account.group, job, total)),
        }
    }

    /// Polls a new job on a connection's thread, if the rules of [lending](crate::lending) allow that.
    fn run_lent(&self, job: &Arc<Job>, lender: &mut Lender) -> Option<Polled> {
        let (account, began) = (&job.account, Instant::now());
        let now = self.time_of(began);
        // The kernel's counters would take two more system calls.
        if now < account.slow_until.load(Ordering::Relaxed) || account.kernel.get().is_some() {
            return None;
        }
        let mut state = self.state.lock();
        let is_allowed = !state.has_ended && state.lent < lender.threads_max;
        let has_idle_thread = state.idle > state.lent;
        if !is_allowed || !state.shares.skip_queue(account.group, now, has_idle_thread) {
            return None;
        }
        state.lent += 1;
        if state.connections.as_ref().is_none_or(|known| known.id() != lender.runtime.id()) {
            state.connections = Some(lender.runtime.clone());
        }
        drop(state);
        job.cpu.store(1, Ordering::Relaxed);
        let (polled, usage) = lender.measure(began, |clock| {
            POLL_BEGAN.set(Some(clock));
            // As on its own threads, a guest uses the executor's runtime, and has no budget of operations.
            let _entered = self.io.enter();
            self.ticker.begin();
            let run = async {
                let mut polled = job.run();
                // A tick interrupts short jobs too.
                while polled == Polled::Again && began.elapsed() < UNMEASURED_MAX {
                    polled = job.run();
                }
                polled
            };
            let polled = unconstrained(run).now_or_never();
            self.ticker.end();
            POLL_BEGAN.set(None);
            polled.unwrap_or(Polled::Again)
        });
        job.cpu.fetch_add(usage.cpu, Ordering::Relaxed);
        account.charge(usage.cpu, usage.elapsed, self.time_of(usage.ended));
        let mut state = self.state.lock();
        state.lent -= 1;
        state.shares.charge(account.group, usage.cpu, polled);
        Some(polled)
    }

    /// While a thread is lent, the other threads of its runtime may all sleep. One that wakes takes over
    /// its connections, and waits for new requests.
    fn relieve_lenders(&self) {
        let state = self.state.lock();
        let connections = state.connections.clone().filter(|_| state.lent > 0);
        drop(state);
        if let Some(connections) = connections {
            connections.spawn(async {});
        }
    }

    /// Finds the thread's next work.
    fn next(&self, thread: usize, may_wait: bool) -> Next {
        let mut state = self.state.lock();
        loop {
            if state.has_ended {
                return Next::End;
            }
            if let Some(job) = state.dropping.pop() {
                return Next::Drop(job);
            }
            match state.shares.pick(self.now()) {
                Pick::Run(_, job) => {
                    // This thread may have been the one that waited for the next parked group.
                    let due = state.shares.next_due().filter(|due| !state.sleepers.wakes_by(*due));
                    if due.is_some() || state.shares.has_ready() {
                        self.notify(state);
                    }
                    return Next::Run(job);
                }
                Pick::Wait(_) if !may_wait => return Next::Idle,
                Pick::Wait(until) => self.wait(thread, &mut state, until),
            }
        }
    }

    /// Waits for a notification. One of the idle threads also waits for the deadline.
    fn wait(&self, thread: usize, state: &mut MutexGuard<'_, State>, until: Option<Nanos>) {
        state.idle += 1;
        match state.sleepers.add(thread, until) {
            Some(until) => {
                let pause = Duration::from_nanos(until.saturating_sub(self.now()));
                self.work[thread].wait_for(state, pause);
            }
            None => self.work[thread].wait(state),
        }
        state.idle -= 1;
        state.sleepers.remove(thread);
    }

    /// Stops the threads. Returns the queued jobs, which must be dropped outside the lock.
    fn end(&self) -> Vec<Arc<Job>> {
        let mut state = self.state.lock();
        state.has_ended = true;
        let mut waiting = state.shares.drain_all();
        waiting.append(&mut state.dropping);
        drop(state);
        for thread in &self.work {
            thread.notify_one();
        }
        waiting
    }

    fn now(&self) -> Nanos {
        self.time_of(Instant::now())
    }

    fn time_of(&self, moment: Instant) -> Nanos {
        u64::try_from(moment.duration_since(self.began).as_nanos()).unwrap_or(u64::MAX)
    }
}

/// The CPU time that this thread has used.
pub(crate) fn thread_cpu_time() -> Nanos {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let (seconds, nanos) = (time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs());
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

#[cfg(test)]
mod tests;
