//! A node's current assignments: the tasks to run and the items that they need.
//!
//! A complete message replaces all items, and an incremental one changes some. An item that is no
//! longer listed is dropped at once, which matters most for secrets (semantics part 8). A node that
//! starts while no manager is reachable uses its cached assignments.

mod assignment_cache;
mod local;
mod slot;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_api::{
    Assignment, AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Config, Id, NameTable,
    Network, Node, NodeSettings, PeerNode, PortRoute, Protocol, RouteBackend, RouteCertificate,
    Secret, SecretBytes, Service, ServiceRoutes, StoreTable, Task, Time, Tombstones,
};

pub use self::assignment_cache::{Kept, RECALL_AFTER, Withheld};
pub use self::standby::is_standby;
use crate::Wanted;

/// A node's current assignments. An item in an [`Arc`] keeps its address until it is sent again.
#[derive(Debug, Default)]
pub struct WantedSet {
    /// In boxes, because a tree reserves space for about twice its values.
    tasks: BTreeMap<Id<Task>, Box<Assignment>>,
    secrets: BTreeMap<Id<Secret>, SecretBytes>,
    configs: BTreeMap<Id<Config>, Arc<Vec<u8>>>,
    names: BTreeMap<Id<Network>, NameTable>,
    ports: BTreeMap<(Protocol, u16), PortRoute>,
    peers: BTreeMap<Id<Node>, PeerNode>,
    node: Arc<NodeSettings>,
    routes: BTreeMap<Id<Service>, Arc<ServiceRoutes>>,
    backends: BTreeMap<Id<Service>, Arc<RouteBackend>>,
    stores: Option<Arc<StoreTable>>,
    tombstones: Option<Arc<Tombstones>>,
    certificates: BTreeMap<usize, Arc<[RouteCertificate]>>,
    /// The time of the last contact with managers, if these assignments come from the cache.
    recalled: Option<Time>,
    /// The standby tasks that this node has started itself.
    woken: BTreeSet<Id<Task>>,
    slots: slot::Slots,
}

/// The changes of one message that the shell must act on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Affected {
    /// Tasks that are new, changed or no longer listed.
    pub tasks: BTreeSet<Id<Task>>,
    /// Networks whose names are new, changed or gone.
    pub names: BTreeSet<Id<Network>>,
    /// Whether a published port changed.
    pub ports: bool,
    /// Whether the list of other nodes changed.
    pub peers: bool,
}

impl WantedSet {
    /// Applies a message and returns its changes.
    pub fn apply(&mut self, message: Assignments) -> Affected {
        let node_before = self.node.clone();
        let before = (message.kind == AssignmentsKind::Complete).then(|| {
            let slots = std::mem::take(&mut self.slots);
            std::mem::replace(self, Self { slots, ..Self::default() })
        });
        let mut affected = Affected::default();
        let keys =
            message.set.iter().map(AssignmentItem::key).chain(message.remove.iter().copied());
        for key in keys {
            match key {
                AssignmentKey::Task(id) => drop(affected.tasks.insert(id)),
                AssignmentKey::Names(id) => drop(affected.names.insert(id)),
                AssignmentKey::Port(..) => affected.ports = true,
                AssignmentKey::Peer(_) => affected.peers = true,
                // Secrets and configs never change, and the shell compares the other items itself.
                _ => {}
            }
        }
        message.set.into_iter().for_each(|item| self.insert(item));
        message.remove.into_iter().for_each(|key| self.remove(key));
        // A complete message affects the items that it omits, but not those that it repeats.
        if let Some(before) = before {
            match before.recalled {
                None => keep_changed(&before.tasks, &self.tasks, &mut affected.tasks),
                // An unchanged task may have been withheld until now.
                Some(_) => affected.tasks.extend(before.tasks.keys()),
            }
            keep_changed(&before.names, &self.names, &mut affected.names);
            affected.ports = before.ports != self.ports;
            affected.peers = before.peers != self.peers;
        }
        if node_before != self.node {
            affected.ports = true;
            // It says which services are local.
            affected.names.extend(self.names.keys());
        }
        self.update_slots(&mut affected);
        affected
    }

