//! Sets of items that share their structure between nodes and between versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_api::{AssignmentItem, AssignmentKey, CollectMap, Id, Network, Node, Service};

use crate::report::assign::is_equivalent;
use crate::state::{Counts, Map};

/// One version of an item.
pub struct AssignedItem<C> {
    /// The item.
    pub item: AssignmentItem,
    /// Present if many nodes may receive the item.
    pub cache: Option<C>,
}

/// An item that a node must add, replace or remove.
pub struct ItemChange<'a, C> {
    /// Its key.
    pub key: AssignmentKey,
    /// The version that the node has.
    pub old: Option<&'a AssignedItem<C>>,
    /// The version that it must have.
    pub new: Option<&'a AssignedItem<C>>,
}

/// A snapshot of a node's assignments.
pub struct AssignmentSet<C> {
    pub(super) node: Id<Node>,
    pub(super) parts: BTreeMap<Part, Items<C>>,
}

/// Of two parts with the same key, the later one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Own,
    Network(Id<Network>),
    Ports,
    Services,
    Swarm,
    Removed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Private,
    Shared,
}

pub(super) type Items<C> = Map<AssignmentKey, Arc<AssignedItem<C>>>;

impl<C> AssignmentSet<C> {
    /// The changes for a node that has `old`, or nothing yet.
    pub fn changes_since<'a>(&'a self, old: Option<&'a Self>) -> Vec<ItemChange<'a, C>> {
        let (none, mut keys) = (Items::default(), Vec::new());
        let sets = [old, Some(self)];
        let parts: BTreeSet<_> = sets.iter().flatten().flat_map(|set| set.parts.keys()).collect();
        for part in parts {
            let [old, new] = sets.map(|set| set.and_then(|s| s.parts.get(part)).unwrap_or(&none));
            let changed = new.changed_since(old).into_iter().flatten().flatten();
            keys.extend(changed.map(|assigned| assigned.item.key()));
        }
        keys.sort();
        keys.dedup();
        keys.retain(|key| *key != AssignmentKey::Peer(self.node));
        let changes = keys.into_iter().filter_map(|key| {
            let [old, new] = sets.map(|set| set?.get(key));
            // A node keeps the base of a delta only if it received the item as a shared one.
            let is_same = old.zip(new).is_some_and(|(old, new)| {
                old.cache.is_some() >= new.cache.is_some() && is_equivalent(&old.item, &new.item)
            });
            (!is_same).then_some(ItemChange { key, old, new })
        });
        changes.collect()
    }

    fn get(&self, key: AssignmentKey) -> Option<&AssignedItem<C>> {
        self.parts.values().rev().find_map(|items| items.get(&key)).map(Arc::as_ref)
    }
}

/// The items of all services. An item stays while any service contributes it.
#[derive(Default)]
pub(super) struct Union<C> {
    pub(super) items: Items<C>,
    keys: BTreeMap<Id<Service>, Vec<AssignmentKey>>,
    contributors: Counts<AssignmentKey>,
}

impl<C: Default> Union<C> {
    /// Replaces the contribution of `service`. Returns whether the union changed.
    pub(super) fn replace(&mut self, service: Id<Service>, items: Vec<AssignmentItem>) -> bool {
        let before = match items.is_empty() {
            true => self.keys.remove(&service),
            false => self.keys.insert(service, items.iter().map(AssignmentItem::key).collect()),
        };
        let mut changed = false;
        for item in items {
            self.contributors.add(item.key());
            changed |= put(&mut self.items, item, Sharing::Shared);
        }
        for key in before.unwrap_or_default() {
            self.contributors.take(&key);
            changed |= self.contributors.get(&key) == 0 && self.items.remove(&key).is_some();
        }
        changed
    }
}

/// Makes `items` hold `new`, and keeps the unchanged ones. Returns whether anything changed.
pub(super) fn replace<C: Default>(
    items: &mut Items<C>,
    new: Vec<AssignmentItem>,
    sharing: Sharing,
) -> bool {
    let new = new.into_iter().map(|item| (item.key(), item)).collect_map();
    let keys = items.iter().map(|(key, _)| *key);
    let gone: Vec<_> = keys.filter(|key| !new.contains_key(key)).collect();
    for key in &gone {
        items.remove(key);
    }
    new.into_values().fold(!gone.is_empty(), |changed, item| changed | put(items, item, sharing))
}

fn put<C: Default>(items: &mut Items<C>, item: AssignmentItem, sharing: Sharing) -> bool {
    let key = item.key();
    let is_new = !items.get(&key).is_some_and(|known| is_equivalent(&known.item, &item));
    if is_new {
        let cache = (sharing == Sharing::Shared).then(C::default);
        items.insert(key, Arc::new(AssignedItem { item, cache }));
    }
    is_new
}
