//! Stores with `scope: node`, which each node creates for itself.
//!
//! A store never changes its scope while it has data, because its services would find it empty.
//!
//! | situation | result |
//! |---|---|
//! | two services of an owner list a label with different scopes | the deploy is refused |
//! | a service changes a label's scope while data of the old scope exists | the deploy is refused |
//! | a task asks for the shared store of a label that is per node | its calls fail |
//! | a task declares `scope: node`, and only the shared store exists | its calls fail |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, HostedStore, Id, Node, NodeStoreGrant, Result, Service, StoreLocation, StoreScope,
    StoreSpec, StoreTable, Task,
};

use super::copies::host_name;
use super::{StoreName, may_run, opens, owner, stack, task_owner};
use crate::state::{Change, Key, Object, ServiceSettings, View, refused};

impl StoreName {
    /// The per-node stores that a task on `node` declares.
    pub(crate) fn per_node_of<'a>(
        view: &'a View,
        task: &'a Task,
        node: Id<Node>,
    ) -> impl Iterator<Item = (Self, &'a StoreSpec)> {
        let all =
            view.task_settings(task).into_iter().flat_map(|settings| &settings.options.stores);
        let own = all.filter(|(_, spec)| spec.scope == Some(StoreScope::Node));
        own.filter_map(move |(label, spec)| {
            let owner = task_owner(view, task)?;
            Some((Self { owner, label: label.clone(), node: Some(node) }, spec))
        })
    }

    /// Refuses to create the shared store of a label that is per node.
    pub(super) fn check_shared_use(&self, view: &View) -> Result<()> {
        let declares = |service: &&Service| {
            let settings = view.service_settings(service);
            is_per_node(&settings, &self.label) && name_of(service, &settings, &self.label) == *self
        };
        if let Some(service) = view.services().find(declares) {
            let service = &service.spec.name;
            return Err(refused(format!("service {service} gives store {self} the scope `node`"))
                .hint("declare `scope: node` in each service that uses it"));
        }
        match self.has_per_node_data(view) {
            true => Err(self.scope_conflict(StoreScope::Node)),
            false => Ok(()),
        }
    }

    /// The error for a task that has to ask for a store although it declares `scope: node`.
    pub(super) fn not_granted_per_node(&self, view: &View) -> Error {
        match self.record(view) {
            Some(_) => self.scope_conflict(StoreScope::Swarm),
            None => refused(format!("store {self} has the scope `node`, which this task lacks"))
                .hint("restart the task"),
        }
    }

    /// Whether a task on this per-node store's node declares it.
    pub(super) fn is_declared_on_its_node(&self, view: &View) -> bool {
        self.node.is_some_and(|node| declared_on(view, node).contains_key(&self.to_string()))
    }

    /// Whether a service gives this label the scope `node`, or a node already has such a store.
    pub(super) fn is_per_node_label(&self, view: &View) -> bool {
        self.has_per_node_data(view) || declared(view).contains(&self.shared())
    }

    fn has_per_node_data(&self, view: &View) -> bool {
        let prefix = format!("{}@", self.shared());
        let mut names = view.all::<skep_api::StoreRecord>().map(|(name, _)| name);
        names.any(|name| name.starts_with(&prefix))
    }

    fn scope_conflict(&self, existing: StoreScope) -> Error {
        let (scope, name) = match existing {
            StoreScope::Node => ("node", format!("{self}@NODE")),
            _ => ("swarm", self.to_string()),
        };
        refused(format!("store {self} has data with the scope `{scope}`")).hint(format!(
            "keep that scope, use another store name, or save the data with `skep store export` \
             and run `skep store rm {name}`"
        ))
    }
}

/// The services in `changes`, with `None` for a removed one.
pub(crate) fn written_services(changes: &[Change]) -> BTreeMap<Id<Service>, Option<&Service>> {
    let mut written = BTreeMap::new();
    for change in changes {
        match change {
            Change::Create(Object::Service(new)) | Change::Update(Object::Service(new)) => {
                written.insert(new.id, Some(new));
            }
            Change::Remove(Key::Service(id)) => drop(written.insert(*id, None)),
            _ => {}
        }
    }
    written
}

/// Checks the scopes of the stores that the services in `changes` declare.
pub(crate) fn admit_store_scopes(view: &View, changes: &[Change]) -> Result<()> {
    let written = written_services(changes);
    let unchanged = || view.services().filter(|service| !written.contains_key(&service.id));
    let after = || unchanged().chain(written.values().flatten().copied());
    for service in written.values().flatten() {
        let new = view.service_settings(service);
        let old = view.service(service.id).map(|old| view.service_settings(old));
        if old.as_ref().is_some_and(|old| old.options.stores == new.options.stores) {
            continue;
        }
        let earlier = old.iter().flat_map(|old| old.options.stores.keys());
        for label in BTreeSet::from_iter(new.options.stores.keys().chain(earlier)) {
            let name = name_of(service, &new, label);
            let was_per_node = old.as_ref().is_some_and(|old| is_per_node(old, label));
            check_change(view, &name, &new, was_per_node)?;
            if new.options.stores.contains_key(label) {
                check_agreement(view, &name, service, after())?;
            }
        }
    }
    Ok(())
}