    /// The desired state of a task. `now` decides whether its offline secrets have expired.
    pub fn wanted(&self, task: Id<Task>, now: Time) -> Wanted<'_> {
        let Some(task) = self.tasks.get(&task) else { return Wanted::Unlisted };
        match self.withheld(task, now) {
            None => Wanted::Listed(task),
            Some(why) => Wanted::Withheld(task, why),
        }
    }

    /// A listed task.
    pub fn task(&self, task: Id<Task>) -> Option<&Assignment> {
        self.tasks.get(&task).map(Box::as_ref)
    }

    /// All listed tasks.
    pub fn tasks(&self) -> impl Iterator<Item = &Assignment> {
        self.tasks.values().map(Box::as_ref)
    }

    /// The content of a secret item.
    pub fn secret(&self, id: Id<Secret>) -> Option<&SecretBytes> {
        self.secrets.get(&id)
    }

    /// The content of a config item.
    pub fn config(&self, id: Id<Config>) -> Option<&Arc<Vec<u8>>> {
        self.configs.get(&id)
    }

    /// The upstreams of a task.
    pub fn upstreams(&self, task: Id<Task>) -> &[skep_api::UpstreamGrant] {
        self.assigned_grant(task).map(|it| it.upstreams.as_slice()).unwrap_or_default()
    }

    /// The schedule of a standing task.
    pub(crate) fn schedule(&self, task: Id<Task>) -> Option<&skep_api::ScheduleGrant> {
        self.task(task)?.grant.schedule.as_deref()
    }

    /// The settings of the node as a whole.
    pub fn node_settings(&self) -> &NodeSettings {
        &self.node
    }

    /// The services whose updates this node may delay.
    pub fn update_guards(&self) -> impl Iterator<Item = (&Id<Service>, &skep_api::UpdateGuard)> {
        self.node.update_guards.iter()
    }

    /// The names of a network that a task of this node is on.
    pub fn names(&self, network: Id<Network>) -> Option<&NameTable> {
        self.names.get(&network)
    }

    /// The published ports.
    pub fn ports(&self) -> impl Iterator<Item = &PortRoute> {
        self.ports.values()
    }

    /// The other nodes that this node communicates with.
    pub fn peers(&self) -> impl Iterator<Item = &PeerNode> {
        self.peers.values()
    }

    /// The routes of each service that has some.
    pub fn routes(&self) -> &BTreeMap<Id<Service>, Arc<ServiceRoutes>> {
        &self.routes
    }

    /// The tasks behind the routes of a service.
    pub fn backend(&self, service: Id<Service>) -> Option<&Arc<RouteBackend>> {
        self.backends.get(&service)
    }

    /// The stores that the node uses or hosts.
    pub fn stores(&self) -> Option<&Arc<StoreTable>> {
        self.stores.as_ref()
    }

    /// The removed tenants.
    pub fn tombstones(&self) -> Option<&Arc<Tombstones>> {
        self.tombstones.as_ref()
    }

    /// The route certificates of one shard.
    pub fn certificates(&self, shard: usize) -> Option<&Arc<[RouteCertificate]>> {
        self.certificates.get(&shard)
    }

    fn insert(&mut self, item: AssignmentItem) {
        match item {
            AssignmentItem::Task(task) => drop(self.tasks.insert(task.task, task)),
            AssignmentItem::Secret(id, content) => drop(self.secrets.insert(id, content)),
            AssignmentItem::Config(id, content) => drop(self.configs.insert(id, content)),
            AssignmentItem::Names(table) => drop(self.names.insert(table.network, table)),
            AssignmentItem::Port(route) => {
                drop(self.ports.insert((route.protocol, route.published), route))
            }
            AssignmentItem::Peer(peer) => drop(self.peers.insert(peer.node, peer)),
            AssignmentItem::Node(settings) => self.node = settings,
            AssignmentItem::Routes(routes) => drop(self.routes.insert(routes.service, routes)),
            AssignmentItem::Backend(backend) => {
                drop(self.backends.insert(backend.service(), backend))
            }
            AssignmentItem::Stores(table) => self.stores = Some(table),
            AssignmentItem::Tombstones(tombstones) => self.tombstones = Some(tombstones),
            AssignmentItem::Certificates(shard, list) => {
                drop(self.certificates.insert(shard, list))
            }
        }
    }

    fn remove(&mut self, key: AssignmentKey) {
        match key {
            AssignmentKey::Task(id) => drop(self.tasks.remove(&id)),
            AssignmentKey::Secret(id) => drop(self.secrets.remove(&id)),
            AssignmentKey::Config(id) => drop(self.configs.remove(&id)),
            AssignmentKey::Names(id) => drop(self.names.remove(&id)),
            AssignmentKey::Port(protocol, port) => drop(self.ports.remove(&(protocol, port))),
            AssignmentKey::Peer(id) => drop(self.peers.remove(&id)),
            AssignmentKey::Node => self.node = Arc::default(),
            AssignmentKey::Routes(service) => drop(self.routes.remove(&service)),
            AssignmentKey::Backend(service) => drop(self.backends.remove(&service)),
            AssignmentKey::Stores => self.stores = None,
            AssignmentKey::Tombstones => self.tombstones = None,
            AssignmentKey::Certificates(shard) => drop(self.certificates.remove(&shard)),
        }
    }
}

