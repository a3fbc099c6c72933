//! The raft group: this manager's place in it, and the one way that the store moves, `propose`.
//!
//! openraft keeps the log and the terms. What it leaves to others is here: who is in the group
//! (`membership`), when a member stands for election and when a leader is one (`heartbeat`), how
//! members tell each other (`peer_rpc`, `service`, `network`), and what they remember of each other so
//! that a disk that was set back does no harm (`rollback_detection`).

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

pub(crate) use self::force_new_cluster::{begin_from, stand_alone};
pub use self::links::Dial;
pub(crate) use self::links::Links;
pub(crate) use self::member::Member;
pub(crate) use self::membership::Membership;
use self::propose::PROPOSALS_MAX;
pub(crate) use self::propose::{ProposeError, no_leader};
use self::rollback_detection::Progress;
pub(crate) use self::service::RaftService;
pub(crate) use self::start::{Seat, StartError};
use self::timing::lease;
use crate::load::{Counted, Queue};
use crate::storage::{Board, Db, Raft, Space};

/// The manager's place in the raft group.
pub(crate) struct Group {
    pub(crate) member: Arc<Member>,
    /// There once the others have seen that this disk was not set back.
    raft: OnceLock<Raft>,
    board: Arc<Board>,
    /// Where the log is.
    dir: PathBuf,
    /// Weak, so that the file is closed as soon as Raft stops.
    db: Weak<Db>,
    space: Arc<Space>,
    compaction: compaction::Requests,
    /// Room for proposals under way.
    places: Semaphore,
    /// Held while an entry is timed and queued.
    order: Mutex<()>,
    /// Held while the membership changes: raft takes one change at a time.
    changes: Mutex<()>,
    rounds: read::Rounds,
    /// A snapshot that is being received.
    incoming: Mutex<Option<service::Incoming>>,
    standing: watch::Sender<Standing>,
    /// The leader id that this member leads under, once all of its log before that is applied.
    ready: watch::Sender<Option<CommittedLeaderId<u64>>>,
    /// Something happened that the pulse should know.
    poke: Notify,
    /// Leadership is being handed over: nothing is proposed.
    handing: AtomicBool,
    pub(crate) counted: Counted,
    stop: CancellationToken,
    tasks: Lock<JoinSet<()>>,
}

/// Who leads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The leader, if one is heard.
    pub(crate) leader: Option<Leader>,
    /// The term that this member leads in, while a majority answers it and all of its log is
    /// applied.
    pub(crate) leads: Option<u64>,
}

/// The member that leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) id: u64,
    pub(crate) addr: String,
}

impl Group {
    /// What everybody reads.
    pub(crate) fn board(&self) -> &Arc<Board> {
        &self.board
    }

    /// Who leads, and whether that is this manager.
    pub(crate) fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// Tells whenever another one leads.
    pub(crate) fn watch_standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Raft, once this member takes part.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    /// The node of a member, as far as the store says.
    pub(crate) fn node_of(&self, id: u64) -> Option<Id<Node>> {
        if id == self.member.id {
            return Some(self.member.node);
        }
        let view = self.board.view();
        let is = |node: &&Node| node.seat.as_ref().is_some_and(|seat| seat.raft_id == id);
        view.nodes().find(is).map(|node| node.id)
    }

    /// This member's seat, as the store has it.
    pub(crate) fn own_seat(&self) -> RaftSeat {
        RaftSeat { raft_id: self.member.id, addr: self.member.addr() }
    }

    /// The members that this leader hears from, itself included. Of a member that does not lead,
    /// nobody.
    pub(crate) fn reachable(&self) -> BTreeSet<u64> {
        if self.standing().leads.is_none() {
            return BTreeSet::new();
        }
        let circle = &self.member.circle;
        let now = std::time::Instant::now();
        let since = now.checked_sub(lease(circle.awaited())).unwrap_or(now);
        let mut heard = circle.answered_since(since);
        heard.insert(self.member.id);
        heard
    }

    /// Whether nobody else is in the group.
    pub(crate) fn is_alone(&self) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow();
        let alone = |nodes: usize, me: Option<&BasicNode>| nodes == 1 && me.is_some();
        let membership = metrics.membership_config.membership();
        alone(membership.nodes().count(), membership.get_node(&self.member.id))
    }

    /// Where the log is.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The proposals that are under way.
    pub(crate) fn proposals(&self) -> Queue {
        let length = PROPOSALS_MAX.saturating_sub(self.places.available_permits());
        Queue { length, limit: PROPOSALS_MAX }
    }

    /// Begins to stop: all that runs for it ends.
    pub(crate) fn end(&self) {
        self.stop.cancel();
        self.space.fail_when_full();
    }

    /// Stops. What was acknowledged is on the disk already.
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

    fn publish(&self, standing: Standing) {
        if let Some(leader) = &standing.leader {
            self.counted.leads(leader.id);
        }
        self.standing.send_if_modified(|now| {
            let differs = *now != standing;
            *now = standing;
            differs
        });
    }

    /// A member answered a heartbeat: a leader that waits for a majority looks again.
    fn answered(&self) {
        if self.standing.borrow().leads.is_none() {
            self.poke.notify_one();
        }
    }

    /// Has raft ask the others whether this member still leads.
    fn prove_leadership(self: &Group) {
        let Some(raft) = self.raft.get().cloned() else { return };
        tokio::spawn(async move {
            // It fails only once raft has ended, which shows in its metrics.
            let _ = raft.trigger().heartbeat().await;
        });
    }

    /// Whether this member may vote and be voted for.
    fn can_vote(&self) -> bool {
        self.raft.get().is_some() && self.member.trouble().borrow().is_none()
    }

    /// Whether a sender that is so far is no member any more. One whose log is longer than ours may
    /// know of members that we do not know yet.
    fn has_removed(&self, id: u64, theirs: &Progress) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let founded = membership.nodes().next().is_some();
        founded && membership.get_node(&id).is_none() && theirs.last <= self.member.progress().last
    }

    /// Why this manager takes no part any more, if so; it does not come back from that.
    pub(crate) fn trouble(&self) -> watch::Receiver<Option<Error>> {
        self.member.trouble()
    }

    /// Whether this member is about to lead no more.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handing.load(Ordering::SeqCst)
    }
}
