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
use std::ops::RangeInclusive;
use std::sync::Arc;

use skep_api::{
    Assignment, AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Config, Error,
    GrantExtension, Id, Item, ItemDecoder, ItemKey, NameTable, Network, Node, NodeExtension,
    PeerNode, PortRoute, Protocol, Result, RouteBackend, RouteCertificate, Secret, SecretBytes,
    Service, ServiceRoutes, StoreTable, Task, Time, Tombstones,
};

pub use self::assignment_cache::{Kept, RECALL_AFTER, Withheld};
pub use self::standby::is_standby;
use crate::Wanted;

/// A node's current assignments. An item in an [`Arc`] keeps its address until it is sent again.
#[derive(Debug, Default)]
pub struct WantedSet {
    /// Also holds the content of configs.
    decoder: ItemDecoder,
    /// In boxes, because a tree reserves space for about twice its values.
    tasks: BTreeMap<Id<Task>, Box<Assignment>>,
    grants: BTreeMap<Id<Task>, Arc<GrantExtension>>,
    secrets: BTreeMap<Id<Secret>, SecretBytes>,
    names: BTreeMap<Id<Network>, NameTable>,
    ports: BTreeMap<(Protocol, u16), PortRoute>,
    peers: BTreeMap<Id<Node>, PeerNode>,
    node: Option<Arc<NodeExtension>>,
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
        let node_before = self.node_extension();
        let update = self.decoder.read(message);
        let before = (update.kind == AssignmentsKind::Complete).then(|| {
            let decoder = std::mem::take(&mut self.decoder);
            let slots = std::mem::take(&mut self.slots);
            std::mem::replace(self, Self { decoder, slots, ..Self::default() })
        });
        let mut affected = Affected::default();
        let mut regranted = BTreeSet::new();
        let keys = update.set.iter().map(Item::key).chain(update.remove.iter().copied());
        for key in keys {
            match key {
                ItemKey::Task(id) => drop(affected.tasks.insert(id)),
                ItemKey::Grant(id) => drop(regranted.insert(id)),
                ItemKey::Names(id) => drop(affected.names.insert(id)),
                ItemKey::Port(..) => affected.ports = true,
                ItemKey::Peer(_) => affected.peers = true,
                // Secrets and configs never change, and the shell compares the other items itself.
                _ => {}
            }
        }
        update.set.into_iter().for_each(|item| self.insert(item));
        update.remove.into_iter().for_each(|key| self.remove(key));
        // A complete message affects the items that it omits, but not those that it repeats.
        if let Some(before) = before {
            match before.recalled {
                None => keep_changed(&before.tasks, &self.tasks, &mut affected.tasks),
                // An unchanged task may have been withheld until now.
                Some(_) => affected.tasks.extend(before.tasks.keys()),
            }
            keep_changed(&before.grants, &self.grants, &mut regranted);
            keep_changed(&before.names, &self.names, &mut affected.names);
            affected.ports = before.ports != self.ports;
            affected.peers = before.peers != self.peers;
        }
        if node_before != self.node_extension() {
            affected.ports = true;
            // It says which services are local.
            affected.names.extend(self.names.keys());
        }
        affected.tasks.extend(regranted.into_iter().filter(|id| self.tasks.contains_key(id)));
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
        let key = AssignmentKey::Secret(id);
        self.secrets.get(&id).or_else(|| match self.decoder.encoded(key..=key).next()? {
            AssignmentItem::Secret(_, content) => Some(content),
            _ => None,
        })
    }

    /// The content of a config item.
    pub fn config(&self, id: Id<Config>) -> Option<&Arc<Vec<u8>>> {
        self.configs_in(id..=id).next().map(|(_, content)| content)
    }

    /// The config items whose ids are in a range.
    pub fn configs_in(
        &self,
        ids: RangeInclusive<Id<Config>>,
    ) -> impl Iterator<Item = (Id<Config>, &Arc<Vec<u8>>)> {
        let keys = AssignmentKey::Config(*ids.start())..=AssignmentKey::Config(*ids.end());
        self.decoder.encoded(keys).filter_map(|item| match item {
            AssignmentItem::Config(id, content) => Some((*id, content)),
            _ => None,
        })
    }

    /// The extension of a task's grant. One that did not decode is an error, never the default.
    pub fn extension(&self, task: Id<Task>) -> Result<GrantExtension> {
        let granted = self.original_of(task).unwrap_or(task);
        let mut extension = self.or_default(ItemKey::Grant(granted), self.grants.get(&granted))?;
        self.adapt_extension(task, &mut extension);
        Ok(extension)
    }

    /// The upstreams of a task.
    pub fn upstreams(&self, task: Id<Task>) -> &[skep_api::UpstreamGrant] {
        let granted = self.grants.get(&self.original_of(task).unwrap_or(task));
        granted.map(|it| it.upstreams.as_slice()).unwrap_or_default()
    }

    /// The schedule of a standing task.
    pub(crate) fn schedule(&self, task: Id<Task>) -> Option<&skep_api::ScheduleGrant> {
        self.grants.get(&task)?.schedule.as_deref()
    }

    /// The assignments that concern the node as a whole.
    pub fn node_extension(&self) -> Result<NodeExtension> {
        self.or_default(ItemKey::Node, self.node.as_ref())
    }

    /// The services whose updates this node may delay.
    pub fn update_guards(&self) -> impl Iterator<Item = (&Id<Service>, &skep_api::UpdateGuard)> {
        self.node.iter().flat_map(|node| &node.update_guards)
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

    /// The errors of the items that did not decode. Their previous versions stay in force.
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.decoder.errors()
    }

    fn or_default<T: Clone + Default>(&self, key: ItemKey, value: Option<&Arc<T>>) -> Result<T> {
        match self.decoder.error(key) {
            Some(error) => Err(error.clone()),
            None => Ok(value.map(|value| T::clone(value)).unwrap_or_default()),
        }
    }

    fn insert(&mut self, item: Item) {
        match item {
            Item::Task(task) => drop(self.tasks.insert(task.task, task)),
            Item::Grant(task, extension) => drop(self.grants.insert(task, extension)),
            Item::Secret(id, content) => drop(self.secrets.insert(id, content)),
            Item::Names(table) => drop(self.names.insert(table.network, table)),
            Item::Port(route) => drop(self.ports.insert((route.protocol, route.published), route)),
            Item::Peer(peer) => drop(self.peers.insert(peer.node, peer)),
            Item::Node(extension) => self.node = Some(extension),
            Item::Routes(routes) => drop(self.routes.insert(routes.service, routes)),
            Item::Backend(backend) => drop(self.backends.insert(backend.service(), backend)),
            Item::Stores(table) => self.stores = Some(table),
            Item::Tombstones(tombstones) => self.tombstones = Some(tombstones),
            Item::Certificates(shard, list) => drop(self.certificates.insert(shard, list)),
            // The decoder holds configs.
            _ => {}
        }
    }

    fn remove(&mut self, key: ItemKey) {
        match key {
            ItemKey::Task(id) => drop(self.tasks.remove(&id)),
            ItemKey::Grant(task) => drop(self.grants.remove(&task)),
            ItemKey::Secret(id) => drop(self.secrets.remove(&id)),
            ItemKey::Names(id) => drop(self.names.remove(&id)),
            ItemKey::Port(protocol, port) => drop(self.ports.remove(&(protocol, port))),
            ItemKey::Peer(id) => drop(self.peers.remove(&id)),
            ItemKey::Node => self.node = None,
            ItemKey::Routes(service) => drop(self.routes.remove(&service)),
            ItemKey::Backend(service) => drop(self.backends.remove(&service)),
            ItemKey::Stores => self.stores = None,
            ItemKey::Tombstones => self.tombstones = None,
            ItemKey::Certificates(shard) => drop(self.certificates.remove(&shard)),
            _ => {}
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

    fn grant(task: u128, reserved_memory_bytes: u64) -> AssignmentItem {
        let extension = GrantExtension { reserved_memory_bytes, ..Default::default() };
        Item::Grant(Id::from_u128(task), Arc::new(extension)).encode()
    }

    #[test]
    fn a_cached_grant_extension_of_level_7_stays_readable() {
        let stored = include_bytes!("../../../tests/golden/level-7.grant.json");
        let connections = r#"{"db:5432": {"pool_size": 10, "max_age": "1m", "ca": "db-ca"}}"#;
        let mut expected = GrantExtension {
            connections: skep_api::ConnectionSettings::parse_all(connections).unwrap(),
            ..Default::default()
        };
        expected.storage.shared_interpreters.push(skep_api::Digest([1; 32]).to_string());
        expected.storage.needs_image_proof = true;
        expected.storage.has_foreign_image_name = true;
        expected.event_timeout = Some(std::time::Duration::from_secs(30));
        expected.is_only_publisher = true;
        expected.labels.insert("tier".to_owned(), "db".to_owned());
        assert_eq!(GrantExtension::decode(stored).unwrap(), expected);
    }

    fn damaged(key: ItemKey) -> AssignmentItem {
        let AssignmentKey::Config(id) = key.encode() else { panic!("{key:?} is a secret") };
        config(id.as_u128())
    }

    #[test]
    fn a_grant_extension_affects_its_task_in_any_order() {
        let mut set = WantedSet::default();
        let reserved = |set: &WantedSet| {
            set.extension(Id::from_u128(1)).map(|extension| extension.reserved_memory_bytes)
        };
        let running = || task(1, TaskState::Running);
        for (message, tasks, expected) in [
            (complete(vec![grant(1, 5)]), &[][..], 0),
            (incremental(vec![running()], Vec::new()), &[1], 5),
            (complete(vec![grant(1, 5), running()]), &[], 5),
            (complete(vec![running(), grant(1, 6)]), &[1], 6),
            (incremental(vec![grant(1, 7)], Vec::new()), &[1], 7),
            (incremental(Vec::new(), vec![grant(1, 7).key()]), &[1], 0),
        ] {
            assert_eq!(set.apply(message), affected(tasks, &[], false));
            assert_eq!(reserved(&set), Ok(expected));
        }
    }

    #[test]
    fn a_damaged_item_is_reported_and_never_read_as_absent() {
        let mut set = WantedSet::default();
        set.apply(complete(vec![Item::Stores(Arc::default()).encode()]));
        let id = Id::from_u128(1);
        let keys = [ItemKey::Grant(id), ItemKey::Node, ItemKey::Stores];
        let mut items = Vec::from(keys.map(damaged));
        items.push(task(1, TaskState::Running));
        set.apply(complete(items));
        assert!(set.extension(id).is_err() && set.node_extension().is_err());
        assert!(set.stores().is_some(), "the previous table stays");
        assert_eq!(set.errors().count(), 3);

        let changes = set.apply(incremental(Vec::new(), keys.map(ItemKey::encode).into()));
        assert!(changes.ports && set.extension(id).is_ok() && set.stores().is_none());
        assert_eq!(set.errors().count(), 0);
    }

    #[test]
    fn the_cache_gets_extensions_as_they_were_received_but_no_certificates() {
        let json = Arc::new(br#"{"from_a_later_release":1}"#.to_vec());
        let table = AssignmentItem::Config(StoreTable::ID, json);
        let certificates = Item::Certificates(3, [RouteCertificate::default()].into()).encode();
        let mut set = WantedSet::default();
        set.apply(complete(vec![table.clone(), certificates]));
        assert!(set.stores().is_some() && set.certificates(3).is_some());
        assert!(set.secret(RouteCertificate::shard_id(3)).is_some());
        assert_eq!(set.keep(Time::ZERO, Time::ZERO, |_| None).items, [table]);
    }
}
