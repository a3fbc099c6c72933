//! Places a task on the node that has the data of its named volumes.
//!
//! The data is on the slot's [home](Home), which a new slot [adopts](adopt). A slot without a usable home looks for
//! [volumes of the same names](crate::write::volumes::copies). The first row that applies decides.
//!
//! | the node with the data | `preferred` | `required`, the default |
//! |---|---|---|
//! | is drained, and the volumes cannot leave yet | the task goes there | the same |
//! | is to give the volumes to another node | the task waits | the same |
//! | has a read-only disk | the task moves | the task goes there |
//! | passes the filters | the task goes there | the same |
//! | may be reconnecting | the task waits | the same |
//! | was stopped in an orderly way, [a few minutes](reboots) ago at most | the task waits | the same |
//! | has no room beside the slot's previous task | the task waits | the same |
//! | was lost, and a rebuild has yet to restore its copy | the task waits | the same |
//! | is down, drained or removed, or fails a filter | the task moves | the task waits |
//!
//! A task that moves gets a [warning](crate::write::volumes::warning), and never an earlier copy. If an update
//! could not take the data along, its automatic rollback returns to the earlier home. With `--compat=swarm`, only `required` has an effect. The first
//! task after a [move of its volumes](crate::write::volumes::moves) is placed as under `required`.
//!
//! A further replica goes to the volume that the others share. It waits while their nodes are away, and gets its own copy if
//! it cannot run there, or if they already have separate ones.

use std::collections::BTreeSet;

use skep_api::{
    Availability, Compat, Id, Node, NodeCondition, NodeState, Origin, Task, Time, UpdateState,
    format_duration,
};

use super::candidate::Candidates;
use super::filter::{Filter, Want};
use super::rank;
use crate::query::mounts::Mounts;
use crate::query::moves::{active, awaited, hostname, refuge};
use crate::query::volumes::Home;
use crate::state::{Change, View};
use crate::write::backup::awaits_restore;
use crate::write::volumes::copies::Copies;
use crate::write::volumes::home::unseen_runs;
use crate::write::volumes::moves::is_supported;
use crate::write::volumes::warning::{self, Location};
use crate::write::volumes::{adopt, reboots, restored};

/// Where a task's volumes send it.
pub(super) enum Pin {
    /// To the node at this position.
    Node(usize),
    /// Nowhere yet, with this error.
    Wait(String),
    /// To any node except these, or else nowhere, with this error.
    Avoid(BTreeSet<Id<Node>>, String),
    /// To any node.
    Free,
}

/// The volume rules during one pass of the scheduler.
pub(super) struct Affinity<'a> {
    view: &'a View,
    now: Time,
    copies: Copies<'a>,
}

/// Whether `task` starts only beside the data of its volumes.
fn must_wait(view: &View, task: &Task) -> bool {
    let Some((mounts, service)) = Mounts::of(view, task).zip(view.service(task.service)) else {
        return false;
    };
    let is_required = view.requires_volumes(&service.spec);
    if let Some(home) = mounts.home() {
        return (is_required || (home.is_binding && view.node(home.node).is_some()))
            && !home.is_released;
    }
    // A node may crash after it has reported a volume, and before it has reported the task.
    let has_run = |name: &String| {
        unseen_runs(view, task, name).into_iter().any(|node| view.holds_volume(name, node))
    };
    is_required
        && (view.stated_affinity(&service.spec).is_some()
            || mounts.portable_names().iter().any(has_run))
}

impl<'a> Affinity<'a> {
    pub(super) fn new(view: &'a View, now: Time) -> Self {
        Self { view, now, copies: Copies::new(view) }
    }

    /// The position of the task's home, if the task can go there now.
    pub(super) fn open_home(
        &self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
    ) -> Option<usize> {
        let mounts = self.mounts(task)?;
        let home = mounts.home().filter(|it| !mounts.outdated_copies().contains_key(&it.node))?;
        let is_scattered = mounts.volumes().iter().any(|it| it.node != home.node);
        if is_scattered && (awaited(self.view, task).is_some() || awaits_restore(&mounts)) {
            return None;
        }
        if mounts.scattered(&home).is_some() && must_wait(self.view, task) {
            return None;
        }
        let mut nodes = self.home_nodes(task, &home);
        nodes.find_map(|node| self.accepting(candidates, want, task, node))
    }

