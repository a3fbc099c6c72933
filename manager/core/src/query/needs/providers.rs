//! The dependents of the objects that no spec mounts. Only a user who is about to remove one asks.
//!
//! | provider | dependents |
//! |---|---|
//! | a service | routes that no other service serves, published ports, pins, and the services that name it in `depends_on` |
//! | a stack or tenant | those of its services, an unfinished restore, and outside users of its secrets, configs and networks, which block |
//! | a node | the services with a task on it, and the stores and volumes whose data it holds |
//! | a credential | its tenant |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Access, Id, Meta, Node, OrderBy, STACK_LABEL, Service, StoreRecord, Tenant};

use super::{Cause, Dependent, Resource};
use crate::query::depends_on::awaited;
use crate::query::live::retention::applied;
use crate::query::moves::hostname;
use crate::query::targets::pin;
use crate::state::{Change, Key, StackRestore, View};

/// Something that can be removed, and is not a [`Resource`].
#[derive(Debug, Clone, Copy)]
pub enum Provider<'a> {
    Service(&'a Service),
    Stack(&'a str),
    Tenant(&'a Tenant),
    Node(&'a Node),
    Access(&'a Access),
}

type Labels = BTreeMap<String, String>;

impl View {
    /// Applies the module's table, for a credential of the stack `scope`. Those that block come first.
    pub fn dependents_on(&self, provider: Provider<'_>, scope: Option<&str>) -> Vec<Dependent> {
        let mut all = match provider {
            Provider::Service(service) => of_services(self, &[service]),
            Provider::Stack(stack) => of_stack(self, stack),
            Provider::Tenant(tenant) => of_tenant(self, tenant),
            Provider::Node(node) => of_node(self, node.id),
            Provider::Access(access) => Vec::from_iter(of_access(self, access)),
        };
        all.retain(|it| scope.is_none_or(|scope| self.is_in_scope(scope, &it.stack)));
        all.order_by_key(|it| !it.blocks);
        all
    }
}

fn dependent((kind, name, stack): (&'static str, &str, &str), reason: String) -> Dependent {
    let (name, stack) = (name.to_owned(), stack.to_owned());
    Dependent { kind, name, reason, blocks: false, stack, cause: Cause::Other(None) }
}

/// The dependents of `services`, if they are removed together.
fn of_services(view: &View, services: &[&Service]) -> Vec<Dependent> {
    let removed = BTreeSet::from_iter(services.iter().map(|it| it.id));
    let mut all = Vec::new();
    for waiter in view.services().filter(|it| !removed.contains(&it.id)) {
        for need in &view.service_settings(waiter).options.depends_on {
            if awaited(view, waiter, &need.service).is_some_and(|it| removed.contains(&it.id)) {
                let reason = format!("its `depends_on` names {}", need.service);
                all.push(dependent(("service", &waiter.spec.name, &waiter.meta.stack), reason));
            }
        }
    }
    for service in services {
        let (name, stack) = (&service.spec.name, service.meta.stack.as_str());
        for route in view.declared_routes(service.id) {
            let mut servers = view.declared_routes_at(&route.host);
            if !servers.any(|(other, it)| it.path == route.path && !removed.contains(&other.id)) {
                let reason = format!("served by {name}");
                all.push(dependent(("route", &route.to_string(), stack), reason));
            }
        }
        for port in service.endpoint.ports.iter().filter(|it| it.published != 0) {
            let shown = format!("{}/{}", port.published, port.protocol.name());
            all.push(dependent(("port", &shown, stack), format!("published by {name}")));
        }
        for pin in pin::all(view).filter(|it| it.service == service.id) {
            let reason = format!("has pinned a version of {name}");
            all.push(dependent(("node", &hostname(view, pin.node), stack), reason));
        }
    }
    all
}

fn of_stack(view: &View, stack: &str) -> Vec<Dependent> {
    // An object that a tenant created by hand has an owner but no label.
    let has_tenant = view.tenant_of_stack(stack).is_some();
    let is_part = |meta: &Meta, labels: &Labels| {
        labels.get(STACK_LABEL).is_some_and(|it| it == stack) || (has_tenant && meta.stack == stack)
    };
    let mut all = of_parts(view, &is_part, &|_| true);
    if view.get::<StackRestore>(stack).is_some() {
        all.push(dependent(("restore", stack, stack), "unfinished".to_owned()));
    }
    all
}

/// Only services keep a tenant from being removed.
fn of_tenant(view: &View, tenant: &Tenant) -> Vec<Dependent> {
    of_parts(view, &|meta, _| tenant.stacks.contains(&meta.stack), &|it| it.kind == "service")
}

/// The dependents of the services, secrets, configs and networks that are removed together.
fn of_parts(
    view: &View,
    is_part: &dyn Fn(&Meta, &Labels) -> bool,
    may_block: &dyn Fn(&Dependent) -> bool,
) -> Vec<Dependent> {
    let services = Vec::from_iter(view.services().filter(|it| is_part(&it.meta, &it.spec.labels)));
    let removals = Vec::from_iter(services.iter().map(|it| Change::Remove(Key::Service(it.id))));
    let after = applied(view, &removals);
    let secrets = after.secrets().filter(|it| is_part(&it.meta, &it.spec.labels));
    let configs = after.configs().filter(|it| is_part(&it.meta, &it.spec.labels));
    let networks = after.networks().filter(|it| is_part(&it.meta, &it.spec.labels));
    let resources = (secrets.map(Resource::Secret))
        .chain(configs.map(Resource::Config))
        .chain(networks.map(Resource::Network));
    let mut all = of_services(view, &services);
    for resource in resources {
        for user in after.needs(resource).dependents.into_iter().filter(|it| it.blocks) {
            let (blocks, reason) = (may_block(&user), format!("uses {resource}"));
            all.push(Dependent { blocks, reason, ..user });
        }
    }
    all
}

fn of_node(view: &View, node: Id<Node>) -> Vec<Dependent> {
    let tasks = view.tasks_on(node).filter(|it| it.is_wanted());
    let services = BTreeSet::from_iter(tasks.map(|it| it.service));
    let services = services.into_iter().filter_map(|id| view.service(id)).map(|it| {
        dependent(("service", &it.spec.name, &it.meta.stack), "has a task there".to_owned())
    });
    let data = |kind: &'static str, name: &str| {
        dependent((kind, name, ""), "its data is only there".to_owned())
    };
    let stores = view.all::<StoreRecord>().filter(|(_, record)| record.home == node);
    let volumes = view.volumes_on(node).into_keys();
    let volumes = volumes.filter(|name| view.volume_moved_to(name, node).is_none());
    let stores = stores.map(|(name, _)| data("store", name));
    stores.chain(volumes.map(|name| data("volume", &name))).chain(services).collect()
}

fn of_access(view: &View, access: &Access) -> Option<Dependent> {
    let tenant = view.tenant_of_stack(access.spec.stack.as_ref()?)?;
    let is_own = |it: &&Access| it.spec.stack.as_ref().is_some_and(|it| tenant.stacks.contains(it));
    let reason = match view.accesses().filter(is_own).count() {
        1 => "its only credential".to_owned(),
        count => format!("one of its {count} credentials"),
    };
    Some(dependent(("tenant", &tenant.name, ""), reason))
}
