//! Admission of node updates and removals (semantics parts 1.3 and 9).

use std::collections::BTreeSet;

use skep_api::capability::WORKER_ONLY;
use skep_api::{Error, ErrorKind, Id, Node, NodeRole, NodeSpec, NodeState, Result};

use super::{authority, check_sequence, name};
use crate::state::{Change, Key, Object, View, check_heartbeat, not_found, refused};

/// Whether a node may be removed while it is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Force {
    /// Only if it is not READY.
    #[default]
    No,
    /// In any state.
    Yes,
}

/// Admits a node's new labels, availability and role. `version` is one that the user read since the
/// node's spec was last written; its state and its description may have changed meanwhile.
/// `reachable` holds the Raft IDs of the members that the leader can reach, including its own.
pub fn admit_update_node(
    view: &View,
    id: Id<Node>,
    version: u64,
    spec: NodeSpec,
    reachable: &BTreeSet<u64>,
) -> Result<Vec<Change>> {
    let node = view.node(id).ok_or_else(|| not_found("node", &id.to_string()))?;
    check_sequence(version, &node.meta, node.status.spec_version)?;
    name::check_labels(&spec.labels)?;
    skep_api::BackupPlan::check_label(&spec.labels)?;
    check_heartbeat(&node.spec, &spec)?;
    match (node.spec.role, spec.role) {
        (NodeRole::Manager, NodeRole::Worker) => check_demotion(view, node, reachable)?,
        (NodeRole::Worker, NodeRole::Manager) => check_promotion(node)?,
        _ => {}
    }
    if spec == node.spec {
        return Ok(Vec::new());
    }
    Ok(vec![Change::Update(Object::Node(Node { spec, ..node.clone() }))])
}

/// Whether a worker may be promoted. Swarm also promotes a down node, which then counts as a
/// manager although it may never return.
fn check_promotion(node: &Node) -> Result<()> {
    if node.description.has(WORKER_ONLY) {
        let message = format!("node {} runs the worker-only build and can't be promoted", node.id);
        return Err(
            refused(message).hint("install the `skep` package on it, then repeat the promotion")
        );
    }
    crate::query::held::check_not_held(node)?;
    if node.status.state == NodeState::Ready {
        return Ok(());
    }
    let (id, state) = (node.id, node.status.state.name().to_lowercase());
    Err(refused(format!("node {id} is {state} and can't be promoted"))
        .hint("`skep node ls` must show it as Ready: start it, then repeat the promotion"))
}

/// Whether a manager may become a worker: Swarm's checks in Swarm's order.
///
/// The stored state and `reachable` may lag behind the Raft group, so the leader checks the group
/// again before it removes the member.
fn check_demotion(view: &View, node: &Node, reachable: &BTreeSet<u64>) -> Result<()> {
    let mut managers = view.nodes().filter(|node| node.spec.role == NodeRole::Manager);
    if managers.all(|manager| manager.id == node.id) {
        return Err(refused("attempting to demote the last manager of the swarm").hint(
            "promote another node first, or remove this one from the swarm: `skep swarm leave --force`",
        ));
    }
    let Some(seat) = &node.seat else {
        // In the stored state of an earlier release, it may be promoted. It will never join.
        if node.description.has(WORKER_ONLY) {
            return Ok(());
        }
        // It was promoted but has not joined yet. Swarm also refuses this, so that a promotion and
        // a demotion cannot be reordered on the node.
        return Err(Error::not_found("can't find manager in raft memberlist")
            .hint("it is still joining: retry when `skep node ls` shows it as Reachable"));
    };
    let members = view.nodes().filter_map(|node| node.seat.as_ref());
    let left: Vec<u64> =
        members.map(|seat| seat.raft_id).filter(|id| *id != seat.raft_id).collect();
    let answering = left.iter().filter(|id| reachable.contains(id)).count();
    let quorum = left.len() / 2 + 1;
    if answering < quorum {
        let message = "can't remove member from the raft: this would result in a loss of quorum";
        return Err(refused(message).hint(format!(
            "only {answering} of the {} remaining managers can be reached, and a quorum needs \
             {quorum}: restart the others, or demote the lost managers first",
            left.len()
        )));
    }
    Ok(())
}

/// Admits a node's removal. The leader's loop then marks its tasks ORPHANED.
pub fn admit_remove_node(view: &View, id: Id<Node>, force: Force) -> Result<Vec<Change>> {
    let node = view.node(id).ok_or_else(|| not_found("node", &id.to_string()))?;
    let refuse = |message| Err(Error::new(ErrorKind::FailedPrecondition, message));
    // Rejected even with force: the swarm would wait for its vote forever.
    if node.spec.role == NodeRole::Manager || node.seat.is_some() {
        return refuse(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be \
             demoted to worker before removal"
        ));
    }
    if force == Force::No {
        crate::query::held::check(view, id)?;
    }
    if node.status.state == NodeState::Ready && force == Force::No {
        return refuse(format!("node {id} is not down and can't be removed")).map_err(
            |error: Error| error.hint("run `skep swarm leave` on it first, or use `--force`"),
        );
    }
    let mut changes = vec![Change::Remove(Key::Node(id))];
    changes.extend(authority::remember_removed(view, id));
    changes.extend(view.remove_volume_pages(id));
    Ok(changes)
}
