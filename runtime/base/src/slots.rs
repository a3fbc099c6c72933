//! A counted resource that tasks share, such as request slots or file descriptors.
//!
//! A task gets another slot only while it holds fewer than are free, so it never holds more than
//! half. The last fifth is kept for tasks that hold very few, so many greedy tasks together still
//! leave room for their neighbours.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

/// All slots of one kind.
#[derive(Debug)]
pub struct SlotPool {
    total: usize,
    /// A task that holds fewer than this may take any free slot.
    floor: usize,
    free: AtomicUsize,
    released: Notify,
}

/// One task's use of a pool.
#[derive(Debug)]
pub struct SlotShare {
    pool: Arc<SlotPool>,
    held: AtomicUsize,
    /// Orders the task's waiters, so that a release wakes one of them at most.
    queue: Mutex<()>,
}

/// One slot, released on drop.
#[derive(Debug)]
pub struct Slot(Arc<SlotShare>);

impl SlotPool {
    pub fn new(total: usize, floor: usize) -> Arc<Self> {
        Arc::new(Self { total, floor, free: total.into(), released: Notify::new() })
    }

    pub fn share(self: &Arc<Self>) -> Arc<SlotShare> {
        Arc::new(SlotShare { pool: self.clone(), held: 0.into(), queue: Mutex::new(()) })
    }

    /// The slots in use, and all slots.
    pub fn usage(&self) -> (usize, usize) {
        (self.total - self.free.load(Ordering::SeqCst), self.total)
    }

    fn admits(&self, held: usize, free: usize) -> bool {
        free > if held < self.floor { 0 } else { held.max(self.total / 5) }
    }
}

impl SlotShare {
    pub fn try_acquire(self: &Arc<Self>) -> Option<Slot> {
        let take =
            |free| self.pool.admits(self.held.load(Ordering::SeqCst), free).then(|| free - 1);
        self.pool.free.try_update(Ordering::SeqCst, Ordering::SeqCst, take).ok()?;
        self.held.fetch_add(1, Ordering::SeqCst);
        Some(Slot(self.clone()))
    }

    pub async fn acquire(self: &Arc<Self>) -> Slot {
        let is_first = self.queue.try_lock().is_ok();
        if is_first && let Some(slot) = self.try_acquire() {
            return slot;
        }
        let _first = self.queue.lock().await;
        loop {
            // Registered before the attempt, so that no release is missed.
            let mut released = pin!(self.pool.released.notified());
            released.as_mut().enable();
            if let Some(slot) = self.try_acquire() {
                return slot;
            }
            released.await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.held.fetch_sub(1, Ordering::SeqCst);
        self.0.pool.free.fetch_add(1, Ordering::SeqCst);
        self.0.pool.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn take_all(share: &Arc<SlotShare>) -> Vec<Slot> {
        std::iter::from_fn(|| share.try_acquire()).collect()
    }

    #[test]
    fn greedy_tasks_leave_slots_for_their_neighbours() {
        let pool = SlotPool::new(1000, 4);
        let tasks: Vec<_> = (0..50).map(|_| take_all(&pool.share())).collect();
        let held: Vec<_> = tasks.iter().map(Vec::len).collect();
        assert_eq!(held, [&[500, 250, 50][..], &[4; 47]].concat());
        drop(tasks);
        assert_eq!(pool.usage(), (0, 1000));
    }

    #[test]
    fn a_waiter_gets_the_slot_that_another_task_releases() {
        let pool = SlotPool::new(2, 2);
        let mut held = take_all(&pool.share());
        let share = pool.share();
        let mut waiter = pin!(share.acquire());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(waiter.as_mut().poll(&mut cx).is_pending());
        held.pop();
        assert!(waiter.poll(&mut cx).is_ready());
    }
}
