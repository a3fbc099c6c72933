//! Key-value and SQLite stores: their owners and names, and what nodes are told about them.
//!
//! A store is named `OWNER/LABEL`. Its owner is a stack, or `service:NAME` outside any stack. A task
//! supplies only the label, so it cannot name another owner's store. A store has no record until
//! it is first used, and keeps it when its owner is removed. A per-node store is named
//! `OWNER/LABEL@NODE`.
//!
//! On first use, a worker calls `CreateStore`. The leader has the files created and then writes the
//! record (`plan`). Each node gets a [`StoreTable`] of locations and permitted nodes, which it caches
//! for offline starts. Nodes report their directories (`report`); after a restore, no store is
//! created until all have.

mod copies;
mod lifecycle;
mod per_node;
mod plan;
mod report;
#[cfg(test)]
mod report_tests;
mod reserved;
mod servers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_api::{
    AssignmentItem, Error, ErrorKind, HostedStore, Id, Node, Result, STORES_MAX, Service,
    ServiceSpec, StoreHome, StoreLocation, StoreRecord, StoreSpec, StoreTable, Task,
};

pub use self::copies::begin_store_survey;
pub use self::lifecycle::{Retirement, sole_data_warnings};
pub(crate) use self::per_node::{admit_store_scopes, written_services};
pub use self::plan::StorePlan;
pub use self::report::{HeldStore, ReportOutcome, StoreReport};
pub(crate) use self::servers::store_server_dangers;
use crate::query::needs::Resource;
use crate::query::nodes::places;
use crate::query::stores::{self, LONE, lone_name, owner, stack, task_owner};
use crate::query::tenancy::allowed::allows_node;
use crate::state::path::{self, SECRETS_DIR};
use crate::state::{Change, ServiceSettings, StoreSurvey, View, refused};
use crate::write::replication;

/// The name of a store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreName {
    owner: String,
    label: String,
    /// Set for a per-node store.
    node: Option<Id<Node>>,
}

impl StoreName {
    /// Parses `STACK/LABEL` or `service:SERVICE/LABEL`, with `@NODE-ID` for a per-node store.
    pub fn parse(name: &str) -> Result<Self> {
        Self::parse_with(name, |node| {
            node.parse().map_err(|_| Error::invalid(format!("{node:?} is not the ID of a node")))
        })
    }

    /// Parses a name from a user, in which a host name may stand for the node's ID.
    pub fn resolve(view: &View, name: &str) -> Result<Self> {
        Self::parse_with(name, |node| node.parse().or_else(|_| Ok(view.find_node(node)?.id)))
    }

    /// The name for users: with its node's host name, if that identifies the node.
    pub fn display(&self, view: &View) -> String {
        let node = self.node.and_then(|node| view.node(node));
        let shown = node.map(|node| format!("{}@{}", self.shared(), node.description.hostname));
        let is_exact = |shown: &String| Self::resolve(view, shown).as_ref() == Ok(self);
        shown.filter(is_exact).unwrap_or_else(|| self.to_string())
    }

    /// The node of a per-node store.
    pub fn node(&self) -> Option<Id<Node>> {
        self.node
    }

    /// The name without a node.
    pub fn shared(&self) -> Self {
        Self { node: None, ..self.clone() }
    }

    /// The per-node store of this label on `node`.
    pub fn on(&self, node: Id<Node>) -> Self {
        Self { node: Some(node), ..self.clone() }
    }

    fn parse_with(name: &str, find_node: impl Fn(&str) -> Result<Id<Node>>) -> Result<Self> {
        let (name, node) = skep_api::StoreIdentity::split_name(name);
        let is_owner = |owner: &str| !owner.is_empty() && !owner.contains(char::is_control);
        let parts = name.rsplit_once('/').filter(|(owner, _)| is_owner(owner));
        let (owner, label) = parts.ok_or_else(|| {
            Error::invalid(format!("{name:?} is not a store name")).hint(
                "write `STACK/default`, or `service:NAME/default` for a service outside any stack",
            )
        })?;
        StoreSpec::check_label(label)?;
        let node = node.map(find_node).transpose()?;
        Ok(Self { owner: owner.to_owned(), label: label.to_owned(), node })
    }

