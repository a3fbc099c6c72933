//! The leader removes demoted managers from the Raft group (semantics part 9).

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, Node, NodeRole};
use skep_manager_core::{Change, Object, unseated};
use tokio_util::sync::CancellationToken;

use crate::raft::Group;

/// The delay before retrying a failed member removal, as in Swarm.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Removes members until `stop`.
pub(crate) async fn keep(group: Arc<Group>, stop: CancellationToken) {
    let mut moved = group.reader().watch();
    loop {
        let view = moved.borrow_and_update().view.clone();
        let mut failed = false;
        for (node, seat) in unseated(&view) {
            // A leader transfers leadership instead, and the next leader removes it.
            let taken = async {
                group.remove_member(seat.raft_id).await?;
                clear_membership(&group, node).await
            };
            if let Err(error) = taken.await {
                tracing::warn!(%node, %error, "cannot remove a manager from the Raft group");
                failed = true;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            _ = moved.changed(), if !failed => {}
            () = tokio::time::sleep(RETRY_AFTER), if failed => {}
        }
    }
}

/// Waits a moment if the node with this name is demoted, and has yet to leave the group.
pub(crate) async fn wait_until_unseated(group: &Group, name: &str) {
    let mut moved = group.reader().watch();
    let has_left = moved.wait_for(|published| {
        let is_leaving = |node: &Node| node.spec.role == NodeRole::Worker && node.seat.is_some();
        !published.view.find_node(name).is_ok_and(is_leaving)
    });
    // After that, the removal is refused with its reason.
    let _ = tokio::time::timeout(RETRY_AFTER, async { drop(has_left.await) }).await;
}

/// Clears a node's Raft membership. A concurrent writer may force a retry or two.
async fn clear_membership(group: &Group, node: Id<Node>) -> skep_api::Result<()> {
    loop {
        let view = group.reader().view();
        let Some(stored) = view.node(node).filter(|node| node.seat.is_some()) else {
            return Ok(());
        };
        let change = Change::Update(Object::Node(Node { seat: None, ..stored.clone() }));
        match group.propose(vec![change]).await {
            Ok(_) => return Ok(()),
            Err(crate::raft::ProposeError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