/// Removes the unchanged keys from `affected`, and adds the changed and removed ones.
fn keep_changed<K: Ord + Copy, V: Eq>(
    before: &BTreeMap<K, V>,
    after: &BTreeMap<K, V>,
    affected: &mut BTreeSet<K>,
) {
    for (key, value) in before {
        if after.get(key) == Some(value) {
            affected.remove(key);
        } else {
            affected.insert(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_api::{Balance, Grant, PeerPlace, TaskState, TaskStatus};

    use super::*;

    fn task(id: u128, desired: TaskState) -> AssignmentItem {
        AssignmentItem::Task(Box::new(Assignment {
            task: Id::from_u128(id),
            service: Id::<Service>::from_u128(9),
            name: format!("web.{id}"),
            desired,
            status: TaskStatus::default(),
            grant: Grant::default(),
            ports: Vec::new(),
            registry_auth: None,
            restart: None,
            kill: None,
            created_at: Time::ZERO,
        }))
    }

    fn secret(id: u128) -> AssignmentItem {
        AssignmentItem::Secret(Id::from_u128(id), SecretBytes::new(b"s".to_vec()))
    }

    fn config(id: u128) -> AssignmentItem {
        AssignmentItem::Config(Id::from_u128(id), Arc::new(b"c".to_vec()))
    }

    fn names(id: u128) -> AssignmentItem {
        AssignmentItem::Names(NameTable {
            network: Id::from_u128(id),
            balance: Balance::default(),
            services: Vec::new(),
            callers: Vec::new(),
        })
    }

    fn port(published: u16, target: u16) -> AssignmentItem {
        AssignmentItem::Port(PortRoute {
            published,
            protocol: Protocol::Tcp,
            target,
            service: Id::from_u128(9),
            name: String::new(),
            kind: None,
            balance: Balance::default(),
            wait: Duration::ZERO,
            proxy_protocol: false,
            sleeps: None,
            tasks: Vec::new(),
        })
    }

    fn complete(set: Vec<AssignmentItem>) -> Assignments {
        Assignments { kind: AssignmentsKind::Complete, set, remove: Vec::new() }
    }

    fn incremental(set: Vec<AssignmentItem>, remove: Vec<AssignmentKey>) -> Assignments {
        Assignments { kind: AssignmentsKind::Incremental, set, remove }
    }

    fn affected(tasks: &[u128], names: &[u128], ports: bool) -> Affected {
        Affected {
            tasks: tasks.iter().map(|id| Id::from_u128(*id)).collect(),
            names: names.iter().map(|id| Id::from_u128(*id)).collect(),
            ports,
            peers: false,
        }
    }

    #[test]
    fn behaviour_145_a_complete_message_replaces_what_was_known() {
        let mut set = WantedSet::default();
        let first = vec![
            task(1, TaskState::Running),
            task(2, TaskState::Running),
            secret(5),
            config(6),
            names(7),
            names(8),
            port(80, 8080),
        ];
        assert_eq!(set.apply(complete(first)), affected(&[1, 2], &[7, 8], true));

        let second = vec![task(2, TaskState::Running), task(3, TaskState::Running), names(7)];
        // Task 1 is no longer listed, task 2 is unchanged, task 3 is new.
        assert_eq!(set.apply(complete(second)), affected(&[1, 3], &[8], true));
        assert!(matches!(set.wanted(Id::from_u128(1), Time::ZERO), Wanted::Unlisted));
        assert!(matches!(set.wanted(Id::from_u128(2), Time::ZERO), Wanted::Listed(_)));
        assert_eq!(set.secret(Id::from_u128(5)), None, "what no task uses is dropped");
        assert_eq!(set.config(Id::from_u128(6)), None);
        let known = [7, 8].map(|id| set.names(Id::from_u128(id)).is_some());
        assert_eq!((known, set.ports().count()), ([true, false], 0));
    }

    #[test]
    fn a_repeated_complete_message_changes_nothing() {
        let mut set = WantedSet::default();
        let all = || vec![task(1, TaskState::Running), secret(5), names(7), port(80, 8080)];
        set.apply(complete(all()));
        assert_eq!(set.apply(complete(all())), Affected::default());
        assert!(set.secret(Id::from_u128(5)).is_some());
    }

    #[test]
    fn an_incremental_message_adds_changes_and_removes_by_key() {
        let mut set = WantedSet::default();
        set.apply(complete(vec![task(1, TaskState::Running), secret(5), port(80, 8080)]));

        let more = vec![task(1, TaskState::Shutdown), task(2, TaskState::Ready), config(6)];
        assert_eq!(set.apply(incremental(more, Vec::new())), affected(&[1, 2], &[], false));
        assert_eq!(set.task(Id::from_u128(1)).map(|t| t.desired), Some(TaskState::Shutdown));
        assert!(set.config(Id::from_u128(6)).is_some());
        assert!(set.secret(Id::from_u128(5)).is_some(), "what is not named stays");

        let gone = vec![
            AssignmentKey::Task(Id::from_u128(1)),
            AssignmentKey::Secret(Id::from_u128(5)),
            AssignmentKey::Config(Id::from_u128(6)),
            AssignmentKey::Port(Protocol::Tcp, 80),
        ];
        assert_eq!(set.apply(incremental(Vec::new(), gone)), affected(&[1], &[], true));
        assert_eq!(set.tasks().map(|t| t.task.as_u128()).collect::<Vec<_>>(), [2]);
        assert_eq!(set.secret(Id::from_u128(5)), None);
        assert_eq!(set.config(Id::from_u128(6)), None);
        assert_eq!(set.ports().count(), 0);
    }

    #[test]
    fn other_nodes_are_known_until_they_are_listed_no_more() {
        let node = |id, port| {
            let place = PeerPlace::At(([192, 0, 2, 1], port).into());
            AssignmentItem::Peer(PeerNode { node: Id::from_u128(id), place })
        };
        let mut set = WantedSet::default();
        assert!(set.apply(complete(vec![node(1, 7946), node(2, 7946)])).peers);
        assert!(!set.apply(complete(vec![node(1, 7946), node(2, 7946)])).peers, "nothing new");
        assert!(set.apply(incremental(vec![node(2, 7947)], Vec::new())).peers);
        let gone = vec![AssignmentKey::Peer(Id::from_u128(1))];
        assert!(set.apply(incremental(Vec::new(), gone)).peers);
        assert_eq!(set.peers().map(|peer| peer.node.as_u128()).collect::<Vec<_>>(), [2]);
        assert!(set.apply(complete(Vec::new())).peers);
    }

    #[test]
    fn a_port_that_leads_elsewhere_is_one_port_still() {
        let mut set = WantedSet::default();
        set.apply(complete(vec![port(80, 8080)]));
        let got = set.apply(incremental(vec![port(80, 9090), names(7)], Vec::new()));
        assert_eq!(got, affected(&[], &[7], true));
        assert_eq!(set.ports().map(|r| r.target).collect::<Vec<_>>(), [9090]);
    }

    #[test]
    fn the_cache_gets_configs_and_stores_but_no_certificates() {
        let stores = AssignmentItem::Stores(Arc::default());
        let certificates = AssignmentItem::Certificates(3, [RouteCertificate::default()].into());
        let mut set = WantedSet::default();
        set.apply(complete(vec![config(6), stores.clone(), certificates]));
        assert!(set.stores().is_some() && set.certificates(3).is_some());
        assert_eq!(set.keep(Time::ZERO, Time::ZERO, |_| None).items, [config(6), stores]);
    }
}