    /// The store that a task of `node` means by `label`, if it is granted one.
    pub fn granted(view: &View, node: Id<Node>, task: Id<Task>, label: &str) -> Result<Self> {
        let running = view.task(task).filter(|task| task.node == Some(node) && may_run(view, task));
        let declares = |task: &&Task| view.task_settings(task).is_some_and(|of| opens(of, label));
        let owner = running.filter(declares).and_then(|task| task_owner(view, task));
        let owner = owner.ok_or_else(|| {
            let message = format!("task {task} has no store {label:?} on this node");
            Error::new(ErrorKind::PermissionDenied, message)
        })?;
        let name = Self { owner, label: label.to_owned(), node: None };
        let settings = running.and_then(|task| view.task_settings(task));
        match settings.is_some_and(|settings| per_node::is_per_node(settings, label)) {
            true => Err(name.not_granted_per_node(view)),
            false => Ok(name),
        }
    }

    /// The store that `service` means by `label`, unless it is a per-node store.
    pub(crate) fn of(view: &View, service: &Service, label: &str) -> Self {
        let owner = owner(stack(service, &view.service_settings(service)), &service.spec);
        Self { owner, label: label.to_owned(), node: None }
    }

    /// The name by which components open it.
    pub(crate) fn label(&self) -> &str {
        &self.label
    }

    /// The owning stack; empty for a lone service.
    pub fn stack(&self) -> &str {
        if self.owner.starts_with(LONE) { "" } else { &self.owner }
    }

    /// The store's record, if it has one.
    pub fn record(&self, view: &View) -> Option<StoreRecord> {
        view.get(&self.to_string()).copied()
    }

    /// The store's record.
    pub fn find(&self, view: &View) -> Result<StoreRecord> {
        self.record(view).ok_or_else(|| {
            let hint = match self.node.is_none() && self.is_per_node_label(view) {
                true => format!("each node has its own: write `{self}@NODE`; see `skep store ls`"),
                false => "a store exists once a task has used it; see `skep store ls`".to_owned(),
            };
            Error::not_found(format!("no such store: {}", self.display(view))).hint(hint)
        })
    }

    /// The node that stands for the first user of a shared store which a service may open: that of
    /// one of its tasks, or else `leader` or another node that its tenant may use.
    pub fn first_user(&self, view: &View, leader: Id<Node>) -> Option<Id<Node>> {
        if self.node.is_some() || self.is_per_node_label(view) {
            return None;
        }
        self.services(view).next()?;
        let tasks = self.services(view).flat_map(|service| view.tasks_of(service.id));
        let running = tasks.filter(|task| may_run(view, task)).filter_map(|task| task.node);
        let tenant = view.tenant_of_stack(self.stack());
        let suits = |node: &Node| {
            node.status.state == skep_api::NodeState::Ready
                && tenant.is_none_or(|tenant| allows_node(tenant, node))
        };
        let mut nodes = running.chain([leader]).chain(view.nodes().map(|node| node.id));
        nodes.find(|node| view.node(*node).is_some_and(suits))
    }

    /// Refuses a store whose key-value data is in Redis, where only its tasks can reach it.
    pub fn check_keys_are_held(&self, view: &View) -> Result<()> {
        let server =
            |of: &Service| view.service_settings(of).options.stores.get(&self.label)?.redis.clone();
        let Some(server) = self.services(view).find_map(server) else { return Ok(()) };
        let message = format!("store {self} has its keys on the Redis server {}", server.host);
        Err(refused(message)
            .hint("use `redis-cli` for them; `skep store sql` reaches the store's SQL database"))
    }

