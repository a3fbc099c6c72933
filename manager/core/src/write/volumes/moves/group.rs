//! The volumes that must move together, and the moves that the leader begins by itself.
//!
//! A task needs all of its volumes on one node, and may share them with other tasks.
//!
//! | a move begins if | to |
//! |---|---|
//! | slots had to leave a volume, and its node accepts them again | that node, if they have written nothing meanwhile |
//! | a drained node has a volume of a slot that is not a [leftover](SlotState::Leftover) | any node |
//! | a waiting task no longer suits the node of its volume, but another one | any node |
//! | the same for a new migration, and for the update that waits for it | any node |
//! | a waiting task has its volumes on two nodes | the node of those that it used last |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Availability, Compat, Id, Node, NodeCondition, Service, Slot, Task, standalone};

use super::is_supported;
use crate::query::mounts::{Mounts, may_mount};
use crate::query::moves::{active, is_connected};
use crate::query::stop::may_write;
use crate::query::volumes::{Home, SlotState, has_sibling, slot_of, slot_state};
use crate::query::{depends_on, migration};
use crate::state::{CopyCause, Phase, View, Volume, VolumeMove};
use crate::write::decide::moves::{may_find_destination, must_change_node, obstacle};

/// A slot of an existing service that follows a move.
pub(crate) struct User<'a> {
    pub(crate) service: &'a Service,
    pub(crate) slot: Slot,
    pub(crate) state: SlotState,
    pub(crate) home: Option<Home>,
    pub(crate) mounts: Mounts<'a>,
}

/// What a node has under the name of a volume that could arrive, from the least in the way to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Occupant {
    /// Nothing, or an earlier copy that is not missed.
    Nothing,
    /// The files of leftover slots. A move sets them aside.
    Leftover,
    /// A copy that no service uses. It gives way only if it is blank.
    Unused,
    Used,
}

impl<'a> User<'a> {
    /// `None` unless the slot still mounts one of these volumes.
    pub(crate) fn of(view: &'a View, key: &str, volumes: &BTreeSet<String>) -> Option<Self> {
        let (service, slot) = slot_of(view, key)?;
        // A task that an update holds back may mount other volumes than the service's spec.
        let wanted = view.tasks_in(service.id, slot).filter(|task| task.is_wanted());
        let current = Mounts::new(view, (service.id, slot), &service.spec, &service.meta.stack);
        let mut all = wanted.filter_map(|task| Mounts::of(view, task)).chain([current]);
        let mounts = all.find(|it| it.records().iter().any(|it| volumes.contains(&it.name)))?;
        Some(Self { service, slot, state: slot_state(view, key), home: mounts.home(), mounts })
    }

    fn tasks(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.mounts.view.tasks_in(self.service.id, self.slot).filter(|task| task.is_active())
    }

    /// With `--compat swarm`, only `required` ties a slot to its data.
    fn keeps_data(&self) -> bool {
        let view = self.mounts.view;
        (view.compat() == Compat::Skep || view.requires_volumes(&self.service.spec))
            && !self.home.as_ref().is_some_and(|it| it.is_released)
    }

    /// Whether a task waits because the volumes on `from` are on the wrong node for it.
    fn is_parted_from(&self, from: Id<Node>) -> bool {
        let view = self.mounts.view;
        let is_elsewhere = self.home.as_ref().is_some_and(|home| {
            home.node != from && !view.is_lost(home.node) && is_supported(view, home.node)
        });
        // A standalone task is refused instead.
        if standalone::is_marked(&self.service.spec) {
            return false;
        }
        let waits = self.tasks().any(|task| {
            task.node.is_none() && (is_elsewhere || must_change_node(view, task, from))
        });
        if is_elsewhere || !depends_on::holds_update(view, self.service) {
            return waits;
        }
        let updated = Task::new(Id::from_u128(0), self.service, self.slot);
        match must_change_node(view, &updated, from) {
            true => waits || self.has_parted_migration(from),
            // The volumes have moved ahead for the migration, and must not follow the old spec back.
            false => waits && !self.home.as_ref().is_some_and(|home| home.is_binding),
        }
    }

