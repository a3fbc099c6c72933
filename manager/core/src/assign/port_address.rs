//! The host addresses of published ports.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use skep_api::{AssignmentItem, AssignmentKey, Id, Node, NodeExtension, PortAddress, PublishMode};

use crate::store::{RECORDS_LEVEL, View};

/// Adds the addresses of the ports in `items`. A node of an earlier release would open such a port
/// on every address, so it does not get the port at all.
pub(super) fn restrict(
    view: &View,
    node: Id<Node>,
    items: &mut BTreeMap<AssignmentKey, AssignmentItem>,
) {
    let services = items.values().filter_map(|item| match item {
        AssignmentItem::Port(route) => Some((route.service, view.service(route.service)?)),
        _ => None,
    });
    let services: BTreeMap<_, _> = services.collect();
    let ingress = services.values().flat_map(|service| &service.endpoint.ports);
    let ingress = ingress.filter(|port| port.mode == PublishMode::Ingress);
    let host = view.tasks_on(node).filter(|task| task.is_active()).flat_map(|task| &task.ports);
    let host = host.filter(|port| port.mode == PublishMode::Host);
    let addresses = ingress.chain(host).filter_map(|port| {
        let at = SocketAddr::new(port.host_ip()?, port.published);
        Some(PortAddress { protocol: port.protocol, at })
    });
    if view.node(node).is_some_and(|node| node.description.level >= RECORDS_LEVEL) {
        let mut extension = NodeExtension::default();
        extension.port_addresses = addresses.collect();
        items.extend(extension.to_item().map(|item| (item.key(), item)));
    } else {
        for port in addresses {
            items.remove(&AssignmentKey::Port(port.protocol, port.at.port()));
        }
    }
}