    /// The store, for [`View::needs`].
    pub fn resource(&self) -> Resource<'_> {
        Resource::Store { owner: &self.owner, label: &self.label, node: self.node }
    }

    /// The services with a live version that may open the store.
    pub fn services<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a Service> {
        view.services().filter(|service| self.settings_in(view, service).is_some())
    }

    /// The settings of the newest live version of `service` that may open the store.
    fn settings_in<'a>(&self, view: &'a View, service: &'a Service) -> Option<&'a ServiceSettings> {
        let current = view.spec_settings(service.id, service.spec_version)?;
        let is_owner = match stack(service, current) {
            Some(stack) => stack == self.owner,
            None => self.owner.strip_prefix(LONE) == Some(lone_name(&service.spec)),
        };
        let may_open = |settings: &&ServiceSettings| {
            stores::may_open(&settings.options.stores, &self.label, self.node.is_some())
        };
        let earlier = || {
            let live = crate::query::live::live_versions(view, service).into_iter();
            live.filter_map(|version| view.spec_settings(service.id, version.number?))
                .find(may_open)
        };
        is_owner.then(|| Some(current).filter(may_open).or_else(earlier))?
    }

    /// The largest size that a service declares, or the default.
    pub fn size_bytes(&self, view: &View) -> u64 {
        let size =
            |of: &Service| self.settings_in(view, of)?.options.stores.get(&self.label)?.size_bytes;
        view.services().filter_map(size).max().unwrap_or(StoreSpec::SIZE_DEFAULT.0)
    }

    /// Points the name at `record`, provided that it still points at `replaced`.
    pub fn admit_put(
        &self,
        view: &View,
        record: StoreRecord,
        replaced: Option<StoreRecord>,
    ) -> Result<Change> {
        if record.is_replicated() {
            replication::admit_group_home(view, self)?;
        } else if view.is_home_removed(record.home) {
            return Err(refused(format!("node {} is not in the swarm", record.home))
                .hint("choose a node that `skep node ls` shows"));
        }
        if self.find(view).ok() != replaced {
            if replaced.is_some() {
                let message = format!("store {self} was moved, replaced or removed meanwhile");
                return Err(Error::new(ErrorKind::AlreadyExists, message).hint("try again"));
            }
            return Err(Error::new(
                ErrorKind::AlreadyExists,
                format!("store {self} already exists"),
            )
            .hint("add `--force` to replace its data"));
        }
        if self.node.is_none() && replaced.is_none() {
            let hint = format!("each node has its own: write `{self}@NODE`, or use another name");
            self.check_shared_use(view).map_err(|error| error.hint(hint))?;
        }
        if self.node.is_some_and(|node| record.home != node) {
            return Err(refused(format!("store {} stays on its node", self.display(view)))
                .hint("leave out `--node`, or put the other node's name after the `@`"));
        }
        if let (Some(tenant), Some(home)) =
            (view.tenant_of_stack(self.stack()), view.home_node(record.home))
            && !allows_node(tenant, home)
        {
            let (tenant, home) = (&tenant.name, &home.description.hostname);
            return Err(refused(format!(
                "the policy of tenant {tenant} does not allow node {home}"
            ))
            .hint("choose one of its nodes with `--node`"));
        }
        self.admit_record(view, record)
    }

    /// Points the name at `record`, within the limits on the number of stores.
    fn admit_record(&self, view: &View, record: StoreRecord) -> Result<Change> {
        let siblings = Self::all(view).filter(|(name, _)| name.owner == self.owner);
        let labels: BTreeSet<_> = siblings.map(|(name, _)| name.label).collect();
        if labels.len() >= STORES_MAX && !labels.contains(&self.label) {
            let message = format!("{} already has {STORES_MAX} stores", self.owner);
            return Err(refused(message).hint("remove one with `skep store rm`"));
        }
        let change = view.put_record(&self.to_string(), self.stack(), &record);
        crate::admit_tenant_limits(view, std::slice::from_ref(&change)).map(|()| change)
    }

    /// All stores, in no particular order.
    pub fn all(view: &View) -> impl Iterator<Item = (Self, StoreRecord)> {
        view.all::<StoreRecord>()
            .filter_map(|(name, record)| Some((Self::parse(name).ok()?, *record)))
    }

    /// The stores that tasks on any node may open. A fleet has far more per-node stores than these.
    pub(crate) fn all_shared(view: &View) -> impl Iterator<Item = (Self, StoreRecord)> {
        let is_shared = |name: &str| skep_api::StoreIdentity::split_name(name).1.is_none();
        view.all::<StoreRecord>()
            .filter(move |(name, _)| is_shared(name))
            .filter_map(|(name, record)| Some((Self::parse(name).ok()?, *record)))
    }

    /// The stores that count against quotas. A per-node store counts once, from its declaration on,
    /// because nodes create it without asking.
    pub(crate) fn counted(view: &View) -> BTreeSet<Self> {
        Self::all(view).map(|(name, _)| name.shared()).chain(per_node::declared(view)).collect()
    }
}

