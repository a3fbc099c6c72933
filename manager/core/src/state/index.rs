//! The indexes of the store, updated with every write.
//!
//! They derive from the tables alone, so a restored store builds the same ones. Each write removes
//! the old object's keys and adds the new one's.

use std::net::IpAddr;

use skep_api::{
    Availability, Bytes, Digest, Id, Mode, NanoCpus, Network, Node, NodeState, Origin, PortConfig,
    Protocol, PublishMode, Service, ServiceSpec, Slot, SpecVersion, Task, TaskAddress, TaskState,
    Time, UpdateState,
};

use super::ServiceSettings;
use super::map::{Counts, Map, Set};
use super::tasks::TaskKey;

/// The indexes of the store.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Indexes {
    /// Tasks created by updates, by progress.
    pub(crate) made: Set<Made>,
    /// Services whose update or rollback is under way.
    pub(crate) updating: Set<Id<Service>>,
    /// Services with one task on each node, jobs included.
    pub(crate) global: Set<Id<Service>>,
    /// The number of wanted tasks of each job, except standing ones.
    pub(crate) at_work: Counts<Id<Service>>,
    /// Nodes that are down, by when they went down.
    pub(crate) down: Set<(Time, Id<Node>)>,
    /// Nodes that are neither down nor drained.
    pub(crate) sound: Set<Id<Node>>,
    /// Nodes that are drained and not down.
    pub(crate) draining: Set<Id<Node>>,
    /// Raft members.
    pub(crate) raft_members: Set<Id<Node>>,
    /// Nodes by the images that they have compiled.
    pub(crate) compiled: Set<(Digest, Id<Node>)>,
    /// Tasks by node.
    pub(crate) on_node: Set<(Id<Node>, Id<Task>)>,
    /// Tasks that wait for ports and addresses, and then for a node.
    pub(crate) fresh: Set<TaskKey>,
    /// The other live tasks without a node, which wait to be scheduled or removed. Tasks of global
    /// services wait here until the scheduler confirms their slot's node.
    pub(crate) pending: Set<TaskKey>,
    /// Tasks that may be prepared but not started yet, by their earliest start.
    pub(crate) held: Set<(Time, TaskKey)>,
    /// Addresses of services and of tasks that have not ended.
    pub(crate) addresses: Counts<(IpAddr, Id<Network>)>,
    /// Services by the networks of their specs.
    pub(crate) attached: Counts<(Id<Network>, Id<Service>)>,
    /// Published ports: those of the specs, and those that were chosen.
    pub(crate) published: Counts<(Protocol, u16, PublishMode, Id<Service>)>,
    /// HTTP routes.
    pub(crate) routes: super::routes::RouteIndex,
    /// Services that ask to be rebalanced.
    pub(crate) rebalanced: Set<Id<Service>>,
    /// Services that scale to zero.
    pub(crate) scale_to_zero: Set<Id<Service>>,
    /// Services that autoscale.
    pub(crate) autoscaled: Set<Id<Service>>,
    /// Jobs with a schedule.
    pub(crate) scheduled: Set<Id<Service>>,
    /// Tasks that were moved, by the time at which they ended, started or were created.
    pub(crate) moved: Set<(Id<Service>, Time, Id<Task>)>,
    /// Tasks that failed or were rejected on a node that the scheduler chose, by when.
    pub(crate) failed: Set<(Id<Service>, SpecVersion, Time, Id<Task>)>,
    /// The resources that a node's active tasks reserve.
    pub(crate) loads: Map<Id<Node>, Load>,
    /// Active tasks of a service on a node.
    pub(crate) spread: Counts<(Id<Service>, Id<Node>)>,
    /// Ports that active tasks hold on their nodes.
    pub(crate) host_ports: Counts<(Id<Node>, Protocol, u16)>,
}

/// The resources that a node's active tasks reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) tasks: u64,
    pub(crate) cpus: NanoCpus,
    pub(crate) memory: Bytes,
}

