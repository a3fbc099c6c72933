//! Probes the paths to other nodes for managers and users, and announces a manager's address to nodes
//! that have lost their managers.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quinn::Side;
use skep_api::{Id, Node, PeerNode, PeerPlace};
use skep_wire::pb;

use super::{CONNECT_TIMEOUT, Links, Other};
use crate::mesh::link::Path;
use crate::mesh::message;
use crate::mesh::tcp_fallback::{self, Lifeline};

/// How many nodes are probed at once: each costs a handshake.
const TRIES_MAX: usize = 64;
/// How long a node may take to accept a TCP connection.
const TCP_TIMEOUT: Duration = Duration::from_secs(1);

impl Links {
    /// The nodes whose tasks are reached over TCP, because UDP is blocked.
    pub(crate) fn around(&self) -> Vec<Id<Node>> {
        let is_around = |other: &Other| other.is_udp_blocked && other.tcp.is_some();
        let nodes = self.0.nodes.lock();
        nodes.iter().filter(|(_, other)| is_around(other)).map(|(node, _)| *node).collect()
    }

    /// Probes the path to each of these nodes.
    pub(crate) async fn probe_paths(&self, others: Vec<PeerNode>) -> Vec<pb::Way> {
        let tries = self.places(others).map(|(node, addr)| async move {
            let kind = self.probe_peer(node, addr).await;
            let indirect = kind == pb::WayKind::WayNone && self.request_call_back(node).await;
            let (to, addr) = (node.to_string(), addr.to_string());
            pb::Way { from: String::new(), to, addr, kind: kind.into(), indirect }
        });
        stream::iter(tries).buffer_unordered(TRIES_MAX).collect().await
    }

    /// Whether each of these nodes accepts connections. TCP comes first, because it leaves no link open.
    pub(crate) async fn probe(&self, others: Vec<PeerNode>) -> Vec<(PeerNode, bool)> {
        let probes = self.places(others).map(|(node, addr)| async move {
            let accepts = self.accepts_tcp(node, addr).await
                || self.dial(node, addr, CONNECT_TIMEOUT).await.is_ok();
            (PeerNode { node, place: PeerPlace::At(addr) }, accepts)
        });
        stream::iter(probes).buffer_unordered(TRIES_MAX).collect().await
    }

    /// Announces a manager to these nodes.
    pub(crate) async fn announce_manager(&self, others: Vec<PeerNode>, manager: SocketAddr) {
        let notice = &message::manager_bytes(manager);
        let telling = self.places(others).map(|place| async move {
            let line = Lifeline::default();
            let telling = async {
                tcp_fallback::connect(place, &*self.0.passport, &line).await?.ask(notice).await
            };
            // A node that does not respond is probably off.
            let _ = tokio::time::timeout(CONNECT_TIMEOUT, telling).await;
        });
        stream::iter(telling).buffer_unordered(TRIES_MAX).collect().await
    }

    fn places(&self, others: Vec<PeerNode>) -> impl Iterator<Item = (Id<Node>, SocketAddr)> {
        others.into_iter().filter_map(|PeerNode { node, place }| match place {
            PeerPlace::At(addr) if node != self.0.node => Some((node, addr)),
            _ => None,
        })
    }

    async fn probe_peer(&self, node: Id<Node>, addr: SocketAddr) -> pb::WayKind {
        // A link that the other node opened says nothing of this direction.
        let is_open = self.0.nodes.lock().get(&node).is_some_and(|other| {
            let mut links = other.links.iter().filter(|link| link.path == Path::Direct);
            links.any(|link| link.is_usable() && link.connection.side() == Side::Client)
        });
        if is_open || self.dial(node, addr, CONNECT_TIMEOUT).await.is_ok() {
            return pb::WayKind::WayUdp;
        }
        if self.accepts_tcp(node, addr).await { pb::WayKind::WayTcp } else { pb::WayKind::WayNone }
    }

    async fn accepts_tcp(&self, node: Id<Node>, addr: SocketAddr) -> bool {
        let line = Lifeline::default();
        let connecting = tcp_fallback::connect((node, addr), &*self.0.passport, &line);
        matches!(tokio::time::timeout(TCP_TIMEOUT, connecting).await, Ok(Ok(_)))
    }
}
