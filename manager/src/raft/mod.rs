//! This manager's part in the Raft group. `propose` is the only way to change the store.
//!
//! openraft handles the log and terms. This module adds membership changes (`membership`), failure
//! detection and elections (`heartbeat`), the transport (`peer_rpc`, `service`, `network`), and the
//! detection of a disk that was rolled back (`rollback_detection`).

mod addresses;
mod compaction;
mod force_new_cluster;
mod heartbeat;
mod leader_transfer;
mod links;
mod member;
mod membership;
mod network;
mod peer_rpc;
mod peer_state;
mod propose;
mod read;
mod rollback_detection;
mod service;
mod start;
#[cfg(test)]
mod tests;
mod timing;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use openraft::{BasicNode, CommittedLeaderId};
use parking_lot::Mutex as Lock;
use skep_api::{Error, Id, Node, RaftSeat, abort_on_panic};
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::force_new_cluster::{force_new_cluster, start_from_snapshot};
pub use self::links::Dial;
pub(crate) use self::links::Links;
pub(crate) use self::member::Member;
pub(crate) use self::membership::Membership;
use self::propose::PROPOSALS_MAX;
pub(crate) use self::propose::{ProposeError, no_leader};
use self::rollback_detection::Progress;
pub(crate) use self::service::RaftService;
pub(crate) use self::start::{StartError, StartMode};
use self::timing::lease;
use crate::load::{Counted, Queue};
use crate::storage::{Db, Raft, Space, StoreReader};

/// This manager's part in the Raft group.
pub(crate) struct Group {
    pub(crate) member: Arc<Member>,
    /// Set once the peers have confirmed that this disk was not rolled back.
    raft: OnceLock<Raft>,
    reader: Arc<StoreReader>,
    /// The directory of the log.
    dir: PathBuf,
    /// Weak, so that the file is closed as soon as Raft stops.
    db: Weak<Db>,
    space: Arc<Space>,
    compaction: compaction::Requests,
    /// Limits the proposals in flight.
    proposal_permits: Semaphore,
    /// Held while an entry is timestamped and queued.
    order: Mutex<()>,
    /// Held during a membership change, because Raft allows one at a time.
    changes: Mutex<()>,
    rounds: read::Rounds,
    /// A snapshot that is being received.
    incoming: Mutex<Option<service::Incoming>>,
    leadership: watch::Sender<Leadership>,
    /// This member's leader ID, once it has applied all entries from before its term.
    ready: watch::Sender<Option<CommittedLeaderId<u64>>>,
    /// Wakes the heartbeat loop.
    wake_heartbeat: Notify,
    /// Set during a leadership transfer, which blocks proposals.
    is_transferring: AtomicBool,
    pub(crate) counted: Counted,
    stop: CancellationToken,
    tasks: Lock<JoinSet<()>>,
}

/// The current leadership, as this member sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The leader, while its heartbeats arrive.
    pub(crate) leader: Option<Leader>,
    /// The term in which this member is the leader, while it has a quorum and has applied its whole
    /// log.
    pub(crate) own_term: Option<u64>,
}

/// The leader's Raft ID and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) id: u64,
    pub(crate) addr: String,
}

impl Group {
    /// Read access to the replicated state.
    pub(crate) fn reader(&self) -> &Arc<StoreReader> {
        &self.reader
    }

    /// The leader, and whether it is this manager.
    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    /// Notifies of leadership changes.
    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// The Raft instance, once this member participates.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    /// The node that the store lists for a member.
    pub(crate) fn node_of(&self, id: u64) -> Option<Id<Node>> {
        if id == self.member.id {
            return Some(self.member.node);
        }
        let view = self.reader.view();
        let is = |node: &&Node| node.seat.as_ref().is_some_and(|seat| seat.raft_id == id);
        view.nodes().find(is).map(|node| node.id)
    }

    /// This member's Raft ID and address, in the form that the store uses.
    pub(crate) fn own_seat(&self) -> RaftSeat {
        RaftSeat { raft_id: self.member.id, addr: self.member.addr() }
    }

    /// The members that have recently responded to this leader, and the leader itself. Empty on a
    /// follower.
    pub(crate) fn reachable(&self) -> BTreeSet<u64> {
        if self.leadership().own_term.is_none() {
            return BTreeSet::new();
        }
        let peers = &self.member.peers;
        let now = tokio::time::Instant::now();
        let since = now.checked_sub(lease(peers.expected_interval())).unwrap_or(now);
        let mut heard = peers.responded_since(since);
        heard.insert(self.member.id);
        heard
    }

    /// Whether this is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow();
        let alone = |nodes: usize, me: Option<&BasicNode>| nodes == 1 && me.is_some();
        let membership = metrics.membership_config.membership();
        alone(membership.nodes().count(), membership.get_node(&self.member.id))
    }

    /// The directory of the log.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The proposals in flight.
    pub(crate) fn proposals(&self) -> Queue {
        let length = PROPOSALS_MAX.saturating_sub(self.proposal_permits.available_permits());
        Queue { length, limit: PROPOSALS_MAX }
    }

    /// Starts the shutdown by cancelling the group's background tasks.
    pub(crate) fn end(&self) {
        self.stop.cancel();
        self.space.fail_when_full();
    }

    /// Shuts down. Acknowledged writes are already on disk.
    pub(crate) async fn stop(&self) {
        self.end();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
        if let Some(raft) = self.raft.get()
            && let Err(error) = raft.shutdown().await
        {
            tracing::error!(%error, "raft did not stop cleanly");
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().spawn(abort_on_panic(task));
    }

    fn publish(&self, leadership: Leadership) {
        if let Some(leader) = &leadership.leader {
            self.counted.leads(leader.id);
        }
        self.leadership.send_if_modified(|now| {
            let differs = *now != leadership;
            *now = leadership;
            differs
        });
    }

    /// A peer acknowledged a heartbeat, which may give this leader the quorum that it is waiting
    /// for.
    fn heartbeat_acknowledged(&self) {
        if self.leadership.borrow().own_term.is_none() {
            self.wake_heartbeat.notify_one();
        }
    }

    /// Sends an empty append, which reveals whether this member is still the leader.
    fn verify_leadership(self: &Group) {
        let Some(raft) = self.raft.get().cloned() else { return };
        tokio::spawn(async move {
            // This fails only after Raft has stopped, which its metrics report.
            let _ = raft.trigger().heartbeat().await;
        });
    }

    /// Whether this member may vote or be a candidate.
    fn can_vote(&self) -> bool {
        self.raft.get().is_some() && self.member.fatal_error().borrow().is_none()
    }

    /// Whether the sender was removed from the group. A sender with a longer log gets the benefit
    /// of the doubt: it may know of a membership change that has not arrived here.
    fn has_removed(&self, id: u64, theirs: &Progress) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let founded = membership.nodes().next().is_some();
        founded && membership.get_node(&id).is_none() && theirs.last <= self.member.progress().last
    }

    /// Why this manager no longer participates, if so. The condition is permanent.
    pub(crate) fn fatal_error(&self) -> watch::Receiver<Option<Error>> {
        self.member.fatal_error()
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.is_transferring.load(Ordering::SeqCst)
    }
}
