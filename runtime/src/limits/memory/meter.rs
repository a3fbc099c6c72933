//! Charges one instance's memory to its task.
//!
//! Nothing is refunded before the instance ends or is rewound. wasmtime also reports failed growths for which it
//! never asked permission, so such a report cannot be matched with a charge. Growth past a declared
//! maximum, the only failure that a guest can expect, is refused here before it is charged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skep_runtime_base::{Charge, MemoryBudget, Refusal, Scope, Slot};
use wasmtime::ResourceLimiter;

use super::INSTANCE_COST;
use crate::limits::instance::{GUEST_STACK_MAX, NESTED_STACKS_MAX};

/// What one element of a table takes on the host, including its vector's spare capacity.
const TABLE_ELEMENT_SIZE: u64 = 16;
/// The core instances, linear memories and tables of one component instance, each. A Python
/// component with native extensions has some dozens.
const CORE_ITEMS_MAX: usize = 1000;

/// The charges of one instance.
pub(crate) struct MemoryMeter {
    /// Linear memories, the GC heap, tables and [`INSTANCE_COST`].
    guest: Charge,
    /// What the host keeps behind the instance's handles.
    handles: Charge,
    /// The stack and metadata, which cannot be measured.
    overhead: Charge,
    /// A stack for each memory after the first: a nested component can block on a stack of its own.
    nested_stacks: Charge,
    memories: Vec<Slot>,
    refusal: Option<Refusal>,
    /// A size, and the flag to set when the instance exceeds it.
    alarm: Option<(u64, Arc<AtomicBool>)>,
    /// Whether growth past the limit first drops the task's idle instances.
    pub(crate) reclaims: bool,
}

/// The sizes of an instance's charges before they were released.
#[derive(Clone, Copy)]
pub(crate) struct Refund([u64; 4]);

impl Refund {
    /// What counts against the task's limit.
    pub(crate) fn size(self) -> u64 {
        self.0[0] + self.0[1]
    }

    /// What counts against the node's.
    pub(crate) fn total(self) -> u64 {
        self.0.iter().sum()
    }

    pub(crate) fn with_overhead(mut self, size: u64) -> Self {
        self.0[2] = size;
        self
    }
}

impl MemoryMeter {
    pub(crate) fn new(budget: Arc<MemoryBudget>) -> Self {
        let mut guest = budget.empty_charge(Scope::Task);
        let refusal = guest.grow(INSTANCE_COST.0).err();
        let (handles, overhead) =
            (budget.empty_charge(Scope::Task), budget.empty_charge(Scope::Node));
        let nested_stacks = budget.empty_charge(Scope::Node);
        Self {
            guest,
            handles,
            overhead,
            nested_stacks,
            memories: Vec::new(),
            refusal,
            alarm: None,
            reclaims: true,
        }
    }

    /// Sets `flag` if the instance grows beyond `size`.
    pub(crate) fn flag_above(&mut self, size: u64, flag: Arc<AtomicBool>) {
        self.alarm = Some((size, flag));
    }

    /// Charges the node for the instance's stack and metadata, which concurrent requests multiply.
    pub(crate) fn charge_overhead(&mut self, size: u64) -> Result<(), Refusal> {
        self.overhead.resize(size)
    }

    /// Counts a part of its memory only against the node's limit. The error must end the instance.
    pub(crate) fn move_to_node(&mut self, size: u64) -> wasmtime::Result<()> {
        let _never_refused = self.guest.resize(self.guest.size().saturating_sub(size));
        let charged = self.overhead.grow(size);
        wasmtime::ensure!(self.note(charged), "another task has taken its memory");
        Ok(())
    }

    /// The size of its memories and tables, and [`INSTANCE_COST`].
    pub(crate) fn size(&self) -> u64 {
        self.guest.size()
    }

    /// The limit that this instance ran into.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    #[cfg(feature = "wasi-0-3")]
    pub(crate) fn forget_refusal(&mut self) {
        self.refusal = None;
    }

