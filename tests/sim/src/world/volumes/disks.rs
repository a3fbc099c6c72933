//! The copies on the nodes' disks, and the shells' work on them: writes, reports, moves and prunes.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{DirSource, Id, Node, ReportedVolume, Task, Time, VolumeReport};
use skep_manager_core::volume_moves::{self, Load, SHARED_BYTES_MAX, Transfer};
use skep_manager_core::{Removal, Resource, admit_volume_report};

use super::Site;
use super::promises::Writes;
use crate::features::ShellBug;
use crate::invariants::Violation;
use crate::worker::Worker;
use crate::world::moves::{concluded, is_online, nodes_of, submit};

/// A node, and a volume's name.
pub(super) type Place = (Id<Node>, String);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct VolumeCopy {
    /// The index of the stack that created it.
    pub(super) stack: usize,
    pub(super) writes: Writes,
    created: Time,
}

#[derive(Default)]
pub(super) struct Disks {
    pub(super) copies: BTreeMap<Place, VolumeCopy>,
    /// The copies on disks that are not mounted.
    pub(super) detached: BTreeMap<Place, VolumeCopy>,
    /// The volumes that existed when the swarm was last at rest, and that no operator has given up.
    pub(super) settled: BTreeSet<Place>,
    /// The removals of which the managers have not heard.
    removed: BTreeSet<Place>,
    /// The stack and the volume of each task that a node has received.
    pub(super) mounts: BTreeMap<Id<Task>, (usize, String)>,
    /// The partitioned tasks whose copies the operator has replaced. Their later writes share that fate.
    abandoned: BTreeSet<Id<Task>>,
    /// The transfer in progress, its leader's epoch, and when its files arrive unless they have.
    copying: Option<(Transfer, u64, Option<Time>)>,
}

impl Disks {
    /// The copy at `place`, which is created for `stack` if it is missing.
    pub(super) fn open(&mut self, place: Place, stack: usize, created: Time) -> &mut VolumeCopy {
        self.copies.entry(place).or_insert(VolumeCopy { stack, writes: Writes::new(), created })
    }

    /// As on a real node, other files of that name stay as `NAME.old-N`.
    fn install(&mut self, (node, name): Place, copy: VolumeCopy, supersedes: bool) {
        let writes = copy.writes.clone();
        let is_redundant = |old: &Writes| *old == writes || (supersedes && old.is_subset(&writes));
        let old = self.copies.insert((node, name.clone()), copy);
        let mut aside = (1..u32::MAX).map(|number| (node, format!("{name}.old-{number}")));
        let aside = aside.find(|place| !self.copies.contains_key(place));
        self.copies
            .extend(aside.zip(old.filter(|it| !it.writes.is_empty() && !is_redundant(&it.writes))));
    }

    pub(super) fn describe(&self) -> String {
        let line = |((node, name), copy): (&Place, &VolumeCopy)| {
            format!("{name} on {}: {:?}", Worker::name(*node), copy.writes)
        };
        Vec::from_iter(self.copies.iter().map(line)).join("\n")
    }
}

impl Site {
    /// Each sandbox opens its volume, and now and then writes. So does one that is partitioned.
    pub(super) fn run_tasks(&mut self) -> Result<(), Violation> {
        let mut running = Vec::new();
        for (node, agent) in &self.world.agents {
            let Some(worker) = &agent.worker else { continue };
            for task in worker.wanted().tasks() {
                let mut stacks = self.stacks.iter();
                let stack = stacks.position(|it| task.name.starts_with(&it.service()));
                let name = task.grant.dirs.iter().find_map(|dir| match &dir.source {
                    DirSource::Volume(name) => Some(name.clone()),
                    _ => None,
                });
                self.disks.mounts.extend(stack.zip(name).map(|mount| (task.task, mount)));
            }
            running.extend(worker.running().filter_map(|task| {
                let (stack, name) = self.disks.mounts.get(&task)?;
                Some((*stack, (*node, name.clone()), !self.disks.abandoned.contains(&task)))
            }));
        }
        let view = self.world.group.view();
        self.disks.settled.retain(|(node, name)| !view.is_superseded(name, *node));
        for (stack, place, is_owed) in running {
            let host = Worker::name(place.0);
            if self.disks.settled.contains(&place) && !self.disks.copies.contains_key(&place) {
                let fault = format!("a task has created the missing volume {} on {host}", place.1);
                self.world.invariants.named("awaited", Err(fault))?;
            }
            let (copy, own) =
                (self.disks.open(place, stack, self.world.now), &mut self.stacks[stack]);
            if copy.stack != stack {
                let fault = format!("{} has another stack's volume on {host}", own.name);
                self.world.invariants.named("separate", Err(fault))?;
            }
            if self.world.chance.permille(30) {
                self.last += 1;
                copy.writes.insert(self.last);
                own.owed.extend(is_owed.then_some(self.last));
                self.world.note(format!("{host}: write {} of {}", self.last, own.name));
            }
        }
        Ok(())
    }

