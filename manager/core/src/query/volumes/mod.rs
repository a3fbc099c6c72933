//! The [record of each volume](Volume): where its current copy is, and what its other copies are.
//!
//! | a copy | is mounted | is exported | is backed up | is pruned while a service mounts its name |
//! |---|---|---|---|---|
//! | current, `Unknown`, or in no record | yes | yes | yes | no |
//! | `Moved` | no | on request | no | [if it is superseded](View::is_copy_superseded) |
//! | `Replaced` | no | on request | no | no |
//! | `Left`, `Lost` | no | on request | under its own node | no |
//! | `Blank` | as a new volume | on request | no | no |
//!
//! A copy that is the current one of any volume is never an earlier one. A global service's tasks
//! use their nodes' copies, and are in no record.
//!
//! A copy that is gone from its disk without a removal is *missing*. It keeps its role, and no task
//! creates it again until an operator abandons it.

pub(crate) mod migrate;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Mode, Node, Service, Slot, Task, TaskState, Time, standalone};

use crate::query::mounts::{Mounts, split_key};
use crate::query::moves::hostname;
use crate::query::tasks::is_restarted;
use crate::state::{CopyCause, EarlierCopy, HeldVolume, StoreSurvey, View, Volume, copy_key};

/// The node with the current copies of a slot's volumes.
pub(crate) struct Home {
    pub(crate) node: Id<Node>,
    pub(crate) hostname: String,
    pub(crate) volumes: BTreeSet<String>,
    pub(crate) since_ns: u64,
    /// Whether the slot must start here, whatever its `volume_affinity`.
    pub(crate) is_binding: bool,
    /// Whether an operator has allowed the slot to start elsewhere.
    pub(crate) is_released: bool,
    /// The nodes with copies that the slot has run without, the most recent first.
    pub(crate) left: Vec<Id<Node>>,
}

/// What a slot in a record does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotState {
    /// Its service is removed.
    Gone,
    /// A scale-down has emptied it, or it is a standalone task that has exited.
    Leftover,
    /// Its whole service has no task.
    Resting,
    Busy,
}

/// A copy that is not the current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyStatus {
    pub volume: String,
    pub node: Id<Node>,
    /// The node with the current copy.
    pub current: Id<Node>,
    /// For people. It is empty if the copy is gone, and only its backups remain.
    pub status: String,
}