    /// Whether one of its migrations mounts its volumes, and cannot run on `from`.
    fn has_parted_migration(&self, from: Id<Node>) -> bool {
        let (view, names) = (self.mounts.view, self.mounts.portable_names());
        let migrations = migration::of(view, self.service).into_iter();
        migrations.flat_map(|it| view.tasks_of(it.id)).any(|task| {
            (task.is_active() && task.node.is_none())
                && Mounts::of(view, task).is_some_and(|it| !it.portable_names().is_disjoint(&names))
                && must_change_node(view, task, from)
        })
    }
}

impl VolumeMove {
    /// The move of `volumes` and of all that are used with them, still without a destination.
    pub(crate) fn of(
        view: &View,
        volumes: BTreeSet<String>,
        from: Id<Node>,
        returning: BTreeSet<String>,
    ) -> Self {
        let mut group = Self::new(volumes, from, returning);
        let mut here = view.volumes();
        here.retain(|it| it.node == from && !it.is_removed);
        loop {
            let (mut volumes, slots) = (group.volumes.clone(), group.slots(view));
            let shared = here.iter().filter(|it| it.slots.keys().any(|key| slots.contains(key)));
            volumes.extend(shared.map(|it| it.name.clone()));
            for user in group.users(view) {
                let is_returning = group.returning.contains(&user.mounts.key());
                volumes.extend(user.mounts.portable_names().into_iter().filter(|name| {
                    view.holds_volume(name, from)
                        && (is_returning || view.earlier_copy(name, from).is_none())
                }));
            }
            if volumes == group.volumes {
                return group;
            }
            group.volumes = volumes;
        }
    }

    /// The keys of the slots that follow it, including those of removed services.
    pub(crate) fn slots(&self, view: &View) -> BTreeSet<String> {
        let mut slots = self.returning.clone();
        for volume in self.volumes.iter().filter_map(|name| view.volume(name, self.from)) {
            slots.extend(volume.slots.keys().cloned());
        }
        slots
    }