    /// Charges what the host already holds behind handles. The error must end the instance.
    pub(crate) fn set_handle_bytes(&mut self, size: u64) -> wasmtime::Result<()> {
        let charged = self.handles.resize(size.saturating_sub(INSTANCE_COST.0));
        wasmtime::ensure!(self.note(charged), "its handles hold {size} bytes");
        Ok(())
    }

    /// Refunds everything. The instance must not run unless it is [charged again](Self::recharge).
    pub(crate) fn release(&mut self) -> Refund {
        Refund(self.charges().map(|charge| {
            let size = charge.size();
            let _never_refused = charge.resize(0);
            size
        }))
    }

    /// After an error, the instance must be dropped.
    pub(crate) fn recharge(&mut self, Refund(sizes): Refund) -> Result<(), Refusal> {
        self.charges().into_iter().zip(sizes).try_for_each(|(charge, size)| charge.resize(size))
    }

    fn charges(&mut self) -> [&mut Charge; 4] {
        [&mut self.guest, &mut self.handles, &mut self.overhead, &mut self.nested_stacks]
    }

    fn grow(&mut self, size: u64, desired: usize, maximum: Option<usize>) -> bool {
        // A growth that also exceeds the task's limit goes on to be refused, and reported, as that.
        if maximum.is_some_and(|maximum| desired > maximum)
            && size <= self.guest.budget().own_limit().0
        {
            return false;
        }
        let mut charged = self.guest.grow(size);
        while charged.is_err() && self.reclaims && self.guest.budget().reclaim() {
            charged = self.guest.grow(size);
        }
        if let Some((_, flag)) = self.alarm.take_if(|(size, _)| self.guest.size() > *size) {
            flag.store(true, Ordering::Relaxed);
        }
        self.note(charged)
    }

    fn note(&mut self, charged: Result<(), Refusal>) -> bool {
        self.refusal = charged.err().or(self.refusal);
        charged.is_ok()
    }
}

impl ResourceLimiter for MemoryMeter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // Creating a memory looks like growing an empty one, so one that starts empty takes two slots.
        let slot = match (current == 0).then(|| self.guest.budget().acquire_memory()).transpose() {
            Ok(slot) => slot,
            Err(refusal) => return Ok(self.note(Err(refusal))),
        };
        if slot.is_some() {
            let stacks = self.memories.len().min(NESTED_STACKS_MAX - 1) as u64;
            let charged = self.nested_stacks.resize(stacks * GUEST_STACK_MAX);
            if !self.note(charged) {
                return Ok(false);
            }
        }
        let is_granted = self.grow(desired.saturating_sub(current) as u64, desired, maximum);
        self.memories.extend(slot.filter(|_| is_granted));
        Ok(is_granted)
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let size = (desired.saturating_sub(current) as u64).saturating_mul(TABLE_ELEMENT_SIZE);
        Ok(self.grow(size, desired, maximum))
    }

    fn instances(&self) -> usize {
        // Instantiation must fail if there was no room for `INSTANCE_COST`.
        if self.guest.size() == 0 { 0 } else { CORE_ITEMS_MAX }
    }

    fn tables(&self) -> usize {
        CORE_ITEMS_MAX
    }

    fn memories(&self) -> usize {
        CORE_ITEMS_MAX
    }
}

#[cfg(test)]
mod tests {
    use skep_api::Bytes;

    use super::*;

    const COST: u64 = INSTANCE_COST.0;

    #[test]
    fn stacks_count_against_the_node_but_not_against_the_task() {
        let node = skep_runtime_base::NodeMemory::with_limit(Bytes::mib(2));
        let budget = node.budget(Bytes(2 * COST), Bytes(0), || ());
        let [mut first, mut second] = [(); 2].map(|()| MemoryMeter::new(budget.clone()));
        assert_eq!(first.charge_overhead(1 << 20), Ok(()));
        assert_eq!(second.charge_overhead(1 << 20), Err(Refusal::All(Bytes::mib(2))));
        drop(first);
        assert_eq!(second.charge_overhead(1 << 20), Ok(()));
    }

