//! Memory accounting, for each task and for the node.
//!
//! A task's limit covers the linear memories, GC heaps and tables of its instances, and what the host
//! keeps for them. Growth past the limit is refused, as `malloc` may be, so a guest can recover.
//!
//! When the node's memory runs out, the task furthest above its reservation loses: its growth is
//! refused, or it is evicted if another task is the one growing.

mod ledger;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use skep_api::Bytes;

pub use self::ledger::Scope;
use self::ledger::{AccountId, Ledger};
use crate::{Slot, SlotPool, SlotShare};

/// Stops a task at once.
type Evict = Box<dyn FnOnce() + Send>;
/// Gives up one idle instance of a task. Returns whether there was one.
type Reclaim = Box<dyn Fn() -> bool + Send + Sync>;

/// The memory of all tasks together.
pub struct NodeMemory {
    limit: Bytes,
    ledger: Mutex<Ledger<Evict>>,
    /// One slot for each linear memory that the process can map.
    memories: Arc<SlotPool>,
}

/// The memory of one task.
pub struct MemoryBudget {
    node: Arc<NodeMemory>,
    account: AccountId,
    limit: Bytes,
    memories: Arc<SlotShare>,
    reclaim: OnceLock<Reclaim>,
    /// Set for a child: the budget of its task.
    parent: Option<Arc<Self>>,
}

/// Memory that is charged to a task until this is dropped.
pub struct Charge {
    budget: Arc<MemoryBudget>,
    scope: Scope,
    size: u64,
}

/// The limit that an allocation would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The task's own.
    Task(Bytes),
    /// That of all tasks together.
    All(Bytes),
    /// The task's share of the node's address space and mappings, which hold this many memories.
    Memories(usize),
}

impl NodeMemory {
    pub fn new(limit: Bytes, memories: Arc<SlotPool>) -> Arc<Self> {
        Arc::new(Self { limit, ledger: Mutex::new(Ledger::new(limit.0)), memories })
    }

    /// A node that can map any number of memories.
    pub fn with_limit(limit: Bytes) -> Arc<Self> {
        Self::new(limit, SlotPool::new(usize::MAX, 0))
    }

    /// The budget of a new task. `evict` must stop the task without waiting.
    pub fn budget(
        self: &Arc<Self>,
        limit: Bytes,
        reserved: Bytes,
        evict: impl FnOnce() + Send + 'static,
    ) -> Arc<MemoryBudget> {
        let account = self.ledger.lock().open(limit.0, reserved.0, Box::new(evict));
        Arc::new(MemoryBudget {
            node: self.clone(),
            account,
            limit,
            memories: self.memories.share(),
            reclaim: OnceLock::new(),
            parent: None,
        })
    }

    /// The memory that tasks hold, and may hold.
    pub fn usage(&self) -> (Bytes, Bytes) {
        (Bytes(self.ledger.lock().used()), self.limit)
    }
}

impl MemoryBudget {
    /// The budget of a task that has a node to itself.
    pub fn standalone(limit: Bytes) -> Arc<Self> {
        NodeMemory::with_limit(Bytes(u64::MAX)).budget(limit, Bytes(0), || ())
    }

    /// The budget of a new child of this task. `evict` must stop the child without waiting.
    pub fn child(
        self: &Arc<Self>,
        is_check: bool,
        evict: impl FnOnce() + Send + 'static,
    ) -> Arc<Self> {
        let task = self.parent.as_ref().unwrap_or(self);
        Arc::new(Self {
            node: task.node.clone(),
            account: task.node.ledger.lock().open_child(self.account, is_check, Box::new(evict)),
            limit: task.limit,
            memories: task.memories.clone(),
            reclaim: OnceLock::new(),
            parent: Some(task.clone()),
        })
    }

    /// Charges memory against the task's limit and the node's.
    pub fn charge(self: &Arc<Self>, size: u64) -> Result<Charge, Refusal> {
        let mut charge = self.empty_charge(Scope::Task);
        charge.resize(size).map(|()| charge)
    }

