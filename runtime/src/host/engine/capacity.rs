//! How many instances and tasks fit within the kernel's limits on this process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use rustix::process::Resource;
use skep_api::Bytes;
use skep_runtime_base::SlotPool;

use super::{POOL_INSTANCES_MAX, POOL_MEMORIES_MAX};
use crate::code::target::OWN;
use crate::limits::instance::STACK_SIZE;
use crate::limits::memory::INSTANCE_COST;
use crate::limits::process::{IS_32_BIT, address_space, address_third, has_address_limit, rlimit};

/// Mappings of an instance: its stack with a guard, and its memory, which is part image and part
/// zeroes, with a guard on either side.
const TASK_MAPPINGS: u64 = 7;
/// Mappings of everything else: the binary, compiled code, threads, and above all the pool's stacks.
const OTHER_MAPPINGS: u64 = 1000 + 5 * POOL_INSTANCES_MAX as u64;

static HAS_SMALL_POOL: AtomicBool = AtomicBool::new(false);

/// One slot for each linear memory and GC heap. It stands for address space and mappings, which even
/// an empty memory takes. Four are enough for an instance of any common toolchain.
pub(crate) static MEMORY_SLOTS: LazyLock<Arc<SlotPool>> = LazyLock::new(|| {
    let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok();
    let mappings = mappings.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    SlotPool::new(usize::try_from(memories_max(mappings)).unwrap_or(usize::MAX), 4)
});

/// The machine's limits on one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessLimits {
    /// Memory mappings: `vm.max_map_count`.
    pub mappings: u64,
    /// Open files.
    pub files: u64,
    /// The memory of all tasks together.
    pub memory: Bytes,
}

impl ProcessLimits {
    /// How many tasks fit if each is a command. HTTP tasks need far less.
    pub fn tasks_max(&self) -> u64 {
        // Each task has its log open. The rest is for connections to published ports and other
        // uses.
        let by_files = self.files / 4 * 3;
        let by_memory = self.memory.0 / INSTANCE_COST.0;
        memories_max(self.mappings).min(by_files).min(by_memory)
    }

    /// The memory that `RLIMIT_AS` and `RLIMIT_DATA` leave for all tasks together.
    pub fn memory_within_rlimits() -> Bytes {
        let by_data = rlimit(Resource::Data).map(|limit| limit / 2);
        // Of 32 bits, reservations take half, and the node and moving memories need the rest.
        let by_width = IS_32_BIT.then(|| address_space() / 4);
        Bytes([address_third(), by_data, by_width].into_iter().flatten().min().unwrap_or(u64::MAX))
    }
}

/// Whether the pool may be created. It reserves all its memories and stacks at once, which would use
/// up an rlimit or a 32-bit address space.
pub(super) fn has_room_for_pool() -> bool {
    !IS_32_BIT && !has_address_limit() && rlimit(Resource::Data).is_none()
}

/// Makes later engines use a smaller pool, which starts faster. For a process with few tasks.
pub(crate) fn use_small_pool() {
    HAS_SMALL_POOL.store(true, Ordering::Relaxed);
}

/// By how much the pool and the request slots shrink to fit the address space.
pub(super) fn pool_divisor() -> u32 {
    let least = if HAS_SMALL_POOL.load(Ordering::Relaxed) { 4 } else { 1 };
    if has_room_for_pool() {
        divisor(address_space(), OWN.memory_reservation()).max(least)
    } else {
        least
    }
}

/// The pool takes at most half of the address space, which has 39 bits on many ARM boards.
fn divisor(space: u64, reservation: u64) -> u32 {
    /// Leaves at least one slot of each kind.
    const DIVISOR_MAX: u64 = 50;
    (u64::from(POOL_MEMORIES_MAX) * reservation).div_ceil(space / 2).clamp(1, DIVISOR_MAX) as u32
}

/// How many linear memories can exist at once, each with a stack.
fn memories_max(mappings: u64) -> u64 {
    let by_mappings = mappings.saturating_sub(OTHER_MAPPINGS) / TASK_MAPPINGS;
    let size = OWN.memory_reservation() + 2 * OWN.memory_guard() + STACK_SIZE;
    let pooled = if has_room_for_pool() { (POOL_MEMORIES_MAX / pool_divisor()).into() } else { 0 };
    let space =
        address_third().unwrap_or_else(|| address_space() / 8 * if IS_32_BIT { 4 } else { 7 });
    // A whole stack counts as data, touched or not.
    let by_data = rlimit(Resource::Data).map_or(u64::MAX, |limit| limit / 4 / STACK_SIZE);
    by_mappings.min((space / size).saturating_sub(pooled)).min(by_data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_shrinks_to_fit_a_39_bit_address_space() {
        assert_eq!(divisor(1 << 47, 4 << 30), 1);
        assert_eq!(divisor(1 << 48, 256 << 20), 1);
        assert_eq!(divisor(1 << 39, 256 << 20), 3);
    }

    #[test]
    fn the_scarcest_resource_limits_the_number_of_tasks() {
        let all = ProcessLimits { mappings: 262_144, files: 524_288, memory: Bytes(32 << 30) };
        // Some machines have a small address space.
        assert!((1000..35_000).contains(&all.tasks_max()), "{}", all.tasks_max());
        assert_eq!(ProcessLimits { mappings: 14_250, ..all }.tasks_max(), 1000);
        assert_eq!(ProcessLimits { files: 1024, ..all }.tasks_max(), 768);
        assert_eq!(ProcessLimits { memory: Bytes::mib(16), ..all }.tasks_max(), 128);
        assert_eq!(ProcessLimits { mappings: 0, ..all }.tasks_max(), 0);
    }
}
