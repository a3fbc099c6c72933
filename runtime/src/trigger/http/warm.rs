//! Instances that wait for their next request (`skep.instance_reuse`).
//!
//! They hold memory of their task, and places of the node's pool: there are so many for all tasks, and what
//! finds none is let go of, so that nothing that waits stands in the way of what is to run. Who served last
//! serves next, and the others' time is soon over when there is less to do.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long an instance waits: past the pauses of a client that asks on, and no burden for long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// See the module.
pub(super) struct Warm<T> {
    places: Arc<Semaphore>,
    /// Those that wait longest come first.
    waiting: Mutex<Vec<Waiting<T>>>,
    /// One came.
    came: Notify,
}

struct Waiting<T> {
    instance: T,
    since: Instant,
    _place: OwnedSemaphorePermit,
}

impl<T> Warm<T> {
    pub(super) fn new(places: Arc<Semaphore>) -> Self {
        Self { places, waiting: Mutex::default(), came: Notify::new() }
    }

    /// The one that served last, of those that match.
    pub(super) fn take(&self, matches: impl Fn(&T) -> bool) -> Option<T> {
        let mut waiting = self.lock();
        let index = waiting.iter().rposition(|one| matches(&one.instance))?;
        Some(waiting.remove(index).instance)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Has it wait, if there is a place.
    pub(super) fn keep(&self, instance: T) {
        let Ok(place) = self.places.clone().try_acquire_owned() else { return };
        let mut waiting = self.lock();
        waiting.push(Waiting { instance, since: Instant::now(), _place: place });
        drop(waiting);
        self.came.notify_one();
    }

    /// Lets go of those that waited too long, for as long as this is polled.
    pub(super) async fn tend(&self) -> Infallible {
        loop {
            let oldest = self.lock().first().map(|waiting| waiting.since);
            match oldest {
                Some(since) => {
                    tokio::time::sleep_until(since + IDLE_MAX).await;
                    drop(self.expired(Instant::now()));
                }
                None => self.came.notified().await,
            }
        }
    }

    /// Lets go of all.
    pub(super) fn clear(&self) {
        let all = std::mem::take(&mut *self.lock());
        // Outside the lock: an instance has much to take down.
        drop(all);
    }

    fn expired(&self, now: Instant) -> Vec<Waiting<T>> {
        let mut waiting = self.lock();
        let count = waiting.partition_point(|one| now.duration_since(one.since) >= IDLE_MAX);
        waiting.drain(..count).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Waiting<T>>> {
        // Each change is one call on a vector.
        self.waiting.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_wait_than_there_are_places_for_all_tasks() {
        let places = Arc::new(Semaphore::new(3));
        let (one, other) = (Warm::new(places.clone()), Warm::new(places));
        for instance in 0..3 {
            one.keep(instance);
        }
        other.keep(9);
        assert_eq!(other.take(|_| true), None, "there was no place");
        assert_eq!(one.take(|_| true), Some(2), "who served last");
        other.keep(10);
        assert_eq!(other.take(|_| true), Some(10));
        one.clear();
        assert_eq!((one.take(|_| true), one.places.available_permits()), (None, 3));
    }

    #[test]
    fn who_waited_too_long_goes() {
        let warm = Warm::new(Arc::new(Semaphore::new(3)));
        warm.keep('a');
        assert!(warm.expired(Instant::now()).is_empty());
        assert_eq!(warm.expired(Instant::now() + IDLE_MAX).len(), 1);
        assert_eq!(warm.take(|_| true), None);
    }
}
