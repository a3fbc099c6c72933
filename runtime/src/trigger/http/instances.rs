//! Provides the instance for each request of a task: an idle one, or a new one once there is room.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::holders::{Holder, Holders};
use super::instance::Instance;
use super::routes::Target;
use super::warm::Warm;
use crate::Outcome;
use crate::host::state::store;

/// How soon a health check tries again if it found no memory. It does not join the queue.
const CHECK_RETRY_PERIOD: Duration = Duration::from_millis(10);

/// How long a request between components waits for memory, which its own callers may hold.
const INTERNAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// An instance with its place among the holders of the task's memory, which must outlive it.
type Provided<'a> = (Holder<'a>, Result<Instance, Outcome>);

/// The instances of one task.
pub(super) struct Instances {
    /// Idle instances, each with the index of its target.
    pub(super) warm: Warm<(usize, Instance)>,
    holders: Holders,
    /// The memory of the largest new instance.
    initial_size: AtomicU64,
    /// The memory that concurrent requests leave free for a health check.
    headroom: AtomicU64,
}

impl Instances {
    pub(super) fn new(warm_slots: Arc<Semaphore>) -> Self {
        Self {
            warm: Warm::new(warm_slots),
            holders: Holders::default(),
            initial_size: 0.into(),
            headroom: 0.into(),
        }
    }

    /// Creates and drops one instance of each target, to see whether the task can run at all.
    pub(super) async fn try_all(&self, targets: &[Target]) -> Result<(), Outcome> {
        for target in targets {
            let _instance = create(target).await?;
            self.initial_size.fetch_max(target.task.memory.used().0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Waits, in order of arrival, while the task's other requests hold what this one needs.
    pub(super) async fn for_traffic(&self, index: usize, target: &Target) -> Provided<'_> {
        let fits = |created: &_| !is_shortage(created) && self.has_headroom(target);
        if !self.holders.has_queue() {
            let holder = self.holders.enter();
            let created = self.reuse_or_create(index, target).await;
            if fits(&created) {
                return (holder, created);
            }
        }
        let turn = self.holders.turn().await;
        loop {
            let snapshot = self.holders.snapshot();
            let created = self.reuse_or_create(index, target).await;
            if fits(&created) || self.holders.had_none_since(snapshot) {
                return (self.holders.enter(), created);
            }
            drop(created);
            turn.one_left().await;
        }
    }

    pub(super) async fn for_health_check(&self, index: usize, target: &Target) -> Provided<'_> {
        // Twice an instance: the check and the last request admitted both grow as they run.
        self.headroom.store(2 * self.initial_size.load(Ordering::Relaxed), Ordering::Relaxed);
        // Entered first, so that requests wait for this instance instead of failing because of it.
        let holder = self.holders.enter();
        loop {
            let created = self.reuse_or_create(index, target).await;
            if !is_shortage(&created) {
                return (holder, created);
            }
            tokio::time::sleep(CHECK_RETRY_PERIOD).await;
        }
    }

    /// Skips the queue as a health check does, but not for ever.
    pub(super) async fn for_internal(&self, index: usize, target: &Target) -> Provided<'_> {
        match tokio::time::timeout(INTERNAL_WAIT_MAX, self.for_health_check(index, target)).await {
            Ok(provided) => provided,
            Err(_) => (self.holders.enter(), self.reuse_or_create(index, target).await),
        }
    }

    /// Keeps an instance for the next request, if its service reuses instances.
    pub(super) fn recycle(&self, index: usize, target: &Target, mut instance: Instance) {
        if target.reuses && instance.is_reusable() {
            self.warm.keep((index, instance));
        }
    }

    /// An idle instance is as good as free memory: a check reuses it or drops it.
    fn has_headroom(&self, target: &Target) -> bool {
        let (memory, headroom) = (&target.task.memory, self.headroom.load(Ordering::Relaxed));
        headroom == 0 || memory.used().0 + headroom <= memory.limit().0 || !self.warm.is_empty()
    }

    async fn reuse_or_create(&self, index: usize, target: &Target) -> Result<Instance, Outcome> {
        loop {
            if let Some((_, instance)) = self.warm.take(|(of, _)| *of == index) {
                return Ok(instance);
            }
            let created = create(target).await;
            // The idle instances of the task's other components make way.
            if !is_shortage(&created) || self.warm.take(|(of, _)| *of != index).is_none() {
                return created;
            }
        }
    }
}

async fn create(target: &Target) -> Result<Instance, Outcome> {
    let resident = target.resident.as_ref();
    let (linked, slot) = resident
        .and_then(|(linked, slots)| Some((linked, Some(slots.clone().try_acquire_owned().ok()?))))
        .unwrap_or((&target.linked, None));
    let mut store = store(linked.engine(), &target.task);
    store.data_mut().memory.charge_overhead(target.instance_overhead)?;
    Ok(Instance::new(linked, store).await?.holding(slot))
}

/// Whether the instance could be created once others are gone.
fn is_shortage(created: &Result<Instance, Outcome>) -> bool {
    matches!(
        created,
        Err(Outcome::OutOfMemory { .. } | Outcome::OutOfGuestMemory { .. } | Outcome::Failed(_))
    )
}
