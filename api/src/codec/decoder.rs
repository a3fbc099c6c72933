//! Decodes a node's stream of assignments into typed items.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use super::items::certificate_shard;
use crate::{
    AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Error, Id, Item, ItemKey,
    ItemUpdate, Task,
};

/// Decodes the assignments of one node, each item once.
///
/// It needs state because an encoded key does not say which item it removes, and because only the
/// node's tasks tell a grant extension from a config. If an item does not decode, its previous
/// version stays in force and [`Self::error`] reports the failure.
#[derive(Debug, Default)]
pub struct ItemDecoder {
    tasks: BTreeSet<Id<Task>>,
    /// The configs and the extensions. Users' secrets are not retained.
    retained: BTreeMap<AssignmentKey, Retained>,
    errors: BTreeMap<AssignmentKey, Error>,
}

#[derive(Debug)]
struct Retained {
    encoded: AssignmentItem,
    /// The last version that decoded.
    item: Option<Item>,
}

impl ItemDecoder {
    /// Decodes the next message.
    pub fn read(&mut self, message: Assignments) -> ItemUpdate {
        let Assignments { kind, set, remove } = message;
        let mut replaced = match kind {
            AssignmentsKind::Complete => std::mem::take(self).retained,
            AssignmentsKind::Incremental => BTreeMap::new(),
        };
        let early = self.add_tasks(&set);
        let items = early.into_iter().chain(set);
        let set = items.filter_map(|encoded| self.insert(encoded, &mut replaced)).collect();
        let remove = remove.into_iter().filter_map(|key| self.remove(key)).collect();
        ItemUpdate { kind, set, remove }
    }

    /// Why the newest version of an item did not decode, if it did not.
    pub fn error(&self, key: ItemKey) -> Option<&Error> {
        self.errors.get(&key.encode())
    }

    /// The errors of all items whose newest version did not decode.
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.errors.values()
    }

    /// The configs and extensions with keys in this range, as they were received. A cache stores
    /// this form, which keeps the fields that only a later release knows.
    pub fn encoded(
        &self,
        keys: impl RangeBounds<AssignmentKey>,
    ) -> impl Iterator<Item = &AssignmentItem> {
        self.retained.range(keys).map(|(_, retained)| &retained.encoded)
    }

    /// Returns the grant extensions that arrived before these tasks, and so were read as configs.
    fn add_tasks(&mut self, items: &[AssignmentItem]) -> Vec<AssignmentItem> {
        let mut early = Vec::new();
        for item in items {
            if let AssignmentItem::Task(task) = item
                && self.tasks.insert(task.task)
                && let Some(retained) = self.retained.remove(&ItemKey::Grant(task.task).encode())
            {
                early.push(retained.encoded);
            }
        }
        early
    }

    /// `replaced` has the items from before a complete message.
    fn insert(
        &mut self,
        encoded: AssignmentItem,
        replaced: &mut BTreeMap<AssignmentKey, Retained>,
    ) -> Option<Item> {
        let key = encoded.key();
        let is_retained = match key {
            AssignmentKey::Config(_) => true,
            AssignmentKey::Secret(id) => certificate_shard(id).is_some(),
            _ => false,
        };
        if !is_retained {
            // Only extensions can fail to decode.
            return Item::decode(encoded, &self.tasks).ok();
        }
        let previous = self.retained.remove(&key).or_else(|| replaced.remove(&key));
        let item = match Item::decode(encoded.clone(), &self.tasks) {
            Ok(item) => {
                self.errors.remove(&key);
                Some(item)
            }
            Err(error) => {
                self.errors.insert(key, error);
                previous.and_then(|previous| previous.item)
            }
        };
        self.retained.insert(key, Retained { encoded, item: item.clone() });
        item
    }

    fn remove(&mut self, key: AssignmentKey) -> Option<ItemKey> {
        if let AssignmentKey::Task(task) = key {
            self.tasks.remove(&task);
        }
        self.errors.remove(&key);
        match self.retained.remove(&key) {
            Some(retained) => retained.item.as_ref().map(Item::key),
            None => Some(ItemKey::from_plain(key)),
        }
    }
}