    /// Applies the module's table to a task that [`Self::open_home`] did not place.
    pub(super) fn pin(
        &mut self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
    ) -> Pin {
        if let Some(reason) = awaited(self.view, task) {
            return self.refuge(candidates, want, task).map_or(Pin::Wait(reason), Pin::Node);
        }
        let Some(mounts) = self.mounts(task) else { return Pin::Free };
        let (view, is_required) = (self.view, must_wait(self.view, task));
        let (home, outdated) = (mounts.home(), mounts.outdated_copies());
        let at_home = home.as_ref().map(|home| location(view, home));
        let passed_over = |node: Id<Node>| {
            let volume = outdated.get(&node)?;
            let is_whole = volume.copy_on(node).is_some_and(|it| !it.is_missed());
            let is_reachable = is_whole && !volume.is_removed && !view.is_lost(volume.node);
            Some(warning::earlier_copy(&volume.name, &hostname(view, node), is_reachable))
        };
        if let Some((home, location)) = home.as_ref().zip(at_home.as_ref()) {
            let may_accept = |node| {
                is_required || (!home.is_released && self.may_accept(candidates, want, task, node))
            };
            if awaits_restore(&mounts) {
                return Pin::Wait(location.restoring());
            } else if let Some(reason) = passed_over(home.node) {
                return Pin::Wait(reason);
            } else if let Some(other) = mounts.scattered(home).filter(|_| is_required) {
                let (volumes, hostname) = (&[other.name.clone()].into(), &other.hostname);
                let node = view.node(other.node);
                return Pin::Wait(Location { volumes, hostname, node }.waiting());
            } else if location.node.is_some_and(may_accept) {
                return Pin::Wait(self.waiting(location, is_required));
            }
        } else if let Some(pin) = self.beside_replicas(candidates, want, task, &mounts) {
            return pin;
        }
        let mut holders = self.copies.holders(&mounts);
        holders.retain(|holder| {
            let node = holder.node.id;
            !outdated.contains_key(&node)
                && match is_required {
                    true => home.is_none(),
                    false if home.as_ref().is_some_and(|it| it.is_released && it.node == node) => {
                        false
                    }
                    // A node that keeps rejecting the task may have created the volume for it.
                    false => !rank::keeps_failing(view, task, node, self.now),
                }
        });
        let mut waiting = at_home.map(|location| location.waiting());
        for holder in &holders {
            if let Some(at) = self.accepting(candidates, want, task, holder.node.id) {
                return Pin::Node(at);
            }
            let hostname = &holder.node.description.hostname;
            let location = Location { volumes: &holder.volumes, hostname, node: Some(holder.node) };
            if self.may_accept(candidates, want, task, holder.node) {
                return Pin::Wait(self.waiting(&location, is_required));
            }
            waiting.get_or_insert_with(|| location.waiting());
        }
        let mut suitable =
            outdated.keys().filter(|it| view.node(**it).is_some_and(|it| want.suits(it)));
        match (waiting.filter(|_| is_required), suitable.find_map(|node| passed_over(*node))) {
            (Some(reason), _) => Pin::Wait(reason),
            (None, Some(reason)) => Pin::Avoid(outdated.keys().copied().collect(), reason),
            (None, None) => Pin::Free,
        }
    }

    /// Places a further replica, unless it gets its own copy.
    fn beside_replicas(
        &self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
        mounts: &Mounts<'a>,
    ) -> Option<Pin> {
        let (view, shared) = (self.view, adopt::shared(mounts));
        let (first, volumes) =
            (shared.first()?, &shared.iter().map(|it| it.name.clone()).collect());
        if shared.iter().all(|it| it.node == first.node)
            && let Some(at) = self.accepting(candidates, want, task, first.node)
        {
            return Some(Pin::Node(at));
        }
        let is_away = |node: Id<Node>| {
            view.is_lost(node)
                || active(view).any(|it| it.touches(volumes, node))
                || view.node(node).is_some_and(|it| self.may_accept(candidates, want, task, it))
        };
        let location = Location { volumes, hostname: &first.hostname, node: view.node(first.node) };
        shared.iter().map(|it| it.node).all(is_away).then(|| Pin::Wait(location.waiting()))
    }

    /// The position of the task's drained home, if it can run there until its volumes are copied.
    fn refuge(
        &self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
    ) -> Option<usize> {
        let (view, mounts) = (self.view, Mounts::of(self.view, task)?);
        let home = mounts.home().filter(|it| mounts.scattered(it).is_none())?;
        let at = candidates.find(refuge(view, task, home.node)?)?;
        want.failure_if_ready(candidates, at, want.predecessor(view, task)).is_none().then_some(at)
    }

    fn waiting(&self, location: &Location<'_>, is_required: bool) -> String {
        let (reason, limit) = (location.waiting(), format_duration(reboots::WAIT_MAX));
        match location.node.is_some_and(|it| !is_required && reboots::is_awaited(self.view, it)) {
            true => format!("{reason}; it has {limit} to restart"),
            false => reason,
        }
    }