    /// Shows each node what its disk has.
    pub(super) fn show_disks(&mut self) {
        let is_checked = self.world.features.bug != Some(ShellBug::CreatesMissingVolumes);
        for (node, agent) in &mut self.world.agents {
            let own =
                self.disks.copies.keys().chain(&self.disks.removed).filter(|it| it.0 == *node);
            agent.machine().volumes = is_checked.then(|| own.map(|it| it.1.clone()).collect());
        }
    }

    /// Takes the disk of a node that is switched off. A `replaced` one never returns.
    pub(super) fn lose_disk(&mut self, node: Id<Node>, is_replaced: bool) {
        self.world.note(format!("{} loses its disk; for good: {is_replaced}", Worker::name(node)));
        let Disks { copies, detached, removed, .. } = &mut self.disks;
        removed.retain(|place| place.0 != node);
        for (place, copy) in Vec::from_iter(copies.extract_if(.., |place, _| place.0 == node)) {
            let stack = &mut self.stacks[copy.stack];
            stack.excused.extend(&copy.writes);
            // Of two disks with one volume, only the first can return.
            if !is_replaced && !detached.contains_key(&place) {
                detached.insert(place, copy);
                continue;
            }
            let others = copies.values().chain(detached.values());
            stack.give_up(&others.fold(copy.writes, |only, other| &only - &other.writes));
        }
        self.show_disks();
    }

    /// Mounts the disks again, except over a volume that has been created or given up meanwhile.
    pub(super) fn attach_disks(&mut self) {
        let Disks { copies, detached, settled, .. } = &mut self.disks;
        let is_awaited = |place: &Place| settled.contains(place) && !copies.contains_key(place);
        let back = Vec::from_iter(detached.extract_if(.., |place, _| is_awaited(place)));
        copies.extend(back);
        self.world.note("user: the disks are mounted again");
    }

    /// A node holds a volume from when it receives a task until the task's sandbox has ended.
    fn is_in_use(&self, (node, name): &Place) -> bool {
        let Some(worker) = &self.world.agents[node].worker else { return false };
        let view = self.world.group.view();
        let starts = |id: &Id<Task>| view.task(*id).is_some_and(Task::is_active);
        let starting = worker.wanted().tasks().map(|it| it.task).filter(starts);
        let mut tasks = worker.running().chain(starting);
        tasks.any(|task| self.disks.mounts.get(&task).is_some_and(|it| it.1 == *name))
    }

    pub(super) fn runs(&self, node: Id<Node>, task: Id<Task>) -> bool {
        self.world.agents[&node].worker.iter().any(|it| it.running().any(|id| id == task))
    }

    pub(super) fn report(&mut self) {
        let view = self.world.group.view();
        for node in Vec::from_iter(self.world.agents.keys().copied()) {
            let own = self.disks.copies.iter().filter(|(place, _)| place.0 == node);
            let volumes = own.map(|((_, name), copy)| {
                let created = copy.created.since(Time::ZERO).as_secs();
                let mut volume = ReportedVolume::new(name.clone(), created);
                volume.stack = Some(self.stacks[copy.stack].name.to_owned());
                volume
            });
            let mut report = VolumeReport::new(volumes.collect(), Vec::new());
            let removed = self.disks.removed.iter().filter(|place| place.0 == node);
            report.removed.extend(removed.map(|place| place.1.clone()));
            let changes = admit_volume_report(&view, node, &report);
            if is_online(&self.world, node) && changes == Ok(Vec::new()) {
                self.disks.removed.retain(|place| place.0 != node);
            }
            if is_online(&self.world, node) && changes != Ok(Vec::new()) {
                let words = format!("{} reports its volumes", Worker::name(node));
                submit(&mut self.world, words, changes);
            }
        }
    }

