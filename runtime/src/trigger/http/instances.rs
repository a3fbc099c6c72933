//! Provides the instance for each request of a task: an idle one, reused or rewound, or a new one once there is room.
//!
//! Instances of an interpreter load their app one at a time, and only if there is room for the result.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::handler::Lane;
use super::holders::{Holder, Holders};
use super::instance::Instance;
use super::memory_waits::MemoryWaits;
use super::reuse::Reuse;
use super::rewinding::{Rewinding, WORTHWHILE_REQUESTS};
use super::routes::Target;
use super::warm::Warm;
use crate::Outcome;
use crate::host::engine::Engines;
use crate::host::state::{HasState, store, unnoticed};
use crate::host::task::Task;
use crate::limits::memory::Refund;
use crate::trigger::pooled::Resident;

/// How soon a health check tries again if it found no memory. It does not join the queue.
const CHECK_RETRY_PERIOD: Duration = Duration::from_millis(10);

/// How long a request between components waits for memory, which its own callers may hold.
const INTERNAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a request waits for the existing shared instances before it uses the [`Reserve`].
const RESERVE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a lone request waits for a busy instance before another one loads the app. A client's next
/// request often arrives just before the instance has finished its last.
#[cfg(feature = "wasi-0-3")]
const LOAD_DELAY: Duration = Duration::from_millis(100);

/// An instance with its place among the holders of the task's memory, which must outlive it.
type Provided<'a> = (Holder<'a>, Result<Instance, Outcome>);

/// Whether a new instance must leave a quarter of the task's memory free. Shared instances grow with
/// their requests, and a failed allocation traps them all.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reserve {
    Kept,
    Waived,
}

/// The instances of one task.
pub(super) struct Instances {
    /// Idle instances, each with the index of its target.
    pub(super) warm: Warm<(usize, Instance)>,
    /// The same for rewound ones, each with what it must be charged again.
    rewound: Warm<(usize, Instance, Refund)>,
    /// How many requests got one of those.
    pub(super) rewound_requests: AtomicU64,
    holders: Holders,
    /// The one permit to load the app.
    loads: Arc<Semaphore>,
    /// Signals that an instance has become idle.
    recycled: Notify,
    waits: MemoryWaits,
    /// The memory of the largest new instance.
    initial_size: AtomicU64,
    /// The memory that concurrent requests leave free for a health check.
    headroom: AtomicU64,
}

impl Instances {
    pub(super) fn new(engines: &Engines, task: &Task) -> Self {
        let warm_slots = engines.warm_slots.clone();
        Self {
            rewound: Warm::new(engines.rewound_kib.clone()),
            rewound_requests: 0.into(),
            warm: if task.loads_app() {
                Warm::keeping_one(warm_slots)
            } else {
                Warm::new(warm_slots)
            },
            loads: Arc::new(Semaphore::new(1)),
            recycled: Notify::new(),
            holders: Holders::default(),
            waits: MemoryWaits::default(),
            initial_size: 0.into(),
            headroom: 0.into(),
        }
    }

    /// Creates one instance of each target, to see whether the task can run at all. Only one that has
    /// loaded an app is kept.
    pub(super) async fn try_all(&self, targets: &[Target]) -> Result<(), Outcome> {
        for (index, target) in targets.iter().enumerate() {
            let mut instance = self.reuse_or_create(index, target).await?;
            instance.load().await?;
            self.initial_size.fetch_max(target.task.memory.used().0, Ordering::Relaxed);
            if target.task.loads_app() && target.reuse.is_on() {
                self.warm.keep((index, instance));
            }
        }
        Ok(())
    }

    /// A further instance of a process, unless the task's memory has no room for it.
    #[cfg(feature = "wasi-0-3")]
    pub(super) async fn load_worker(&self, target: &Target) -> Result<Instance, Outcome> {
        let mut instance = self.reuse_or_permit_load(target).await?;
        instance.load().await?;
        Ok(instance)
    }

