//! Decides which task gets memory and which is evicted.
//!
//! | a task grows, and | decision |
//! |---|---|
//! | would exceed its own limit | refuse |
//! | has children whose memory it needs | evict them, largest first, and go on |
//! | the node has room | grant |
//! | tasks that are further above their reservations hold enough | evict them, furthest first; grant |
//! | otherwise | refuse |
//!
//! A child's account lies below its task's. It grows only into what is free or reserved for its task,
//! and it is evicted before that task. At the task's limit, it also gives way to a health check, whose
//! failure would end the task.
//!
//! An evicted task's memory counts as free at once, so no allocation has to wait. That task cannot
//! grow any more, and its instances are dropped before any other guest is scheduled.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use skep_api::{Bytes, OrderBy};

use super::Refusal;

pub(super) type AccountId = u64;

/// The limits that a charge counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The task's and the node's.
    Task,
    /// Only the node's.
    Node,
}

/// The accounts of all tasks. `T` is returned when its task is evicted.
pub(super) struct Ledger<T> {
    limit: u64,
    /// The total of all accounts that are not evicted.
    used: u64,
    accounts: BTreeMap<AccountId, Account<T>>,
    next_id: AccountId,
}

struct Account<T> {
    limit: u64,
    reserved: u64,
    total: u64,
    /// The part of `total` that counts against `limit`.
    limited: u64,
    /// `None` once evicted.
    task: Option<T>,
    /// For a child, its task.
    parent: Option<AccountId>,
    /// Set for the children of a health check.
    is_check: bool,
    /// What its children hold that are not evicted.
    of_children: Usage,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    total: u64,
    pub(super) limited: u64,
}