impl View {
    /// The node that is this home, if it is one and is in the swarm.
    pub(crate) fn home_node(&self, home: StoreHome) -> Option<&Node> {
        self.node(home.node()?)
    }

    /// Whether `home` is a node that is not in the swarm.
    pub fn is_home_removed(&self, home: StoreHome) -> bool {
        home.node().is_some_and(|node| self.node(node).is_none())
    }
}

impl std::fmt::Display for StoreName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.owner, self.label)?;
        self.node.map_or(Ok(()), |node| write!(f, "@{node}"))
    }
}

/// Whether one of the service's secrets has this absolute path.
pub(crate) fn has_secret_at(spec: &ServiceSpec, file: &str) -> bool {
    let mut secrets = spec.task.component.secrets.iter();
    secrets.any(|of| path::absolute(SECRETS_DIR, &of.target.name).is_ok_and(|path| path == file))
}

/// Refuses a store whose password is not one of the service's secrets.
pub(crate) fn check_passwords(spec: &ServiceSpec) -> Result<()> {
    for (label, store) in &spec.options().stores {
        let Some(file) = store.redis.as_ref().and_then(|it| it.password_file.as_ref()) else {
            continue;
        };
        if !has_secret_at(spec, file) {
            let message = format!("store `{label}`: the service has no secret at {file:?}");
            return Err(Error::invalid(message)
                .hint("add the secret to the service, and set its target as `password_secret`"));
        }
    }
    Ok(())
}

/// The store table of `node` and the addresses of the home nodes in it; nothing if it is empty.
pub(crate) fn assignments(view: &View, node: Id<Node>) -> Vec<AssignmentItem> {
    let mut table = table(view, StoreHome::Node(node));
    let own = view.all::<StoreRecord>().filter(|(_, record)| record.home == node);
    let own =
        own.filter_map(|(name, _)| StoreName::parse(name).ok()).filter(|it| it.node.is_some());
    per_node::assign(view, node, &Vec::from_iter(own), &mut table);
    table.wants_report = StoreSurvey::current(view).is_some_and(|it| it.nodes.contains(&node));
    let members = replication::assign_group(view, node, &mut table, |of| self::table(view, of));
    if table == StoreTable::default() {
        return Vec::new();
    }
    let locations = table.locations.values().flat_map(BTreeMap::values);
    let homes: BTreeSet<_> =
        locations.filter_map(|location| location.record.home.node()).chain(members).collect();
    let mut items = places(view, homes.into_iter().filter(|home| *home != node));
    items.push(AssignmentItem::Stores(Arc::new(table)));
    items
}

fn table(view: &View, home: StoreHome) -> StoreTable {
    let mut table = StoreTable::default();
    let stores = Vec::from_iter(StoreName::all_shared(view));
    if stores.is_empty() {
        return table;
    }
    let replicas = match home {
        _ if stores.iter().any(|(_, record)| record.home == home) => {
            replicas(view, view.tasks().chain(&crate::write::standby::tasks(view)))
        }
        StoreHome::Node(node) => {
            replicas(view, view.tasks_on(node).chain(&crate::write::standby::tasks_on(view, node)))
        }
        StoreHome::Group => return table,
    };
    for (name, record) in stores {
        let replicas = replicas.get(&name.owner).map_or(&[][..], Vec::as_slice);
        for (service, _) in replicas.iter().filter(|(_, at)| StoreHome::Node(*at) == home) {
            let home = view.home_node(record.home).map(|home| home.description.hostname.clone());
            let home_name = home.unwrap_or_else(|| format!("{} (removed)", record.home));
            let locations = table.locations.entry(*service).or_default();
            locations.insert(name.label.clone(), StoreLocation { record, home_name });
        }
        if record.home == home {
            let clients = replicas.iter().map(|(_, at)| *at).collect();
            let size_bytes = name.size_bytes(view);
            let tenant = view.tenant_of_stack(name.stack()).map(|tenant| tenant.grant());
            table
                .quotas
                .extend(view.tenant_of_stack(name.stack()).map(|of| (record.id, of.storage())));
            table.hosted.insert(record.id, HostedStore { size_bytes, clients, tenant });
            table.identities.insert(record.id, name.identity(view));
        }
    }
    table
}

