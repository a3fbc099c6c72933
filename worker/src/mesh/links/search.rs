//! Finds a path to a node in the background, so that no client has to wait for a dead one.
//!
//! | time | attempt |
//! |---|---|
//! | at once | a QUIC handshake, and the relay if the last link used it |
//! | after 250 ms, or at once if a link has stalled | TCP, and an invitation to connect back |
//! | after 2 s | the relay |
//! | after 5 s | the node is unreachable; the attempts repeat with a growing pause while it is listed |

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skep_api::{Id, Node, PeerPlace};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{HANDSHAKE_TIMEOUT, Inner, Links, Other};
use crate::mesh::Reach;
use crate::mesh::link::{Link, Path};
use crate::mesh::path_check::Health;

/// How long a QUIC handshake runs alone. Clients that have other tasks wait no longer than this.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long the direct paths run before the relay, which loads the leader.
const RELAY_AFTER: Duration = Duration::from_secs(2);
/// The first pause between two rounds. It doubles up to this many keep-alive intervals.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_INTERVALS_MAX: u32 = 4;
/// How often a client of an unreachable node may cause an extra handshake.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A working path to a node.
pub(super) enum PeerPath {
    Link(Arc<Link>),
    Tcp(SocketAddr),
}

/// A running search. Dropping it ends the search.
pub(super) struct Search {
    reach: Reach,
    /// When a client last caused an extra handshake, and whether that is still running.
    retry: Option<(Instant, bool)>,
    _task: AbortOnDropHandle<()>,
}

impl Other {
    /// The preferred link that responds.
    pub(super) fn best_link(&self) -> Option<&Arc<Link>> {
        let usable = self.links.iter().filter(|link| link.is_usable());
        // Among equals the newest wins, because an older link may belong to a dead process.
        usable.max_by_key(|link| (link.path, link.is_first))
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        match self.place? {
            PeerPlace::At(addr) => Some(addr),
            PeerPlace::Removed => None,
        }
    }

    fn direct_link(&self) -> Option<&Arc<Link>> {
        self.best_link().filter(|link| link.path == Path::Direct)
    }

    fn direct_way(&self) -> Option<PeerPath> {
        let tcp = || self.tcp.as_ref().and(self.address()).map(PeerPath::Tcp);
        self.direct_link().cloned().map(PeerPath::Link).or_else(tcp)
    }

    /// The relay comes last, because it loads the leader.
    fn way(&self) -> Option<PeerPath> {
        self.direct_way().or_else(|| self.best_link().cloned().map(PeerPath::Link))
    }

    pub(super) fn reach(&self) -> Reach {
        match &self.search {
            _ if self.way().is_some() => Reach::Connected,
            Some(Search { retry: Some((_, true)), .. }) => Reach::Searching,
            Some(search) => search.reach,
            None => Reach::Unknown,
        }
    }
}

impl Inner {
    /// Changes what is known about a node, and tells the clients that wait for it.
    pub(super) fn update<T>(
        &self,
        node: Id<Node>,
        edit: impl FnOnce(&mut Other) -> T,
    ) -> Option<T> {
        let mut nodes = self.nodes.lock();
        let other = nodes.get_mut(&node)?;
        let result = edit(other);
        self.publish(node, other);
        Some(result)
    }

    /// A direct link that responds makes the fallback and the search unnecessary.
    pub(super) fn publish(&self, node: Id<Node>, other: &mut Other) {
        if other.direct_link().is_some() {
            other.tcp = None;
            other.search = None;
            other.is_udp_blocked = false;
        }
        self.doubts.set(node, other.reach());
    }

    /// Ends the search for a path if a link responds, and returns whether one does.
    fn settle_on_link(&self, node: Id<Node>) -> bool {
        let settle = |other: &mut Other| {
            other.best_link()?;
            other.search = None;
            Some(())
        };
        self.update(node, settle).flatten().is_some()
    }

    fn set_search_state(&self, node: Id<Node>, reach: Reach) -> Option<Reach> {
        let set =
            |other: &mut Other| Some(std::mem::replace(&mut other.search.as_mut()?.reach, reach));
        self.update(node, set).flatten()
    }
}

impl Links {
    /// The path to use now. While it is TCP, UDP is tried again from time to time.
    pub(super) fn current_way(&self, node: Id<Node>) -> Option<PeerPath> {
        let mut nodes = self.0.nodes.lock();
        let other = nodes.get_mut(&node)?;
        if other.tcp.as_mut().is_some_and(|tcp| tcp.take_udp_retry()) {
            self.start_search(node, other, Reach::Connecting);
        }
        other.way()
    }

