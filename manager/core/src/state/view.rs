//! Queries of the store.

use std::net::IpAddr;
use std::sync::Arc;

use skep_api::{
    Access, Authority, Cluster, Compat, Config, Deed, Digest, Error, Id, Image, Network, Node,
    NodeState, Protocol, PublishMode, STACK_LABEL, Secret, Service, ServiceSpec, Slot, SpecVersion,
    Task, Time,
};

use super::map::Counts;
use super::table::{ambiguous, not_found};
use super::{Field, FieldKey, Load, NodeSummary, Progress, Tables};

/// An immutable snapshot of the store. It is cheap to clone and to keep.
#[derive(Clone, Debug, PartialEq)]
pub struct View(Arc<Tables>);

impl View {
    pub(super) fn new(tables: Arc<Tables>) -> Self {
        Self(tables)
    }

    pub(super) fn tables(&self) -> &Tables {
        &self.0
    }

    /// The index of the last entry that was applied.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    /// The time of the last entry that was applied.
    pub fn time(&self) -> Time {
        self.0.time
    }

    /// The feature level of the state. It is below that of this version until the leader's first pass.
    pub fn level(&self) -> u32 {
        self.0.level.max(1)
    }

    /// The change that raises the level to that of this version, if it is lower.
    pub(crate) fn raise_level(&self) -> Option<super::Change> {
        (self.level() < super::FEATURE_LEVEL).then_some(super::Change::Level(super::FEATURE_LEVEL))
    }

