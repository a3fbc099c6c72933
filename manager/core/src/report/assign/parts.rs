//! The parts that a node's assignments consist of.
//!
//! The dispatcher computes a part again only when one of its inputs changes, so each function here
//! states its inputs. All may also read the swarm's settings, authority, records, credentials,
//! networks, secrets and configs, and the images that `incremental/stale.rs` names. Parts that
//! produce the same key must produce the same item.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_api::{
    Assignment, AssignmentItem, Id, Network, Node, NodeSettings, OrderBy, PortAddress, Service,
    TaskState,
};

use super::{assignment, contents, grant, peer, port_address, route};
use crate::query::owned_slot::has_grant;
use crate::state::View;

/// The items for one node alone, and the shared parts that concern it.
#[derive(Default)]
pub(super) struct Own {
    pub(super) items: Vec<AssignmentItem>,
    /// The networks of its tasks.
    pub(super) networks: BTreeSet<Id<Network>>,
    /// Whether other nodes may call its tasks.
    pub(super) is_called: bool,
}

/// What every node's settings say about all services. Inputs: the services and their retained ports.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Common {
    ingress: Vec<PortAddress>,
    standalone: BTreeSet<Id<Service>>,
}

impl Common {
    pub(super) fn new(view: &View) -> Self {
        let is_marked = |it: &&Service| skep_api::standalone::is_marked(&it.spec);
        let standalone = view.services().filter(is_marked).map(|service| service.id).collect();
        Self { ingress: port_address::of_ingress(view), standalone }
    }
}

/// A service's routes, and its ports on single addresses. Inputs: the service, its tasks and their
/// nodes.
pub(super) fn of_service(view: &View, service: &Service) -> Vec<AssignmentItem> {
    let mut items = super::http_routes::items(view, service);
    items.extend(route::ingress_routes(view, service, |port| port.host_ip.is_some()));
    peer::with_places(view, items)
}

/// The swarm's items for every node. It reads no service, task or node.
pub(super) fn of_swarm(view: &View) -> Vec<AssignmentItem> {
    let mut items = crate::write::certificates::assignments(view);
    items.extend(super::storage::tombstones(view));
    items
}

/// A node's items that belong to no single task. Inputs: those of [`own`].
fn of_node(view: &View, node: Id<Node>) -> Vec<AssignmentItem> {
    crate::write::stores::assignments(view, node)
}

/// The node's settings. Inputs: those of [`own`], and the services with local traffic.
fn node_settings(
    view: &View,
    node: Id<Node>,
    networks: &BTreeSet<Id<Network>>,
    common: &Common,
) -> AssignmentItem {
    let mut settings = NodeSettings {
        trusted_proxies: view.swarm_settings().trusted_proxies.clone(),
        ..Default::default()
    };
    settings.web_ui_host.clone_from(&view.swarm_settings().web_ui.host);
    settings.tenant_domain.clone_from(&view.swarm_settings().tenant_domain);
    settings.ingress_network = view
        .network_named(crate::INGRESS_NETWORK)
        .map(|network| (network.id, network.subnet.clone()));
    settings.update_guards = crate::query::targets::guard::of_node(view, node);
    settings.shell = view.shell_for(node);
    settings.backup = crate::write::backup::plan(view);
    settings.local_services.extend(networks.iter().flat_map(|it| route::local_services(view, *it)));
    settings.standalone.clone_from(&common.standalone);
    settings.port_addresses.clone_from(&common.ingress);
    settings.port_addresses.extend(port_address::of_host(view, node));
    AssignmentItem::Node(Arc::new(settings))
}

/// A service's ports on every address. Inputs: the service, its tasks and their nodes; all services
/// and nodes while it retains ports.
pub(super) fn ports(view: &View, service: &Service) -> Vec<AssignmentItem> {
    let routes = route::ingress_routes(view, service, |port| port.host_ip.is_none());
    peer::with_places(view, routes.collect())
}

/// The items for the nodes with a task on a network. Inputs: the services that are on it or leaving
/// it, their tasks and their nodes.
pub(super) fn of_network(view: &View, network: Id<Network>) -> Vec<AssignmentItem> {
    peer::with_places(view, Vec::from_iter(route::names(view, network)))
}

/// Inputs: the node, its tasks and standby tasks, the other tasks of their slots, their services, and the home nodes of
/// stores. A home node also reads all services, tasks and nodes.
/// An owned slot also reads which nodes suit its service, and the services that it waits for.
pub(super) fn own(view: &View, node: Id<Node>, common: &Common) -> Own {
    let mut own = Own::default();
    for task in view.tasks_on(node).filter(|task| task.status.state >= TaskState::Assigned) {
        let is_owned = has_grant(view, task);
        if is_owned || !task.status.state.is_terminal() {
            own.networks.extend(task.addresses.iter().map(|address| address.network));
            own.is_called |= !(task.addresses.is_empty() && task.ports.is_empty());
            own.is_called |= !view.routes_of(task.service).is_empty();
        }
        // A task that was told to stop needs no more files, unless its node may return to it.
        if is_owned || task.is_active() {
            own.items.extend(contents(view, task));
        }
        // A stopping task still hands over its sessions, and performs its last cron runs.
        let has_triggers = || {
            !task.status.state.is_terminal() && crate::write::triggers::grant(view, task).is_some()
        };
        let is_complete = is_owned
            || task.is_active()
            || super::finish::idle_stop_grace(view, task).is_some()
            || has_triggers()
            // Its node may have runs left to report.
            || task.is_standing()
            || crate::query::rollout::failed_requests::is_reported(view, task);
        let granted = if is_complete { grant(view, task) } else { grant::basic(view, task) };
        let assigned = granted.and_then(|grant| assignment(view, task, grant));
        own.items.extend(assigned.map(|task| AssignmentItem::Task(Box::new(task))));
    }
    for task in crate::write::standby::tasks_on(view, node) {
        // Its image is already on the node.
        let held = grant(view, &task).and_then(|grant| assignment(view, &task, grant));
        let held = held.map(|task| Assignment { registry_auth: None, ..task });
        own.items.extend(held.map(|task| AssignmentItem::Task(Box::new(task))));
        own.networks.extend(task.addresses.iter().map(|address| address.network));
        own.items.extend(contents(view, &task));
    }
    // Of two tasks with the same host port, the serving one comes last and so gets the port.
    let mut active = Vec::from_iter(port_address::holders(view, node));
    active.retain(|task| task.status.state >= TaskState::Assigned && !task.ports.is_empty());
    active.order_by_key(|task| (route::serves(view, task), task.is_active()));
    own.items.extend(active.into_iter().flat_map(|task| route::host_routes(view, task)));
    own.items.extend(of_node(view, node));
    own.items.push(node_settings(view, node, &own.networks, common));
    own
}
