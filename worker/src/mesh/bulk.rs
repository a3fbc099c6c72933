//! Moves one direction of a fast stream from QUIC to a TLS connection of its own.
//!
//! QUIC costs CPU time per packet, and its window must stay small because thousands of streams may be
//! unread. The kernel's TCP has neither limit. The sender connects in the background and names the stream.
//! Once the receiver accepts, the sender finishes the QUIC stream and writes the rest over TCP. If the
//! receiver is unreachable, busy or an older version, the stream stays where it is.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use parking_lot::Mutex;
use quinn::StreamId;
use skep_api::{Id, Node};
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::link::{Link, Path};
use super::tcp_fallback::{self, Lifeline, TcpConnection};
use super::{Passport, message};

/// A stream moves when it has sent this much within this time, which repays the handshake.
const MOVE_BYTES: usize = 2 << 20;
const MOVE_WITHIN: Duration = Duration::from_secs(4);
/// The receiver expects the connection from here on. It is at most one window behind the sender.
pub(super) const EXPECT_BYTES: usize = MOVE_BYTES / 2;
/// Moved streams per node. Each may fill a few megabytes of socket buffers.
const CONNECTIONS_MAX: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies a stream to the two ends of its link.
pub(super) type Key = [u8; 16];
type Waiting = BTreeMap<(Id<Node>, Key), (Lifeline, oneshot::Sender<Box<Moved>>)>;

/// A node's moved streams.
pub(super) struct Bulk {
    passport: Arc<dyn Passport>,
    permits: Arc<Semaphore>,
    waiting: Mutex<Waiting>,
}

/// The connection that carries the rest of a stream. It breaks with the link.
pub(super) struct Moved {
    pub(super) tcp: TcpConnection,
    _permit: OwnedSemaphorePermit,
}

impl Bulk {
    pub(super) fn new(passport: Arc<dyn Passport>) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Arc::new(Self { passport, permits, waiting: Mutex::default() })
    }

    /// Hands a connection from `node` to the stream that it continues, or closes it.
    pub(super) async fn accept(&self, node: Id<Node>, key: Key, tcp: TcpConnection) {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else { return };
        let Some((line, reader)) = self.waiting.lock().remove(&(node, key)) else { return };
        let Ok(mut tcp) = tcp.watched_by(&line) else { return };
        // The reader must see a failure: the sender may already have switched.
        let _ = tcp.write_u8(message::TAKEN).await;
        let _ = tcp.flush().await;
        let _ = reader.send(Box::new(Moved { tcp, _permit: permit }));
    }

    #[cfg(test)]
    pub(super) fn connections(&self) -> usize {
        CONNECTIONS_MAX - self.permits.available_permits()
    }
}

/// Opens the connection for the rest of a stream that this node sends.
pub(super) async fn connect(link: Arc<Link>, stream: StreamId) -> Option<Box<Moved>> {
    let request = message::continues_bytes(key(&link, stream)?);
    let permit = link.bulk.permits.clone().try_acquire_owned().ok()?;
    let addr = link.connection.remote_address();
    let peer = (link.node, SocketAddr::new(addr.ip().to_canonical(), addr.port()));
    let connecting = tcp_fallback::connect(peer, &*link.bulk.passport, &link.line);
    let tcp = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
    let mut tcp = tcp.watched_by(&link.line).ok()?;
    // No timeout: a receiver that has accepted reads this connection to its end.
    tcp.ask(&request).await.ok()?.then(|| Box::new(Moved { tcp, _permit: permit }))
}

/// A receiver's registration for the rest of its stream.
pub(super) struct Expected {
    bulk: Arc<Bulk>,
    key: (Id<Node>, Key),
    connection: oneshot::Receiver<Box<Moved>>,
}

impl Expected {
    pub(super) fn new(link: &Link, stream: StreamId) -> Option<Box<Self>> {
        let (key, (sender, connection)) = ((link.node, key(link, stream)?), oneshot::channel());
        link.bulk.waiting.lock().insert(key, (link.line.clone(), sender));
        Some(Box::new(Self { bulk: link.bulk.clone(), key, connection }))
    }

    /// At the end of the QUIC stream: the connection that continues it, if one was accepted.
    pub(super) fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<Moved>>> {
        self.bulk.waiting.lock().remove(&self.key);
        self.connection.poll_unpin(cx).map(Result::ok)
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.bulk.waiting.lock().remove(&self.key);
    }
}

/// Measures whether a stream is fast enough to move.
pub(super) struct Rate {
    bytes: usize,
    since: Instant,
}

impl Rate {
    pub(super) fn new() -> Self {
        Self { bytes: 0, since: Instant::now() }
    }

    pub(super) fn is_fast_after(&mut self, written: usize) -> bool {
        self.bytes += written;
        self.bytes >= MOVE_BYTES
            && std::mem::replace(self, Self::new()).since.elapsed() < MOVE_WITHIN
    }
}

/// `None` on a relayed link, whose peer accepts no connections.
fn key(link: &Link, stream: StreamId) -> Option<Key> {
    export_key(link, stream.into())
}

/// Identifies a link itself to its two ends. No stream has this number.
pub(super) fn link_key(link: &Link) -> Option<Key> {
    export_key(link, u64::MAX)
}

fn export_key(link: &Link, number: u64) -> Option<Key> {
    let mut key = Key::default();
    let context = number.to_be_bytes();
    link.connection.export_keying_material(&mut key, b"EXPORTER-skep-bulk", &context).ok()?;
    (link.path == Path::Direct).then_some(key)
}