fn check_change(
    view: &View,
    name: &StoreName,
    new: &ServiceSettings,
    was_per_node: bool,
) -> Result<()> {
    let is_shared_now = !is_per_node(new, &name.label) && opens(new, &name.label);
    let has_shared_data = name.record(view).is_some();
    if is_per_node(new, &name.label) && !was_per_node && has_shared_data {
        return Err(name.scope_conflict(StoreScope::Swarm));
    }
    if is_shared_now && !has_shared_data && name.has_per_node_data(view) {
        return Err(name.scope_conflict(StoreScope::Node));
    }
    Ok(())
}

fn check_agreement<'a>(
    view: &View,
    name: &StoreName,
    service: &Service,
    all: impl Iterator<Item = &'a Service>,
) -> Result<()> {
    let wanted = is_per_node(&view.service_settings(service), &name.label);
    for other in all {
        let settings = view.service_settings(other);
        if settings.options.stores.contains_key(&name.label)
            && is_per_node(&settings, &name.label) != wanted
            && name_of(other, &settings, &name.label) == *name
        {
            let (one, other) = (&service.spec.name, &other.spec.name);
            let message = format!("services {one} and {other} give store {name} different scopes");
            return Err(Error::invalid(message)
                .hint("set the same `scope` in both, or give one store another name"));
        }
    }
    Ok(())
}

/// The shared names of the per-node stores that services declare.
pub(super) fn declared(view: &View) -> Vec<StoreName> {
    let mut names = Vec::new();
    for service in view.services() {
        let settings = view.service_settings(service);
        let labels = settings.options.stores.keys().filter(|label| is_per_node(&settings, label));
        names.extend(labels.map(|label| name_of(service, &settings, label)));
    }
    names
}

/// A per-node store, as the tasks on its node declare it.
struct Declared {
    name: StoreName,
    services: BTreeSet<Id<Service>>,
    size_bytes: Option<u64>,
}

/// Adds the per-node stores of `node` to its table, in place of shared stores of the same labels.
/// `recorded` are those that it has reported.
pub(super) fn assign(view: &View, node: Id<Node>, recorded: &[StoreName], table: &mut StoreTable) {
    let mut declared = declared_on(view, node);
    for name in recorded {
        let unused =
            || Declared { name: name.clone(), services: BTreeSet::new(), size_bytes: None };
        declared.entry(name.to_string()).or_insert_with(unused);
    }
    for Declared { name, services, size_bytes } in declared.into_values() {
        let size_bytes = size_bytes.unwrap_or(StoreSpec::SIZE_DEFAULT.0);
        let tenant = view.tenant_of_stack(name.stack());
        let record = name.record(view);
        for service in &services {
            if let Some(locations) = table.locations.get_mut(service) {
                locations.remove(&name.label);
            }
            if let Some(record) = record {
                let location = StoreLocation { record, home_name: host_name(view, node) };
                table.locations.entry(*service).or_default().insert(name.label.clone(), location);
            } else if name.shared().record(view).is_none() {
                let grant = NodeStoreGrant {
                    identity: name.identity(view),
                    size_bytes,
                    tenant: tenant.map(|tenant| (tenant.grant(), tenant.storage())),
                };
                table.per_node.entry(*service).or_default().insert(name.label.clone(), grant);
            }
        }
        if let Some(record) = record {
            let clients = services.iter().map(|_| node).collect();
            let grant = tenant.map(|tenant| tenant.grant());
            table.hosted.insert(record.id, HostedStore { size_bytes, clients, tenant: grant });
            table.quotas.extend(tenant.map(|tenant| (record.id, tenant.storage())));
            table.identities.insert(record.id, name.identity(view));
        }
    }
}

fn declared_on(view: &View, node: Id<Node>) -> BTreeMap<String, Declared> {
    let mut declared = BTreeMap::new();
    let standbys = crate::write::standby::tasks_on(view, node);
    for task in view.tasks_on(node).chain(&standbys).filter(|task| may_run(view, task)) {
        for (name, spec) in StoreName::per_node_of(view, task, node) {
            let key = name.to_string();
            let new = Declared { name, services: BTreeSet::new(), size_bytes: None };
            let store = declared.entry(key).or_insert(new);
            store.services.insert(task.service);
            store.size_bytes = store.size_bytes.max(spec.size_bytes);
        }
    }
    declared
}

pub(super) fn is_per_node(settings: &ServiceSettings, label: &str) -> bool {
    settings.options.stores.get(label).is_some_and(|spec| spec.scope == Some(StoreScope::Node))
}

pub(super) fn name_of(service: &Service, settings: &ServiceSettings, label: &str) -> StoreName {
    let owner = owner(stack(service, settings), &service.spec);
    StoreName { owner, label: label.to_owned(), node: None }
}
