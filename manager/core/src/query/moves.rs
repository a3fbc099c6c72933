//! The records of moving volumes, and the tasks that a move stops once it has a checked destination.
//!
//! | a task that mounts one of its volumes | is stopped |
//! |---|---|
//! | has a node | if that is the source or the destination |
//! | has none, and its slot has a home | the same, for the home |
//! | has neither | if it could share the moving copy |
//! | is in a slot that returns to this copy | always |

use std::collections::BTreeSet;

use skep_api::{
    Availability, Error, ErrorKind, Id, Node, NodeState, Result, Service, ServiceSpec, Task,
    TaskState,
};

use crate::query::constraint::all_hold;
use crate::query::mounts::{Mounts, may_mount, split_key};
use crate::state::{Phase, View, VolumeMove, copy_key, name_some};

impl VolumeMove {
    /// Whether it has not been given up.
    pub fn is_active(&self) -> bool {
        self.phase != Phase::Failed
    }

    pub(crate) fn stops_tasks(&self) -> bool {
        self.is_active() && self.to.is_some() && !self.awaits_check
    }

    /// The rest of a sentence about its volumes.
    pub fn describe_with_error(&self, view: &View) -> String {
        match self.error.as_str() {
            "" => self.describe(view),
            error => format!("{} (last attempt: {error})", self.describe(view)),
        }
    }

    pub(crate) fn describe(&self, view: &View) -> String {
        let from = hostname(view, self.from);
        match self.to.map(|node| hostname(view, node)) {
            Some(to) if !self.is_active() => format!("could not move from {from} to {to}"),
            _ if view.is_lost(self.from) => format!("cannot leave {from} until that node is back"),
            Some(to) if self.to == Some(self.from) => format!("gets its tasks back on {to}"),
            Some(to) => format!("is moving from {from} to {to}"),
            None if self.is_queued => format!("waits for its turn to leave {from}"),
            None if view
                .node(self.from)
                .is_some_and(|it| it.spec.availability == Availability::Drain) =>
            {
                format!("has no node to move to from {from}; provide one, or end the drain")
            }
            None => format!("has no node to move to from {from}; `skep problems` says why"),
        }
    }

    pub(crate) fn names(&self) -> String {
        name_some(self.volumes.iter().cloned()).unwrap_or_default()
    }

    pub(crate) fn key(&self) -> String {
        copy_key(self.volumes.first().map_or("", String::as_str), self.from)
    }

    /// The source and the destination.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = Id<Node>> + use<> {
        [self.from].into_iter().chain(self.to)
    }

    /// Whether it reads or writes one of these volumes on `node`.
    pub(crate) fn touches(&self, volumes: &BTreeSet<String>, node: Id<Node>) -> bool {
        self.nodes().any(|it| it == node) && !self.volumes.is_disjoint(volumes)
    }

    /// Applies the module's table to a slot with these volumes, whose task is on `node`.
    pub(crate) fn stops(
        &self,
        mounts: &Mounts<'_>,
        names: &BTreeSet<String>,
        node: Option<Id<Node>>,
    ) -> bool {
        if self.volumes.is_disjoint(names) {
            return false;
        }
        let (view, key) = (mounts.view, mounts.key());
        let mut used = mounts.volumes();
        used.retain(|it| self.volumes.contains(&it.name));
        if self.returning.contains(&key) || node.is_some() || !used.is_empty() {
            let mut nodes =
                node.into_iter().chain(used.iter().map(|it| it.node).filter(|_| node.is_none()));
            return self.returning.contains(&key) || nodes.any(|it| self.touches(names, it));
        }
        let service = mounts.service_name();
        let is_another_replicas =
            names.iter().filter_map(|it| view.volume(it, self.from)).any(|it| {
                it.slots.keys().any(|key| split_key(key).is_some_and(|(name, _)| name == service))
            });
        !is_another_replicas
            && self.nodes().filter_map(|id| view.node(id)).any(|node| all_hold(mounts.spec, node))
    }
}

impl View {
    /// Fails while a volume of this name is being copied.
    pub fn check_volume_at_rest(&self, name: &str) -> Result<()> {
        let moving = active(self).find(|it| it.to.is_some() && it.volumes.contains(name));
        let Some(moving) = moving else { return Ok(()) };
        let message = format!("volume {name} {}", moving.describe(self));
        Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint(format!("wait for that, or run `skep volume move --cancel {name}`")))
    }
}

/// The moves that have not been given up.
pub(crate) fn active(view: &View) -> impl Iterator<Item = &VolumeMove> {
    view.all::<VolumeMove>().map(|(_, it)| it).filter(|it| it.is_active())
}

