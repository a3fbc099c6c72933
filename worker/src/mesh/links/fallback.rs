//! The fallback to TCP, for nodes that UDP does not reach.
//!
//! A node that accepts TCP while no link to it responds is called over TCP. UDP is tried again from
//! time to time, and is used as soon as either node has opened a link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use skep_api::{Id, Node, PeerPlace};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::{HANDSHAKE_TIMEOUT, HANDSHAKES_MAX, Inner, Links};
use crate::mesh::Call;
use crate::mesh::link::CallError;
use crate::mesh::message::Purpose;
use crate::mesh::tcp_fallback::{self, Lifeline, TcpConnection};
use crate::tasks::engine::Stream;

/// How often UDP is tried again.
const UDP_RETRY: Duration = Duration::from_secs(60);
/// How long a call waits for its connection before the node is in doubt: one lost SYN, or this many
/// times as long as the first connection took.
const CONNECT_TIME_MIN: Duration = Duration::from_millis(1500);
const CONNECT_TIME_FACTOR: u32 = 4;
/// The connections of other nodes at once, as many as over a link.
const CONNECTIONS_MAX: usize = 4096;
/// How long to wait when no more files can be opened.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A working TCP path to a node.
pub(super) struct TcpPath {
    connect_timeout: Duration,
    udp_retry_at: Instant,
}

impl TcpPath {
    /// Whether UDP is due to be tried again.
    pub(super) fn take_udp_retry(&mut self) -> bool {
        let now = Instant::now();
        let is_due = self.udp_retry_at <= now;
        if is_due {
            self.udp_retry_at = now + UDP_RETRY;
        }
        is_due
    }
}

impl Links {
    /// Calls a node over TCP from now on, if it accepts a connection.
    pub(super) async fn try_tcp(&self, node: Id<Node>, addr: SocketAddr) {
        let Some(line) = self.0.line(node) else { return };
        let began = Instant::now();
        let connecting = tcp_fallback::connect((node, addr), &*self.0.passport, &line);
        if let Ok(Ok(_)) = timeout(HANDSHAKE_TIMEOUT, connecting).await {
            let connect_timeout = CONNECT_TIME_MIN.max(began.elapsed() * CONNECT_TIME_FACTOR);
            let path = TcpPath { connect_timeout, udp_retry_at: Instant::now() + UDP_RETRY };
            self.0.update(node, |other| other.tcp = Some(path));
        }
    }

    /// Opens a TCP connection to a node. If that fails, the node needs another path.
    pub(super) async fn connect_over_tcp(
        &self,
        node: Id<Node>,
        addr: SocketAddr,
    ) -> Option<TcpConnection> {
        let line = self.0.line(node)?;
        let limit = self.0.nodes.lock().get(&node)?.tcp.as_ref().map(|tcp| tcp.connect_timeout);
        let connecting = tcp_fallback::connect((node, addr), &*self.0.passport, &line);
        let error = match timeout(limit.unwrap_or(CONNECT_TIME_MIN), connecting).await {
            Ok(Ok(connection)) => return Some(connection),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        tracing::debug!(%node, %addr, %error, "cannot connect to a node over TCP");
        self.0.update(node, |other| {
            if other.tcp.take().is_some() {
                self.replace_path(node, other);
            }
        });
        None
    }

    pub(super) async fn call_over_tcp(
        &self,
        (node, addr): (Id<Node>, SocketAddr),
        call: &Call,
        purpose: Purpose,
    ) -> Result<Box<dyn Stream>, CallError> {
        let mut connection = self.connect_over_tcp(node, addr).await.ok_or(CallError::Lost)?;
        match connection.call(call, purpose).await {
            Ok(true) => Ok(Box::new(connection)),
            Ok(false) => Err(CallError::Refused),
            Err(error) => {
                tracing::debug!(%node, %addr, %error, "a TCP connection to a node closed");
                Err(CallError::Lost)
            }
        }
    }

    /// Sends a datagram over TCP. Lost if too many wait.
    pub(super) fn send_over_tcp(&self, (node, addr): (Id<Node>, SocketAddr), packet: Bytes) {
        let mut nodes = self.0.nodes.lock();
        let Some(other) = nodes.get_mut(&node) else { return };
        let open = other.carrier.take().filter(|carrier| !carrier.is_closed());
        let new =
            || tcp_fallback::carrier((node, addr), self.0.passport.clone(), other.line.clone());
        let carrier = open.unwrap_or_else(new);
        let _ = carrier.try_send(packet);
        other.carrier = Some(carrier);
    }

    /// Accepts the TCP connections of other nodes.
    pub(super) async fn accept_over_tcp(self, listener: TcpListener) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(permit) = handshakes.clone().acquire_owned().await else { return };
            let accepted = tokio::select! {
                () = self.0.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let Ok((socket, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (links, connections) = (self.clone(), connections.clone());
            tokio::spawn(skep_api::boxed(async move {
                let accepting = tcp_fallback::accept(socket, &*links.0.passport);
                let met = timeout(HANDSHAKE_TIMEOUT, accepting).await;
                drop(permit);
                let Ok(Ok((node, io))) = met else {
                    return tracing::debug!(%peer, "rejected a mesh connection over TCP");
                };
                // A removed node is refused, and so is a connection beyond the limit.
                let (Some(line), Ok(_room)) = (links.0.line(node), connections.try_acquire())
                else {
                    return;
                };
                let span = tracing::debug_span!("link", %node, %peer, path = %"Tcp");
                links.answer(node, TcpConnection::new(io, &line)).instrument(span).await;
            }));
        }
    }
}

impl Inner {
    /// Whether a node is called over TCP.
    pub(super) fn uses_tcp(&self, node: Id<Node>) -> bool {
        self.nodes.lock().get(&node).is_some_and(|other| other.tcp.is_some())
    }

    /// Ends the search for a path if it has found TCP, and returns whether it has.
    pub(super) fn settle_on_tcp(&self, node: Id<Node>, addr: SocketAddr) -> bool {
        let was_blocked = self.update(node, |other| {
            other.tcp.as_ref()?;
            other.search = None;
            Some(std::mem::replace(&mut other.is_udp_blocked, true))
        });
        if was_blocked == Some(Some(false)) {
            tracing::warn!(%node, "{addr}/udp is blocked, the node's tasks are reached over TCP");
        }
        was_blocked.flatten().is_some()
    }

    /// The lifeline of the TCP connections with a node; `None` if it was removed.
    pub(super) fn line(&self, node: Id<Node>) -> Option<Lifeline> {
        let mut nodes = self.nodes.lock();
        let other = nodes.entry(node).or_default();
        (other.place != Some(PeerPlace::Removed)).then(|| other.line.clone())
    }
}
