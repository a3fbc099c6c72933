//! The records of named volumes: their owners, their copies and their moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skep_api::{Config, Id, Node, Record, Time};

use crate::state::{Change, View};

/// One volume, stored under the [key](copy_key) of its current copy. Replicas on different nodes have
/// separate volumes of one name. A copy that no slot has used, and that has not moved, needs no record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Volume {
    pub(crate) name: String,
    /// The stack that owns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stack: Option<String>,
    /// The ID of the tenant that owns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tenant: Option<String>,
    /// The node with the current copy.
    pub(crate) node: Id<Node>,
    /// That node's name, for messages after it is removed.
    pub(crate) hostname: String,
    /// The slots that use it, as `SERVICE.SLOT`, each since a time in nanoseconds of swarm time. They
    /// outlive their tasks and their services. The time is 0 until a slot has run there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) slots: BTreeMap<String, u64>,
    /// The time of its last move, restore or removal. A slot that has not run since must start here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bound_ns: Option<u64>,
    /// Whether the current copy was deleted. The record stays for its earlier copies and older tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_removed: bool,
    /// The slots that an operator has allowed to start without it, until they have run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) released: BTreeSet<String>,
    /// At most one for each node, the most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier: Vec<EarlierCopy>,
}

/// A copy of a volume that is not its current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierCopy {
    pub(crate) node: Id<Node>,
    pub(crate) cause: CopyCause,
    /// The slots that run without it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) slots: BTreeSet<String>,
    /// Whether they no longer return to it by themselves, because they have written elsewhere.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_final: bool,
    /// Whether it was deleted. The entry stays, to lead from its backups to the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_removed: bool,
    /// Whether it came or changed after the swarm's restored state was saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_rival: bool,
}

/// Why a copy is not the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CopyCause {
    /// A move has copied all of it, or has not completed it.
    Moved,
    /// Its slots started elsewhere without it.
    Left,
    /// Slots used it while they were away from their data, and wrote nothing.
    Blank,
    /// An operator chose another copy instead.
    Replaced,
    /// Its node has joined again under a new ID, or a rebuild has restored it elsewhere.
    Lost,
    /// It may be older or newer than the current one, or unrelated.
    Unknown,
    /// It belonged to leftover slots, and a move has set it aside under another name.
    Displaced,
}

impl Record for Volume {
    const KIND: &'static str = "volume";
}

impl Volume {
    /// A volume without a history, with the owner that its node has reported.
    pub(crate) fn new(view: &View, name: &str, node: Id<Node>) -> Self {
        let held = view.reported_volume(name, node);
        let HeldVolume { stack, tenant, .. } = held.cloned().unwrap_or_default();
        let hostname =
            view.node(node).map_or_else(|| node.short(), |it| it.description.hostname.clone());
        let (slots, bound_ns, is_removed, released, earlier) = Default::default();
        let name = name.to_owned();
        Self { name, stack, tenant, node, hostname, slots, bound_ns, is_removed, released, earlier }
    }

    pub(crate) fn key(&self) -> String {
        copy_key(&self.name, self.node)
    }

    pub(crate) fn held(&self) -> HeldVolume {
        HeldVolume::owned_by((self.stack.clone(), self.tenant.clone()))
    }

    /// The tasks of a slot that started up to this time are accounted for.
    pub(crate) fn since_ns(&self, slot: &str) -> u64 {
        self.slots.get(slot).copied().max(self.bound_ns).unwrap_or_default()
    }

    /// Whether a slot must start beside the current copy.
    pub(crate) fn binds(&self, slot: &str) -> bool {
        self.bound_ns.is_some() && self.bound_ns >= self.slots.get(slot).copied()
    }

    pub(crate) fn copy_on(&self, node: Id<Node>) -> Option<&EarlierCopy> {
        self.earlier.iter().find(|it| it.node == node)
    }

    /// The copy that its slots left last, unless that was deleted.
    pub(crate) fn last_left(&self) -> Option<&EarlierCopy> {
        self.earlier.iter().find(|it| it.cause == CopyCause::Left && !it.is_removed)
    }

    /// The nodes whose backups the current copy continues. A lost node matters only between moves.
    pub(crate) fn predecessors(&self) -> impl Iterator<Item = Id<Node>> {
        let has_moved = self.earlier.iter().any(|it| it.cause.is_continued());
        let is_link = move |it: &&EarlierCopy| {
            it.cause.is_continued() || (has_moved && it.cause == CopyCause::Lost)
        };
        self.earlier.iter().filter(is_link).map(|it| it.node)
    }

    /// Makes the copy on `node` the most recent earlier one.
    pub(crate) fn note(&mut self, node: Id<Node>, cause: CopyCause) -> &mut EarlierCopy {
        let known = self.earlier.extract_if(.., |it| it.node == node).next();
        let known = known.filter(|it| it.cause == cause && !it.is_removed);
        self.earlier.insert(0, known.unwrap_or_else(|| EarlierCopy::new(node, cause)));
        &mut self.earlier[0]
    }

