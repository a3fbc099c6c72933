//! Starts a member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::{Config, Raft, SnapshotPolicy};

use crate::ping::{PingKind, PingOutcome};
use crate::timing::majority;
use crate::{Failure, Membership, ProgressStore, RaftTypes, Shell, heartbeat};

/// The delay between a restarted member's attempts to reach its peers.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// openraft's single timeout for appends and reads, which must exceed all of Skep's. It is also two
/// thirds of the period of openraft's unused timer, which is an idle single voter's only wake-up.
const OPENRAFT_LIMIT_MS: u64 = 30_000;
/// openraft's timeout for a vote request.
const VOTE_LIMIT_MS: u64 = 10_000;

/// openraft's settings for a group that keeps `entries_kept` entries behind a snapshot.
///
/// openraft's `validate` is skipped, because it requires an order between timers that Skep does not
/// use.
pub fn config(name: &str, entries_kept: u64) -> Arc<Config> {
    Arc::new(Config {
        cluster_name: name.to_owned(),
        heartbeat_interval: OPENRAFT_LIMIT_MS,
        election_timeout_min: VOTE_LIMIT_MS,
        election_timeout_max: VOTE_LIMIT_MS + 1,
        // The `heartbeat` module replaces these.
        enable_heartbeat: false,
        enable_elect: false,
        // Each group decides when to compact its log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: entries_kept,
        ..Config::default()
    })
}

impl<C: RaftTypes> Shell<C> {
    /// Starts to participate, once. The caller must spawn the returned heartbeat loop, which runs
    /// until the member stops.
    pub fn participate<S: ProgressStore>(
        self: &Arc<Self>,
        raft: Raft<C>,
        progress: S,
    ) -> impl Future<Output = ()> + Send + use<C, S> {
        let raft = self.raft.get_or_init(|| raft).clone();
        heartbeat::run(self.clone(), raft, progress)
    }

    /// Asks the peers in `known` what they have observed of this restarted member. Enough of them
    /// must respond that every quorum includes one.
    ///
    /// Returns whether the member may participate: it was not removed or stopped, and its disk was
    /// not rolled back.
    pub async fn verify_restart(self: &Arc<Self>, known: &Membership) -> bool {
        let configs: &[BTreeSet<u64>] = known.get_joint_config();
        let mut seen = BTreeSet::from([self.id]);
        loop {
            if self.stop.run_until_cancelled(self.probe_voters(known, &mut seen)).await.is_none() {
                return false;
            }
            if self.peers.is_removed(configs, self.id) {
                self.fail(Failure::Removed);
            }
            if self.has_failed() {
                return false;
            }
            // The known voters may all have been replaced. The current leader's heartbeat has then
            // made the same check.
            let leader = self.peers.announced_leader().map(|vote| vote.leader_id.node_id);
            let has_new_leader = leader.is_some_and(|id| known.get_node(&id).is_none());
            if has_new_leader || majority(configs, |id| seen.contains(&id)) {
                return true;
            }
            if self.stop.run_until_cancelled(tokio::time::sleep(RETRY_AFTER)).await.is_none() {
                return false;
            }
        }
    }

    /// Pings the voters that are not in `seen`, and adds those that respond, up to a majority.
    async fn probe_voters(self: &Arc<Self>, known: &Membership, seen: &mut BTreeSet<u64>) {
        let mut responses = FuturesUnordered::new();
        for id in known.voter_ids().filter(|id| !seen.contains(id)) {
            let addr = known.get_node(&id).map(|node| node.addr.clone()).unwrap_or_default();
            responses.push(async move { (id, self.ping(id, &addr, PingKind::Probe).await) });
        }
        while let Some((id, outcome)) = responses.next().await {
            if outcome != PingOutcome::Failed {
                seen.insert(id);
            }
            if majority(known.get_joint_config(), |id| seen.contains(&id)) {
                return;
            }
        }
    }
}
