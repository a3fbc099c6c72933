//! The other nodes that a node has to do with, and where they are.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use skep_api::{AssignmentItem, Id, Node, PeerNode, PeerPlace};

use crate::store::View;

/// Where each node takes connections between tasks.
pub fn mesh_places(view: &View) -> impl Iterator<Item = PeerNode> {
    view.nodes().filter_map(place)
}

/// Adds the addresses of the nodes that the name tables and ports in `items` refer to.
pub(super) fn with_places(view: &View, mut items: Vec<AssignmentItem>) -> Vec<AssignmentItem> {
    let mut nodes = BTreeSet::new();
    for item in &items {
        match item {
            AssignmentItem::Names(table) => {
                let named = table.services.iter().flat_map(|service| &service.tasks);
                nodes.extend(named.map(|task| task.node));
                nodes.extend(table.callers.iter().map(|task| task.node));
            }
            AssignmentItem::Port(route) => nodes.extend(route.tasks.iter().map(|task| task.node)),
            _ => {}
        }
    }
    items.extend(places(view, nodes));
    items
}

/// The addresses of `nodes`.
pub(crate) fn places(
    view: &View,
    nodes: impl IntoIterator<Item = Id<Node>>,
) -> Vec<AssignmentItem> {
    let places = nodes.into_iter().filter_map(|node| place(view.node(node)?));
    places.map(AssignmentItem::Peer).collect()
}

/// The nodes that were removed while their certificates are still good. Any node may call a published
/// port's tasks, which is why those that may not are told instead of those that may.
pub(super) fn removed(view: &View) -> impl Iterator<Item = AssignmentItem> {
    let removed = view.authority().into_iter().flat_map(|authority| authority.removed.keys());
    removed.map(|node| AssignmentItem::Peer(PeerNode { node: *node, place: PeerPlace::Removed }))
}

/// None if the node takes none, or did not say where it is.
fn place(node: &Node) -> Option<PeerNode> {
    let ip: IpAddr = node.status.addr.parse().ok()?;
    let port = Some(node.status.mesh_port).filter(|port| *port != 0)?;
    Some(PeerNode { node: node.id, place: PeerPlace::At(SocketAddr::new(ip, port)) })
}
