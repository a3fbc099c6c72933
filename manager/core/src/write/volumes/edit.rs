//! Edits the records of volumes.

use std::collections::BTreeMap;

use skep_api::{Id, Node, map_of};

use crate::query::volumes::{SlotState, is_running, last_run, ran_at, slot_of, slot_state};
use crate::state::{Change, CopyCause, EarlierCopy, View, Volume};

/// The copies that are gone, and that a record still names so that their backups lead to it.
const REMOVED_COPIES_MAX: usize = 32;

/// The volumes of each name that was touched.
pub(crate) struct Edit<'a> {
    pub(super) view: &'a View,
    names: BTreeMap<String, Vec<Volume>>,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(view: &'a View) -> Self {
        Self { view, names: BTreeMap::new() }
    }

    pub(super) fn named(&mut self, name: &str) -> &mut Vec<Volume> {
        let view = self.view;
        let load = || view.volumes_named(name).into_iter().map(|it| it.into_owned()).collect();
        self.names.entry(name.to_owned()).or_insert_with(load)
    }

    /// Takes out the record whose current copy is or was on `node`.
    pub(super) fn take(&mut self, name: &str, node: Id<Node>) -> Option<Volume> {
        self.named(name).extract_if(.., |it| it.node == node).next()
    }

    /// The same, for a copy that exists.
    pub(super) fn take_or_new(&mut self, name: &str, node: Id<Node>) -> Volume {
        let volume = self.take(name, node).unwrap_or_else(|| Volume::new(self.view, name, node));
        Volume { is_removed: false, ..volume }
    }

    pub(super) fn put(&mut self, mut volume: Volume) {
        let (node, mut removed) = (volume.node, 0);
        volume.earlier.retain(|copy| {
            removed += usize::from(copy.is_removed);
            (copy.node != node || copy.cause == CopyCause::Displaced)
                && !(copy.is_removed && removed > REMOVED_COPIES_MAX)
        });
        self.named(&volume.name.clone()).push(volume);
    }

    /// Stores a volume whose slots must start beside it, unless they run there already.
    pub(super) fn put_binding(&mut self, mut volume: Volume) {
        let (view, now, node) = (self.view, self.view.time().as_nanos(), volume.node);
        volume.bound_ns = Some(now);
        volume.released.clear();
        for (key, since) in &mut volume.slots {
            let runs = slot_of(view, key).is_some_and(|(service, slot)| {
                let mut tasks = view.tasks_in(service.id, slot);
                tasks.any(|task| task.node == Some(node) && is_running(view, task))
            });
            *since = now + u64::from(runs);
        }
        self.put(volume);
    }

    /// Declares that the copy of `name` that `from` had is now on `to`, which has taken its place.
    pub(crate) fn follow_node(&mut self, name: &str, from: Id<Node>, to: Id<Node>) {
        let now = self.view.time().as_nanos();
        for volume in self.named(name).iter_mut().filter(|it| it.node != to) {
            let copy = volume.earlier.iter().position(|it| it.node == from && !it.is_removed);
            if let Some(at) = copy.filter(|_| volume.node != from && volume.copy_on(to).is_none()) {
                volume.earlier.insert(at, volume.earlier[at].clone());
                (volume.earlier[at].node, volume.earlier[at + 1].is_removed) = (to, true);
            }
        }
        if let Some(old) = self.take(name, from) {
            let mut volume = self.take_or_new(name, to);
            (volume.stack, volume.tenant) = (old.stack.clone(), old.tenant.clone());
            let is_binding = old.slots.keys().any(|key| old.binds(key));
            volume.bound_ns = volume.bound_ns.max(is_binding.then_some(now));
            volume.absorb(old, CopyCause::Lost, now);
            self.put(volume);
        }
    }

    /// Notes that `node` no longer has a volume `name`. No earlier copy takes its place.
    pub(crate) fn forget(&mut self, name: &str, node: Id<Node>) {
        let view = self.view;
        // Its task creates the volume again, or already has.
        let is_in_use = |key: &String| {
            slot_of(view, key).filter(|_| view.node(node).is_some()).is_some_and(|(it, slot)| {
                view.tasks_in(it.id, slot).any(|task| task.is_active() && task.node == Some(node))
            })
        };
        for volume in self.named(name) {
            let is_current = volume.node == node;
            for copy in &mut volume.earlier {
                copy.is_removed |= copy.node == node;
                copy.is_final |= is_current;
            }
            // A node may repeat its report.
            if !is_current || std::mem::replace(&mut volume.is_removed, true) {
                continue;
            }
            if !volume.slots.keys().any(is_in_use) {
                volume.bound_ns = Some(view.time().as_nanos());
            } else {
                // Only a later run may bring the record back.
                for (key, since) in &mut volume.slots {
                    let last = slot_of(view, key).and_then(|it| last_run(view, it.0.id, it.1));
                    *since = last.and_then(ran_at).map_or(0, |it| it.as_nanos()).max(*since);
                }
            }
        }
        self.named(name).retain(|it| !is_void(view, it));
    }

    /// Gives up the copy of a `lost` node. Its slots may use any copy that a rebuild restores.
    pub(crate) fn abandon(&mut self, name: &str, lost: Id<Node>) {
        for volume in self.named(name).iter_mut().filter(|it| it.node == lost) {
            volume.earlier.retain(|it| !it.is_missed());
        }
        self.forget(name, lost);
    }

    /// Every write precedes every removal, so a part of the changes loses no slot and no copy.
    pub(crate) fn changes(self) -> Vec<Change> {
        let (view, mut puts, mut removals) = (self.view, Vec::new(), Vec::new());
        for (name, after) in &self.names {
            let before = view.volumes_named(name);
            let before = map_of(before.iter().map(|it| (it.node, &**it)));
            let after = map_of(after.iter().map(|it| (it.node, it)));
            puts.extend(after.values().filter(|it| before.get(&it.node) != Some(*it)).copied());
            let gone = before.values().filter(|it| !after.contains_key(&it.node));
            removals.extend(gone.map(|it| it.key()));
        }
        let removals = removals.iter().filter_map(|key| view.remove_record::<Volume>(key));
        puts.iter().map(|it| view.put_record(&it.key(), "", *it)).chain(removals).collect()
    }
}

