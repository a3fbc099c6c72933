//! The host addresses of published ports.

use std::net::SocketAddr;

use skep_api::{Id, Node, PortAddress, PortConfig, PublishMode};

use crate::query::live::connectivity;
use crate::state::{RetainedConnectivity, View};

/// The ingress ports that listen on one address only.
pub(super) fn of_ingress(view: &View) -> Vec<PortAddress> {
    let retaining = view.services_with::<RetainedConnectivity>().filter_map(|id| view.service(id));
    let dropped = Vec::from_iter(retaining.flat_map(|it| connectivity::dropped_ports(view, it)));
    let ports = view.services().flat_map(|service| &service.endpoint.ports).chain(&dropped);
    ports.filter(|port| port.mode == PublishMode::Ingress).filter_map(address).collect()
}

/// The host-mode ports of `node` that listen on one address only.
pub(crate) fn of_host(view: &View, node: Id<Node>) -> impl Iterator<Item = PortAddress> {
    let ports = holders(view, node).flat_map(|task| &task.ports);
    ports.filter(|port| port.mode == PublishMode::Host).filter_map(address)
}

/// The tasks whose host ports the node opens. A fallback's give way to those of active tasks.
pub(super) fn holders(view: &View, node: Id<Node>) -> impl Iterator<Item = &skep_api::Task> {
    let is_taken = move |port: &PortConfig| {
        let active = view.tasks_on(node).filter(|task| task.is_active());
        let mut ports = active.flat_map(|task| &task.ports);
        ports.any(|it| (it.protocol, it.published) == (port.protocol, port.published))
    };
    view.tasks_on(node).filter(move |task| {
        task.is_active()
            || (crate::query::owned_slot::has_grant(view, task) && !task.ports.iter().all(is_taken))
    })
}

fn address(port: &PortConfig) -> Option<PortAddress> {
    let at = SocketAddr::new(port.host_ip?, port.published);
    Some(PortAddress { protocol: port.protocol, at })
}
