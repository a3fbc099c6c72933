//! This member's identity, and the state that it needs to talk to its peers.

use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, Id, Node};
use tokio::sync::watch;
use tokio::time::Instant;

use super::addresses::Addresses;
use super::links::Links;
use super::peer_state::PeerState;
use super::rollback_detection::Progress;
use crate::level::too_old;
use crate::storage::LogPosition;

/// How long a leadership transfer to this member remains valid.
const TRANSFER_VALID_FOR: Duration = Duration::from_secs(2);

/// The local member of the Raft group.
pub(crate) struct Member {
    /// Its Raft ID.
    pub(crate) id: u64,
    /// The node that it runs on.
    pub(crate) node: Id<Node>,
    /// The highest feature level that it supports.
    pub(crate) level: u32,
    pub(crate) links: Links,
    pub(crate) addresses: Addresses,
    pub(crate) peers: PeerState,
    log: LogPosition,
    /// Why it no longer participates.
    fatal_error: watch::Sender<Option<Error>>,
    transferred_at: Mutex<Option<Instant>>,
    /// How many pre-votes it has started.
    #[cfg(test)]
    pub(crate) pre_votes: std::sync::atomic::AtomicU32,
}

impl Member {
    pub(crate) fn new(
        id: u64,
        addr: String,
        (node, level): (Id<Node>, u32),
        links: Links,
        peers: PeerState,
        log: LogPosition,
    ) -> Self {
        let fatal_error = watch::Sender::new(None);
        let (transferred_at, addresses) = (Mutex::default(), Addresses::default());
        addresses.set(id, &addr);
        Self {
            id,
            node,
            level,
            links,
            addresses,
            peers,
            log,
            fatal_error,
            transferred_at,
            #[cfg(test)]
            pre_votes: 0.into(),
        }
    }

    /// Its advertised address.
    pub(crate) fn addr(&self) -> String {
        self.addresses.of(self.id, "")
    }

    /// Its durable vote and last log ID.
    pub(crate) fn progress(&self) -> Progress {
        let (vote, last) = self.log.durable();
        Progress { vote, last }
    }

    /// Stops participating permanently. Only the first reason is kept.
    pub(crate) fn stop_participating(&self, why: Error) {
        self.fatal_error.send_if_modified(|fatal_error| {
            let first = fatal_error.is_none();
            if first {
                tracing::error!(%why, "this manager no longer participates in the swarm");
                *fatal_error = Some(why);
            }
            first
        });
    }

    /// Stops participating if the group uses a feature level that this version does not support.
    pub(crate) fn check_level(&self, needed: u32) -> Result<(), Error> {
        if needed <= self.level {
            return Ok(());
        }
        let error = too_old(needed, self.level);
        self.stop_participating(error.clone());
        Err(error)
    }

    /// Why it no longer participates, if so.
    pub(crate) fn fatal_error(&self) -> watch::Receiver<Option<Error>> {
        self.fatal_error.subscribe()
    }

    /// Records that the leader is transferring leadership to this member.
    pub(crate) fn accept_transfer(&self) {
        *self.transferred_at.lock() = Some(Instant::now());
    }

    /// Whether a leadership transfer to this member has just started.
    pub(crate) fn is_transfer_target(&self) -> bool {
        let at = *self.transferred_at.lock();
        at.is_some_and(|at| at.elapsed() < TRANSFER_VALID_FOR)
    }
}