    pub(super) async fn provide(&self, lane: Lane, index: usize, target: &Target) -> Provided<'_> {
        // A periodic health check would keep an instance alive forever.
        let rewinding = target.rewinding.as_deref().filter(|_| lane != Lane::HealthCheck);
        if let Some(rewinding) =
            rewinding.filter(|_| !target.reuse.is_on() && !self.holders.has_queue())
        {
            let holder = self.holders.enter();
            let created = match self.take_rewound(index) {
                Some(instance) => Some(Ok(instance)),
                None if rewinding.is_wanted() => {
                    Some(Box::pin(create_to_rewind(target, rewinding)).await)
                }
                None => None,
            };
            if let Some(created) = created.filter(|it| self.fits(it, target, Reserve::Waived)) {
                return (holder, created);
            }
        }
        match lane {
            Lane::Traffic => self.for_traffic(index, target).await,
            Lane::HealthCheck => Box::pin(self.for_health_check(index, target)).await,
            Lane::Internal => Box::pin(self.for_internal(index, target)).await,
        }
    }

    fn take_rewound(&self, index: usize) -> Option<Instance> {
        let (_, instance, refund) = self.rewound.take(|(of, ..)| *of == index)?;
        let instance = instance.resume(refund)?;
        self.rewound_requests.fetch_add(1, Ordering::Relaxed);
        Some(instance)
    }

    /// Rewinds an instance after a successful request, and keeps it for the next.
    pub(super) async fn rewind(&self, index: usize, target: &Target, mut instance: Instance) {
        let Some((refund, resident)) = instance.rewind(target.instance_overhead).await else {
            return;
        };
        if instance.served() == WORTHWHILE_REQUESTS {
            target.rewinding.iter().for_each(|rewinding| rewinding.note_success());
        }
        let kib = u32::try_from(resident >> 10).unwrap_or(u32::MAX);
        self.rewound.keep_in(kib, (index, instance, refund));
    }

    /// Drops expired instances, for as long as this is polled.
    pub(super) async fn expire(&self) -> Infallible {
        tokio::select! { never = self.warm.expire() => never, never = self.rewound.expire() => never }
    }

    /// Drops all idle instances.
    pub(super) fn clear(&self) {
        self.warm.clear();
        self.rewound.clear();
    }

    /// Makes traffic leave memory for a health check.
    pub(super) fn expect_health_checks(&self) {
        // Twice an instance: the check and the last request admitted both grow as they run.
        self.headroom.store(2 * self.initial_size.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The targets whose requests have waited for memory for a noticeable time.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn waiting_for_memory(&self) -> Vec<usize> {
        self.waits.targets()
    }

    /// Whether a request would get an idle or a new shared instance without waiting for memory.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn has_spare(&self, target: &Target) -> bool {
        let memory = &target.task.memory;
        let size = self.initial_size.load(Ordering::Relaxed);
        let reserve = reserve_for(memory.used().0 + size);
        let headroom = self.headroom.load(Ordering::Relaxed);
        !self.warm.is_empty() || memory.free().0 >= size + reserve.max(headroom)
    }

    /// Waits, in order of arrival, while the task's other requests hold what this one needs.
    async fn for_traffic(&self, index: usize, target: &Target) -> Provided<'_> {
        let reserve = if target.is_shared() { Reserve::Kept } else { Reserve::Waived };
        if !self.holders.has_queue() {
            let holder = self.holders.enter();
            let created = self.reuse_or_create(index, target).await;
            if self.fits(&created, target, reserve) {
                return (holder, created);
            }
        }
        tokio::select! {
            biased;
            provided = Box::pin(self.wait_for_memory(index, target, reserve)) => provided,
            never = Box::pin(self.waits.report(index, &*target.task.output)) => match never {},
        }
    }

    async fn wait_for_memory(
        &self,
        index: usize,
        target: &Target,
        mut reserve: Reserve,
    ) -> Provided<'_> {
        let turn = self.holders.turn().await;
        let reserved_until = Instant::now() + RESERVE_WAIT_MAX;
        loop {
            let snapshot = self.holders.snapshot();
            let created = self.reuse_or_create(index, target).await;
            if self.fits(&created, target, reserve) || self.holders.had_none_since(snapshot) {
                return (self.holders.enter(), created);
            }
            drop(created);
            if reserve == Reserve::Waived {
                turn.one_left().await;
            } else if timeout_at(reserved_until, turn.one_left()).await.is_err() {
                reserve = Reserve::Waived;
            }
        }
    }

    async fn for_health_check(&self, index: usize, target: &Target) -> Provided<'_> {
        self.expect_health_checks();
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

    /// Skips the queue as a health check does, but not forever.
    async fn for_internal(&self, index: usize, target: &Target) -> Provided<'_> {
        match tokio::time::timeout(INTERNAL_WAIT_MAX, self.for_health_check(index, target)).await {
            Ok(provided) => provided,
            Err(_) => (self.holders.enter(), self.reuse_or_create(index, target).await),
        }
    }

    /// Keeps an instance for the next request, if its service reuses instances.
    pub(super) fn recycle(&self, index: usize, target: &Target, mut instance: Instance) {
        if !target.reuse.is_on() {
            return;
        }
        if instance.is_reusable() {
            target.reuse.count_hit();
            self.warm.keep((index, instance));
            self.recycled.notify_one();
        } else if !target.is_shared() && instance.holds_request() && target.reuse.count_miss() {
            Reuse::explain(&*target.task.output, "the component keeps a part of every request");
        }
    }

    /// Whether traffic may use the instance. If not, notes the limit for the log.
    fn fits(&self, created: &Result<Instance, Outcome>, target: &Target, reserve: Reserve) -> bool {
        let memory = &target.task.memory;
        let headroom = self.headroom.load(Ordering::Relaxed);
        let keeps_reserve =
            reserve == Reserve::Kept && created.as_ref().is_ok_and(Instance::is_new);
        let cause = match created {
            Err(outcome) if is_shortage(created) => outcome.clone(),
            // Its memory was checked before it was created.
            _ if target.task.loads_app() => return true,
            // An idle instance is as good as free memory: a check reuses it or drops it.
            _ if (headroom == 0 && !keeps_reserve) || !self.warm.is_empty() => return true,
            _ if memory.used().0 + headroom > memory.limit().0 => {
                Outcome::OutOfMemory { limit: memory.limit() }
            }
            _ => match memory.free() {
                (free, limit) if keeps_reserve && free < reserve_for(memory.used().0) => {
                    limit.into()
                }
                _ => return true,
            },
        };
        self.waits.set_cause(cause);
        false
    }

    /// An idle instance of an interpreter, or a new one with the permit to load the app.
    async fn reuse_or_permit_load(&self, target: &Target) -> Result<Instance, Outcome> {
        let permit = loop {
            if let Some((_, instance)) = self.warm.take(|_| true) {
                return Ok(instance);
            }
            let permit = async {
                #[cfg(feature = "wasi-0-3")]
                if target.is_shared()
                    && target.task.loaded.is_cancelled()
                    && !target.queue.lock().has_backlog()
                {
                    tokio::time::sleep(LOAD_DELAY).await;
                }
                self.loads.clone().acquire_owned().await
            };
            tokio::select! {
                biased;
                () = self.recycled.notified() => {}
                permit = permit => break permit.ok(),
            }
        };
        let memory = &target.task.memory;
        let (free, limit) = memory.free();
        if !has_room_to_load(self.initial_size.load(Ordering::Relaxed), memory.used().0, free) {
            return Err(limit.into());
        }
        let mut instance = create(target).await?;
        instance.load_permit = permit;
        Ok(instance)
    }

    async fn reuse_or_create(&self, index: usize, target: &Target) -> Result<Instance, Outcome> {
        if target.task.loads_app() {
            return Box::pin(self.reuse_or_permit_load(target)).await;
        }
        loop {
            if let Some((_, instance)) = self.warm.take(|(of, _)| *of == index) {
                return Ok(instance);
            }
            // In a box, so that requests to reused instances have small futures.
            let created = Box::pin(create(target)).await;
            // The idle instances of the task's other components make way.
            if !is_shortage(&created) || self.warm.take(|(of, _)| *of != index).is_none() {
                return created;
            }
        }
    }
}

