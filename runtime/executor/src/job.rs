//! A job: one future on the executor, and its states.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::panic::contain;
use crate::pool::{Account, Pool};

/// It waits to be woken.
const IDLE: u8 = 0;
/// It waits for a thread.
const QUEUED: u8 = 1;
/// A thread is polling it.
const RUNNING: u8 = 2;
/// A thread is polling it, and it must be polled again.
const WOKEN: u8 = 3;
/// Its future has been dropped.
const DONE: u8 = 4;

/// A future that runs on the executor, accounted to a task.
pub(crate) struct Job {
    pub(crate) account: Arc<Account>,
    pool: Arc<Pool>,
    state: AtomicU8,
    is_aborted: AtomicBool,
    /// The CPU time of its polls, which is zero only before the first.
    pub(crate) cpu: AtomicU64,
    work: Mutex<Option<BoxFuture<'static, ()>>>,
}

/// The result of a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Polled {
    /// It is pending or finished.
    Idle,
    /// It is runnable again.
    Again,
}

/// A future and the sender of its result.
struct Delivery<F: Future> {
    /// Dropped before the sender, so that the future is gone when the receiver wakes.
    future: Option<Pin<Box<F>>>,
    sender: Option<oneshot::Sender<F::Output>>,
}

impl<F: Future> Future for Delivery<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(future) = &mut self.future else { return Poll::Ready(()) };
        let output = ready!(future.as_mut().poll(cx));
        self.future = None;
        if let Some(sender) = self.sender.take() {
            // The receiver may have been dropped.
            let _ = sender.send(output);
        }
        Poll::Ready(())
    }
}

/// Waits for a job's result, which is `None` if the job was aborted. Dropping it detaches the job.
pub struct JobHandle<T> {
    job: Arc<Job>,
    result: oneshot::Receiver<T>,
}

/// Like [`JobHandle`], but dropping it aborts the job.
pub struct OwnedJob<T>(JobHandle<T>);

/// Aborts a job.
#[derive(Clone)]
pub struct Abort(pub(crate) Arc<Job>);

impl Abort {
    /// Drops the job's future as soon as it is not being polled. A running guest is interrupted,
    /// and neither its quota nor the queue delays this.
    pub fn abort(&self) {
        self.0.abort();
    }
}

impl<T> JobHandle<T> {
    /// A handle that aborts the job.
    pub fn aborter(&self) -> Abort {
        Abort(self.job.clone())
    }

    /// Makes dropping the handle abort the job.
    pub fn abort_on_drop(self) -> OwnedJob<T> {
        OwnedJob(self)
    }
}

impl<T> Future for OwnedJob<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for OwnedJob<T> {
    fn drop(&mut self) {
        // Aborting a finished job has no effect.
        self.0.job.abort();
    }
}

impl<T> Future for JobHandle<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.result).poll(cx).map(Result::ok)
    }
}

/// Creates a job and queues it.
pub(crate) fn new<F>(pool: Arc<Pool>, account: Arc<Account>, future: F) -> JobHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let work = Delivery { future: Some(Box::pin(future)), sender: Some(sender) };
    let job = unqueued(pool, account, Box::pin(work));
    job.pool.push(job.clone());
    JobHandle { job, result }
}

/// Creates a job that the caller must queue or run.
pub(crate) fn unqueued(
    pool: Arc<Pool>,
    account: Arc<Account>,
    work: BoxFuture<'static, ()>,
) -> Arc<Job> {
    Arc::new(Job {
        account,
        pool,
        state: AtomicU8::new(QUEUED),
        is_aborted: AtomicBool::new(false),
        cpu: AtomicU64::new(0),
        work: Mutex::new(Some(work)),
    })
}

impl Job {
    /// Whether its future must be dropped instead of polled.
    pub(crate) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::SeqCst) || self.account.is_killed()
    }

    fn abort(self: &Arc<Self>) {
        self.is_aborted.store(true, Ordering::SeqCst);
        loop {
            let (from, to) = match self.state.load(Ordering::SeqCst) {
                // It may stay queued for a long time, so it is dropped ahead of its turn.
                QUEUED => return self.pool.drop_soon(self.clone()),
                IDLE => (IDLE, QUEUED),
                RUNNING => (RUNNING, WOKEN),
                WOKEN => return self.pool.interrupt(),
                _ => return,
            };
            if self.change(from, to) {
                return match from {
                    IDLE => self.pool.drop_soon(self.clone()),
                    _ => self.pool.interrupt(),
                };
            }
        }
    }

    /// Polls it once, or drops its future if it was aborted.
    pub(crate) fn run(self: &Arc<Self>) -> Polled {
        // Another thread may already have dropped it ahead of its turn.
        if !self.change(QUEUED, RUNNING) {
            return Polled::Idle;
        }
        let is_over = self.is_aborted() || self.poll() || self.is_aborted();
        if is_over {
            self.finish();
            return Polled::Idle;
        }
        if self.change(RUNNING, IDLE) {
            return Polled::Idle;
        }
        self.state.store(QUEUED, Ordering::SeqCst);
        Polled::Again
    }

    /// Returns whether it has finished.
    fn poll(self: &Arc<Self>) -> bool {
        let waker = Waker::from(self.clone());
        // The job's state admits one thread at a time.
        let Some(mut work) = self.work.try_lock() else { return false };
        let Some(work) = work.as_mut() else { return true };
        let mut cx = Context::from_waker(&waker);
        contain(|| work.as_mut().poll(&mut cx)).is_none_or(|poll| poll.is_ready())
    }

    /// Drops the future.
    fn finish(&self) {
        let work = self.work.lock().take();
        // Dropping an instance runs host code too, and this thread serves all tasks.
        contain(|| drop(work));
        self.state.store(DONE, Ordering::SeqCst);
    }

    fn change(&self, from: u8, to: u8) -> bool {
        self.state.compare_exchange(from, to, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        loop {
            match self.state.load(Ordering::SeqCst) {
                IDLE if self.change(IDLE, QUEUED) => {
                    let pool = self.pool.clone();
                    return pool.push(self);
                }
                RUNNING if self.change(RUNNING, WOKEN) => return,
                IDLE | RUNNING => {}
                _ => return,
            }
        }
    }
}
