//! This manager's part in the Raft group. `propose` is the only way to change the store.
//!
//! openraft handles the log and terms, and `skep-raft` failure detection and elections. This module
//! adds proposals, joining and leaving (`membership`), compaction, and the transport over gRPC
//! (`member`, `service`, `network`).

mod addresses;
mod compaction;
mod disk_faults;
mod force_new_cluster;
mod links;
mod member;
mod membership;
mod network;
mod propose;
mod service;
mod start;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex as Lock;
use skep_api::{Error, Id, Node, RaftSeat, essential_task};
pub(crate) use skep_raft::{Leader, Leadership};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::task::JoinSet;

pub(crate) use self::force_new_cluster::{force_new_cluster, start_from_snapshot};
pub use self::links::Dial;
pub(crate) use self::links::Links;
use self::member::{Member, Shell};
pub(crate) use self::membership::Membership;
use self::propose::PROPOSALS_MAX;
pub(crate) use self::propose::{ProposeError, no_leader};
pub(crate) use self::service::RaftService;
pub(crate) use self::start::{StartError, StartMode};
use crate::load::{Counted, Queue};
use crate::storage::{Db, Raft, Space, StoreReader};

/// This manager's part in the Raft group.
pub(crate) struct Group {
    pub(crate) member: Arc<Member>,
    reader: Arc<StoreReader>,
    /// The directory of the log.
    dir: PathBuf,
    /// Weak, so that the file is closed as soon as Raft stops.
    db: Weak<Db>,
    space: Arc<Space>,
    compaction: compaction::Requests,
    /// Limits the proposals in flight.
    proposal_permits: Semaphore,
    /// Held during a membership change, because Raft allows one at a time.
    changes: Mutex<()>,
    /// A snapshot that is being received.
    incoming: Mutex<Option<service::Incoming>>,
    pub(crate) counted: Counted,
    /// The program for DNS-01 challenges, which the node sets.
    pub(crate) dns_hook: tokio::sync::SetOnce<Option<PathBuf>>,
    tasks: Lock<JoinSet<()>>,
}

impl Group {
    /// Failure detection and elections.
    pub(crate) fn shell(&self) -> &Arc<Shell> {
        &self.member.shell
    }

    /// Read access to the replicated state.
    pub(crate) fn reader(&self) -> &Arc<StoreReader> {
        &self.reader
    }

    /// The leader, and whether it is this manager.
    pub(crate) fn leadership(&self) -> Leadership {
        self.shell().leadership()
    }

    /// Notifies of leadership changes.
    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.shell().watch_leadership()
    }

    /// The Raft instance, once this member participates.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.shell().raft()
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
    pub(crate) fn own_raft_member(&self) -> RaftSeat {
        RaftSeat { raft_id: self.member.id, addr: self.member.addr() }
    }

    /// The members that have recently responded to this leader, and the leader itself. Empty on a
    /// follower.
    pub(crate) fn reachable(&self) -> BTreeSet<u64> {
        self.shell().reachable()
    }

    /// Whether this is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.shell().is_alone()
    }

    /// The interval between heartbeats, which follows the slowest link between managers.
    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.shell().peers.expected_interval()
    }

    /// How long a small request to another manager may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.shell().peers.request_timeout()
    }

    /// Returns once the local state includes every write that was acknowledged before this call.
    pub(crate) async fn read(&self) -> Result<(), ProposeError> {
        Ok(self.shell().read().await?)
    }

    /// Transfers leadership to another manager. Returns whether this one is no longer the leader.
    pub(crate) async fn transfer_leadership(&self) -> bool {
        self.shell().transfer_leadership().await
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
        self.shell().stop.cancel();
        self.space.fail_when_full();
    }

    /// Shuts down. Acknowledged writes are already on disk.
    pub(crate) async fn stop(&self) {
        self.end();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
        if let Some(raft) = self.raft()
            && let Err(error) = raft.shutdown().await
        {
            tracing::error!(%error, "raft did not stop cleanly");
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().spawn(essential_task(task));
    }

    /// Why this manager no longer participates, if so. The condition is permanent.
    pub(crate) fn fatal_error(&self) -> watch::Receiver<Option<Error>> {
        self.shell().fatal_error()
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.shell().is_transferring_leadership()
    }
}
