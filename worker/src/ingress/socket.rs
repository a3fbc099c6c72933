//! The TCP socket of a client, shared between the code that serves it and the code that supervises it.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// How long a half-closed client may wait for the next byte of its response. Until something is
/// written to it, it cannot be told from a client that has left.
const HALF_CLOSED_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a client may read nothing: the limit of handlers, and time for them to log it.
const BLOCKED_MAX: Duration = Duration::from_secs(70);
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How long input is discarded after the last response.
const LINGER_MAX: Duration = Duration::from_secs(2);
/// When TCP starts to probe an idle client, such as a WebSocket whose network has gone.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct ClientSocket(Arc<Mutex<State>>);

struct State {
    stream: TcpStream,
    /// Whether the last write found the send buffer full.
    is_blocked: bool,
    /// How long the socket has been blocked or half-closed without a successful write.
    stalled: Duration,
    /// Whether closing it resets it.
    needs_shutdown: bool,
}

impl ClientSocket {
    pub(super) fn new(stream: TcpStream) -> Self {
        // The connection works without these.
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE);
        let (is_blocked, stalled, needs_shutdown) = Default::default();
        Self(Arc::new(Mutex::new(State { stream, is_blocked, stalled, needs_shutdown })))
    }

    /// Waits until the client counts as disconnected.
    pub(super) async fn abandoned(&self) {
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            if self.lock().is_abandoned_after(CHECK_PERIOD) {
                return;
            }
        }
    }

    /// Closes in stages (RFC 9112, section 9.6). Unread input would cause a reset, which can destroy
    /// an error response before the client reads it.
    pub(super) async fn linger(mut self) {
        let drain = async {
            poll_fn(|cx| Pin::new(&mut self).poll_shutdown(cx)).await?;
            tokio::io::copy(&mut self, &mut tokio::io::sink()).await
        };
        let _ = tokio::time::timeout(LINGER_MAX, drain).await;
    }

    /// Makes closing the socket a reset, unless it was shut down first. The kernel applies that also
    /// when the daemon restarts or crashes.
    pub(super) fn reset_unless_shut_down(&self) {
        self.lock().set_needs_shutdown(true);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn set_needs_shutdown(&mut self, is_needed: bool) {
        if std::mem::replace(&mut self.needs_shutdown, is_needed) != is_needed {
            // This fails only if the connection is already broken.
            let _ = sockopt::set_socket_linger(&self.stream, is_needed.then_some(Duration::ZERO));
        }
    }

    fn is_abandoned_after(&mut self, elapsed: Duration) -> bool {
        let ready = self.stream.ready(Interest::READABLE).now_or_never();
        let is_read_closed = matches!(ready, Some(Ok(ready)) if ready.is_read_closed());
        let limit = match (self.is_blocked, is_read_closed) {
            (true, _) => BLOCKED_MAX,
            // A reset connection has no peer.
            (_, true) if self.stream.peer_addr().is_err() => return true,
            (_, true) => HALF_CLOSED_SILENCE_MAX,
            _ => return false,
        };
        self.stalled += elapsed;
        self.stalled > limit
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.lock();
        let written = Pin::new(&mut state.stream).poll_write_vectored(cx, data);
        state.is_blocked = written.is_pending();
        if written.is_ready() {
            state.stalled = Duration::ZERO;
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        state.set_needs_shutdown(false);
        Pin::new(&mut state.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_half_closed_client_is_kept_while_its_response_makes_progress() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut socket = ClientSocket::new(listener.accept().await.unwrap().0);
        assert!(!socket.lock().is_abandoned_after(2 * BLOCKED_MAX));
        client.shutdown().await.unwrap();
        crate::ingress::tests::wait_for(|| socket.lock().is_abandoned_after(CHECK_PERIOD)).await;
        for _ in 0..2 {
            socket.write_all(b"more").await.unwrap();
            assert!(!socket.lock().is_abandoned_after(HALF_CLOSED_SILENCE_MAX));
        }
        assert!(socket.lock().is_abandoned_after(CHECK_PERIOD));
    }
}