/// Lets a slot that changes its volume take along the copies that it misses. Their problems are
/// listed for the volume that it uses.
pub(super) fn carry_missed(view: &View, key: &str, from: &mut Volume, to: &mut Volume) {
    // All slots miss a copy that is no volume of its own.
    let is_volume = |it: &EarlierCopy| view.volume(&to.name, it.node).is_some();
    let mut missed = from.earlier.clone();
    missed.retain(|it| it.is_missed() && (it.slots.contains(key) || !is_volume(it)));
    from.earlier.retain_mut(|it| !(it.slots.remove(key) && it.slots.is_empty() && is_volume(it)));
    for copy in missed {
        to.inherit(EarlierCopy { slots: [key.to_owned()].into(), ..copy });
    }
}

/// Whether a record describes no data, and no task could bring it back.
pub(super) fn is_void(view: &View, volume: &Volume) -> bool {
    let is_unowned = volume.tenant.as_ref().is_some_and(|id| view.tenants().all(|it| it.id != *id));
    let mut copies = volume.earlier.iter().filter(|it| !it.is_removed);
    let may_exist = |node| {
        view.holds_volume(&volume.name, node) || view.missing_volume(&volume.name, node).is_some()
    };
    let is_empty = volume.is_removed && !copies.any(|it| may_exist(it.node));
    (is_unowned || is_empty)
        && volume.slots.keys().all(|it| slot_state(view, it) == SlotState::Gone)
}