    /// The leader's shell for moves. It starts over after any interruption.
    pub(super) fn transfer(&mut self) {
        let (view, epoch) = (self.world.group.view(), self.world.group.epoch());
        let mut due = volume_moves::due(&view);
        due.retain(|it| nodes_of(it).all(|node| is_online(&self.world, node)));
        match self.disks.copying.take().filter(|it| due.contains(&it.0) && it.1 == epoch) {
            None => {
                let end = self.world.now.after(self.world.chance.millis(0, 5_000));
                self.disks.copying = due.pop().map(|transfer| (transfer, epoch, Some(end)));
            }
            Some((transfer, _, Some(end))) if end <= self.world.now => {
                let error = self.copy(&transfer).err();
                if error.is_some() || transfer.is_trial {
                    let bytes = self.world.chance.pick(&[0, 0, SHARED_BYTES_MAX]);
                    let load = Load { bytes, is_tight: self.world.chance.permille(100) };
                    let words = format!("{transfer:?}: {error:?}");
                    return submit(
                        &mut self.world,
                        words,
                        Ok(concluded(&view, transfer, error, load)),
                    );
                }
                self.disks.copying = Some((transfer, epoch, None));
            }
            Some((transfer, _, arrival)) => {
                let is_reported = |name: &String| view.volumes_on(transfer.to).contains_key(name);
                if arrival.is_none() && transfer.volumes.iter().all(is_reported) {
                    let changes = Ok(concluded(&view, transfer.clone(), None, Load::default()));
                    submit(&mut self.world, format!("{transfer:?} is complete"), changes);
                }
                self.disks.copying = Some((transfer, epoch, arrival));
            }
        }
    }

    fn copy(&mut self, transfer: &Transfer) -> Result<(), &'static str> {
        for (node, check) in &transfer.checks {
            for place in check.blank.iter().map(|name| (*node, name.clone())) {
                if self.disks.copies.get(&place).is_some_and(|it| !it.writes.is_empty()) {
                    return Err("the volume has been written to");
                } else if !transfer.is_trial && self.is_in_use(&place) {
                    return Err("the volume is in use");
                }
            }
        }
        if transfer.is_trial {
            return Ok(());
        }
        let displaced = transfer.displaced(&self.world.group.view());
        for name in &transfer.volumes {
            let [from, to] = [transfer.from, transfer.to].map(|node| (node, name.clone()));
            let copy = self.disks.copies.get(&from).cloned().ok_or("no such volume")?;
            if from != to && (self.is_in_use(&from) || self.is_in_use(&to)) {
                return Err("the volume is in use");
            }
            if from != to && self.world.chance.permille(100) {
                return Err("the disk is full");
            }
            let stack = &mut self.stacks[copy.stack];
            if stack.replacing.contains(&(transfer.from, transfer.to)) {
                let places = displaced.iter().chain([&transfer.to]).map(|it| (*it, name.clone()));
                for other in places.filter_map(|place| self.disks.copies.get(&place)) {
                    stack.give_up(&(&other.writes - &copy.writes));
                }
                let view = self.world.group.view();
                let users = self.disks.mounts.iter().filter(|it| it.1.1 == *name).map(|it| *it.0);
                let stale = Vec::from_iter(users.filter(|task| {
                    displaced.iter().any(|node| self.runs(*node, *task))
                        && view.task(*task).is_none_or(|it| !it.is_wanted())
                }));
                self.disks.abandoned.extend(stale);
            }
            self.disks.install(to, copy, transfer.supersedes(&self.world.group.view(), name));
        }
        Ok(())
    }

    /// Deletes a copy unless its node or the leader refuses.
    pub(super) fn delete(&mut self, place: &Place, removal: Removal) {
        let (view, (node, name)) = (self.world.group.view(), place);
        let confirms = |current| {
            is_online(&self.world, current)
                && self.disks.copies.contains_key(&(current, name.clone()))
        };
        let is_allowed =
            view.needs(Resource::Volume { name, node: Some(*node) }).check(removal).is_ok()
                && (removal != Removal::Prune
                    || view.current_copy_of(name, *node).is_none_or(confirms))
                || self.world.features.bug == Some(ShellBug::PruneAsksNobody);
        if !is_allowed || !is_online(&self.world, *node) || self.is_in_use(place) {
            return;
        }
        let Some(copy) = self.disks.copies.remove(place) else { return };
        self.world.note(format!("user: {removal:?} deletes {name} on {}", Worker::name(*node)));
        self.disks.settled.remove(place);
        self.disks.removed.insert(place.clone());
        let stack = &mut self.stacks[copy.stack];
        let is_removed =
            view.service_named(&stack.service()).is_none() && !stack.is_restoring(&view);
        if removal != Removal::Prune || is_removed {
            stack.give_up(&copy.writes);
        }
    }
}