/// A service and a node that runs it.
type Replica = (Id<Service>, Id<Node>);

/// Where these tasks run, by owner.
fn replicas<'a>(
    view: &View,
    tasks: impl Iterator<Item = &'a Task>,
) -> BTreeMap<String, Vec<Replica>> {
    let (mut seen, mut replicas) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
    for task in tasks.filter(|task| may_run(view, task)) {
        if let Some(node) = task.node
            && seen.insert((task.service, node))
            && view.node(node).is_some()
            && let Some(owner) = task_owner(view, task)
        {
            replicas.entry(owner).or_default().push((task.service, node));
        }
    }
    replicas
}

/// A task keeps its stores while it stops, so that it can save its state, and while its node
/// may return to it.
fn may_run(view: &View, task: &Task) -> bool {
    !task.status.state.is_terminal() || crate::query::owned_slot::has_grant(view, task)
}

/// The home nodes of the stores that `services` may open, before or after a change.
pub(crate) fn homes_serving(
    before: &View,
    after: &View,
    services: &BTreeSet<Id<Service>>,
) -> BTreeSet<Id<Node>> {
    let mut owners = BTreeSet::new();
    for view in [before, after] {
        for id in services {
            match view.service(*id) {
                Some(service) => {
                    let settings = view.service_settings(service);
                    owners.insert(owner(stack(service, &settings), &service.spec));
                }
                None => owners.extend(view.tasks_of(*id).filter_map(|task| task_owner(view, task))),
            }
        }
    }
    let opened = StoreName::all_shared(after).filter(|(name, _)| owners.contains(&name.owner));
    opened.flat_map(|(_, record)| replication::holders(after, record)).collect()
}

fn opens(settings: &ServiceSettings, label: &str) -> bool {
    StoreSpec::is_granted(label, |it| settings.options.stores.contains_key(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;

    #[test]
    fn a_store_is_granted_to_the_tasks_of_its_owner_only() {
        let mut swarm = cluster(
            "node n1\nnode n2\nsvc shop_web label=com.docker.stack.namespace:shop\nsvc shop\n\
             task shop_web.1 running n1\ntask shop.1 running n2",
        );
        let [web, lone] = ["shop_web.1", "shop.1"].map(|name| swarm.find(name));
        let (view, n1, n2) = (swarm.view(), web.node.unwrap(), lone.node.unwrap());
        assert_eq!(assignments(&view, n1), []);
        let name = |node, task, label| {
            StoreName::granted(&view, node, task, label).map(|name| name.to_string()).ok()
        };
        assert_eq!(name(n1, web.id, "default").unwrap(), "shop/default");
        assert_eq!(name(n2, lone.id, "default").unwrap(), "service:shop/default");
        assert_eq!([name(n2, web.id, "default"), name(n1, web.id, "other")], [None, None]);

        let record = StoreRecord { id: Id::from_u128(1), home: n2.into() };
        swarm.apply(vec![view.put_record("shop/default", "shop", &record)]);
        for script in ["wait 1", "rm shop_web"] {
            swarm.run(script);
            let [client, home] = [n1, n2].map(|node| table(&swarm.view(), StoreHome::Node(node)));
            assert_eq!(client.locations[&web.service]["default"].record, record);
            assert_eq!(home.hosted[&record.id].clients, [n1].into());
            assert!(home.locations.is_empty() && client.hosted.is_empty());
        }
    }
}