    /// Charges memory that has a per-task bound of its own, such as a tmpfs. It counts against
    /// the node's limit and the task's reservation, but not against the task's limit.
    pub fn charge_node(self: &Arc<Self>, size: u64) -> Result<Charge, Refusal> {
        let mut charge = self.empty_charge(Scope::Node);
        charge.resize(size).map(|()| charge)
    }

    /// The same for memory that the task can do without. It leaves an eighth of the node's free.
    pub fn charge_spare(self: &Arc<Self>, size: u64) -> Option<Charge> {
        let (used, limit) = self.node.usage();
        (used.0.saturating_add(size) <= limit.0 - limit.0 / 8)
            .then(|| self.charge_node(size).ok())?
    }

    /// Lets any other task evict what this one still holds after its end.
    pub fn end_reservation(&self) {
        self.node.ledger.lock().end_reservation(self.account);
    }

    /// Has `reclaim` called, for as long as it frees something, before an instance's growth is
    /// refused. It runs on the guest's stack.
    pub fn reclaim_with(&self, reclaim: impl Fn() -> bool + Send + Sync + 'static) {
        self.reclaim.get_or_init(|| Box::new(reclaim));
    }

    /// Returns whether that freed something.
    pub fn reclaim(&self) -> bool {
        self.reclaim.get().is_some_and(|reclaim| reclaim())
    }

    pub fn empty_charge(self: &Arc<Self>, scope: Scope) -> Charge {
        Charge { budget: self.clone(), scope, size: 0 }
    }

    /// A slot for one more linear memory.
    pub fn acquire_memory(&self) -> Result<Slot, Refusal> {
        self.memories.try_acquire().ok_or_else(|| Refusal::Memories(self.node.memories.usage().1))
    }

    /// The task's limit, even if the node's is lower.
    pub fn own_limit(&self) -> Bytes {
        self.limit
    }

    /// How much the task may hold, if other tasks leave that much free.
    pub fn limit(&self) -> Bytes {
        self.limit.min(self.node.limit)
    }

    /// How much of its limit the task uses.
    pub fn used(&self) -> Bytes {
        Bytes(self.node.ledger.lock().used_by(self.account))
    }

    /// The same, with what its children use.
    pub fn used_with_children(&self) -> Bytes {
        Bytes(self.node.ledger.lock().family(self.account).limited)
    }

    /// How much more the task can take without evicting a task, and the limit that it would then reach.
    pub fn free(&self) -> (u64, Refusal) {
        let (of_task, of_node) = self.node.ledger.lock().free(self.account);
        match of_node {
            of_node if of_node < of_task => (of_node, Refusal::All(self.node.limit)),
            _ => (of_task, Refusal::Task(self.limit)),
        }
    }

    /// The limit for which the task was evicted, if it was.
    pub fn eviction(&self) -> Option<Refusal> {
        let is_evicted = self.node.ledger.lock().is_evicted(self.account);
        is_evicted.then_some(Refusal::All(self.node.limit))
    }
}

impl Drop for MemoryBudget {
    fn drop(&mut self) {
        let evict = self.node.ledger.lock().close(self.account);
        // Outside the lock: the callback owns parts of the task.
        drop(evict);
    }
}

impl Charge {
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    pub fn grow(&mut self, size: u64) -> Result<(), Refusal> {
        self.resize(self.size.saturating_add(size))
    }

    /// Changes the size. Shrinking always succeeds.
    pub fn resize(&mut self, size: u64) -> Result<(), Refusal> {
        let MemoryBudget { node, account, .. } = &*self.budget;
        if size > self.size {
            let victims = node.ledger.lock().take(*account, self.scope, size - self.size)?;
            victims.into_iter().for_each(|evict| evict());
        } else if size < self.size {
            node.ledger.lock().release(*account, self.scope, self.size - size);
        }
        self.size = size;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let _never_refused = self.resize(0);
    }
}
