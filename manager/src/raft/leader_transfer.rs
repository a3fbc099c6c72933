//! A leader that stops, is demoted, or has a full disk has another member elected first: nobody has to miss
//! it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{BasicNode, LogIdOptionExt, RaftMetrics, ServerState};
use skep_wire::pb;
use skep_wire::pb::raft_client::RaftClient;

use super::{Group, Standing};
use crate::storage::{Raft, vote_to_pb};

/// How long a leader waits until the next one has all of its log, and then until it is elected.
/// Longer, and a stop would hang on a link that is too bad to hand anything over.
const STEP_LIMIT: Duration = Duration::from_secs(2);

impl Group {
    /// Hands the lead over to the member that has the most of the log. Answers whether this one
    /// does not lead any more; alone, or with nobody to follow it, it goes on.
    pub(crate) async fn step_aside(&self) -> bool {
        let Some(raft) = self.raft() else { return true };
        if raft.server_metrics().borrow().state != ServerState::Leader {
            return true;
        }
        if self.is_alone() || self.handing.swap(true, Ordering::SeqCst) {
            return false;
        }
        // What was already proposed is in the log by now; more is not taken.
        drop(self.order.lock().await);
        let done = self.hand_over(raft).await;
        self.handing.store(false, Ordering::SeqCst);
        if done.is_some() {
            // The pulse would say so a moment later.
            self.publish(Standing::default());
        } else {
            // Wakes the calls that waited for the next leader.
            self.standing.send_modify(|_| {});
        }
        done.is_some()
    }

    async fn hand_over(&self, raft: &Raft) -> Option<()> {
        let (heir, addr) = self.heir(raft)?;
        let caught_up = move |m: &RaftMetrics<u64, BasicNode>| {
            let has = m.replication.as_ref().and_then(|all| all.get(&heir).copied().flatten());
            m.state != ServerState::Leader || has.index() >= m.last_log_index
        };
        let wait = raft.wait(Some(STEP_LIMIT));
        let leader = wait.metrics(caught_up, "the next leader has caught up").await.ok()?;
        let vote = Some(vote_to_pb(&leader.vote));
        let request = pb::CampaignRequest { from: self.member.id, to: heir, vote };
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

    /// The voter that has the most of the log, of those who answer if any does.
    fn heir(&self, raft: &Raft) -> Option<(u64, String)> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let (there, replication) = (self.reachable(), metrics.replication.as_ref()?);
        let membership = metrics.membership_config.membership();
        let voters = membership.voter_ids().filter(|id| *id != self.member.id);
        let full = self.member.circle.full_disks();
        let voters = voters.filter(|id| !full.contains_key(id));
        let heir =
            voters.max_by_key(|id| (there.contains(id), replication.get(id).copied().flatten()))?;
        membership.get_node(&heir).map(|node| (heir, self.member.addresses.of(heir, &node.addr)))
    }
}
