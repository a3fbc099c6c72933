//! The fallback where UDP is blocked: TCP on the same port number.
//!
//! Each task connection gets its own TLS connection, with the same certificates and call as a
//! link's streams; a node's datagrams share one. Each costs a handshake, so nodes periodically
//! retry UDP.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use rustix::net::sockopt;
use rustls::pki_types::ServerName;
use skep_api::{Id, Node};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::exchange::IncomingStream;
use super::message::{PACKET_BYTES_MAX, PACKETS, Purpose};
use super::socket::Socket;
use super::stream::broken;
use super::{Call, Passport, message};

/// How long sent data may stay unacknowledged (a link's silence limit), and how often an idle
/// connection is probed.
const SILENCE_MAX_MS: u32 = 5_000;
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Keeps firewalls from forgetting a connection whose peer is watched by a link.
const WATCHED_KEEP_ALIVE: Duration = Duration::from_secs(60);
/// The datagram queue length; any more are dropped.
const WAITING_MAX: usize = 64;
/// The idle timeout of a datagram connection.
const IDLE: Duration = Duration::from_secs(60);

/// Aborts connections when the peer is gone or this node stops. Shared by all open ones.
#[derive(Clone, Default)]
pub(super) struct Lifeline {
    gone: CancellationToken,
    held: Arc<()>,
}

impl Lifeline {
    /// Aborts all of them.
    pub(super) fn cut(&self) {
        self.gone.cancel();
    }

    /// Whether some connection is open.
    pub(super) fn is_held(&self) -> bool {
        Arc::strong_count(&self.held) > 1
    }
}

/// A connection that goes over TCP.
pub(super) struct TcpConnection {
    io: TlsStream<Socket>,
    gone: Pin<Box<WaitForCancellationFutureOwned>>,
    _held: Arc<()>,
}

/// Listens at an address. Without it the node can't be reached where UDP is blocked.
pub(super) fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(at)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Connects to a node.
pub(super) async fn connect(
    (node, addr): (Id<Node>, SocketAddr),
    passport: &dyn Passport,
    line: &Lifeline,
) -> io::Result<TcpConnection> {
    let name = ServerName::try_from(node.to_string()).map_err(io::Error::other)?;
    let socket = TcpStream::connect(addr).await?;
    prepare(&socket)?;
    let io = TlsConnector::from(passport.client()).connect(name, Socket::new(socket)).await?;
    Ok(TcpConnection::new(io.into(), line))
}

/// Completes the handshake and identifies the peer by its certificate.
pub(super) async fn accept(
    socket: TcpStream,
    passport: &dyn Passport,
) -> io::Result<(Id<Node>, TlsStream<Socket>)> {
    prepare(&socket)?;
    let io = TlsAcceptor::from(passport.server()).accept(Socket::new(socket)).await?;
    let shown = io.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let node = shown.and_then(|leaf| passport.node_of(leaf));
    let node =
        node.ok_or_else(|| io::Error::other("its certificate does not belong to this swarm"))?;
    Ok((node, io.into()))
}

fn prepare(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEP_ALIVE)?;
    sockopt::set_tcp_keepintvl(socket, KEEP_ALIVE)?;
    sockopt::set_tcp_user_timeout(socket, SILENCE_MAX_MS)?;
    Ok(())
}

impl TcpConnection {
    pub(super) fn new(io: TlsStream<Socket>, line: &Lifeline) -> Self {
        let gone = Box::pin(line.gone.clone().cancelled_owned());
        Self { io, gone, _held: line.held.clone() }
    }

    /// Leaves failure detection to the link that owns `line`. The kernel's timeout would also break a
    /// connection whose reader only pauses.
    pub(super) fn watched_by(mut self, line: &Lifeline) -> io::Result<Self> {
        let socket = self.io.get_mut().0;
        sockopt::set_tcp_keepidle(&socket.tcp, WATCHED_KEEP_ALIVE)?;
        sockopt::set_tcp_user_timeout(&socket.tcp, 0)?;
        socket.read_ahead();
        if let TlsStream::Client(sender) = &mut self.io {
            // The default limit splits a full write, because of the records' overhead.
            sender.get_mut().1.set_buffer_limit(Some(2 * skep_runtime_base::PIPE_BUFFER_MAX));
        }
        Ok(Self::new(self.io, line))
    }

    /// Calls a task of the peer; true if accepted. A request sent with the call learns that from
    /// its response.
    pub(super) async fn call(&mut self, call: &Call, purpose: Purpose) -> io::Result<bool> {
        let asked = message::call_bytes(call, purpose);
        if purpose == Purpose::RequestAtOnce {
            return self.write_all(&asked).await.map(|()| true);
        }
        self.ask(&asked).await
    }

    /// Sends the opening request; true if the peer accepts it.
    pub(super) async fn ask(&mut self, asked: &[u8]) -> io::Result<bool> {
        self.write_all(asked).await?;
        self.flush().await?;
        Ok(self.read_u8().await? == message::TAKEN)
    }

    /// Sends datagrams until idle.
    async fn carry(mut self, mut packets: mpsc::Receiver<Bytes>) -> io::Result<()> {
        self.write_u16(PACKETS).await?;
        while let Ok(Some(packet)) = tokio::time::timeout(IDLE, packets.recv()).await {
            self.write_u32(u32::try_from(packet.len()).map_err(io::Error::other)?).await?;
            self.write_all(&packet).await?;
            self.flush().await?;
        }
        self.shutdown().await
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.gone.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionReset.into()),
            Poll::Pending => Ok(()),
        }
    }
}

/// A datagram channel to a node, until it breaks or falls idle.
pub(super) fn carrier(
    to: (Id<Node>, SocketAddr),
    passport: Arc<dyn Passport>,
    line: Lifeline,
) -> mpsc::Sender<Bytes> {
    let (sender, packets) = mpsc::channel(WAITING_MAX);
    tokio::spawn(skep_api::boxed(async move {
        let carried = async { connect(to, &*passport, &line).await?.carry(packets).await };
        if let Err(error) = carried.await {
            tracing::debug!(node = %to.0, %error, "datagrams to a node were lost");
        }
    }));
    sender
}

/// Receives datagrams from a connection.
pub(super) async fn receive(
    mut from: impl AsyncRead + Unpin,
    take: impl Fn(&[u8]),
) -> io::Result<()> {
    let mut packet = Vec::new();
    loop {
        let len = from.read_u32().await? as usize;
        if len > PACKET_BYTES_MAX {
            return Err(io::Error::other(format!("datagram is too large: {len} bytes")));
        }
        packet.resize(len, 0);
        from.read_exact(&mut packet).await?;
        take(&packet);
    }
}

impl IncomingStream for TcpConnection {
    /// Over TLS, cancellation looks like the request's end; later writes fail.
    fn given_up(&self) -> impl Future<Output = ()> + Send + use<> {
        std::future::pending()
    }

    fn into_tcp(self) -> Option<TcpConnection> {
        Some(self)
    }
}

impl AsyncRead for TcpConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        // EOF without a TLS close means a broken connection.
        Pin::new(&mut self.io).poll_read(cx, buf).map_err(broken)
    }
}

impl AsyncWrite for TcpConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.io).poll_write(cx, bytes).map_err(broken)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.io).poll_flush(cx).map_err(broken)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.io).poll_shutdown(cx).map_err(broken)
    }
}
