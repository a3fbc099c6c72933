//! Detects that the disk under a member's log refuses writes or has stopped responding.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use skep_api::NodeCondition;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::timing::RttEstimator;

/// How long one operation may take on a normally fast disk. An election follows within a second,
/// so the group accepts changes again within five.
pub const STALL_LIMIT: Duration = Duration::from_millis(2500);
/// The limit on the slowest disks, which leaves a write time to commit through another leader.
const STALL_LIMIT_MAX: Duration = Duration::from_secs(20);
/// On a slow disk, an operation may take this many typical syncs, so that leaders do not keep
/// stepping down.
const SYNCS_PER_LIMIT: u32 = 4;
/// The interval at which a waiter checks operations that are in progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Why a disk stores nothing at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskFault {
    /// `None` for any other I/O error.
    pub condition: Option<NodeCondition>,
}

impl DiskFault {
    /// An operation has not returned.
    pub const STALLED: Self = Self { condition: Some(NodeCondition::DiskStalled) };
    /// There is no space.
    pub const FULL: Self = Self { condition: Some(NodeCondition::DiskFull) };

    /// The fault that makes an operation fail with `error`.
    pub fn of(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::FULL,
            io::ErrorKind::ReadOnlyFilesystem => {
                Self { condition: Some(NodeCondition::DiskReadOnly) }
            }
            _ => Self { condition: None },
        }
    }

    /// Its name in messages between members.
    pub fn name(self) -> &'static str {
        self.condition.map_or("disk-failing", NodeCondition::name)
    }

    /// The inverse of [`Self::name`]. An unknown name is still a fault.
    pub fn from_name(name: &str) -> Self {
        Self { condition: NodeCondition::ALL.iter().copied().find(|known| known.name() == name) }
    }

    /// What an operator can do about it.
    pub fn remedy(self) -> &'static str {
        self.condition.unwrap_or(NodeCondition::DiskReadOnly).remedy()
    }
}

impl fmt::Display for DiskFault {
    /// A clause that follows a possessive: `disk is stalled`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.condition {
            Some(condition) => write!(f, "{condition}"),
            None => f.write_str("disk is failing"),
        }
    }
}

/// Tracks a member's disk operations. It has no timer and does no I/O of its own.
#[derive(Debug, Default)]
pub struct DiskMonitor {
    state: Mutex<State>,
    became_busy: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// One for each [`DiskOperation`] that exists.
    operations: BTreeMap<u64, Status>,
    next_key: u64,
    sync_time: RttEstimator,
    last_sync_time: Duration,
    permanent: Option<DiskFault>,
}

#[derive(Debug, Clone, Copy)]
enum Status {
    RunningSince(Instant),
    Failed(DiskFault),
}

/// An operation that is in progress, or is being retried. Dropping it ends the operation.
#[derive(Debug)]
#[must_use = "the operation ends when this is dropped"]
pub struct DiskOperation<'a> {
    monitor: &'a DiskMonitor,
    key: u64,
}

impl DiskMonitor {
    /// Starts an operation, which counts as a stall if it lasts too long.
    pub fn begin(&self) -> DiskOperation<'_> {
        self.add(Status::RunningSince(Instant::now()))
    }

    /// Reports a fault for as long as the failed operation is retried.
    pub fn report(&self, fault: DiskFault) -> DiskOperation<'_> {
        self.add(Status::Failed(fault))
    }

    /// Reports a fault from which the storage does not recover. Only the first is kept.
    pub fn report_permanent(&self, fault: DiskFault) {
        self.state.lock().permanent.get_or_insert(fault);
        self.became_busy.notify_waiters();
    }

    /// The current fault, if there is one.
    pub fn fault(&self) -> Option<DiskFault> {
        let state = self.state.lock();
        let mut longest = Duration::ZERO;
        for status in state.operations.values() {
            match status {
                Status::Failed(fault) => return Some(*fault),
                Status::RunningSince(since) => longest = longest.max(since.elapsed()),
            }
        }
        let is_stalled = longest >= STALL_LIMIT && longest >= state.slow_disk_limit();
        state.permanent.or(is_stalled.then_some(DiskFault::STALLED))
    }

    /// How long a sync takes at present: as long as the last one, or as an operation in progress.
    pub(crate) fn current_sync_time(&self) -> Duration {
        let state = self.state.lock();
        let running = state.operations.values().filter_map(|status| match status {
            Status::RunningSince(since) => Some(since.elapsed()),
            Status::Failed(_) => None,
        });
        running.fold(state.last_sync_time, Duration::max)
    }

    /// Waits until the fault differs from `known`, and returns it.
    pub async fn changed_from(&self, known: Option<DiskFault>) -> Option<DiskFault> {
        loop {
            let became_busy = self.became_busy.notified();
            let is_idle = self.state.lock().operations.is_empty();
            let fault = self.fault();
            if fault != known {
                return fault;
            }
            if is_idle {
                became_busy.await;
            } else {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }

    fn add(&self, status: Status) -> DiskOperation<'_> {
        let mut state = self.state.lock();
        let key = state.next_key;
        state.next_key += 1;
        state.operations.insert(key, status);
        drop(state);
        self.became_busy.notify_waiters();
        DiskOperation { monitor: self, key }
    }
}

impl State {
    fn slow_disk_limit(&self) -> Duration {
        (self.sync_time.typical().unwrap_or_default() * SYNCS_PER_LIMIT).min(STALL_LIMIT_MAX)
    }
}

impl DiskOperation<'_> {
    /// Ends a sync, whose duration shows how slow this disk normally is.
    pub fn finish_sync(self) {
        let mut state = self.monitor.state.lock();
        if let Some(Status::RunningSince(since)) = state.operations.get(&self.key).copied() {
            state.sync_time.record(since, Instant::now());
            state.last_sync_time = since.elapsed();
        }
    }
}

impl Drop for DiskOperation<'_> {
    fn drop(&mut self) {
        self.monitor.state.lock().operations.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Runs a sync of `millis`, and returns whether it counted as a stall.
    async fn stalls(disk: &DiskMonitor, millis: u64) -> bool {
        let sync = disk.begin();
        sleep(Duration::from_millis(millis)).await;
        let fault = disk.fault();
        sync.finish_sync();
        assert_eq!(disk.fault(), None);
        fault == Some(DiskFault::STALLED)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_does_not_raise_the_limit_for_the_next() {
        let disk = DiskMonitor::default();
        for _ in 0..3 {
            for millis in [5, 5, 5, 5, 5, 5, 2400] {
                assert!(!stalls(&disk, millis).await);
            }
            assert!(stalls(&disk, 2600).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_is_always_slow_is_not_stalled() {
        let disk = DiskMonitor::default();
        for _ in 0..3 {
            stalls(&disk, 3000).await;
        }
        for millis in [3000, 5000, 2000, 8000, 3000] {
            assert!(!stalls(&disk, millis).await, "a sync of {millis} ms");
        }
        assert!(stalls(&disk, 21_000).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_sees_a_fault_begin_and_end() {
        let disk = DiskMonitor::default();
        let read_only = DiskFault::of(&io::ErrorKind::ReadOnlyFilesystem.into());
        let writer = async {
            sleep(Duration::from_secs(60)).await;
            let _retried = disk.report(read_only);
            sleep(Duration::from_secs(1)).await;
        };
        let waiter =
            async { (disk.changed_from(None).await, disk.changed_from(Some(read_only)).await) };
        assert_eq!(tokio::join!(waiter, writer).0, (Some(read_only), None));
        assert_eq!(DiskFault::from_name(read_only.name()).to_string(), "disk is read-only");
    }
}
