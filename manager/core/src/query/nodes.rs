//! Which nodes a service is meant for, and where they are.

use std::net::{IpAddr, SocketAddr};

use skep_api::{
    AssignmentItem, Availability, Id, Node, NodeState, PeerNode, PeerPlace, Service, SpecVersion,
};

use crate::query::tenancy::allowed::allows_node;
use crate::query::{constraint, targets};
use crate::state::View;

/// Whether a node accepts new tasks.
pub(crate) fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready
        && node.spec.availability == Availability::Active
        && !node.is_held()
}

/// Whether `node` may run some version of `service` whenever it is online.
pub(crate) fn has_target(view: &View, service: &Service, node: &Node) -> bool {
    node.spec.availability != Availability::Drain
        && is_allowed(view, service, node)
        && (suits(view, service, node) || targets::keeps_node(view, service, node))
}

pub(crate) fn suits(view: &View, service: &Service, node: &Node) -> bool {
    constraint::all_hold(&service.spec, node)
        && crate::query::devices::suit_global(view, service, node)
}

fn is_allowed(view: &View, service: &Service, node: &Node) -> bool {
    let tenant = view.tenant_of_stack(&service.meta.stack);
    tenant.is_none_or(|tenant| allows_node(tenant, node))
}

/// Whether `node` may run the current spec of `service` whenever it is online.
pub(crate) fn is_meant_for(view: &View, service: &Service, node: &Node) -> bool {
    node.spec.availability != Availability::Drain && could_host(view, service, node)
}

/// The same, whatever its availability.
pub(crate) fn could_host(view: &View, service: &Service, node: &Node) -> bool {
    is_allowed(view, service, node) && suits(view, service, node)
}

/// Whether a node meets the constraints of a version, and offers its serial ports.
pub(crate) fn suits_version(
    view: &View,
    service: Id<Service>,
    version: SpecVersion,
    node: &Node,
) -> bool {
    let settings = view.spec_settings(service, version);
    view.spec(service, version).is_some_and(|spec| constraint::all_hold(spec, node))
        && settings
            .is_some_and(|it| crate::query::devices::missing(node, &it.options.devices).is_none())
}

/// The addresses of `nodes`.
pub(crate) fn places(
    view: &View,
    nodes: impl IntoIterator<Item = Id<Node>>,
) -> Vec<AssignmentItem> {
    let places = nodes.into_iter().filter_map(|node| place(view.node(node)?));
    places.map(AssignmentItem::Peer).collect()
}

/// The node's mesh address, unless it has no mesh port or reported no address.
pub(crate) fn place(node: &Node) -> Option<PeerNode> {
    let ip: IpAddr = node.status.addr.parse().ok()?;
    let port = Some(node.status.mesh_port).filter(|port| *port != 0)?;
    Some(PeerNode { node: node.id, place: PeerPlace::At(SocketAddr::new(ip, port)) })
}
