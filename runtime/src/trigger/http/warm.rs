//! Idle instances that are kept for the next request, reused (`skep.instance_reuse`) or rewound.
//!
//! All tasks share a fixed number of slots for each kind,
//! and an instance that finds none is dropped, so idle instances never block new ones.
//! The most recently used is reused first, so the others soon expire when the load falls.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long an instance is kept: longer than the pauses of an active client, but too short to be a
/// burden.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The idle instances of one task.
pub(super) struct Warm<T> {
    slots: Arc<Semaphore>,
    /// How many instances need no slot and never expire.
    lasting: usize,
    /// The oldest first.
    idle: Mutex<Vec<Idle<T>>>,
    /// Signals that an instance was added.
    added: Notify,
}

struct Idle<T> {
    instance: T,
    since: Instant,
    _slot: Option<OwnedSemaphorePermit>,
}

impl<T> Warm<T> {
    pub(super) fn new(slots: Arc<Semaphore>) -> Self {
        Self { slots, lasting: 0, idle: Mutex::default(), added: Notify::new() }
    }

    /// For instances that are costly to start: the last one is always kept.
    pub(super) fn keeping_one(slots: Arc<Semaphore>) -> Self {
        Self { lasting: 1, ..Self::new(slots) }
    }

    /// Takes the most recently used instance that matches.
    pub(super) fn take(&self, matches: impl Fn(&T) -> bool) -> Option<T> {
        let mut idle = self.idle.lock();
        let index = idle.iter().rposition(|one| matches(&one.instance))?;
        Some(idle.remove(index).instance)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.idle.lock().is_empty()
    }

    /// Keeps an instance, if a slot is free.
    pub(super) fn keep(&self, instance: T) {
        self.keep_in(1, instance);
    }

    /// The same for one that takes several slots.
    pub(super) fn keep_in(&self, slots: u32, instance: T) {
        let mut idle = self.idle.lock();
        let slot = if idle.len() < self.lasting {
            None
        } else {
            let Ok(slot) = self.slots.clone().try_acquire_many_owned(slots) else { return };
            Some(slot)
        };
        idle.push(Idle { instance, since: Instant::now(), _slot: slot });
        drop(idle);
        self.added.notify_one();
    }

    /// Drops expired instances, for as long as this is polled.
    pub(super) async fn expire(&self) -> Infallible {
        loop {
            let oldest = {
                let idle = self.idle.lock();
                (idle.len() > self.lasting).then(|| idle[0].since)
            };
            match oldest {
                Some(since) => {
                    tokio::time::sleep_until(since + IDLE_MAX).await;
                    drop(self.expired(Instant::now()));
                }
                None => self.added.notified().await,
            }
        }
    }

    /// Drops all instances.
    pub(super) fn clear(&self) {
        let all = std::mem::take(&mut *self.idle.lock());
        // Outside the lock, because dropping an instance is slow.
        drop(all);
    }

    fn expired(&self, now: Instant) -> Vec<Idle<T>> {
        let mut idle = self.idle.lock();
        let count = idle.partition_point(|one| now.duration_since(one.since) >= IDLE_MAX);
        let count = count.min(idle.len().saturating_sub(self.lasting));
        idle.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tasks_share_the_slots_for_idle_instances() {
        let slots = Arc::new(Semaphore::new(3));
        let (one, other) = (Warm::new(slots.clone()), Warm::new(slots));
        for instance in 0..3 {
            one.keep(instance);
        }
        other.keep(9);
        assert_eq!(other.take(|_| true), None, "there was no place");
        assert_eq!(one.take(|_| true), Some(2), "who served last");
        other.keep(10);
        assert_eq!(other.take(|_| true), Some(10));
        one.clear();
        assert_eq!((one.take(|_| true), one.slots.available_permits()), (None, 3));
    }

    #[test]
    fn the_last_costly_instance_needs_no_slot_and_never_expires() {
        let warm = Warm::keeping_one(Arc::new(Semaphore::new(1)));
        "abc".chars().for_each(|instance| warm.keep(instance));
        assert_eq!(warm.expired(Instant::now() + IDLE_MAX).len(), 1);
        assert_eq!(warm.take(|_| true), Some('b'));
    }

    #[test]
    fn an_idle_instance_expires() {
        let warm = Warm::new(Arc::new(Semaphore::new(3)));
        warm.keep('a');
        assert!(warm.expired(Instant::now()).is_empty());
        assert_eq!(warm.expired(Instant::now() + IDLE_MAX).len(), 1);
        assert_eq!(warm.take(|_| true), None);
    }
}