impl View {
    pub(crate) fn volumes(&self) -> Vec<Cow<'_, Volume>> {
        self.with_unmigrated(self.all::<Volume>().map(|(_, it)| it), None)
    }

    /// The volumes of one name. Replicas on different nodes have separate ones.
    pub(crate) fn volumes_named(&self, name: &str) -> Vec<Cow<'_, Volume>> {
        self.with_unmigrated(self.stored_volumes(name), Some(name))
    }

    /// The volume whose current copy is on `node`.
    pub(crate) fn volume(&self, name: &str, node: Id<Node>) -> Option<Cow<'_, Volume>> {
        let derived = || migrate::read(self, Some(name)).into_iter().find(|it| it.node == node);
        let stored = self.get::<Volume>(&copy_key(name, node)).map(Cow::Borrowed);
        stored.or_else(|| derived().map(Cow::Owned)).filter(|it| !it.is_removed)
    }

    /// The volume that has an earlier copy on `node`, and the cause.
    pub(crate) fn earlier_copy(
        &self,
        name: &str,
        node: Id<Node>,
    ) -> Option<(Cow<'_, Volume>, CopyCause)> {
        let (volume, cause) = self.volumes_named(name).into_iter().find_map(|volume| {
            let copy = volume.copy_on(node).filter(|it| it.cause.is_earlier() && !it.is_removed);
            let cause = copy?.cause;
            Some((volume, cause))
        })?;
        (self.volume(name, node).is_none() && self.holds_volume(name, node))
            .then_some((volume, cause))
    }

    pub(crate) fn holds_volume(&self, name: &str, node: Id<Node>) -> bool {
        self.held_volume(name, node).is_some()
    }

    /// One of [`Self::volumes_on`].
    pub fn held_volume(&self, name: &str, node: Id<Node>) -> Option<HeldVolume> {
        match self.volume_pages(node).next() {
            Some(_) => self.reported_volume(name, node).cloned(),
            None => migrate::unreported(self, node).remove(name),
        }
    }

    /// Whether the copy on `node` was there at the last report, and that node is within reach.
    pub(crate) fn is_within_reach(&self, name: &str, node: Id<Node>) -> bool {
        !self.is_lost(node) && self.holds_volume(name, node)
    }

    /// Whether `node` has or had an earlier copy, which may be missing.
    pub(crate) fn is_earlier_copy(&self, name: &str, node: Id<Node>) -> bool {
        let is_earlier = |it: &EarlierCopy| it.cause.is_earlier() && !it.is_removed;
        self.volumes_named(name).iter().any(|it| it.copy_on(node).is_some_and(is_earlier))
            && self.volume(name, node).is_none()
    }

    /// Whether that earlier copy has no data that the current one lacks, or an operator has given it up.
    pub fn is_superseded(&self, name: &str, node: Id<Node>) -> bool {
        let is_missed = |it: &Volume| it.copy_on(node).is_some_and(EarlierCopy::is_missed);
        self.is_earlier_copy(name, node) && !self.volumes_named(name).iter().any(|it| is_missed(it))
    }

    /// The node whose copy must exist before a prune may take the earlier one on `node`.
    pub fn current_copy_of(&self, name: &str, node: Id<Node>) -> Option<Id<Node>> {
        self.earlier_copy(name, node).filter(|it| !it.0.is_removed).map(|it| it.0.node)
    }

    /// The node of a copy that may be newer than the current one, which a restored state has named.
    pub(crate) fn rival_of(&self, volume: &Volume) -> Option<Id<Node>> {
        let reported = |node| self.reported_volume(&volume.name, node);
        let is_older = |node| {
            reported(node).zip(reported(volume.node)).is_some_and(|(rival, current)| {
                rival.created_secs == current.created_secs && rival.moves < current.moves
            })
        };
        let rivals = volume.earlier.iter().filter(|it| it.is_rival && it.is_missed());
        rivals.map(|it| it.node).find(|node| self.node(*node).is_some() && !is_older(*node))
    }

    /// Whether a prune may take this copy although services mount its name: it was moved, and all
    /// of its data is in a current copy within reach.
    pub(crate) fn is_copy_superseded(&self, name: &str, node: Id<Node>) -> bool {
        let Some((volume, CopyCause::Moved)) = self.earlier_copy(name, node) else { return false };
        // The volume may have moved back after the state was saved.
        let is_known =
            StoreSurvey::restored_at_ns(self).is_none_or(|at| volume.bound_ns > Some(at));
        is_known
            && !volume.is_removed
            && self.is_within_reach(name, volume.node)
            && !self.is_created_apart(name, [node, volume.node])
            && volume.last_left().is_none()
    }

    /// Whether two nodes report volumes of which neither is a copy of the other, as after one has
    /// lost its disk and a task has created the volume again. A move keeps the time of creation.
    fn is_created_apart(&self, name: &str, nodes: [Id<Node>; 2]) -> bool {
        let created = |node: Id<Node>| Some(self.reported_volume(name, node)?.created_secs);
        matches!(nodes.map(created), [Some(one), Some(other)] if one != other)
    }

    /// The named volumes that a node holds, by name. No other node has their data. For a node that
    /// sends no reports, these are the volumes that tasks are known to have used there.
    pub fn volumes_on(&self, node: Id<Node>) -> BTreeMap<String, HeldVolume> {
        match self.volume_pages(node).next() {
            Some(_) => self.volume_pages(node).flat_map(|it| it.volumes.clone()).collect(),
            None => migrate::unreported(self, node),
        }
    }

    fn with_unmigrated<'a>(
        &'a self,
        stored: impl Iterator<Item = &'a Volume>,
        name: Option<&str>,
    ) -> Vec<Cow<'a, Volume>> {
        let derived = migrate::read(self, name).into_iter();
        let derived = derived.filter(|it| self.get::<Volume>(&it.key()).is_none());
        stored.map(Cow::Borrowed).chain(derived.map(Cow::Owned)).collect()
    }
}

impl View {
    /// The node that continues the backups of a volume's copy on `node`.
    pub fn volume_moved_to(&self, name: &str, node: Id<Node>) -> Option<Id<Node>> {
        let has_moved = |it: &Volume| it.predecessors().any(|it| it == node);
        let successor = self.volumes_named(name).iter().find(|it| has_moved(it))?.node;
        self.volume(name, node).is_none().then_some(successor)
    }

    /// The name and node of each copy whose backups another node continues, and that node.
    pub fn old_volumes(&self) -> Vec<(String, Id<Node>, Id<Node>)> {
        let mut old = Vec::new();
        for volume in self.volumes() {
            let nodes = volume.predecessors().filter(|it| self.volume(&volume.name, *it).is_none());
            old.extend(nodes.map(|node| (volume.name.clone(), node, volume.node)));
        }
        old
    }

    /// Whether the volume on `node` has no slot that runs or rests.
    pub fn is_leftover_volume(&self, name: &str, node: Id<Node>) -> bool {
        let is_left = |key: &String| slot_state(self, key) <= SlotState::Leftover;
        self.volume(name, node).is_some_and(|it| it.slots.keys().all(is_left))
    }

