//! Leadership transfer. A leader that stops, is demoted or has a full disk has a successor elected
//! first, so that the group need not wait for an election timeout.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{BasicNode, LogIdOptionExt, RaftMetrics, ServerState};
use skep_wire::pb;
use skep_wire::pb::raft_client::RaftClient;

use super::{Group, Leadership};
use crate::storage::{Raft, vote_to_pb};

/// How long a leader waits for its successor to catch up, and then to be elected. With more, a
/// shutdown would hang on a link that is too poor for any transfer.
const STEP_LIMIT: Duration = Duration::from_secs(2);

impl Group {
    /// Transfers leadership to the most up-to-date voter. Returns whether this member is no longer
    /// the leader. Without a successor, it remains the leader.
    pub(crate) async fn transfer_leadership(&self) -> bool {
        let Some(raft) = self.raft() else { return true };
        if raft.server_metrics().borrow().state != ServerState::Leader {
            return true;
        }
        if self.is_alone() || self.is_transferring.swap(true, Ordering::SeqCst) {
            return false;
        }
        // Earlier proposals are in the log after this, and new ones are rejected.
        drop(self.order.lock().await);
        let done = self.transfer(raft).await;
        self.is_transferring.store(false, Ordering::SeqCst);
        if done.is_some() {
            // The heartbeat loop would publish this a moment later.
            self.publish(Leadership::default());
        } else {
            // Wakes the calls that waited for the next leader.
            self.leadership.send_modify(|_| {});
        }
        done.is_some()
    }

    async fn transfer(&self, raft: &Raft) -> Option<()> {
        let (successor, addr) = self.successor(raft)?;
        let caught_up = move |m: &RaftMetrics<u64, BasicNode>| {
            let has = m.replication.as_ref().and_then(|all| all.get(&successor).copied().flatten());
            m.state != ServerState::Leader || has.index() >= m.last_log_index
        };
        let wait = raft.wait(Some(STEP_LIMIT));
        let leader = wait.metrics(caught_up, "the next leader has caught up").await.ok()?;
        let vote = Some(vote_to_pb(&leader.vote));
        let request = pb::CampaignRequest { from: self.member.id, to: successor, vote };
        let mut client = RaftClient::new(self.member.links.to(&addr));
        match tokio::time::timeout(STEP_LIMIT, client.campaign(request)).await {
            Ok(Ok(_)) => {}
            Ok(Err(status)) => {
                tracing::warn!(addr, error = status.message(), "leadership transfer failed");
                return None;
            }
            Err(_) => return None,
        }
        let follows = |m: &RaftMetrics<u64, BasicNode>| m.state != ServerState::Leader;
        let wait = raft.wait(Some(STEP_LIMIT));
        wait.metrics(follows, "another manager is the leader").await.map(drop).ok()
    }

    /// The voter with the longest log, preferring reachable ones and excluding those with full
    /// disks.
    fn successor(&self, raft: &Raft) -> Option<(u64, String)> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let (reachable, replication) = (self.reachable(), metrics.replication.as_ref()?);
        let membership = metrics.membership_config.membership();
        let voters = membership.voter_ids().filter(|id| *id != self.member.id);
        let full = self.member.peers.full_disks();
        let voters = voters.filter(|id| !full.contains_key(id));
        let successor = voters
            .max_by_key(|id| (reachable.contains(id), replication.get(id).copied().flatten()))?;
        membership
            .get_node(&successor)
            .map(|node| (successor, self.member.addresses.of(successor, &node.addr)))
    }
}
