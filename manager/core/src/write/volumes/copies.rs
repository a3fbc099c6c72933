//! Finds the nodes that have a volume of a given name.
//!
//! A copy is known from its node's report, from a volume's record, or from a task that is placed beside
//! it. A copy that another slot of the same service uses is that slot's data, and is not offered.
//! An earlier copy is listed only for a slot with a home, for its warnings.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Node, Slot};

use crate::query::mounts::{Mounts, has_volumes, split_key};
use crate::query::stop::may_write;
use crate::state::{HeldVolume, View};

/// The copies of all volumes during one pass of the scheduler. The index is built on first use,
/// because most tasks return to their home.
pub(crate) struct Copies<'a> {
    view: &'a View,
    index: Option<Index>,
    /// The tasks that this pass placed, and that the index lacks.
    placed: Vec<(Mounts<'a>, &'a Node)>,
}

/// A node that has some of a slot's volumes.
pub(crate) struct Holder<'a> {
    pub(crate) node: &'a Node,
    pub(crate) volumes: BTreeSet<String>,
}

#[derive(Default)]
struct Index {
    copies: BTreeMap<String, BTreeMap<Id<Node>, VolumeCopy>>,
    /// The nodes of removed services' tasks that may still write, by slot and volume.
    stopping: BTreeMap<(String, String), Vec<Id<Node>>>,
}

struct VolumeCopy {
    volume: HeldVolume,
    /// The slots that use it, by the name of their service.
    users: BTreeMap<String, BTreeSet<Slot>>,
}

impl<'a> Copies<'a> {
    pub(crate) fn new(view: &'a View) -> Self {
        Self { view, index: None, placed: Vec::new() }
    }

