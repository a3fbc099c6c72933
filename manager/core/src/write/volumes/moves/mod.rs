//! Moves volumes with their tasks. A [`VolumeMove`] holds all progress, so any leader continues it.
//!
//! | step | by |
//! |---|---|
//! | the move is recorded | [`admit_move`], [`admit_restore`], or `decide::moves` for those that `group` plans |
//! | the nodes confirm what only their disks can tell, while the tasks still run | the shell, for each trial that is [`due`] |
//! | its turn comes | `turns` |
//! | its tasks stop, and their successors wait | `query::moves` |
//! | once their nodes report them ended, the volumes are copied and verified | the shell, for each transfer that is [`due`] |
//! | the records switch, and the source's copies become earlier ones | `decide::moves` |
//!
//! Until the switch, the source has the data and nothing writes to it. However a move ends, its slots
//! wait for their home until they have run there, whatever their `volume_affinity`.

mod admit;
pub(crate) mod group;
mod switch;
pub(crate) mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{Id, Node};

pub use self::admit::{MoveRequest, admit_cancel, admit_move, admit_restore, is_restored};
use self::group::Mounted;
pub use self::turns::{LARGE_COPIES_MAX, SHARED_BYTES_MAX};
use crate::query::binds;
pub use crate::query::moves::awaits_transfer;
use crate::query::moves::{active, is_connected};
use crate::query::volumes::SlotState;
pub use crate::state::VolumeMove;
use crate::state::{Change, CopyCause, Draft, Phase, View};

/// The pause before the leader tries a failed destination again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Each copy that has stopped tasks in vain doubles that pause, up to about an hour.
const DOUBLINGS_MAX: u32 = 6;
/// An error comes from a node, and is stored.
const ERROR_CHARS_MAX: usize = 500;

/// One attempt to check and copy the volumes of a move. It is void once it is no longer [`due`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transfer {
    pub volumes: BTreeSet<String>,
    pub from: Id<Node>,
    pub to: Id<Node>,
    /// What each node must confirm first.
    pub checks: BTreeMap<Id<Node>, Check>,
    /// Whether the tasks still run, so that nothing is copied.
    pub is_trial: bool,
    /// Whether it is known to take little time.
    pub is_small: bool,
    key: String,
    /// That of the record. Between two equal moves, tasks may have written.
    version: u64,
}

/// What a trial has measured. Nothing is measured for a copy, or without a check for room.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub bytes: u64,
    /// Whether the destination lacks room for another [`SHARED_BYTES_MAX`].
    pub is_tight: bool,
}

/// How a transfer has ended.
pub type Outcome = Result<Load, String>;

/// Facts on the disk of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Check {
    /// The volumes to which nothing has been written.
    pub blank: BTreeSet<String>,
    /// The sources that it can bind.
    pub binds: BTreeSet<String>,
    /// Whether the volumes must fit.
    pub needs_room: bool,
}

/// The recorded moves, and those that the leader is about to record.
pub fn all(view: &View) -> Vec<VolumeMove> {
    view.all::<VolumeMove>().map(|(_, it)| it.clone()).chain(group::planned(view)).collect()
}

/// The trials and transfers whose nodes are connected. For a transfer, the tasks have ended.
pub fn due(view: &View) -> Vec<Transfer> {
    let mut mounted = Mounted::default();
    let due = active(view).filter_map(|it| {
        let to = it.to.filter(|_| it.phase != Phase::Copied)?;
        let (key, is_trial) = (it.key(), it.awaits_check);
        let version = view.record_meta::<VolumeMove>(&key)?.version;
        let checks = if is_trial || it.is_return { it.checks(view) } else { BTreeMap::new() };
        let mut is_unused = |node| !mounted.has(view, &it.volumes, node);
        let is_ready = |node| is_connected(view, node) && (is_trial || is_unused(node));
        let is_due = it.nodes().chain(checks.keys().copied()).all(is_ready);
        let (volumes, from) = (it.volumes.clone(), it.from);
        let is_small = is_trial || it.bytes.is_some_and(|bytes| bytes <= SHARED_BYTES_MAX);
        is_due.then_some(Transfer { volumes, from, to, checks, is_trial, is_small, key, version })
    });
    due.collect()
}

/// The changes that store the outcomes of those transfers that are still due.
pub fn conclude(view: &View, outcomes: &[(Transfer, Outcome)]) -> Vec<Change> {
    let (due, mut draft) = (BTreeSet::from_iter(due(view)), Draft::new(view, view.time()));
    for (transfer, outcome) in outcomes.iter().filter(|it| due.contains(&it.0)) {
        let view = draft.view();
        let changes = match (view.get::<VolumeMove>(&transfer.key), outcome) {
            (None, _) => Vec::new(),
            (Some(it), Err(error)) => it.fail(&view, error),
            (Some(it), Ok(load)) if transfer.is_trial => it.pass(&view, *load),
            (Some(it), Ok(_)) => vec![VolumeMove { phase: Phase::Copied, ..it.clone() }.put(&view)],
        };
        drop(view);
        draft.add(changes);
    }
    draft.finish()
}

impl Transfer {
    /// The nodes whose data the returning slots give up for the source's.
    pub fn displaced(&self, view: &View) -> BTreeSet<Id<Node>> {
        let moving = view.get::<VolumeMove>(&self.key).into_iter();
        moving.flat_map(|it| it.interim(view)).map(|(_, node)| node).collect()
    }