/// Why a move keeps `task` stopped.
pub(crate) fn reason(view: &View, task: &Task) -> Option<String> {
    // The scheduler holds a task that is pending already.
    let is_pending = task.node.is_none() && task.status.state == TaskState::Pending;
    waiting(view, task, task.home(), VolumeMove::stops_tasks).filter(|_| !is_pending)
}

/// Why a task must not be placed on `node`. A destination takes none during its check either, because
/// the move would displace what they write.
pub(crate) fn reason_against(view: &View, task: &Task, node: Id<Node>) -> Option<String> {
    let is_arriving = |it: &VolumeMove| it.to == Some(node) && it.from != node;
    waiting(view, task, Some(node), |it| it.stops_tasks() || is_arriving(it))
}

/// Why a task without a node must not start away from its volumes: they are about to move.
pub(crate) fn awaited(view: &View, task: &Task) -> Option<String> {
    waiting(view, task, None, |it| !it.is_return || it.stops_tasks())
}

/// Whether a task waits for a move that has both of its nodes, or for its turn. That is progress, however long it takes.
pub fn awaits_transfer(view: &View, task: &Task) -> bool {
    let is_under_way =
        |it: &VolumeMove| (it.stops_tasks() || it.is_queued) && !view.is_lost(it.from);
    task.is_active() && task.node.is_none() && waiting(view, task, None, is_under_way).is_some()
}

fn waiting(
    view: &View,
    task: &Task,
    node: Option<Id<Node>>,
    counts: impl Fn(&VolumeMove) -> bool,
) -> Option<String> {
    active(view).next()?;
    let mounts = Mounts::of(view, task)?;
    let names = mounts.portable_names();
    let moving = active(view).find(|it| counts(it) && it.stops(&mounts, &names, node))?;
    let own = name_some(names.intersection(&moving.volumes).cloned())?;
    Some(format!("waiting for volume {own}, which {}", moving.describe(view)))
}

/// Whether a task stays on its drained node, because the copy of its volumes has not begun.
pub(crate) fn keeps(view: &View, task: &Task) -> bool {
    let own = || leaving(view, task, task.node?);
    own().is_some_and(|it| !it.stops_tasks() && !view.is_lost(it.from))
        || super::held::keeps(view, task)
}

/// The drained node on which a waiting task starts, because its volumes cannot leave that yet.
pub(crate) fn refuge(view: &View, task: &Task, home: Id<Node>) -> Option<Id<Node>> {
    let node = view.node(home).filter(|it| it.spec.availability == Availability::Drain)?;
    let moving = leaving(view, task, home).filter(|it| it.to.is_none());
    moving.filter(|_| node.status.state == NodeState::Ready).map(|it| it.from)
}

/// The move that takes the volumes of `task` from `node`.
fn leaving<'a>(view: &'a View, task: &Task, node: Id<Node>) -> Option<&'a VolumeMove> {
    active(view).next().filter(|_| task.slot.node().is_none())?;
    let names = Mounts::of(view, task)?.portable_names();
    // A drain has a move for each service, and most are named after one of its volumes.
    let named = names.iter().filter_map(|name| view.get::<VolumeMove>(&copy_key(name, node)));
    let mut all = named.filter(|it| it.is_active()).chain(active(view));
    all.find(|it| it.from == node && !names.is_disjoint(&it.volumes))
}

/// The services whose tasks a move may stop.
pub(crate) fn services(view: &View) -> impl Iterator<Item = &Service> {
    let stopping = active(view).filter(|it| it.stops_tasks());
    let names = BTreeSet::from_iter(stopping.flat_map(|it| &it.volumes).map(String::as_str));
    let all = names.first().map(|_| view.services());
    let mounts = move |spec: &ServiceSpec| may_mount(spec, |name| names.contains(name));
    all.into_iter().flatten().filter(move |it| view.specs_of(it.id).any(|spec| mounts(spec)))
}

pub(crate) fn is_connected(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(|node| node.status.state == NodeState::Ready && !node.is_held())
}

/// The name by which a command finds the node.
pub(crate) fn hostname(view: &View, node: Id<Node>) -> String {
    let name = view.node(node).map(|node| &node.description.hostname);
    let unique = name.filter(|name| view.find_node(name).is_ok_and(|found| found.id == node));
    unique.filter(|name| is_plain_word(name)).map_or_else(|| node.to_string(), String::clone)
}

/// A node chooses its own name, which must not add arguments or commands to one that a user pastes.
pub(crate) fn is_plain_word(name: &str) -> bool {
    !name.starts_with('-') && name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it))
}