    pub(crate) fn users<'a>(&self, view: &'a View) -> Vec<User<'a>> {
        self.slots(view).iter().filter_map(|key| User::of(view, key, &self.volumes)).collect()
    }

    /// Whether a drain of its source calls for it.
    pub(crate) fn is_drained(&self, view: &View) -> bool {
        view.node(self.from).is_some_and(|node| node.spec.availability == Availability::Drain)
            && self.is_wanted_by(view, |user| user.state > SlotState::Leftover)
    }

    /// Whether a drain or a waiting task calls for it.
    pub(crate) fn is_needed(&self, view: &View) -> bool {
        // A replica that prefers its data can still share that of another.
        let may_share = |user: &User<'_>| {
            let is_replica = |name: &String| {
                has_sibling(
                    view,
                    &user.mounts.key(),
                    view.volumes_named(name).iter().map(|it| &**it),
                )
            };
            !view.requires_volumes(&user.service.spec)
                && self.volumes.iter().all(is_replica)
                && !may_find_destination(view, self)
        };
        self.is_drained(view)
            || self.is_wanted_by(view, |user| user.is_parted_from(self.from) && !may_share(user))
    }

    fn is_wanted_by(&self, view: &View, wants: impl Fn(&User<'_>) -> bool) -> bool {
        let users = self.users(view);
        let needs_data = |user: &User<'_>| {
            !self.returning.contains(&user.mounts.key())
                && !user.tasks().any(|it| it.node.is_some_and(|on| on != self.from))
                && user.keeps_data()
                && wants(user)
        };
        users.iter().all(|it| it.mounts.is_portable()) && users.iter().any(needs_data)
    }

    /// What is in the way of one of its volumes on `node`.
    pub(crate) fn occupant(&self, view: &View, name: &str, node: Id<Node>) -> Occupant {
        match is_mounted(view, &[name.to_owned()].into(), node) {
            true => Occupant::Used,
            false => self.stored_occupant(view, name, node),
        }
    }

    /// Whether the occupant is [`Occupant::Unused`]. It searches the node's tasks only if there is one.
    pub(super) fn meets_unused(&self, view: &View, name: &str, node: Id<Node>) -> bool {
        self.stored_occupant(view, name, node) == Occupant::Unused
            && self.occupant(view, name, node) == Occupant::Unused
    }

    /// The occupant, unless a task mounts that name.
    pub(crate) fn stored_occupant(&self, view: &View, name: &str, node: Id<Node>) -> Occupant {
        let record = view.volume(name, node);
        let states = record.iter().flat_map(|it| it.slots.keys()).map(|it| slot_state(view, it));
        let is_in_the_way = record.is_some() || view.holds_volume(name, node);
        match (states.max(), view.earlier_copy(name, node)) {
            _ if !is_in_the_way => Occupant::Nothing,
            (_, Some((_, cause))) if cause != CopyCause::Left => Occupant::Nothing,
            _ if self.has_other_owner(view, name, node) => Occupant::Used,
            (Some(SlotState::Busy | SlotState::Resting), _) => Occupant::Used,
            (Some(SlotState::Leftover), _) => Occupant::Leftover,
            _ => Occupant::Unused,
        }
    }

    pub(super) fn has_other_owner(&self, view: &View, name: &str, node: Id<Node>) -> bool {
        let owner = |node| view.held_volume(name, node).map(|it| (it.stack, it.tenant));
        let other = owner(node).filter(|it| *it != (None, None));
        other.zip(owner(self.from)).is_some_and(|(other, own)| other != own)
    }

    /// Whether a task that does not return uses a copy that the returning slots are to leave.
    pub(crate) fn is_interim_shared(&self, view: &View) -> bool {
        self.interim(view).iter().any(|(name, node)| {
            let tasks = view.tasks_on(*node).filter(|task| task.is_active());
            let mut users = tasks.filter_map(|task| Mounts::of(view, task));
            users
                .any(|it| !self.returning.contains(&it.key()) && it.portable_names().contains(name))
        })
    }

    /// Whether the two cannot run at the same time.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        !self.volumes.is_disjoint(&other.volumes)
            && (self.nodes().any(|node| other.nodes().any(|it| it == node))
                || !(self.returning.is_empty() && other.returning.is_empty()))
    }
}

/// The moves that the module's table calls for, and that are not recorded.
pub(crate) fn planned(view: &View) -> Vec<VolumeMove> {
    let mut moves = Vec::<VolumeMove>::new();
    for back in view.all::<Volume>().filter_map(|(_, volume)| return_of(view, volume)) {
        if !active(view).chain(&moves).any(|it| it.to.is_some() && it.conflicts_with(&back)) {
            moves.push(back);
        }
    }
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::DrainLeavesData) {
        return moves;
    }
    let drained = BTreeSet::from_iter(view.nodes_draining());
    let mut sources = if drained.is_empty() { Vec::new() } else { view.volumes() };
    sources.retain(|it| drained.contains(&it.node) && !it.is_removed);
    let leaving = active(view).flat_map(|it| it.volumes.iter().map(|name| (name, it.from)));
    let leaving = BTreeSet::from_iter(leaving);
    let waiting = view.unplaced().filter(|task| task.is_wanted());
    for (task, mounts) in waiting.filter_map(|task| Some((task, Mounts::of(view, task)?))) {
        let volumes = mounts.volumes();
        if volumes.is_empty() {
            // It may be a new migration.
            let named = mounts.portable_names().into_iter().flat_map(|it| view.volumes_named(&it));
            sources
                .extend(named.filter(|it| !it.is_removed && must_change_node(view, task, it.node)));
        }
        let is_scattered = volumes.iter().any(|it| it.node != volumes[0].node);
        if is_scattered || volumes.first().is_some_and(|it| must_change_node(view, task, it.node)) {
            sources.extend(volumes);
        }
    }
    sources.retain(|it| !leaving.contains(&(&it.name, it.node)));
    for volume in sources.iter().filter(|it| !view.is_lost(it.node) && is_supported(view, it.node))
    {
        let is_free =
            |new: &VolumeMove| !active(view).chain(&moves).any(|it| it.conflicts_with(new));
        let one = VolumeMove::new([volume.name.clone()].into(), volume.node, BTreeSet::new());
        if is_free(&one) && !one.users(view).is_empty() {
            let group = VolumeMove::of(view, one.volumes, one.from, one.returning);
            if is_free(&group) && group.is_needed(view) {
                moves.push(group);
            }
        }
    }
    moves
}