    /// The earlier copies on one node or on all, and the volumes that moves have set aside.
    pub fn copy_statuses(&self, only: Option<Id<Node>>) -> Vec<CopyStatus> {
        let is_wanted = |node: Id<Node>| only.is_none_or(|only| only == node);
        let mut all = Vec::new();
        for volume in self.volumes() {
            let (name, current) = (&volume.name, volume.node);
            for copy in volume.earlier.iter().filter(|it| is_wanted(it.node)) {
                if copy.cause.is_earlier() && self.volume(name, copy.node).is_none() {
                    let status = self.describe_copy(name, copy.node).unwrap_or_default();
                    all.push(CopyStatus { volume: name.clone(), node: copy.node, current, status });
                }
            }
        }
        for (node, held) in self.all_volume_pages().filter(|it| is_wanted(it.0)) {
            all.extend(held.volumes.keys().filter_map(|name| {
                let status = format!("set aside from volume {}", self.set_aside_from(name, node)?);
                Some(CopyStatus { volume: name.clone(), node, current: node, status })
            }));
        }
        all
    }

    /// What the copy on `node` is, if it is an earlier one.
    pub fn describe_copy(&self, name: &str, node: Id<Node>) -> Option<String> {
        let (volume, cause) = self.earlier_copy(name, node)?;
        let kind = match cause {
            CopyCause::Left => "left behind",
            CopyCause::Blank => "unused copy",
            _ => "old copy",
        };
        let host = hostname(self, volume.node);
        Some(match cause {
            _ if volume.is_removed => format!("{kind}; the volume was removed from {host}"),
            _ if self.node(volume.node).is_none() => {
                format!("{kind}; the data was on {}, which is removed", volume.hostname)
            }
            _ if self.missing_volume(name, volume.node).is_some() => {
                format!("{kind}; the volume is missing on {host}")
            }
            CopyCause::Left => format!("{kind}; the volume is on {host}"),
            CopyCause::Moved if self.is_created_apart(name, [node, volume.node]) => {
                format!("{kind}; {host} has another volume of that name")
            }
            _ => format!("{kind}; the data is on {host}"),
        })
    }

    /// The volume whose files a node has kept as `name` when another copy arrived.
    pub(crate) fn set_aside_from<'a>(&self, name: &'a str, node: Id<Node>) -> Option<&'a str> {
        let (stem, number) = name.rsplit_once(".old-")?;
        let is_kept = number.parse::<u32>().is_ok()
            && self.volume(name, node).is_none()
            && !self.volumes_named(stem).is_empty();
        is_kept.then_some(stem)
    }
}