    /// Notes where a task goes. Returns the warning to store if its data is elsewhere.
    pub(super) fn placed(&mut self, task: &Task, node: &'a Node) -> Option<Change> {
        let mounts = Mounts::of(self.view, task)?;
        let message = self
            .warning(task, &mounts, node)
            .or_else(|| restored::about_known_copy(self.view, &mut self.copies, task, node.id));
        self.copies.add(mounts, node);
        warning::record(self.view, task, message?)
    }

    fn warning(&mut self, task: &Task, mounts: &Mounts<'a>, node: &Node) -> Option<String> {
        let mut missing = mounts.portable_names();
        if let Some(home) = mounts.home() {
            if self.home_nodes(task, &home).all(|id| id != node.id) {
                let location = location(self.view, &home);
                return Some(
                    match home.volumes.iter().all(|name| self.copies.exists(name, node.id)) {
                        true => location.differs_on(node),
                        false => location.new_on(node),
                    },
                );
            }
            missing.retain(|name| !home.volumes.contains(name));
        }
        if let Some(volume) = mounts.outdated_copies().remove(&node.id)
            && missing.contains(&volume.name)
        {
            let successor = volume.node;
            let (volumes, hostname) =
                (&[volume.name.clone()].into(), &hostname(self.view, successor));
            let location = Location { volumes, hostname, node: self.view.node(successor) };
            return Some(location.differs_on(node));
        }
        missing.retain(|name| !self.copies.exists(name, node.id));
        // Every node has its own volumes for a global service.
        missing.first().filter(|_| task.slot.node().is_none())?;
        self.copies.holders(mounts).iter().find_map(|holder| {
            let volumes = &holder.volumes & &missing;
            let hostname = &holder.node.description.hostname;
            let location = Location { volumes: &volumes, hostname, node: Some(holder.node) };
            (!volumes.is_empty()).then(|| location.new_on(node))
        })
    }

    /// The volumes of a task, if they restrict its placement.
    fn mounts(&self, task: &Task) -> Option<Mounts<'a>> {
        let mounts = Mounts::of(self.view, task)?;
        (self.view.compat() == Compat::Skep || must_wait(self.view, task)).then_some(mounts)
    }

    /// The home's node, after the node that a failed update moved the slot away from.
    fn home_nodes(&self, task: &Task, home: &Home) -> impl Iterator<Item = Id<Node>> + use<> {
        let update = self.view.service(task.service).and_then(|it| it.update_status.as_ref());
        let undoes_move = task.origin == Origin::Update
            && update.is_some_and(|update| {
                update.state == UpdateState::RollbackStarted
                    && update.started_at.as_nanos() <= home.since_ns
            });
        let view = self.view;
        let could_move =
            |node: &Id<Node>| is_supported(view, *node) && is_supported(view, home.node);
        let before =
            home.left.first().filter(|it| undoes_move && !home.is_binding && !could_move(it));
        before.copied().into_iter().chain([home.node])
    }

    /// The position of `node`, if the task can go there.
    fn accepting(
        &self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
        node: Id<Node>,
    ) -> Option<usize> {
        let at = candidates.find(node)?;
        let is_read_only =
            candidates.summary(at).node.conditions().contains(&NodeCondition::DiskReadOnly);
        let passes =
            want.first_failure(candidates, at, want.predecessor(self.view, task)).is_none();
        (passes && (!is_read_only || must_wait(self.view, task))).then_some(at)
    }

    /// Whether `node` refuses the task only for the moment.
    fn may_accept(
        &self,
        candidates: &mut Candidates<'_>,
        want: &Want<'a>,
        task: &Task,
        node: &Node,
    ) -> bool {
        if reboots::is_awaited(self.view, node) || node.is_held() {
            return true;
        }
        if matches!(node.status.state, NodeState::Unknown | NodeState::Disconnected) {
            return node.spec.availability == Availability::Active
                && want.constraints.iter().all(|constraint| constraint.holds(node));
        }
        let mut others = self.view.tasks_in(task.service, task.slot);
        others.any(|other| other.is_active() && other.node == Some(node.id))
            && want.suits(node)
            && candidates.find(node.id).is_some_and(|at| {
                want.first_failure(candidates, at, None) == Some(Filter::Resources)
            })
    }
}

fn location<'a>(view: &'a View, home: &'a Home) -> Location<'a> {
    Location { volumes: &home.volumes, hostname: &home.hostname, node: view.node(home.node) }
}