impl<T> Ledger<T> {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, used: 0, accounts: BTreeMap::new(), next_id: 0 }
    }

    pub(super) fn open(&mut self, limit: u64, reserved: u64, task: T) -> AccountId {
        self.next_id += 1;
        let (task, parent, of_children) = (Some(task), None, Usage::default());
        let (total, limited, is_check) = (0, 0, false);
        let account =
            Account { limit, reserved, total, limited, task, parent, is_check, of_children };
        self.accounts.insert(self.next_id, account);
        self.next_id
    }

    /// `starter` is a task or one of its children. The task's account must stay open as long.
    pub(super) fn open_child(&mut self, starter: AccountId, is_check: bool, child: T) -> AccountId {
        let Account { limit, reserved, parent, is_check: of_check, .. } = self.accounts[&starter];
        let id = self.open(limit, reserved, child);
        let account = self.account(id);
        (account.parent, account.is_check) = (parent.or(Some(starter)), is_check || of_check);
        id
    }

    /// Removes an account whose charges have all been released.
    pub(super) fn close(&mut self, id: AccountId) -> Option<T> {
        self.accounts.remove(&id)?.task
    }

    /// Charges `size` bytes, and returns the tasks that must be stopped for it.
    pub(super) fn take(
        &mut self,
        id: AccountId,
        scope: Scope,
        size: u64,
    ) -> Result<Vec<T>, Refusal> {
        let (node_full, free) = (Refusal::All(Bytes(self.limit)), self.limit - self.used);
        let Account { limit, reserved, total, limited: own, parent, ref task, .. } =
            self.accounts[&id];
        let (family, limited) = (self.family(id), if scope == Scope::Task { size } else { 0 });
        let held = if parent.is_some() { family } else { Usage { total, limited: own } };
        let spare = || {
            let children = self.accounts.values().filter(|it| self.gives_way(it, id));
            if parent.is_some() { children.map(|it| it.limited).sum::<u64>() } else { 0 }
        };
        if limited > limit - held.limited && limited > limit - held.limited + spare() {
            return Err(Refusal::Task(Bytes(limit)));
        }
        let excess = held.total.saturating_add(size).saturating_sub(reserved);
        if task.is_none() || (parent.is_some() && size > free && excess > 0) {
            return Err(node_full);
        }
        let mut needed = Usage {
            total: size.saturating_sub(free),
            limited: limited.saturating_sub(limit - family.limited),
        };
        let children = self.choose_children(id, &mut needed, excess);
        let mut victims = match needed.total {
            0 => Vec::new(),
            needed => self.evict(needed, excess).ok_or(node_full)?,
        };
        for child in children {
            let Account { total, limited, .. } = self.accounts[&child];
            self.count(child, u64::saturating_sub, Usage { total, limited });
            victims.extend(self.account(child).task.take());
        }
        self.count(id, u64::saturating_add, Usage { total: size, limited });
        let account = self.account(id);
        account.total += size;
        account.limited += limited;
        Ok(victims)
    }

    pub(super) fn release(&mut self, id: AccountId, scope: Scope, size: u64) {
        let limited = if scope == Scope::Task { size } else { 0 };
        let account = self.account(id);
        account.total -= size;
        account.limited -= limited;
        if account.task.is_some() {
            self.count(id, u64::saturating_sub, Usage { total: size, limited });
        }
    }

    /// Changes the sums that include an account.
    fn count(&mut self, id: AccountId, change: fn(u64, u64) -> u64, by: Usage) {
        self.used = change(self.used, by.total);
        if let Some(parent) = self.accounts[&id].parent {
            let Usage { total, limited } = &mut self.account(parent).of_children;
            (*total, *limited) = (change(*total, by.total), change(*limited, by.limited));
        }
    }

    /// What a task and its children hold, by the account of any of them.
    pub(super) fn family(&self, id: AccountId) -> Usage {
        let account = &self.accounts[&id];
        let Account { total, limited, of_children, .. } =
            *account.parent.map_or(account, |parent| &self.accounts[&parent]);
        Usage { total: total + of_children.total, limited: limited + of_children.limited }
    }

    /// How much more an account can take of its limit and of the node's, if only its children give way.
    pub(super) fn free(&self, id: AccountId) -> (u64, u64) {
        let Account { limit, of_children, .. } = self.accounts[&id];
        let of_task = limit - self.family(id).limited + of_children.limited;
        (of_task, self.limit - self.used + of_children.total)
    }

    /// Whether `child` is evicted when the account `id` reaches their task's limit.
    fn gives_way(&self, child: &Account<T>, id: AccountId) -> bool {
        let Account { parent, is_check, .. } = self.accounts[&id];
        child.task.is_some()
            && (child.parent == Some(id) || (is_check && !child.is_check && child.parent == parent))
    }

    /// The children whose eviction reduces `needed`: those that give way to `id`, and for the node's
    /// limit those of tasks that are more than `excess` above their reservations.
    fn choose_children(&self, id: AccountId, needed: &mut Usage, excess: u64) -> Vec<AccountId> {
        if needed.total == 0 && needed.limited == 0 {
            return Vec::new();
        }
        let running =
            self.accounts.iter().filter(|(_, it)| it.task.is_some() && it.parent.is_some());
        let mut children = Vec::from_iter(running);
        children.order_by_key(|(_, child)| Reverse(child.total));
        children.retain(|(child_id, child)| {
            let is_own = self.gives_way(child, id);
            let is_above = self.family(**child_id).total.saturating_sub(child.reserved) > excess;
            let is_chosen =
                (is_own && needed.limited > 0) || (needed.total > 0 && (is_own || is_above));
            if is_chosen {
                needed.total = needed.total.saturating_sub(child.total);
                needed.limited =
                    needed.limited.saturating_sub(if is_own { child.limited } else { 0 });
            }
            is_chosen
        });
        children.into_iter().map(|(id, _)| *id).collect()
    }

    pub(super) fn end_reservation(&mut self, id: AccountId) {
        self.account(id).reserved = 0;
    }

    pub(super) fn used(&self) -> u64 {
        self.used
    }

    pub(super) fn used_by(&self, id: AccountId) -> u64 {
        self.accounts[&id].limited
    }

    pub(super) fn is_evicted(&self, id: AccountId) -> bool {
        self.accounts[&id].task.is_none()
    }

    /// Frees `needed` bytes from tasks that are more than `excess` above their reservations. Evicts
    /// none of them if they do not hold as much.
    fn evict(&mut self, needed: u64, excess: u64) -> Option<Vec<T>> {
        let above = |account: &Account<T>| account.total.saturating_sub(account.reserved);
        let running =
            self.accounts.values_mut().filter(|it| it.task.is_some() && it.parent.is_none());
        let mut candidates: Vec<_> = running.filter(|account| above(account) > excess).collect();
        candidates.order_by_key(|account| Reverse(above(account)));
        let mut freed = 0;
        let last = candidates.iter().position(|account| {
            freed += account.total;
            freed >= needed
        })?;
        self.used -= freed;
        Some(candidates[..=last].iter_mut().filter_map(|account| account.task.take()).collect())
    }

    fn account(&mut self, id: AccountId) -> &mut Account<T> {
        self.accounts.get_mut(&id).expect("an account outlives its charges")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FULL: Refusal = Refusal::All(Bytes(100));

    /// On a node of 100 with these `(reserved, used)` tasks, the first one grows by `size`.
    fn grow(tasks: &[(u64, u64)], size: u64) -> Result<Vec<usize>, Refusal> {
        let mut ledger = Ledger::new(100);
        for (index, (reserved, used)) in tasks.iter().enumerate() {
            let id = ledger.open(1000, *reserved, index);
            assert_eq!(ledger.take(id, Scope::Task, *used), Ok(vec![]));
        }
        ledger.take(1, Scope::Task, size)
    }

    #[test]
    fn the_task_furthest_above_its_reservation_loses() {
        assert_eq!(grow(&[(0, 10), (0, 80)], 10), Ok(vec![]));
        assert_eq!(grow(&[(0, 10), (0, 80)], 11), Ok(vec![1]));
        assert_eq!(grow(&[(0, 80), (0, 10)], 11), Err(FULL));
        assert_eq!(grow(&[(0, 0), (0, 50)], 60), Err(FULL), "the growth itself counts");
        assert_eq!(grow(&[(0, 10), (80, 80)], 11), Err(FULL));
        assert_eq!(grow(&[(20, 0), (60, 70), (0, 30)], 20), Ok(vec![2]));
        assert_eq!(grow(&[(70, 0), (0, 25), (0, 40), (0, 35)], 70), Ok(vec![2, 3]));
        assert_eq!(grow(&[(900, 0), (0, 50)], 200), Err(FULL), "no eviction in vain");
        assert_eq!(grow(&[(0, 1)], u64::MAX), Err(Refusal::Task(Bytes(1000))));
    }

    #[test]
    fn a_child_uses_only_what_its_task_leaves_and_is_evicted_first() {
        let mut ledger = Ledger::new(100);
        let (server, other) = (ledger.open(60, 0, "server"), ledger.open(100, 50, "other"));
        let [small, large, late] =
            ["small", "large", "late"].map(|it| ledger.open_child(server, false, it));
        for (id, size, expected) in [
            (server, 20, Ok(vec![])),
            (small, 10, Ok(vec![])),
            (large, 31, Err(Refusal::Task(Bytes(60)))),
            (large, 30, Ok(vec![])),
            (server, 41, Err(Refusal::Task(Bytes(60)))),
            (server, 1, Ok(vec!["large"])),
            (large, 1, Err(FULL)),
            (late, 25, Ok(vec![])),
            (other, 44, Ok(vec![])),
            (small, 1, Err(FULL)),
            (other, 1, Ok(vec!["late"])),
        ] {
            assert_eq!(ledger.take(id, Scope::Task, size), expected, "{id} takes {size}");
        }
        ledger.release(large, Scope::Task, 30);
        assert_eq!((ledger.used(), ledger.family(server).limited), (76, 31));
        assert_eq!([ledger.free(server), ledger.free(small)], [(39, 34), (29, 24)]);
    }

    #[test]
    fn a_health_check_takes_the_memory_of_other_children_and_not_the_servers() {
        let mut ledger = Ledger::new(100);
        let server = ledger.open(60, 0, "server");
        let [greedy, late] = ["greedy", "late"].map(|it| ledger.open_child(server, false, it));
        let check = ledger.open_child(server, true, "check");
        let program = ledger.open_child(check, false, "program");
        for (id, size, expected) in [
            (server, 20, Ok(vec![])),
            (greedy, 39, Ok(vec![])),
            (check, 1, Ok(vec![])),
            (program, 40, Err(Refusal::Task(Bytes(60)))),
            (program, 39, Ok(vec!["greedy"])),
            (late, 1, Err(Refusal::Task(Bytes(60)))),
            (check, 1, Err(Refusal::Task(Bytes(60)))),
            (server, 1, Ok(vec!["program"])),
        ] {
            assert_eq!(ledger.take(id, Scope::Task, size), expected, "{id} takes {size}");
        }
    }

    proptest! {
        #[test]
        fn reservations_hold_and_the_node_stays_within_its_limit(
            steps in prop::collection::vec((0..4_usize, 0..70_u64), 0..60),
        ) {
            let reserved = [0, 10, 30, 60];
            let mut ledger = Ledger::new(100);
            let ids = [0, 1, 2, 3].map(|task| ledger.open(0, reserved[task], task));
            let mut held = [0; 4];
            for (task, size) in steps {
                if size <= held[task] {
                    ledger.release(ids[task], Scope::Node, held[task] - size);
                    held[task] = size;
                } else if let Ok(victims) = ledger.take(ids[task], Scope::Node, size - held[task]) {
                    prop_assert!(victims.into_iter().all(|victim| held[victim] > reserved[victim]));
                    held[task] = size;
                } else {
                    prop_assert!(size > reserved[task] || ledger.is_evicted(ids[task]));
                }
                let running = (0..4).filter(|task| !ledger.is_evicted(ids[*task]));
                prop_assert_eq!(ledger.used(), running.map(|task| held[task]).sum::<u64>());
                prop_assert!(ledger.used() <= 100);
            }
        }
    }
}