/// The key of a task created by an update: service, spec version, progress, the time of that
/// progress, ID and slot.
pub(crate) type Made = (Id<Service>, SpecVersion, Progress, Time, Id<Task>, Slot);

/// The progress of a task created by an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    /// It ended. The time is that of its start, or of its end if it never ran.
    Ended,
    /// It is running. The time is that of its start.
    Runs,
    /// It has not run yet. The time is that of its creation.
    Starts,
}

/// A task's key in [`Indexes::made`], if an update created it.
fn made(task: &Task) -> Option<Made> {
    let state = task.status.state;
    let (progress, since) = match task.status.started_at {
        Some(started) if state.is_terminal() => (Progress::Ended, started),
        Some(started) => (Progress::Runs, started),
        None if state.is_terminal() => (Progress::Ended, task.status.at),
        None => (Progress::Starts, task.meta.created_at),
    };
    let key = (task.service, task.spec_version, progress, since, task.id, task.slot);
    (task.origin == Origin::Update).then_some(key)
}

/// Whether an update or a rollback of the service is under way.
fn is_updating(service: &Service) -> bool {
    service.update_state().is_some_and(UpdateState::is_in_progress)
}

/// The earliest start of a held task.
pub(crate) fn held_until(task: &Task) -> Option<Time> {
    let held = task.desired == TaskState::Ready;
    held.then(|| task.start_after.unwrap_or(task.meta.created_at))
}

impl Indexes {
    pub(crate) fn add_service(&mut self, service: &Service, settings: &ServiceSettings) {
        for (address, network) in vips(service) {
            self.addresses.add((address, network));
        }
        for network in networks(&service.spec) {
            self.attached.add((network, service.id));
        }
        for (protocol, port, mode) in ports(service) {
            self.published.add((protocol, port, mode, service.id));
        }
        if is_updating(service) {
            self.updating.add(service.id);
        }
        if is_global(service) {
            self.global.add(service.id);
        }
        if settings.options.rebalance {
            self.rebalanced.add(service.id);
        }
        if service.scale_to_zero().is_some() {
            self.scale_to_zero.add(service.id);
        }
        if service.spec.autoscale().is_some() {
            self.autoscaled.add(service.id);
        }
        if settings.is_scheduled {
            self.scheduled.add(service.id);
        }
    }

    pub(crate) fn remove_service(&mut self, service: &Service) {
        self.routes.take(service.id);
        for (address, network) in vips(service) {
            self.addresses.take(&(address, network));
        }
        for network in networks(&service.spec) {
            self.attached.take(&(network, service.id));
        }
        for (protocol, port, mode) in ports(service) {
            self.published.take(&(protocol, port, mode, service.id));
        }
        if is_updating(service) {
            self.updating.take(&service.id);
        }
        if is_global(service) {
            self.global.take(&service.id);
        }
        self.rebalanced.take(&service.id);
        self.scale_to_zero.take(&service.id);
        self.autoscaled.take(&service.id);
        self.scheduled.take(&service.id);
    }

    /// Replaces the keys of `before` with those of `after`.
    pub(crate) fn move_node(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let is_down = |node: &Node| node.status.state == NodeState::Down;
        let down = |node: &Node| is_down(node).then_some((node.status.since, node.id));
        let is_sound =
            |node: &Node| !is_down(node) && node.spec.availability != Availability::Drain;
        let sound = |node: &Node| is_sound(node).then_some(node.id);
        self.down.shift(before.and_then(down), after.and_then(down));
        self.sound.shift(before.and_then(sound), after.and_then(sound));
        let draining = |node: &Node| (!is_down(node) && !is_sound(node)).then_some(node.id);
        self.draining.shift(before.and_then(draining), after.and_then(draining));
        let raft_members = |node: &Node| node.seat.as_ref().map(|_| node.id);
        self.raft_members.shift(before.and_then(raft_members), after.and_then(raft_members));
        let [old, new] = [before, after].map(|node| node.map(|node| &node.description.compiled));
        if old != new {
            before.into_iter().for_each(|n| compiled(n).for_each(|key| self.compiled.take(&key)));
            after.into_iter().for_each(|n| compiled(n).for_each(|key| self.compiled.add(key)));
        }
    }