    /// Keeps its slots from returning to a copy that they left. The operator has chosen this data,
    /// even if it is empty.
    pub(crate) fn end_returns(&mut self) {
        let left = self.earlier.iter_mut().filter(|it| it.cause == CopyCause::Left);
        left.for_each(|it| it.is_final = true);
    }

    /// Takes over the slots and the history of `other`, whose current copy becomes an earlier one.
    pub(crate) fn absorb(&mut self, other: Self, cause: CopyCause, since_ns: u64) {
        self.slots.extend(other.slots.into_keys().map(|slot| (slot, since_ns)));
        self.note(other.node, cause).is_removed = other.is_removed;
        other.earlier.into_iter().for_each(|copy| self.inherit(copy));
    }

    /// Adds an earlier copy from the history of another volume, as the oldest.
    pub(crate) fn inherit(&mut self, copy: EarlierCopy) {
        match self.earlier.iter_mut().find(|it| it.node == copy.node) {
            None => self.earlier.push(copy),
            Some(known) if known.is_missed() && copy.is_missed() => known.slots.extend(copy.slots),
            Some(known) if known.is_removed && copy.is_missed() => *known = copy,
            Some(_) => {}
        }
    }
}

impl EarlierCopy {
    pub(crate) fn new(node: Id<Node>, cause: CopyCause) -> Self {
        let (slots, is_final, is_removed, is_rival) = Default::default();
        Self { node, cause, slots, is_final, is_removed, is_rival }
    }

    /// Whether it may have data that its slots lack, and no operator has decided about that.
    pub(crate) fn is_missed(&self) -> bool {
        matches!(self.cause, CopyCause::Left | CopyCause::Unknown) && !self.is_removed
    }
}

impl CopyCause {
    /// Whether the copy is known to precede the current one.
    pub(crate) fn is_earlier(self) -> bool {
        !matches!(self, Self::Unknown | Self::Displaced)
    }

    /// Whether a move has ended the copy's backups.
    pub(crate) fn is_continued(self) -> bool {
        matches!(self, Self::Moved | Self::Blank | Self::Replaced)
    }
}

impl View {
    /// The stored volumes of one name.
    pub(crate) fn stored_volumes<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let prefix = Arc::<str>::from(format!("{name}@"));
        let all = self.tables().decoded.volumes_from(&prefix);
        all.take_while(move |(key, _)| key.starts_with(&*prefix)).map(|(_, volume)| volume)
    }
}

pub(crate) fn copy_key(volume: &str, node: Id<Node>) -> String {
    format!("{volume}@{node}")
}

/// Says that a node announced its last stop. It is stored under the node's ID while tasks wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OrderlyStop {}

impl Record for OrderlyStop {
    const KIND: &'static str = "orderly-stop";
}

/// One page of the named volumes of a node. The first is stored under its ID, and the others under
/// `ID/1` and so on. A volume stays in its page.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeVolumes {
    /// In the first page: the IDs that the node had before it left a swarm and joined again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_ids: Vec<Id<Node>>,
    pub(crate) volumes: BTreeMap<String, HeldVolume>,
    /// The volumes that are gone from its disk, although no user has removed them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) missing: BTreeMap<String, HeldVolume>,
    /// In the first page: the time of the last restore of the swarm after which the node has reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored_ns: Option<u64>,
}

impl NodeVolumes {
    pub(crate) fn key(node: Id<Node>, page: usize) -> String {
        if page == 0 { node.to_string() } else { format!("{node}/{page}") }
    }

    /// The node of a page's key.
    pub(crate) fn node_of(key: &str) -> Option<Id<Node>> {
        key.split('/').next()?.parse().ok()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.volumes.contains_key(name) || self.missing.contains_key(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.volumes.len() + self.missing.len()
    }
}

impl View {
    /// The pages of a node; none if it has never had a volume.
    pub(crate) fn volume_pages(&self, node: Id<Node>) -> impl Iterator<Item = &NodeVolumes> {
        let first = self.get_by_id::<NodeVolumes>(node);
        let others = (1..).map_while(move |page| self.get(&NodeVolumes::key(node, page)));
        first.into_iter().chain(first.map(|_| others).into_iter().flatten())
    }

    /// The pages of all nodes.
    pub(crate) fn all_volume_pages(&self) -> impl Iterator<Item = (Id<Node>, &NodeVolumes)> {
        self.all::<NodeVolumes>().filter_map(|(key, it)| Some((NodeVolumes::node_of(key)?, it)))
    }

    /// The removals of the pages of a node.
    pub(crate) fn remove_volume_pages(&self, node: Id<Node>) -> impl Iterator<Item = Change> {
        (0..)
            .map_while(move |page| self.remove_record::<NodeVolumes>(&NodeVolumes::key(node, page)))
    }