    /// Whether the destination's copy of `name` is one that a move has left or begun.
    pub fn supersedes(&self, view: &View, name: &str) -> bool {
        let volume = view.volume(name, self.from).filter(|_| view.volume(name, self.to).is_none());
        volume.is_some_and(|it| it.copy_on(self.to).is_some_and(|it| it.cause == CopyCause::Moved))
    }
}

impl VolumeMove {
    pub(crate) fn put(&self, view: &View) -> Change {
        view.put_record(&self.key(), "", self)
    }

    /// Stores the move in place of those that waited or failed.
    pub(crate) fn begin(&self, view: &View) -> Vec<Change> {
        let mut changes = match self.to.is_some() && !self.checks(view).is_empty() {
            true => vec![Self { awaits_check: true, ..self.clone() }.put(view)],
            false => self.proceed(view),
        };
        let earlier = self.earlier(view).filter(|key| *key != self.key());
        changes.extend(earlier.filter_map(|key| view.remove_record::<Self>(key)));
        changes
    }

    /// Follows a trial that has succeeded.
    fn pass(&self, view: &View, load: Load) -> Vec<Change> {
        if self.phase != Phase::Draining {
            return self.proceed(view);
        }
        // Without room for the others, it goes alone like a large one.
        let bytes = load.bytes.max(if load.is_tight { SHARED_BYTES_MAX + 1 } else { 0 });
        let measured = Self { bytes: Some(bytes), ..self.clone() };
        match measured.has_turn(turns::under_way(view).filter(|it| it.stops_tasks())) {
            true => measured.proceed(view),
            false => vec![measured.queued().put(view)],
        }
    }

    /// Lets it stop its tasks.
    fn proceed(&self, view: &View) -> Vec<Change> {
        let mut changes = self.expect_arrivals(view);
        changes.push(Self { awaits_check: false, ..self.clone() }.put(view));
        changes
    }

    fn checks(&self, view: &View) -> BTreeMap<Id<Node>, Check> {
        let mut checks = BTreeMap::<_, Check>::new();
        if self.is_return {
            for (name, node) in self.interim(view) {
                checks.entry(node).or_default().blank.insert(name);
            }
        } else if let Some(to) = self.to.filter(|to| *to != self.from) {
            // A service that sleeps needs its binds when it wakes.
            let users = self.users(view).into_iter().filter(|it| it.state > SlotState::Leftover);
            let settings = Vec::from_iter(users.map(|it| view.service_settings(it.service)));
            let binds = settings.iter().flat_map(|it| binds::sources(&it.mounts));
            let blank = self
                .volumes
                .iter()
                .filter(|name| self.phase == Phase::Draining && self.meets_unused(view, name, to));
            let (blank, binds) = (blank.cloned().collect(), binds.map(str::to_owned).collect());
            let needs_room = self.phase == Phase::Draining;
            let check = Check { blank, binds, needs_room };
            checks.extend((check != Check::default()).then_some((to, check)));
        }
        checks
    }

    /// The names and nodes of the copies that the returning slots use now.
    pub(crate) fn interim(&self, view: &View) -> BTreeSet<(String, Id<Node>)> {
        let all = self.volumes.iter().flat_map(|name| view.volumes_named(name));
        let used = all.filter(|it| {
            it.node != self.from && self.returning.iter().any(|key| it.slots.contains_key(key))
        });
        used.map(|it| (it.name.clone(), it.node)).collect()
    }

    /// One of its volumes that is gone from the source's disk.
    pub(crate) fn missing(&self, view: &View) -> Option<&String> {
        self.volumes.iter().find(|name| view.missing_volume(name, self.from).is_some())
    }

    /// The keys of the recorded moves of these copies.
    fn earlier<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let overlaps = |it: &Self| it.from == self.from && !it.volumes.is_disjoint(&self.volumes);
        view.all::<Self>().filter(move |(_, it)| overlaps(it)).map(|(key, _)| key)
    }

    /// Gives up the destination. If the move is still needed, the leader looks for another.
    pub(crate) fn fail(&self, view: &View, error: &str) -> Vec<Change> {
        if self.is_return {
            return [self.give_up_return(view), self.withdraw(view)].concat();
        }
        let error = error.chars().take(ERROR_CHARS_MAX).collect();
        let mut next = Self { error, awaits_check: false, ..self.clone() };
        if self.phase == Phase::Requested && !self.is_needed(view) {
            next.phase = Phase::Failed;
            return [self.keep_homes(view), vec![next.put(view)]].concat();
        }
        next.failed_on.extend(next.to.take());
        next.returning.clear();
        let pause = RETRY_AFTER * (1 << self.failed_copies.min(DOUBLINGS_MAX));
        next.failed_copies += u32::from(self.stops_tasks());
        (next.phase, next.retry_at) = (Phase::Draining, Some(view.time().after(pause)));
        vec![next.put(view)]
    }

    /// Ends the move, and leaves the slots with the copies that they have.
    pub(crate) fn withdraw(&self, view: &View) -> Vec<Change> {
        let mut changes = if self.is_return { Vec::new() } else { self.keep_homes(view) };
        changes.extend(view.remove_record::<Self>(&self.key()));
        changes
    }
}

/// Ends the moves that were about to switch to a `lost` node. The backups are those of their sources.
pub(crate) fn forget_copied(view: &View, lost: Id<Node>) -> impl Iterator<Item = Change> {
    let copied = active(view).filter(move |it| it.phase == Phase::Copied && it.to == Some(lost));
    copied.filter_map(|it| view.remove_record::<VolumeMove>(&it.key()))
}

/// Whether `node` can send and receive volumes.
pub(crate) fn is_supported(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(|node| !node.is_held())
}
