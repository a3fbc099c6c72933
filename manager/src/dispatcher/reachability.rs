//! Which nodes UDP does not get to, in words.

use skep_api::{Id, Node};
use skep_manager_core::{View, name_some};

/// What is said of a node whose tasks reach those of others over TCP, because UDP is blocked; nothing if
/// there are none.
pub(super) fn message(view: &View, around: &[String]) -> String {
    let ids = around.iter().filter_map(|id| id.parse::<Id<Node>>().ok());
    let nodes = ids.filter_map(|id| view.node(id));
    let places =
        nodes.map(|node| format!("{}:{}", node.description.hostname, node.status.mesh_port));
    let blocked = |places| format!("UDP to {places} is blocked: tasks there are reached over TCP");
    name_some(places).map_or_else(String::new, blocked)
}