async fn create(target: &Target) -> Result<Instance, Outcome> {
    // An idle instance would hold one of the few slots.
    let slot =
        target.resident.as_ref().filter(|_| !target.reuse.is_on()).and_then(Resident::try_acquire);
    let resident = target.resident.as_ref().filter(|_| slot.is_some());
    let linked = resident.map_or(&target.linked, |resident| &resident.export);
    let mut store = store(linked.engine(), &target.task);
    if let Some(resident) = resident {
        resident.watch(&mut store.state_mut().memory);
    }
    store.state_mut().memory.charge_overhead(target.instance_overhead)?;
    Ok(Instance::new(linked, store).await?.holding(slot))
}

async fn create_to_rewind(target: &Target, rewinding: &Rewinding) -> Result<Instance, Outcome> {
    let mut store = store(rewinding.export.engine(), &target.task);
    unnoticed(store.data_mut()).memory.charge_overhead(target.instance_overhead)?;
    Instance::to_rewind(&rewinding.export, store).await
}

/// The size of the [`Reserve`] while the task uses this much.
fn reserve_for(used: u64) -> u64 {
    used / 3
}

/// Whether an instance that will grow to `size` leaves the [`Reserve`]. The only one may always try.
fn has_room_to_load(size: u64, used: u64, free: u64) -> bool {
    used <= size / 2 || free >= size + reserve_for(used + size)
}

/// Whether the instance could be created once others are gone.
fn is_shortage(created: &Result<Instance, Outcome>) -> bool {
    matches!(
        created,
        Err(Outcome::OutOfMemory { .. }
            | Outcome::OutOfGuestMemory { .. }
            | Outcome::OutOfTenantMemory { .. }
            | Outcome::Failed(_))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_app_is_loaded_only_if_a_quarter_of_the_memory_stays_free() {
        for (size, used, expected) in
            [(250, 0, true), (60, 120, true), (60, 180, false), (100, 100, false)]
        {
            assert_eq!(has_room_to_load(size, used, 256 - used), expected, "{size} {used}");
        }
    }
}
