//! The role in a node's certificates, and which managers leave the Raft group (semantics part 9).
//!
//! | situation | change |
//! |---|---|
//! | a worker is promoted | its certificate role changes immediately: it needs that to join the Raft group |
//! | a demoted manager is still a Raft member | none: the leader removes it from the group first ([`unseated`]) |
//! | a demoted manager is not a Raft member | its certificate role becomes worker |
//! | ... because of a restore or `--force-new-cluster`, and is [held](crate::query::held) | it is also down |

use skep_api::{Id, Node, NodeRole, NodeState, RaftSeat};

use crate::state::{Change, Object, StoreSurvey, View};

/// Reconciles a node's role.
pub(super) fn reconcile(view: &View, node: Id<Node>) -> Vec<Change> {
    let Some(node) = view.node(node) else { return Vec::new() };
    let role = match (node.spec.role, node.role) {
        (NodeRole::Manager, NodeRole::Worker) => NodeRole::Manager,
        (NodeRole::Worker, NodeRole::Manager) if node.seat.is_none() => NodeRole::Worker,
        _ => return Vec::new(),
    };
    let mut next = Node { role, ..node.clone() };
    let is_recovered = StoreSurvey::current(view).is_some_and(|it| it.nodes.contains(&node.id));
    if role == NodeRole::Worker && node.is_held() && is_recovered {
        next.status.state = NodeState::Down;
        next.status.message = "the swarm was recovered without this manager".to_owned();
    }
    vec![Change::Update(Object::Node(next))]
}

/// The Raft members to remove because their nodes were demoted.
pub fn unseated(view: &View) -> impl Iterator<Item = (Id<Node>, &RaftSeat)> {
    let workers = view.nodes().filter(|node| node.spec.role == NodeRole::Worker);
    workers.filter_map(|node| Some((node.id, node.seat.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Cluster, cluster};

    fn role(cluster: &Cluster) -> Option<NodeRole> {
        cluster.view().nodes().next().map(|node| node.role)
    }

    #[test]
    fn a_promoted_node_is_certified_as_a_manager_at_once() {
        let mut swarm = cluster("node n1");
        assert_eq!(role(&swarm), Some(NodeRole::Worker));
        swarm.run("node n1 manager\ndecide");
        assert_eq!(role(&swarm), Some(NodeRole::Manager));
    }

    #[test]
    fn a_demoted_node_stays_certified_until_it_has_left_the_raft_group() {
        let mut swarm = cluster("node n1 manager\ndecide\nnode n1 seated\nnode n1 worker\ndecide");
        assert_eq!(role(&swarm), Some(NodeRole::Manager));
        assert_eq!(unseated(&swarm.view()).count(), 1);
        swarm.run("node n1 unseated\ndecide");
        assert_eq!(role(&swarm), Some(NodeRole::Worker));
        assert_eq!(unseated(&swarm.view()).count(), 0);
    }

    #[test]
    fn a_demotion_that_is_taken_back_leaves_all_as_it_was() {
        let mut swarm = cluster("node n1 manager\ndecide\nnode n1 seated\nnode n1 worker");
        swarm.run("node n1 manager\ndecide");
        assert_eq!(role(&swarm), Some(NodeRole::Manager));
        assert_eq!(unseated(&swarm.view()).count(), 0);
    }
}