    /// The indexes that derive from nodes alone.
    pub(crate) fn of_nodes(&self) -> Self {
        let Self { down, sound, draining, raft_members, compiled, .. } = self.clone();
        Self { down, sound, draining, raft_members, compiled, ..Self::default() }
    }

    /// Replaces the keys of `before` with those of `after`. `spec` is the task's own. Unchanged
    /// keys are left alone, because most writes move only one or two.
    pub(crate) fn move_task(
        &mut self,
        before: Option<&Task>,
        after: Option<&Task>,
        spec: &ServiceSpec,
    ) {
        let slot = |task: &Task| (task.service, task.slot, task.id);
        let unplaced = |task: &Task| task.node.is_none() && !task.status.state.is_terminal();
        let is_new = |task: &Task| task.status.state == TaskState::New;
        let fresh = |task: &Task| (unplaced(task) && is_new(task)).then(|| slot(task));
        let pending = |task: &Task| (unplaced(task) && !is_new(task)).then(|| slot(task));
        let on_node = |task: &Task| task.node.map(|node| (node, task.id));
        let held = |task: &Task| held_until(task).map(|time| (time, slot(task)));
        self.made.shift(before.and_then(made), after.and_then(made));
        self.moved.shift(before.and_then(moved), after.and_then(moved));
        self.failed.shift(before.and_then(failed), after.and_then(failed));
        self.held.shift(before.and_then(held), after.and_then(held));
        self.fresh.shift(before.and_then(fresh), after.and_then(fresh));
        self.pending.shift(before.and_then(pending), after.and_then(pending));
        self.on_node.shift(before.and_then(on_node), after.and_then(on_node));
        let works = |task: &&Task| spec.mode.is_job() && task.is_wanted() && !task.is_standing();
        let (old, new) = (before.filter(works), after.filter(works));
        if old.is_some() != new.is_some() {
            old.into_iter().for_each(|task| self.at_work.take(&task.service));
            new.into_iter().for_each(|task| self.at_work.add(task.service));
        }
        let (old, new) = (before.map_or(&[][..], addresses), after.map_or(&[][..], addresses));
        if old != new {
            old.iter().for_each(|a| self.addresses.take(&(a.addr, a.network)));
            new.iter().for_each(|a| self.addresses.add((a.addr, a.network)));
        }
        let (old, new) = (before.filter(holds_resources), after.filter(holds_resources));
        if old.map(reservation) != new.map(reservation) {
            old.into_iter().for_each(|task| self.release(task, spec));
            new.into_iter().for_each(|task| self.reserve(task, spec));
        }
        #[cfg(feature = "planted-bugs")]
        self.free_again(before, after, spec);
    }

    /// A task releases its resources when it is told to stop. This bug releases them again.
    #[cfg(feature = "planted-bugs")]
    fn free_again(&mut self, before: Option<&Task>, after: Option<&Task>, spec: &ServiceSpec) {
        use crate::planted::{Bug, is_planted};
        let over = |task: &Task| task.status.state.is_terminal();
        let ended = before.is_some_and(|t| !t.is_active() && !over(t)) && after.is_none_or(over);
        let node = before.and_then(|task| task.node);
        if let Some(node) = node.filter(|_| ended && is_planted(Bug::FreedTwice)) {
            let mut load = self.loads.get(&node).copied().unwrap_or_default();
            let reserved = &spec.task.reservations;
            load.memory.0 = load.memory.0.saturating_sub(reserved.memory.0);
            load.cpus.0 = load.cpus.0.saturating_sub(reserved.cpus.0);
            self.loads.insert(node, load);
        }
    }