impl<'a> Mounts<'a> {
    /// Those of the slot's volumes that it has used before, including removed ones.
    pub(crate) fn records(&self) -> Vec<Cow<'a, Volume>> {
        if self.slot.node().is_some() {
            return Vec::new();
        }
        let (view, key) = (self.view, self.key());
        let mut all = match self.is_portable() {
            true => self.portable_names().iter().flat_map(|it| view.volumes_named(it)).collect(),
            false => view.volumes(),
        };
        all.retain(|it| {
            it.slots.contains_key(&key)
                && self.may_use(it)
                && self.names_on(it.node, &it.hostname).contains(&it.name)
        });
        all
    }

    /// Those of them that exist.
    pub(crate) fn volumes(&self) -> Vec<Cow<'a, Volume>> {
        self.records().into_iter().filter(|it| !it.is_removed).collect()
    }

    pub(crate) fn may_use(&self, volume: &Volume) -> bool {
        self.may_open(volume.stack.as_deref(), volume.tenant.as_deref())
    }

    /// Whether a task on `node` must find the volume `name`, instead of creating it.
    pub(crate) fn expects(&self, name: &str, node: Id<Node>) -> bool {
        let view = self.view;
        let known = view.reported_volume(name, node).or_else(|| view.missing_volume(name, node));
        let known = known.filter(|_| self.slot.node().is_some() || !view.is_superseded(name, node));
        known.is_some_and(|it| self.may_open(it.stack.as_deref(), it.tenant.as_deref()))
            || view.volume(name, node).is_some_and(|it| self.may_use(&it))
    }

    /// A volume of the slot that is not at its `home`, and that an operator has not abandoned.
    pub(crate) fn scattered(&self, home: &Home) -> Option<Cow<'a, Volume>> {
        let volumes = self.volumes();
        let is_awaited = |it: &&Cow<'a, Volume>| {
            !home.volumes.contains(&it.name) && !self.is_released(&volumes, it.node)
        };
        volumes.iter().find(is_awaited).cloned()
    }

    /// Whether an operator has allowed the slot to start without those of its `volumes` on `node`.
    fn is_released(&self, volumes: &[Cow<'a, Volume>], node: Id<Node>) -> bool {
        let mut here = volumes.iter().filter(|it| it.node == node && !it.released.is_empty());
        here.any(|it| it.released.contains(&self.key()))
    }

    /// A volume for which the slot waits because another copy may be newer, and that copy's node.
    pub(crate) fn contested(&self) -> Option<(Cow<'a, Volume>, Id<Node>)> {
        let view = self.view;
        StoreSurvey::restored_at_ns(view).filter(|_| view.requires_volumes(self.spec))?;
        self.volumes().into_iter().find_map(|it| view.rival_of(&it).map(|rival| (it, rival)))
    }

    /// The node of the volumes that the slot has used last. Abandoned ones count only if it has no others.
    pub(crate) fn home(&self) -> Option<Home> {
        let (view, key, volumes) = (self.view, self.key(), self.volumes());
        let latest = volumes.iter().max_by_key(|it| {
            (!self.is_released(&volumes, it.node), it.since_ns(&key), !view.is_lost(it.node))
        })?;
        let here = || volumes.iter().filter(|it| it.node == latest.node);
        let left = here().flat_map(|it| &it.earlier).filter(|it| it.is_missed());
        let present = view.node(latest.node).map(|node| &node.description.hostname);
        Some(Home {
            node: latest.node,
            hostname: present.unwrap_or(&latest.hostname).clone(),
            volumes: here().map(|it| it.name.clone()).collect(),
            since_ns: latest.since_ns(&key),
            is_binding: here().any(|it| it.binds(&key)),
            is_released: self.is_released(&volumes, latest.node),
            left: left.map(|it| it.node).collect(),
        })
    }

    /// For each node on which the slot would mount an earlier copy, that volume.
    pub(crate) fn outdated_copies(&self) -> BTreeMap<Id<Node>, Cow<'a, Volume>> {
        let (view, mut found) = (self.view, BTreeMap::new());
        for name in self.portable_names() {
            let volumes = view.volumes_named(&name);
            for copy in volumes.iter().filter(|it| self.may_use(it)).flat_map(|it| &it.earlier) {
                let earlier = view
                    .earlier_copy(&name, copy.node)
                    .filter(|(_, cause)| *cause != CopyCause::Blank);
                found.extend(earlier.map(|(volume, _)| (copy.node, volume)));
            }
        }
        found
    }
}

/// The service and the slot that a key in a record stands for, unless the service is removed.
pub(crate) fn slot_of<'a>(view: &'a View, key: &str) -> Option<(&'a Service, Slot)> {
    let (name, slot) = split_key(key)?;
    Some((view.service_named(name)?, slot))
}

pub(crate) fn slot_state(view: &View, key: &str) -> SlotState {
    let Some((service, slot)) = slot_of(view, key) else { return SlotState::Gone };
    let is_busy =
        |it: &Task| it.is_active() || (it.is_wanted() && is_restarted(view, it, view.time()));
    let is_replicated = matches!(service.spec.mode, Mode::Replicated { .. });
    if view.tasks_in(service.id, slot).any(is_busy) {
        SlotState::Busy
    } else if standalone::is_marked(&service.spec)
        || (is_replicated && view.tasks_of(service.id).any(is_busy))
    {
        SlotState::Leftover
    } else {
        SlotState::Resting
    }
}

/// Whether another replica of the slot's service uses one of these volumes, which have one name.
pub(crate) fn has_sibling<'a>(
    view: &View,
    key: &str,
    volumes: impl Iterator<Item = &'a Volume>,
) -> bool {
    let service = |key| split_key(key).map(|(name, _)| name);
    volumes.flat_map(|it| it.slots.keys()).any(|other| {
        other != key
            && split_key(other).map(|(name, _)| name) == service(key)
            && slot_state(view, other) == SlotState::Busy
    })
}

/// When a task began to run. A short job may complete before it is seen running.
pub(crate) fn ran_at(task: &Task) -> Option<Time> {
    let completed = (task.status.state == TaskState::Complete).then_some(task.status.at);
    task.status.started_at.or(completed)
}

/// The task of a slot that runs, or else the newest that has run.
pub(crate) fn last_run(view: &View, service: Id<Service>, slot: Slot) -> Option<&Task> {
    let ran = view.tasks_in(service, slot).filter(|it| it.node.is_some() && ran_at(it).is_some());
    ran.max_by_key(|task| (is_running(view, task), task.meta.created_at, task.id))
}

/// Whether a task runs and is meant to, on a node that the managers can reach.
pub(crate) fn is_running(view: &View, task: &Task) -> bool {
    task.is_wanted()
        && task.status.state == TaskState::Running
        && task.node.is_some_and(|node| !view.is_lost(node))
}
