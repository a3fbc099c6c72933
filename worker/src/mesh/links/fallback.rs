//! What goes around where no link can be made, because UDP is blocked.
//!
//! That a node answers over TCP after it did not over UDP says so. From then on its tasks are reached over
//! TCP; from time to time, and whenever the other node makes a link, the straight way is taken again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use skep_api::{Id, Node, PeerPlace};
use skep_runtime::NetworkError;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::Instrument;

use super::{CONNECT_TIMEOUT, HANDSHAKES_MAX, Inner, Links};
use crate::mesh::Call;
use crate::mesh::message::Purpose;
use crate::mesh::tcp_fallback::{self, Detour, Lifeline};
use crate::tasks::engine::Stream;

/// How long a node may take to answer over TCP.
pub(super) const KNOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it is believed that a link can't be made.
const AROUND_FOR: Duration = Duration::from_secs(60);
/// Connections of other nodes at once, as many as over a link.
const CONNECTIONS_MAX: usize = 4096;
/// How long to wait when no more files can be opened.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl Links {
    /// Finds out whether a node that no link can be made to is reached over TCP.
    pub(super) async fn knock(&self, node: Id<Node>, addr: SocketAddr) -> bool {
        let Some(line) = self.0.line(node) else { return false };
        let connecting = tcp_fallback::connect((node, addr), &*self.0.passport, &line);
        let connected = tokio::time::timeout(KNOCK_TIMEOUT, connecting).await;
        let is_there = connected.is_ok_and(|connected| connected.is_ok());
        if is_there && let Some(other) = self.0.nodes.lock().get_mut(&node) {
            other.around_until = Some(Instant::now() + AROUND_FOR);
        }
        is_there
    }

    /// Where a node is, if its tasks are reached over TCP for now.
    pub(super) fn way_around(&self, node: Id<Node>) -> Option<SocketAddr> {
        let mut nodes = self.0.nodes.lock();
        let other = nodes.get_mut(&node)?;
        let until = other.around_until?;
        if other.links.iter().any(|link| link.is_open()) {
            other.around_until = None;
            return None;
        }
        let now = Instant::now();
        if until <= now {
            other.around_until = Some(now + AROUND_FOR);
            let links = self.clone();
            // Nobody waits for that.
            tokio::spawn(async move { links.link(node).await.map(drop) });
        }
        match other.place? {
            PeerPlace::At(addr) => Some(addr),
            PeerPlace::Removed => None,
        }
    }

    pub(super) async fn call_around(
        &self,
        (node, addr): (Id<Node>, SocketAddr),
        (call, purpose): (&Call, Purpose),
    ) -> Result<Box<dyn Stream>, NetworkError> {
        let line = self.0.line(node).ok_or(NetworkError::Unreachable)?;
        let calling = async {
            let mut way = tcp_fallback::connect((node, addr), &*self.0.passport, &line).await?;
            let is_taken = way.call(call, purpose).await?;
            Ok::<_, std::io::Error>((way, is_taken))
        };
        match calling.await {
            Ok((way, true)) => Ok(Box::new(way)),
            Ok((_, false)) => Err(NetworkError::ConnectionRefused),
            Err(error) => {
                tracing::debug!(%node, %addr, %error, "the TCP link to a node closed");
                if let Some(other) = self.0.nodes.lock().get_mut(&node) {
                    other.around_until = None;
                }
                Err(NetworkError::Unreachable)
            }
        }
    }

    /// Sends a datagram over TCP. Lost if too many wait.
    pub(super) fn send_around(&self, (node, addr): (Id<Node>, SocketAddr), packet: Bytes) {
        let mut nodes = self.0.nodes.lock();
        let Some(other) = nodes.get_mut(&node) else { return };
        let open = other.carrier.take().filter(|carrier| !carrier.is_closed());
        let new =
            || tcp_fallback::carrier((node, addr), self.0.passport.clone(), other.line.clone());
        let carrier = open.unwrap_or_else(new);
        let _ = carrier.try_send(packet);
        other.carrier = Some(carrier);
    }

    /// Takes what others lead around.
    pub(super) async fn accept_around(self, listener: TcpListener) {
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
            tokio::spawn(async move {
                let accepting = tcp_fallback::accept(socket, &*links.0.passport);
                let met = tokio::time::timeout(CONNECT_TIMEOUT, accepting).await;
                drop(permit);
                let Ok(Ok((node, io))) = met else {
                    return tracing::debug!(%peer, "rejected a mesh connection over TCP");
                };
                // One that was removed, or has too many, is let go.
                let (Some(line), Ok(_room)) = (links.0.line(node), connections.try_acquire())
                else {
                    return;
                };
                let span = tracing::debug_span!("link", %node, %peer, path = %"Tcp");
                links.answer(node, Detour::new(io, &line)).instrument(span).await;
            });
        }
    }
}

impl Inner {
    /// What connections with a node hang on; none if it was removed.
    pub(super) fn line(&self, node: Id<Node>) -> Option<Lifeline> {
        let mut nodes = self.nodes.lock();
        let other = nodes.entry(node).or_default();
        (other.place != Some(PeerPlace::Removed)).then(|| other.line.clone())
    }
}