    /// The nodes that may have a slot's data, best first: with more of its volumes, with volumes
    /// that other services use, and with newer volumes.
    pub(crate) fn holders(&mut self, mounts: &Mounts<'_>) -> Vec<Holder<'a>> {
        let view = self.view;
        let index = self.index();
        let service = mounts.service_name();
        let has_home = mounts.home().is_some();
        let mut found = BTreeMap::<Id<Node>, Vec<(String, &VolumeCopy)>>::new();
        for name in mounts.portable_names() {
            for (node, copy) in index.copies.get(&name).into_iter().flatten() {
                if copy.users.get(&service).is_none_or(|slots| slots.contains(&mounts.slot))
                    && (has_home || view.earlier_copy(&name, *node).is_none())
                    && mounts.may_open(copy.volume.stack.as_deref(), copy.volume.tenant.as_deref())
                {
                    found.entry(*node).or_default().push((name.clone(), copy));
                }
            }
        }
        let mut found = Vec::from_iter(found);
        found.sort_by_cached_key(|(node, copies)| {
            let is_unused = copies.iter().all(|(_, copy)| copy.users.is_empty());
            let tasks = if is_unused { 0 } else { view.load(*node).tasks };
            let created = copies.iter().map(|(_, copy)| copy.volume.created_secs).max();
            (Reverse(copies.len()), is_unused, tasks, Reverse(created))
        });
        let holders = found.into_iter().filter_map(|(node, copies)| {
            let volumes = copies.into_iter().map(|(name, _)| name).collect();
            Some(Holder { node: view.node(node)?, volumes })
        });
        holders.collect()
    }

    /// Whether `node` has a volume of this name.
    pub(crate) fn exists(&mut self, name: &str, node: Id<Node>) -> bool {
        self.index().copies.get(name).is_some_and(|copies| copies.contains_key(&node))
    }

    /// Whether no slot has its data in a volume of this name on `node`.
    pub(super) fn is_unused(&mut self, name: &str, node: Id<Node>) -> bool {
        let copy = self.index().copies.get(name).and_then(|copies| copies.get(&node));
        copy.is_none_or(|copy| copy.users.is_empty())
    }

    /// The nodes with a copy of this volume of a slot, which no existing service uses.
    pub(super) fn unused(&mut self, mounts: &Mounts<'_>, name: &str) -> Vec<Id<Node>> {
        let (view, holders, index) = (self.view, self.holders(mounts), self.index());
        let unused = holders.into_iter().filter(|it| it.volumes.contains(name)).filter(|holder| {
            let mut users = index.copies[name][&holder.node.id].users.keys();
            users.all(|service| view.service_named(service).is_none())
        });
        unused.map(|holder| holder.node.id).collect()
    }

    /// The nodes on which the same slot of a removed service may have written to an unrecorded
    /// volume `name`: its task has not ended, or has left a volume of the slot's stack.
    pub(super) fn abandoned(&mut self, mounts: &Mounts<'_>, name: &str) -> Vec<Id<Node>> {
        let view = self.view;
        let is_own = |node: &Id<Node>| {
            let held = view.reported_volume(name, *node);
            held.is_some_and(|it| it.stack.is_some() && it.stack == mounts.owner().0)
        };
        let mut nodes = Vec::from_iter(self.unused(mounts, name).into_iter().filter(is_own));
        let stopping = self.index().stopping.get(&(mounts.key(), name.to_owned()));
        nodes.extend(stopping.into_iter().flatten());
        nodes.retain(|node| view.volume(name, *node).is_none());
        nodes
    }

    /// Notes that a task with these volumes was placed on `node`.
    pub(crate) fn add(&mut self, mounts: Mounts<'a>, node: &'a Node) {
        self.placed.push((mounts, node));
    }

    fn index(&mut self) -> &Index {
        let view = self.view;
        let index = self.index.get_or_insert_with(|| Index::new(view));
        for (mounts, node) in self.placed.drain(..) {
            index.add_task(&mounts, node);
        }
        index
    }
}

impl Index {
    fn new(view: &View) -> Self {
        let mut index = Self::default();
        for (node, page) in view.all_volume_pages() {
            let missing = page.missing.iter().filter(|it| !view.is_earlier_copy(it.0, node));
            for (name, volume) in page.volumes.iter().chain(missing) {
                index.copy(name, node, volume);
            }
        }
        for volume in view.volumes().iter().filter(|it| !it.is_removed) {
            let copy = index.copy(&volume.name, volume.node, &volume.held());
            for (service, slot) in volume.slots.keys().filter_map(|key| split_key(key)) {
                copy.add_user(service.to_owned(), slot);
            }
        }
        for service in view.services().filter(|service| has_volumes(&service.spec)) {
            for task in view.tasks_of(service.id).filter(|task| task.is_active()) {
                if let Some(node) = task.node.and_then(|node| view.node(node))
                    && let Some(mounts) = Mounts::of(view, task)
                {
                    index.add_task(&mounts, node);
                }
            }
        }
        for task in view.tasks().filter(|it| may_write(it) && view.service(it.service).is_none()) {
            let Some(spec) = view.spec_of(task) else { continue };
            let mounts = Mounts::new(view, (task.service, task.slot), spec, "");
            for name in mounts.portable_names() {
                index.stopping.entry((mounts.key(), name)).or_default().extend(task.node);
            }
        }
        index
    }

    fn add_task(&mut self, mounts: &Mounts<'_>, node: &Node) {
        let volume = HeldVolume::owned_by(mounts.owner());
        for name in mounts.names_on(node.id, &node.description.hostname) {
            self.copy(&name, node.id, &volume).add_user(mounts.service_name(), mounts.slot);
        }
    }

    /// The copy on `node`, which is added as `volume` unless it is known.
    fn copy(&mut self, name: &str, node: Id<Node>, volume: &HeldVolume) -> &mut VolumeCopy {
        let copies = self.copies.entry(name.to_owned()).or_default();
        let new = || VolumeCopy { volume: volume.clone(), users: BTreeMap::new() };
        copies.entry(node).or_insert_with(new)
    }
}

impl VolumeCopy {
    fn add_user(&mut self, service: String, slot: Slot) {
        self.users.entry(service).or_default().insert(slot);
    }
}
