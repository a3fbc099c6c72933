//! Runs futures on WASI's `poll`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bashkit::streams::BoxFuture;
use futures_util::future::maybe_done;
use futures_util::stream::{FuturesUnordered, StreamExt};
use wasip2::clocks::monotonic_clock::subscribe_duration;
use wasip2::io::poll::{Pollable, poll};

thread_local! {
    /// Weak, because a pollable must be dropped before the resource that it came from.
    static WAITING: RefCell<Vec<(Weak<Pollable>, Waker)>> = RefCell::default();
    static SPAWNED: RefCell<Vec<BoxFuture<'static, ()>>> = RefCell::default();
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

/// Runs `main` and every spawned job to the end, and `watcher` for as long.
pub fn run<T>(main: impl Future<Output = T>, watcher: impl Future) -> T {
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(woken.clone());
    let (mut main, mut watcher) = (pin!(maybe_done(main)), pin!(watcher));
    let (mut jobs, context) = (FuturesUnordered::new(), &mut Context::from_waker(&waker));
    loop {
        let _ = watcher.as_mut().poll(context);
        let _ = main.as_mut().poll(context);
        jobs.extend(SPAWNED.take());
        while let Poll::Ready(Some(())) = jobs.poll_next_unpin(context) {}
        let has_new_jobs = SPAWNED.with_borrow(|jobs| !jobs.is_empty());
        if !has_new_jobs
            && jobs.is_empty()
            && let Some(result) = main.as_mut().take_output()
        {
            return result;
        }
        wake_ready(woken.0.swap(false, Relaxed) || has_new_jobs);
        woken.0.store(false, Relaxed);
    }
}

/// Wakes the futures whose pollables are ready. It waits for one unless the shell `is_busy`.
fn wake_ready(is_busy: bool) {
    let waiting = WAITING.take().into_iter();
    let waiting = Vec::from_iter(waiting.filter_map(|(it, waker)| Some((it.upgrade()?, waker))));
    let now = is_busy.then(|| subscribe_duration(0));
    let ready = poll(&Vec::from_iter(waiting.iter().map(|it| &*it.0).chain(&now)));
    for (index, (pollable, waker)) in (0..).zip(waiting) {
        match ready.contains(&index) {
            true => waker.wake(),
            false => WAITING.with_borrow_mut(|all| all.push((Arc::downgrade(&pollable), waker))),
        }
    }
}

pub fn spawn(job: BoxFuture<'static, ()>) {
    SPAWNED.with_borrow_mut(|jobs| jobs.push(job));
}

/// Waits for `pollable`. Other futures get a turn even if it is ready.
pub async fn ready(pollable: Pollable) {
    let (pollable, mut is_first) = (Arc::new(pollable), true);
    poll_fn(|context| {
        if !std::mem::take(&mut is_first) && pollable.ready() {
            return Poll::Ready(());
        }
        let own = Arc::downgrade(&pollable);
        WAITING.with_borrow_mut(|all| {
            all.retain(|(other, _)| !other.ptr_eq(&own));
            all.push((own, context.waker().clone()));
        });
        Poll::Pending
    })
    .await;
}

pub async fn sleep(duration: Duration) {
    ready(subscribe_duration(duration.as_nanos().min(1 << 62) as u64)).await;
}