    #[test]
    fn instances_share_the_limit_and_release_what_they_held() {
        let limit = Bytes((1 << 20) + 2 * COST);
        let budget = MemoryBudget::standalone(limit);
        let mut first = MemoryMeter::new(budget.clone());
        let mut second = MemoryMeter::new(budget.clone());
        assert!(first.memory_growing(0, 700 << 10, None).unwrap());
        assert!(!second.memory_growing(0, 400 << 10, None).unwrap());
        assert_eq!((first.refusal(), second.refusal()), (None, Some(Refusal::Task(limit))));
        drop(first);
        assert!(second.memory_growing(0, 1 << 20, None).unwrap());
        assert!(!second.table_growing(0, 100_000, None).unwrap());
        drop(second);
        assert_eq!(budget.used(), Bytes(0));
    }

    #[test]
    fn growth_takes_only_as_many_idle_instances_as_it_needs() {
        let budget = MemoryBudget::standalone(Bytes(4 * COST));
        let idle = Vec::from([(); 3].map(|()| MemoryMeter::new(budget.clone())));
        let idle = Arc::new(parking_lot::Mutex::new(idle));
        let reclaimable = idle.clone();
        budget.reclaim_with(move || reclaimable.lock().pop().is_some());
        let mut starting = MemoryMeter { reclaims: false, ..MemoryMeter::new(budget.clone()) };
        assert!(!starting.memory_growing(0, 2 * COST as usize, None).unwrap());
        assert_eq!(idle.lock().len(), 3);
        drop(starting);
        let mut meter = MemoryMeter::new(budget.clone());
        assert!(meter.memory_growing(0, 2 * COST as usize, None).unwrap());
        assert_eq!((idle.lock().len(), meter.refusal()), (1, None));
        assert!(!meter.memory_growing(1, 1 + 2 * COST as usize, None).unwrap());
        meter.release();
        assert_eq!(budget.used(), Bytes(0));
    }

    #[test]
    fn an_instance_that_outgrows_its_pool_sets_the_flag() {
        let mut meter = MemoryMeter::new(MemoryBudget::standalone(Bytes::mib(8)));
        let flag = Arc::<AtomicBool>::default();
        meter.flag_above(COST + 100, flag.clone());
        for (current, desired, expected) in [(0, 100, false), (100, 101, true)] {
            assert!(meter.memory_growing(current, desired, None).unwrap());
            assert_eq!(flag.load(Ordering::Relaxed), expected);
        }
    }

    #[test]
    fn an_instance_without_room_for_itself_is_not_created() {
        let meter = MemoryMeter::new(MemoryBudget::standalone(Bytes(COST - 1)));
        assert_eq!((meter.instances(), meter.refusal()), (0, Some(Refusal::Task(Bytes(COST - 1)))));
    }

    #[test]
    fn a_failed_growth_neither_costs_nor_refunds() {
        let budget = MemoryBudget::standalone(Bytes::mib(8));
        let mut meter = MemoryMeter::new(budget.clone());
        assert!(meter.memory_growing(0, 1 << 20, None).unwrap());
        meter.table_grow_failed(wasmtime::format_err!("overflow")).unwrap();
        meter.memory_grow_failed(wasmtime::format_err!("overflow")).unwrap();
        assert!(!meter.memory_growing(1 << 20, 2 << 20, Some(1 << 20)).unwrap());
        assert!(!meter.table_growing(1, 3, Some(2)).unwrap());
        assert_eq!(meter.refusal(), None);
        assert!(!meter.table_growing(0, usize::MAX / 16 + 1, None).unwrap(), "its size wraps to 0");
        assert_eq!(budget.used(), Bytes(COST + (1 << 20)));
    }

    #[test]
    fn each_further_memory_costs_the_node_a_stack() {
        let node = skep_runtime_base::NodeMemory::with_limit(Bytes(COST + 2 * GUEST_STACK_MAX + 3));
        let mut meter = MemoryMeter::new(node.budget(Bytes::mib(1), Bytes(0), || ()));
        let created = (0..9).take_while(|_| meter.memory_growing(0, 1, None).unwrap());
        assert_eq!(created.count(), 3);
    }
}
