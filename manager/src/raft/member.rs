//! This member: who it is, and what it needs to speak to the others.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::{Error, Id, Node};
use tokio::sync::watch;

use super::addresses::Addresses;
use super::links::Links;
use super::peer_state::Circle;
use super::rollback_detection::Progress;
use crate::level::too_old;
use crate::storage::Known;

/// How long a leader's wish that this member be elected counts.
const HANDED_OVER: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct Member {
    /// Its raft id.
    pub(crate) id: u64,
    /// The node that it is on.
    pub(crate) node: Id<Node>,
    /// The latest feature level that it knows.
    pub(crate) level: u32,
    pub(crate) links: Links,
    pub(crate) addresses: Addresses,
    pub(crate) circle: Circle,
    log: Known,
    /// Why it takes no part any more.
    trouble: watch::Sender<Option<Error>>,
    handed_over: Mutex<Option<Instant>>,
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
        circle: Circle,
        log: Known,
    ) -> Self {
        let trouble = watch::Sender::new(None);
        let (handed_over, addresses) = (Mutex::default(), Addresses::default());
        addresses.set(id, &addr);
        Self {
            id,
            node,
            level,
            links,
            addresses,
            circle,
            log,
            trouble,
            handed_over,
            #[cfg(test)]
            pre_votes: 0.into(),
        }
    }

    /// Where the others reach it.
    pub(crate) fn addr(&self) -> String {
        self.addresses.of(self.id, "")
    }

    /// How far it is, as on its disk.
    pub(crate) fn progress(&self) -> Progress {
        let (vote, last) = self.log.durable();
        Progress { vote, last }
    }

    /// It takes no part any more, for that reason. The first reason stays.
    pub(crate) fn give_up(&self, why: Error) {
        self.trouble.send_if_modified(|trouble| {
            let first = trouble.is_none();
            if first {
                tracing::error!(%why, "this manager no longer participates in the swarm");
                *trouble = Some(why);
            }
            first
        });
    }

    /// Gives up if others use a later feature level than this version knows.
    pub(crate) fn expect_known(&self, needed: u32) -> Result<(), Error> {
        if needed <= self.level {
            return Ok(());
        }
        let error = too_old(needed, self.level);
        self.give_up(error.clone());
        Err(error)
    }

    /// Why it takes no part any more, if so.
    pub(crate) fn trouble(&self) -> watch::Receiver<Option<Error>> {
        self.trouble.subscribe()
    }

    /// A leader hands over to this member.
    pub(crate) fn hand_over(&self) {
        *self.handed_over.lock() = Some(Instant::now());
    }

    /// Whether a leader just handed over to this member.
    pub(crate) fn was_handed_over(&self) -> bool {
        let at = *self.handed_over.lock();
        at.is_some_and(|at| at.elapsed() < HANDED_OVER)
    }
}
