//! The addresses of the other nodes that a node communicates with.

use std::collections::BTreeSet;

use skep_api::{AssignmentItem, PeerNode, PeerPlace};

use crate::query::nodes::{place, places};
use crate::state::View;

/// The mesh address of each node.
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

/// The removed nodes whose certificates are still valid. Any node may call a published port's tasks,
/// so nodes get a deny list instead of an allow list.
pub(super) fn removed(view: &View) -> impl Iterator<Item = AssignmentItem> {
    let removed = view.authority().into_iter().flat_map(|authority| authority.removed.keys());
    removed.map(|node| AssignmentItem::Peer(PeerNode { node: *node, place: PeerPlace::Removed }))
}