    /// The swarm, once there is one.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.0.clusters.iter().next().map(Arc::as_ref)
    }

    /// The swarm's certificate authority, once there is one.
    pub fn authority(&self) -> Option<&Authority> {
        self.0.authorities.iter().next().map(Arc::as_ref)
    }

    /// The images that were loaded, by id.
    pub fn images(&self) -> impl Iterator<Item = &Image> + Clone {
        self.0.images.iter().map(Arc::as_ref)
    }

    /// The loaded image of that name, `web:1.0`.
    pub fn image_named(&self, name: &str) -> Option<&Image> {
        self.0.images.named(name).map(Arc::as_ref)
    }

    /// All users' credentials, by ID.
    pub fn accesses(&self) -> impl Iterator<Item = &Access> + Clone {
        self.0.accesses.iter().map(Arc::as_ref)
    }

    /// The credential whose token or certificate has this digest.
    pub fn access_of(&self, proof: Digest) -> Option<&Access> {
        self.accesses().find(|access| access.spec.proof == proof)
    }

    /// Finds the access by ID, name or ID prefix.
    pub fn find_access(&self, input: &str) -> Result<&Access, Error> {
        self.0.accesses.find(input).map(Arc::as_ref)
    }

    /// The audit log, in no order.
    pub fn deeds(&self) -> impl Iterator<Item = &Deed> + Clone {
        self.0.deeds.iter().map(Arc::as_ref)
    }

    /// The node with this ID.
    pub fn node(&self, id: Id<Node>) -> Option<&Node> {
        self.0.nodes.get(id).map(Arc::as_ref)
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> + Clone {
        self.0.nodes.iter().map(Arc::as_ref)
    }

    /// The Raft members, without a scan of all nodes.
    pub fn raft_members(&self) -> impl Iterator<Item = &Node> {
        self.0.index.raft_members.keys().filter_map(|id| self.node(*id))
    }

    /// How many nodes there are.
    pub fn nodes_len(&self) -> usize {
        self.0.nodes.len()
    }

    /// Finds the node by ID, host name or ID prefix. Host names are not unique.
    pub fn find_node(&self, input: &str) -> Result<&Node, Error> {
        if let Some(node) = input.parse().ok().and_then(|id| self.node(id)) {
            return Ok(node);
        }
        let named = || self.nodes().filter(|n| n.description.hostname.eq_ignore_ascii_case(input));
        match (named().next(), named().count()) {
            (Some(node), 1) => Ok(node),
            (Some(_), more) => Err(ambiguous("node", input, more)),
            (None, _) => self.0.nodes.find(input).map(Arc::as_ref),
        }
    }

    /// Whether a node lost its tasks: it is gone or down.
    pub(crate) fn is_lost(&self, node: Id<Node>) -> bool {
        self.node(node).is_none_or(|node| node.status.state == NodeState::Down)
    }

    /// Whether a node exists and is neither down nor drained.
    pub(crate) fn is_sound(&self, node: Id<Node>) -> bool {
        self.0.index.sound.has(&node)
    }

    /// The nodes that hold an image compiled, by id.
    pub(crate) fn nodes_with(&self, image: Digest) -> impl Iterator<Item = Id<Node>> {
        let keys = self.0.index.compiled.from(&(image, Id::from_u128(0)));
        keys.take_while(move |key| key.0 == image).map(|key| key.1)
    }

    /// The service with this ID.
    pub fn service(&self, id: Id<Service>) -> Option<&Service> {
        self.0.services.get(id).map(Arc::as_ref)
    }

    /// The service with this name.
    pub fn service_named(&self, name: &str) -> Option<&Service> {
        self.0.services.named(name).map(Arc::as_ref)
    }

    /// All services, by id.
    pub fn services(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.services.iter().map(Arc::as_ref)
    }

    /// Finds the service by ID, name or ID prefix.
    pub fn find_service(&self, input: &str) -> Result<&Service, Error> {
        self.0.services.find(input).map(Arc::as_ref)
    }

    /// A spec that a service has, or that a task was created from.
    pub fn spec(&self, service: Id<Service>, version: SpecVersion) -> Option<&Arc<ServiceSpec>> {
        self.0.specs.get(&(service, version)).map(|shared| &shared.spec)
    }

    /// The spec that a task was created from.
    pub fn spec_of(&self, task: &Task) -> Option<&Arc<ServiceSpec>> {
        self.spec(task.service, task.spec_version)
    }

    /// The task with this ID.
    pub fn task(&self, id: Id<Task>) -> Option<&Task> {
        self.0.tasks.get(id).map(Arc::as_ref)
    }

    /// All tasks, by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> + Clone {
        self.0.tasks.iter().map(Arc::as_ref)
    }

    /// How many tasks there are.
    pub fn tasks_len(&self) -> usize {
        self.0.tasks.len()
    }

    /// Finds the task by ID, ID prefix or its name `service.slot.id`. `service.slot` means the
    /// newest task of that slot.
    pub fn find_task(&self, input: &str) -> Result<&Task, Error> {
        // A service's name, such as `db`, may also begin the ID of an unrelated task.
        if self.service_named(input).is_some() {
            let exact = input.parse().ok().and_then(|id| self.task(id));
            return exact.ok_or_else(|| not_found("task", input));
        }
        match self.0.tasks.find(input) {
            Err(error) => self.task_named(input).ok_or(error),
            Ok(found) => Ok(found.as_ref()),
        }
    }

    fn task_named(&self, input: &str) -> Option<&Task> {
        let (service, rest) = input.split_once('.')?;
        if let Some((_, id)) = rest.split_once('.') {
            let task = self.0.tasks.find(id).ok()?;
            return task.name(&self.spec_of(task)?.name).starts_with(input).then_some(task);
        }
        let number = rest.parse().map(Slot::Number);
        let slot = number.or_else(|_| rest.parse().map(Slot::Node)).ok()?;
        self.newest_in(self.service_named(service)?.id, slot)
    }

    /// The tasks of a service, by slot, then by id.
    pub fn tasks_of(&self, service: Id<Service>) -> impl Iterator<Item = &Task> + Clone {
        self.0.tasks.of(service).iter().map(Arc::as_ref)
    }

    /// The tasks of a slot, by id.
    pub fn tasks_in(
        &self,
        service: Id<Service>,
        slot: Slot,
    ) -> impl Iterator<Item = &Task> + Clone {
        self.0.tasks.of(service).tasks_in(slot).map(Arc::as_ref)
    }

    /// The only task of each of `slots` that has exactly one. The slots must be sorted.
    pub(crate) fn lone_tasks(
        &self,
        slots: impl Iterator<Item = (Id<Service>, Slot)>,
    ) -> impl Iterator<Item = &Task> {
        let mut finder = self.0.tasks.finder();
        slots.filter_map(move |(service, slot)| {
            let mut tasks = finder.tasks_in(service, slot);
            tasks.next().filter(|_| tasks.next().is_none()).map(Arc::as_ref)
        })
    }

    /// The slot of each task, including those of removed services.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (Id<Service>, Slot)> {
        let services = self.0.tasks.services();
        services.flat_map(|(service, slots)| slots.keys().map(move |(slot, _)| (service, *slot)))
    }

    /// The newest task of a slot.
    pub(crate) fn newest_in(&self, service: Id<Service>, slot: Slot) -> Option<&Task> {
        self.tasks_in(service, slot).max_by_key(|task| (task.meta.created_at, task.id))
    }

    /// The slots of a service by the spec version of their newest task, from a version and slot on.
    /// To skip a version, ask again from the next.
    pub(crate) fn heads(
        &self,
        service: Id<Service>,
        from: (SpecVersion, Slot),
    ) -> impl Iterator<Item = (SpecVersion, Slot)> + Clone {
        self.0.tasks.of(service).heads(from)
    }

    /// The last slot whose newest task is of that version of the service's spec.
    pub(crate) fn last_head(&self, service: Id<Service>, version: SpecVersion) -> Option<Slot> {
        self.0.tasks.of(service).last_head(version)
    }

    /// How many tasks of a job are wanted.
    pub(crate) fn at_work(&self, job: Id<Service>) -> u64 {
        self.0.index.at_work.get(&job).into()
    }

    /// The tasks of this spec version that updates created and that reached `progress` at `from` or
    /// later, by that time.
    pub(crate) fn made(
        &self,
        service: Id<Service>,
        version: SpecVersion,
        progress: Progress,
        from: Time,
    ) -> impl Iterator<Item = (Time, &Task)> + Clone {
        let first = (service, version, progress, from, Id::from_u128(0), Slot::FIRST);
        let keys = self.0.index.made.from(&first);
        let mut finder = self.0.tasks.finder();
        keys.take_while(move |key| (key.0, key.1, key.2) == (service, version, progress))
            .filter_map(move |key| finder.get((service, key.5, key.4)).map(|t| (key.3, t.as_ref())))
    }

    /// The last task that [`Self::made`] would return.
    pub(crate) fn last_made(
        &self,
        service: Id<Service>,
        version: SpecVersion,
        progress: Progress,
    ) -> Option<(Time, &Task)> {
        let (time, id) = (Time::from_nanos(u64::MAX), Id::from_u128(u128::MAX));
        let end = (service, version, progress, time, id, Slot::FIRST);
        let last = self.0.index.made.last_to(&end)?;
        let same = (last.0, last.1, last.2) == (service, version, progress);
        self.task(last.4).filter(|_| same).map(|task| (last.3, task))
    }

    /// The tasks of older spec versions that updates created and that are at `progress`.
    pub(crate) fn made_before(
        &self,
        service: Id<Service>,
        version: SpecVersion,
        progress: Progress,
    ) -> Vec<&Task> {
        let mut found = Vec::new();
        let mut from = SpecVersion(0);
        while from < version {
            let id = Id::from_u128(0);
            let first = (service, from, Progress::Ended, Time::ZERO, id, Slot::FIRST);
            let older = self.0.index.made.from(&first).next().map(|key| (key.0, key.1));
            let Some((_, older)) = older.filter(|key| key.0 == service && key.1 < version) else {
                break;
            };
            found.extend(self.made(service, older, progress, Time::ZERO).map(|(_, task)| task));
            from = SpecVersion(older.0.saturating_add(1));
        }
        found
    }

    /// The services whose update or rollback is under way, by id.
    pub(crate) fn updating(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.index.updating.keys().filter_map(|id| self.service(*id))
    }

    /// The services with one task on each node, jobs included, by id.
    pub(crate) fn global_services(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.index.global.keys().filter_map(|id| self.service(*id))
    }

    /// The nodes that are down, by the time at which they went down.
    pub(crate) fn nodes_down(&self) -> impl Iterator<Item = (Time, Id<Node>)> + Clone {
        self.0.index.down.keys().copied()
    }

    /// The nodes that are drained and not down.
    pub(crate) fn nodes_draining(&self) -> impl Iterator<Item = Id<Node>> {
        self.0.index.draining.keys().copied()
    }

    /// Whether the swarm follows Skep or Swarm where the two differ.
    pub fn compat(&self) -> Compat {
        self.cluster().map_or(Compat::Skep, |cluster| cluster.spec.compat)
    }

    /// The tasks of a node, by id.
    pub fn tasks_on(&self, node: Id<Node>) -> impl Iterator<Item = &Task> + Clone {
        let keys = self.0.index.on_node.from(&(node, Id::from_u128(0)));
        keys.take_while(move |key| key.0 == node).filter_map(|key| self.task(key.1))
    }

    /// The nodes that tasks are assigned to, including removed ones.
    pub(crate) fn nodes_of_tasks(&self) -> impl Iterator<Item = Id<Node>> {
        self.0.index.on_node.keys().map(|key| key.0)
    }

    /// The tasks that have neither a node nor their addresses, and have not ended; by service, slot
    /// and id.
    pub(crate) fn fresh(&self) -> impl Iterator<Item = &Task> + Clone {
        self.0.tasks.at(self.0.index.fresh.keys()).map(Arc::as_ref)
    }

    /// The services of [`Self::fresh`], by ID.
    pub(crate) fn services_with_fresh(&self) -> Vec<Id<Service>> {
        let mut services: Vec<_> = self.0.index.fresh.keys().map(|place| place.0).collect();
        services.dedup();
        services
    }

    /// The tasks without a node that have not ended: those without addresses first, both by service,
    /// slot and id.
    pub fn unplaced(&self) -> impl Iterator<Item = &Task> + Clone {
        let index = &self.0.index;
        let places = index.fresh.keys().chain(index.pending.keys());
        self.0.tasks.at(places).map(Arc::as_ref)
    }

    /// The held tasks, by their earliest start.
    pub(crate) fn held(&self) -> impl Iterator<Item = (Time, &Task)> {
        let mut finder = self.0.tasks.finder();
        let held = self.0.index.held.keys();
        held.filter_map(move |(time, place)| Some((*time, finder.get(*place)?.as_ref())))
    }

    /// The network with this ID.
    pub fn network(&self, id: Id<Network>) -> Option<&Network> {
        self.0.networks.get(id).map(Arc::as_ref)
    }

    /// The network with this name.
    pub fn network_named(&self, name: &str) -> Option<&Network> {
        self.0.networks.named(name).map(Arc::as_ref)
    }

    /// All networks, by id.
    pub fn networks(&self) -> impl Iterator<Item = &Network> + Clone {
        self.0.networks.iter().map(Arc::as_ref)
    }

    /// Finds the network by ID, name or ID prefix.
    pub fn find_network(&self, input: &str) -> Result<&Network, Error> {
        self.0.networks.find(input).map(Arc::as_ref)
    }

    /// The services whose specs name a network, by id.
    pub fn services_on(&self, network: Id<Network>) -> impl Iterator<Item = &Service> + Clone {
        let keys = self.0.index.attached.from(&(network, Id::from_u128(0)));
        keys.take_while(move |key| key.0 == network).filter_map(|key| self.service(key.1))
    }

    /// The secret with this ID.
    pub fn secret(&self, id: Id<Secret>) -> Option<&Secret> {
        self.0.secrets.get(id).map(Arc::as_ref)
    }

    /// The secret with this name.
    pub fn secret_named(&self, name: &str) -> Option<&Secret> {
        self.0.secrets.named(name).map(Arc::as_ref)
    }

    /// All secrets, by id.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> + Clone {
        self.0.secrets.iter().map(Arc::as_ref)
    }

    /// Finds the secret by ID, name or ID prefix.
    pub fn find_secret(&self, input: &str) -> Result<&Secret, Error> {
        self.0.secrets.find(input).map(Arc::as_ref)
    }

    /// The config with this ID.
    pub fn config(&self, id: Id<Config>) -> Option<&Config> {
        self.0.configs.get(id).map(Arc::as_ref)
    }

    /// The config with this name.
    pub fn config_named(&self, name: &str) -> Option<&Config> {
        self.0.configs.named(name).map(Arc::as_ref)
    }

    /// All configs, by id.
    pub fn configs(&self) -> impl Iterator<Item = &Config> + Clone {
        self.0.configs.iter().map(Arc::as_ref)
    }

    /// Finds the config by ID, name or ID prefix.
    pub fn find_config(&self, input: &str) -> Result<&Config, Error> {
        self.0.configs.find(input).map(Arc::as_ref)
    }

    /// The services of a stack, by id. A stack is the objects that carry its label.
    pub fn stack_services<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Service> + 'a {
        self.services()
            .filter(move |s| s.spec.labels.get(STACK_LABEL).is_some_and(|name| name == stack))
    }

    /// The services that publish a port, and how.
    pub(crate) fn publishers(
        &self,
        protocol: Protocol,
        port: u16,
    ) -> impl Iterator<Item = (PublishMode, Id<Service>)> {
        let first = (protocol, port, PublishMode::Ingress, Id::from_u128(0));
        let keys = self.0.index.published.from(&first);
        keys.take_while(move |key| (key.0, key.1) == (protocol, port)).map(|key| (key.2, key.3))
    }

    /// Every published port.
    pub(crate) fn published(
        &self,
    ) -> impl Iterator<Item = (Protocol, u16, PublishMode, Id<Service>)> {
        self.0.index.published.keys().copied()
    }

    /// The highest port that is published, up to `port`.
    pub(crate) fn last_published(&self, protocol: Protocol, port: u16) -> Option<u16> {
        let end = (protocol, port, PublishMode::Host, Id::from_u128(u128::MAX));
        let last = self.0.index.published.last_to(&end)?;
        (last.0 == protocol).then_some(last.1)
    }

    /// Every address that a service or a live task holds, with its network.
    pub(crate) fn addresses(&self) -> &Counts<(IpAddr, Id<Network>)> {
        &self.0.index.addresses
    }

    /// The resources that a node's active tasks reserve.
    pub(crate) fn load(&self, node: Id<Node>) -> Load {
        self.0.index.loads.get(&node).copied().unwrap_or_default()
    }

    /// How many active tasks of a service a node has.
    pub(crate) fn spread(&self, service: Id<Service>, node: Id<Node>) -> u64 {
        self.0.index.spread.get(&(service, node)).into()
    }

    /// The reserved resources of each node that has active tasks.
    pub(crate) fn loads(&self) -> impl Iterator<Item = (Id<Node>, Load)> {
        self.0.index.loads.iter().map(|(node, load)| (*node, *load))
    }

    /// The capacity of each node, by ID.
    pub(crate) fn summaries(&self) -> &[NodeSummary] {
        self.0.fields.summaries(self.0.nodes.iter())
    }

    /// The nodes that match `key`. The result of `make` is cached until a node changes.
    pub(crate) fn field(&self, key: FieldKey, make: impl FnOnce(&FieldKey) -> Field) -> Arc<Field> {
        self.0.fields.get(key, make)
    }

    /// On which nodes a service has active tasks, and how many.
    pub(crate) fn spread_of(
        &self,
        service: Id<Service>,
    ) -> impl Iterator<Item = (Id<Node>, u64)> + Clone {
        let counts = self.0.index.spread.counts_from(&(service, Id::from_u128(0)));
        counts
            .take_while(move |(key, _)| key.0 == service)
            .map(|(key, count)| (key.1, count.into()))
    }

    /// The node of each task of this spec version that failed or was rejected at `since` or later.
    /// Tasks that were bound to their node do not count.
    pub(crate) fn failures(
        &self,
        service: Id<Service>,
        version: SpecVersion,
        since: Time,
    ) -> impl Iterator<Item = Id<Node>> {
        let keys = self.0.index.failed.from(&(service, version, since, Id::from_u128(0)));
        keys.take_while(move |key| (key.0, key.1) == (service, version))
            .filter_map(|key| self.task(key.3).and_then(|task| task.node))
    }

    /// When a task of that version of a service's spec last failed or was rejected.
    pub(crate) fn last_failure(&self, service: Id<Service>, version: SpecVersion) -> Option<Time> {
        let end = (service, version, Time::from_nanos(u64::MAX), Id::from_u128(u128::MAX));
        let last = self.0.index.failed.last_to(&end)?;
        ((last.0, last.1) == (service, version)).then_some(last.2)
    }

    /// When a task of a service last moved to another node.
    pub(crate) fn last_move(&self, service: Id<Service>) -> Option<Time> {
        let last = self.0.index.moved.last_to(&(
            service,
            Time::from_nanos(u64::MAX),
            Id::from_u128(u128::MAX),
        ))?;
        (last.0 == service).then_some(last.1)
    }

    /// The services that scale to zero, by ID.
    pub(crate) fn scaling_to_zero(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.index.scale_to_zero.keys().filter_map(|id| self.service(*id))
    }

    /// The services that ask to be rebalanced, by id.
    pub(crate) fn rebalanced(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.index.rebalanced.keys().filter_map(|id| self.service(*id))
    }

    /// How many active tasks hold a port on a node.
    pub(crate) fn host_port_holders(&self, node: Id<Node>, protocol: Protocol, port: u16) -> u64 {
        self.0.index.host_ports.get(&(node, protocol, port)).into()
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Meta, NetworkSpec};

    use super::*;
    use crate::Object;
    use crate::tests::cluster;

    #[test]
    fn objects_are_found_by_id_then_name_then_id_prefix() {
        let mut cluster = cluster("node n1");
        for (raw, name) in [(5, "front"), (6, "back")] {
            let spec = NetworkSpec { name: name.to_owned(), ..NetworkSpec::default() };
            let id = Id::from_u128(raw);
            let network = Network { id, meta: Meta::default(), spec, subnet: String::new() };
            cluster.apply(vec![crate::Change::Create(Object::Network(network))]);
        }
        let view = cluster.view();
        let name = |found: Result<&Network, Error>| match found {
            Ok(network) => network.spec.name.clone(),
            Err(error) => error.message,
        };
        assert_eq!(name(view.find_network("0000000000000000000000005")), "front");
        assert_eq!(name(view.find_network("BACK")), "back", "names are compared in lower case");
        assert_eq!(name(view.find_network("nope")), "network nope not found");
        assert_eq!(name(view.find_network("")), "network  not found");
        let several = "network 0000 is ambiguous (2 matches found)";
        assert_eq!(name(view.find_network("0000")), several);
        assert_eq!(view.find_node("n1").map(|n| n.description.hostname.as_str()), Ok("n1"));
        let id = view.find_node("n1").expect("n1").id.to_string();
        assert!(view.find_node(&id[..10]).is_ok(), "the start of a random id");
    }
}
