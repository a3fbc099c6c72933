//! Where managers are reached, and which nodes UDP does not reach.

use std::net::SocketAddr;

use skep_api::{Id, Node};
use skep_manager_core::{View, name_some};

/// The message for a node whose tasks use TCP to some peers because UDP is blocked; empty if there
/// are none.
pub(super) fn message(view: &View, around: &[String]) -> String {
    let ids = around.iter().filter_map(|id| id.parse::<Id<Node>>().ok());
    let nodes = ids.filter_map(|id| view.node(id));
    let places =
        nodes.map(|node| format!("{}:{}", node.description.hostname, node.status.mesh_port));
    let blocked = |places| format!("UDP to {places} is blocked: tasks there are reached over TCP");
    name_some(places).map_or_else(String::new, blocked)
}

/// The managers' addresses. One with a DNS name is also listed by IP address: nodes deny their tasks
/// access to it, and use it while DNS is down.
pub(super) fn manager_addresses(view: &View) -> Vec<String> {
    let mut addresses = Vec::new();
    for node in view.raft_members() {
        let Some(seat) = &node.seat else { continue };
        addresses.push(seat.addr.clone());
        if seat.addr.parse::<SocketAddr>().is_err()
            && let Some((_, port)) = seat.addr.rsplit_once(':')
            && let (Ok(ip), Ok(port)) = (node.status.addr.parse(), port.parse())
        {
            addresses.push(SocketAddr::new(ip, port).to_string());
        }
    }
    addresses
}