/// The move that returns the slots of `volume` to the copy that they left last.
fn return_of(view: &View, volume: &Volume) -> Option<VolumeMove> {
    let left = volume.last_left().filter(|it| !it.is_final && is_connected(view, it.node))?;
    let from = view.node(left.node).filter(|it| view.holds_volume(&volume.name, it.id))?;
    if from.conditions().contains(&NodeCondition::DiskReadOnly) {
        return None;
    }
    let returning = slots_that_left(view, &volume.name, from.id);
    let mut back = VolumeMove::of(view, [volume.name.clone()].into(), from.id, returning);
    back.volumes.retain(|name| {
        view.earlier_copy(name, from.id).is_none_or(|(_, cause)| cause == CopyCause::Left)
    });
    (back.to, back.phase, back.is_return) = (Some(from.id), Phase::Requested, true);
    let users = back.users(view);
    // A restart would repeat a job's work.
    let is_working = |it: &User<'_>| it.service.spec.mode.is_job() && it.state == SlotState::Busy;
    let is_possible = !back.returning.is_empty()
        && users.iter().any(|it| it.keeps_data() && it.state > SlotState::Leftover)
        && !users.iter().any(is_working)
        && !back.is_interim_shared(view)
        // A missing copy may have had writes.
        && back.interim(view).iter().all(|it| view.missing_volume(&it.0, it.1).is_none())
        && back.interim(view).iter().all(|it|  is_connected(view, it.1))
        && obstacle(view, &back, from.id).is_none();
    is_possible.then_some(back)
}

/// The slots that would use the copy of `name` on `node` again, if it took the place of theirs.
pub(super) fn slots_that_left(view: &View, name: &str, node: Id<Node>) -> BTreeSet<String> {
    let (mut slots, is_own_volume) = (BTreeSet::new(), view.volume(name, node).is_some());
    for volume in view.volumes_named(name).iter().filter(|it| it.node != node) {
        let Some(copy) = volume.copy_on(node) else { continue };
        let has_left = |key: &&String| !is_own_volume || copy.slots.contains(*key);
        slots.extend(volume.slots.keys().filter(has_left).cloned());
    }
    slots
}

/// Whether a task may write to one of these volumes on `node`.
pub(crate) fn is_mounted(view: &View, volumes: &BTreeSet<String>, node: Id<Node>) -> bool {
    writers(view, node, |name| volumes.contains(name)).any(|it| !it.is_disjoint(volumes))
}

/// The volumes to which tasks may write on each node, as long as no task changes. It spares each of a
/// drain's moves a search of all tasks.
#[derive(Default)]
pub(crate) struct Mounted(BTreeMap<Id<Node>, BTreeSet<String>>);

impl Mounted {
    /// Like [`is_mounted`].
    pub(crate) fn has(&mut self, view: &View, volumes: &BTreeSet<String>, node: Id<Node>) -> bool {
        let all = || writers(view, node, |_| true).flatten().collect();
        !volumes.is_disjoint(self.0.entry(node).or_insert_with(all))
    }
}

/// The volumes of each task on `node` that may write, and may mount one that `is_meant`.
fn writers(
    view: &View,
    node: Id<Node>,
    is_meant: impl Fn(&str) -> bool,
) -> impl Iterator<Item = BTreeSet<String>> {
    view.tasks_on(node).filter(|task| may_write(task)).filter_map(move |task| {
        // The task of a removed service may still be stopping.
        let spec = view.spec_of(task).filter(|spec| may_mount(spec, &is_meant))?;
        Some(Mounts::new(view, (task.service, task.slot), spec, "").portable_names())
    })
}
