//! The `Swarm` part of `GET /info`.

use serde::Serialize;
use skep_wire::pb;

use super::cluster::Cluster;
use crate::api::Api;
use crate::failure::Failure;
use crate::json::is_zero;
use crate::node;

/// What `docker info` shows of the swarm.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SwarmInfo {
    #[serde(rename = "NodeID")]
    node_id: String,
    node_addr: String,
    local_node_state: String,
    control_available: bool,
    error: String,
    remote_managers: Option<Vec<Peer>>,
    #[serde(skip_serializing_if = "is_zero")]
    nodes: usize,
    #[serde(skip_serializing_if = "is_zero")]
    managers: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Cluster>,
    /// For people to read; `info` repeats them among its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Peer {
    #[serde(rename = "NodeID")]
    node_id: String,
    addr: String,
}

/// The node's swarm state, plus cluster details on a manager. If the swarm does not respond, the
/// rest is still shown, with the failure in `Error`.
pub(crate) async fn info(api: &Api, info: &pb::InfoResponse) -> SwarmInfo {
    let mut shown = SwarmInfo::of_node(info);
    if shown.control_available
        && info.state == "active"
        && let Err(failure) = shown.ask(api).await
    {
        failure.message().clone_into(&mut shown.error);
    }
    shown
}

impl SwarmInfo {
    fn of_node(info: &pb::InfoResponse) -> Self {
        let is_in = !matches!(info.state.as_str(), "inactive" | "locked");
        // A node knows the managers' addresses, but not their IDs.
        let peer = |addr: &String| Peer { node_id: String::new(), addr: addr.clone() };
        let peers: Vec<_> = info.managers.iter().map(peer).collect();
        Self {
            node_id: info.node_id.clone().unwrap_or_default(),
            node_addr: if is_in { info.node_addr.clone() } else { String::new() },
            local_node_state: info.state.clone(),
            control_available: is_in && info.manager,
            error: info.error.clone(),
            remote_managers: (is_in && !peers.is_empty()).then_some(peers),
            nodes: 0,
            managers: 0,
            cluster: None,
            warnings: Vec::new(),
        }
    }

    /// Adds what only managers know.
    async fn ask(&mut self, api: &Api) -> Result<(), Failure> {
        let cluster = super::cluster(api).await?;
        let all = node::all(api, pb::ListRequest::default()).await?;
        let managers = all.nodes.iter().filter_map(|node| {
            let addr = node.seat.as_ref()?.addr.clone();
            Some(Peer { node_id: node.id.to_string(), addr })
        });
        let managers: Vec<_> = managers.collect();
        (self.nodes, self.managers) = (all.nodes.len(), managers.len());
        self.warnings.extend(warning(managers.len()));
        self.warnings.extend(clocks(&all.nodes));
        self.remote_managers = Some(managers);
        self.cluster = Some(cluster);
        Ok(())
    }
}

/// The warning for an even number of managers, which needs a larger majority than one fewer would
/// and tolerates no more failures (semantics part 10).
fn warning(managers: usize) -> Option<String> {
    match managers {
        2 => Some(
            "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n\
             \x20        no fault tolerance, and poses a high risk to lose control over the cluster.\n\
             \x20        Add a third manager (`skep swarm join-token manager`), or demote one\n\
             \x20        (`skep node demote`)."
                .to_owned(),
        ),
        even if even > 0 && even % 2 == 0 => Some(format!(
            "WARNING: Running Swarm with {even} managers. They tolerate the loss of {}, as {} would:\n\
             \x20        add one (`skep swarm join-token manager`), or demote one (`skep node demote`).",
            even / 2 - 1,
            even - 1
        )),
        _ => None,
    }
}

/// The most skewed nodes named; the rest are counted.
const NAMED_MAX: usize = 5;

/// The warning about nodes whose clocks are wrong.
fn clocks(nodes: &[skep_api::Node]) -> Option<String> {
    let off = nodes.iter().filter_map(|node| {
        let how = node::clock(node.status.clock)?;
        Some(format!("{} ({how})", node.description.hostname))
    });
    let mut off: Vec<String> = off.collect();
    let more = off.len().saturating_sub(NAMED_MAX);
    off.truncate(NAMED_MAX);
    if more > 0 {
        off.push(format!("{more} more"));
    }
    (!off.is_empty()).then(|| {
        format!(
            "WARNING: These nodes' clocks are more than 5 s from the swarm's calendar:\n\
             \x20        {}.\n\
             \x20        Certificates depend on the time: enable NTP on all nodes.",
            off.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use skep_api::{Id, Node, NodeDescription, NodeRole, NodeStatus, Skew};

    use super::*;

    #[test]
    fn wrong_clocks_are_warned_of_by_name() {
        let node = |name: &str, seconds: i64| Node {
            id: Id::from_u128(1),
            meta: skep_api::Meta::default(),
            spec: skep_api::NodeSpec::default(),
            description: NodeDescription { hostname: name.to_owned(), ..Default::default() },
            status: NodeStatus {
                clock: Skew::from_nanos_ahead(seconds * 1_000_000_000),
                ..Default::default()
            },
            role: NodeRole::Worker,
            seat: None,
        };
        assert_eq!(clocks(&[node("a", 0)]), None);
        let two = clocks(&[node("a", 0), node("b", 172_800), node("c", -61)]).unwrap_or_default();
        assert!(two.contains("b (48h0m0s ahead), c (1m1s behind).\n"), "{two}");
        let many: Vec<_> = (0..8).map(|_| node("n", 9)).collect();
        assert!(clocks(&many).unwrap_or_default().contains("n (9s ahead), 3 more.\n"));
    }

    #[test]
    fn an_even_number_of_managers_is_warned_of() {
        for managers in [0, 1, 3, 5, 7] {
            assert_eq!(warning(managers), None, "{managers}");
        }
        let two = warning(2).unwrap_or_default();
        assert!(two.starts_with(
            "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n         \
             no fault tolerance, and poses a high risk to lose control over the cluster.\n"
        ));
        let four = warning(4).unwrap_or_default();
        let text =
            "WARNING: Running Swarm with 4 managers. They tolerate the loss of 1, as 3 would:\n";
        assert!(four.starts_with(text), "{four}");
    }

    #[test]
    fn a_node_that_asks_no_manager_shows_what_it_knows() {
        let info = |state: &str| pb::InfoResponse {
            state: state.to_owned(),
            node_id: Some("w".to_owned()),
            node_addr: "10.99.0.3".to_owned(),
            managers: vec!["10.99.0.1:2377".to_owned()],
            ..Default::default()
        };
        let shown = |state| serde_json::to_string(&SwarmInfo::of_node(&info(state))).expect("JSON");
        assert_eq!(
            shown("active"),
            r#"{"NodeID":"w","NodeAddr":"10.99.0.3","LocalNodeState":"active","ControlAvailable":false,"Error":"","RemoteManagers":[{"NodeID":"","Addr":"10.99.0.1:2377"}]}"#
        );
        assert_eq!(
            shown("locked"),
            r#"{"NodeID":"w","NodeAddr":"","LocalNodeState":"locked","ControlAvailable":false,"Error":"","RemoteManagers":null}"#
        );
    }
}