    /// Adds a task's reservations and ports to its node.
    fn reserve(&mut self, task: &Task, spec: &ServiceSpec) {
        let Some(node) = task.node else { return };
        let reserved = &spec.task.reservations;
        match self.loads.get_mut(&node) {
            Some(load) => {
                load.tasks += 1;
                load.cpus.0 = load.cpus.0.wrapping_add(reserved.cpus.0);
                load.memory.0 = load.memory.0.wrapping_add(reserved.memory.0);
            }
            None => {
                let load = Load { tasks: 1, cpus: reserved.cpus, memory: reserved.memory };
                self.loads.insert(node, load);
            }
        }
        self.spread.add((task.service, node));
        host_ports(&task.ports).for_each(|(proto, port)| self.host_ports.add((node, proto, port)));
    }

    /// Reverses [`Self::reserve`].
    fn release(&mut self, task: &Task, spec: &ServiceSpec) {
        let Some(node) = task.node else { return };
        if let Some(load) = self.loads.get_mut(&node) {
            load.tasks = load.tasks.saturating_sub(1);
            // Wrapping, like the addition, so that an overflowing sum also returns to zero.
            load.cpus.0 = load.cpus.0.wrapping_sub(spec.task.reservations.cpus.0);
            load.memory.0 = load.memory.0.wrapping_sub(spec.task.reservations.memory.0);
            if *load == Load::default() {
                self.loads.remove(&node);
            }
        }
        self.spread.take(&(task.service, node));
        host_ports(&task.ports)
            .for_each(|(proto, port)| self.host_ports.take(&(node, proto, port)));
    }
}

/// A task's key in [`Indexes::moved`].
fn moved(task: &Task) -> Option<(Id<Service>, Time, Id<Task>)> {
    let ended = task.status.state.is_terminal().then_some(task.status.at);
    let at = ended.or(task.status.started_at).unwrap_or(task.meta.created_at);
    (task.origin == Origin::Move).then_some((task.service, at, task.id))
}

/// A node's keys in [`Indexes::compiled`].
fn compiled(node: &Node) -> impl Iterator<Item = (Digest, Id<Node>)> {
    node.description.compiled.iter().map(|image| (*image, node.id))
}

/// A task's key in [`Indexes::failed`].
fn failed(task: &Task) -> Option<(Id<Service>, SpecVersion, Time, Id<Task>)> {
    let failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let chosen = task.node.is_some() && task.slot.node().is_none();
    (failed && chosen).then_some((task.service, task.spec_version, task.status.at, task.id))
}

/// Whether a task holds resources of a node.
fn holds_resources(task: &&Task) -> bool {
    task.node.is_some() && task.is_active()
}

/// The inputs of [`Indexes::reserve`] other than the spec, which never changes.
fn reservation(task: &Task) -> (Option<Id<Node>>, &[PortConfig]) {
    (task.node, &task.ports)
}

/// The addresses that a task holds. It releases them when it ends, or when it becomes unwanted
/// before it has a node.
fn addresses(task: &Task) -> &[TaskAddress] {
    let holds = !task.status.state.is_terminal() && (task.node.is_some() || task.is_wanted());
    if holds { &task.addresses } else { &[] }
}

pub(crate) fn is_global(service: &Service) -> bool {
    matches!(service.spec.mode, Mode::Global | Mode::GlobalJob)
}

fn vips(service: &Service) -> impl Iterator<Item = (IpAddr, Id<Network>)> {
    service.endpoint.virtual_ips.iter().map(|vip| (vip.addr, vip.network))
}

/// The networks of a spec: admission replaced their names by ids.
pub(crate) fn networks(spec: &ServiceSpec) -> impl Iterator<Item = Id<Network>> {
    spec.task.networks.iter().filter_map(|attachment| attachment.target.parse().ok())
}

fn ports(service: &Service) -> impl Iterator<Item = (Protocol, u16, PublishMode)> {
    let all = service.spec.endpoint.ports.iter().chain(&service.endpoint.ports);
    all.filter(|port| port.published != 0).map(|port| (port.protocol, port.published, port.mode))
}

/// The ports a task holds on its node.
pub(crate) fn host_ports(ports: &[PortConfig]) -> impl Iterator<Item = (Protocol, u16)> {
    let held = ports.iter().filter(|p| p.mode == PublishMode::Host && p.published != 0);
    held.map(|port| (port.protocol, port.published))
}