    /// A volume that was on its node's disk at the last report.
    pub fn reported_volume(&self, name: &str, node: Id<Node>) -> Option<&HeldVolume> {
        self.volume_pages(node).find_map(|page| page.volumes.get(name))
    }

    /// A volume that is gone from its node's disk, as it was last reported.
    pub fn missing_volume(&self, name: &str, node: Id<Node>) -> Option<&HeldVolume> {
        self.volume_pages(node).find_map(|page| page.missing.get(name))
    }
}

/// The node whose copies of volumes `record` describes.
pub(in crate::state) fn volume_holder(record: &Config) -> Option<Id<Node>> {
    let of_volume = super::key_of::<Volume>(record).and_then(|key| key.rsplit_once('@'));
    NodeVolumes::node_of(of_volume.map(|it| it.1).or(super::key_of::<NodeVolumes>(record))?)
}

impl Record for NodeVolumes {
    const KIND: &'static str = "node-volumes";
}

/// A named volume on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldVolume {
    /// The stack whose task created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// The ID of the tenant that owns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// When it was created, in seconds since 1970 by its node's clock.
    pub created_secs: u64,
    /// How often its data had moved between nodes when it arrived there.
    #[serde(skip_serializing_if = "is_zero")]
    pub moves: u32,
    /// Whether its label opts out of backups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub opts_out: bool,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl HeldVolume {
    /// A volume of this stack and tenant, whose age is unknown.
    pub(crate) fn owned_by((stack, tenant): (Option<String>, Option<String>)) -> Self {
        Self { stack, tenant, ..Self::default() }
    }
}

/// The move of some volumes that tasks use together, stored under `FIRST_VOLUME@SOURCE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub volumes: BTreeSet<String>,
    pub from: Id<Node>,
    /// `None` while the leader finds no node. It equals `from` if only tasks move.
    pub to: Option<Id<Node>>,
    pub(crate) phase: Phase,
    /// The slots that had left this copy, and now give up another for it.
    pub(crate) returning: BTreeSet<String>,
    /// Why the last attempt failed. It may name a user's files.
    pub(crate) error: String,
    /// The destinations that the leader does not try again before `retry_at`.
    pub(crate) failed_on: BTreeSet<Id<Node>>,
    pub(crate) retry_at: Option<Time>,
    /// Whether its tasks still run, until the nodes have confirmed the plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_check: bool,
    /// Whether the slots return only if they have written nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_return: bool,
    /// Whether it has no destination only because other moves go first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_queued: bool,
    /// The size of its volumes at the last check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// How often it has stopped its tasks in vain.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) failed_copies: u32,
}

impl VolumeMove {
    pub(crate) fn new(
        volumes: BTreeSet<String>,
        from: Id<Node>,
        returning: BTreeSet<String>,
    ) -> Self {
        let (to, error, failed_on, retry_at, awaits_check, is_return) = Default::default();
        let (phase, (is_queued, bytes, failed_copies)) = (Phase::Draining, Default::default());
        Self {
            volumes,
            from,
            to,
            phase,
            returning,
            error,
            failed_on,
            retry_at,
            awaits_check,
            is_return,
            is_queued,
            bytes,
            failed_copies,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// The leader chooses the destination.
    Draining,
    /// A user chose it.
    Requested,
    /// The destination has verified all volumes.
    Copied,
    /// A requested move was given up. It stops no task, and stays as a problem.
    Failed,
}

/// Up to 0.6.0: says that a node's copy has moved, under `VOLUME@NODE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OldVolume {
    pub(crate) successor: Id<Node>,
}

impl Record for VolumeMove {
    const KIND: &'static str = "volume-move";
}

impl Record for OldVolume {
    const KIND: &'static str = "old-volume";
}

/// Marks a service whose volumes a stack-scoped credential chose. Its key is the service's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScopedVolumes {}

impl Record for ScopedVolumes {
    const KIND: &'static str = "scoped-volumes";
}

/// Up to 0.6.0: the home of a slot, stored under `SERVICE.SLOT`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeHome {
    pub(crate) node: Id<Node>,
    /// The node's name, for messages after it is removed.
    pub(crate) hostname: String,
    /// Empty once they are gone. The record stays, so that older tasks do not restore it.
    pub(crate) volumes: BTreeSet<String>,
    /// Tasks that started up to this time, in nanoseconds of cluster time, are accounted for.
    pub(crate) since_ns: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stack: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tenant: Option<String>,
    /// The nodes with outdated copies, the most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier: Vec<Id<Node>>,
    /// Further nodes with data that the slot has run without. No rollback returns to them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) missed: BTreeSet<Id<Node>>,
    /// Whether a move has stopped the slot since its last run, so that it must start here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_binding: bool,
}

impl Record for VolumeHome {
    const KIND: &'static str = "volume-home";
}

/// Says that a task was placed away from its data. It is stored under the task's ID, and removed
/// with the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeWarning {
    pub(crate) message: String,
}

impl Record for VolumeWarning {
    const KIND: &'static str = "volume-warning";
}