    /// The same, but waits for a search that has not failed yet.
    pub(super) async fn way(&self, node: Id<Node>) -> Option<PeerPath> {
        if let Some(way) = self.current_way(node) {
            return Some(way);
        }
        self.seek_path(node);
        loop {
            let changed = self.0.doubts.changed();
            if !self.0.nodes.lock().get(&node)?.reach().is_pending() {
                return self.current_way(node);
            }
            changed.await;
        }
    }

    /// Starts to look for a path, unless there is one. A node that is known to be unreachable gets a
    /// brief extra attempt, because it may have returned since the last round.
    pub(super) fn seek_path(&self, node: Id<Node>) {
        self.0.update(node, |other| match (other.reach(), other.address(), &mut other.search) {
            (Reach::Unknown, ..) => self.start_search(node, other, Reach::Connecting),
            (Reach::Unreachable, Some(addr), Some(search))
                if search.retry.is_none_or(|(at, _)| at.elapsed() >= RETRY_INTERVAL) =>
            {
                search.retry = Some((Instant::now(), true));
                self.0.runtime.spawn(skep_api::boxed(self.clone().retry(node, addr)));
            }
            _ => {}
        });
    }

    /// Records how well a link responds. The node needs another path while it does not.
    pub(super) fn set_health(&self, link: &Link, health: Health) {
        if link.health() != health {
            self.0.update(link.node, |other| {
                let was_good = link.health() == Health::Good;
                link.set_health(health);
                if was_good {
                    self.replace_path(link.node, other);
                }
            });
        }
    }

    /// Looks for a new path if the last direct one has failed. A relayed link serves meanwhile.
    pub(super) fn replace_path(&self, node: Id<Node>, other: &mut Other) {
        if other.direct_way().is_some() {
            return;
        }
        match &mut other.search {
            Some(search) if search.reach == Reach::Unreachable => {}
            // A round in progress may be past its attempt over TCP.
            _ => {
                other.search = None;
                self.start_search(node, other, Reach::Searching);
            }
        }
    }

    fn start_search(&self, node: Id<Node>, other: &mut Other, reach: Reach) {
        let Some(addr) = other.address().filter(|_| other.search.is_none()) else { return };
        let was_relayed = other.last_path == Some(Path::Relayed) && other.best_link().is_none();
        let links = self.clone();
        let task = self.0.runtime.spawn(async move {
            let search = Box::pin(links.search((node, addr), reach, was_relayed));
            links.0.stop.run_until_cancelled(search).await;
        });
        other.search = Some(Search { reach, retry: None, _task: AbortOnDropHandle::new(task) });
    }

    /// Ends when only TCP or the relay works. A direct link that responds cancels it.
    async fn search(&self, (node, addr): (Id<Node>, SocketAddr), first: Reach, was_relayed: bool) {
        let mut head_start = if first == Reach::Connecting { HEAD_START } else { Duration::ZERO };
        let mut pause = PAUSE_MIN;
        loop {
            let links = self.clone();
            // Not cancelled with the search: the peer may already be using the link.
            let dial = tokio::spawn(async move { links.dial(node, addr, HANDSHAKE_TIMEOUT).await });
            let others = async {
                if !head_start.is_zero() {
                    sleep(head_start).await;
                    self.0.set_search_state(node, Reach::Searching);
                }
                tokio::join!(self.try_tcp(node, addr), self.request_call_back(node));
            };
            let relay = async {
                sleep(if was_relayed { Duration::ZERO } else { RELAY_AFTER }).await;
                if !self.0.uses_tcp(node) {
                    self.relayed_link(node).await;
                }
            };
            let (dialed, (), ()) = tokio::join!(dial, others, relay);
            if self.0.settle_on_tcp(node, addr) || self.0.settle_on_link(node) {
                return;
            }
            if self.0.set_search_state(node, Reach::Unreachable) != Some(Reach::Unreachable) {
                let error = dialed.ok().and_then(Result::err).map(tracing::field::display);
                tracing::warn!(%node, %addr, error, "no link to a node; its tasks are unreachable");
            }
            sleep(pause).await;
            let interval =
                Duration::from_secs(self.0.keep_alive_secs.load(Ordering::Relaxed).into());
            pause = (pause * 2).min(interval * PAUSE_INTERVALS_MAX);
            head_start = Duration::ZERO;
        }
    }

    async fn retry(self, node: Id<Node>, addr: SocketAddr) {
        // A link that results from it ends the search.
        let _ = self.dial(node, addr, HEAD_START).await;
        self.0.update(node, |other| {
            if let Some(Search { retry: Some((_, is_running)), .. }) = &mut other.search {
                *is_running = false;
            }
        });
    }
}
