//! One connection between two tasks, as a stream of a link.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use quinn::{RecvStream, SendStream};
use skep_runtime::Pipe;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional};
use tokio::runtime::Handle;

use super::exchange::Called;
use crate::tasks::engine::Stream;

/// A stream of a link. As with TCP, each direction ends by itself; dropped before it was shut down, it
/// is reset, and so it is if the link breaks.
pub(super) struct LinkStream {
    send: SendStream,
    recv: RecvStream,
    /// The link is in use as long as this is held.
    held: Arc<()>,
    is_finished: bool,
}

impl LinkStream {
    pub(super) fn new((send, recv): (SendStream, RecvStream), held: Arc<()>) -> Self {
        Self { send, recv, held, is_finished: false }
    }
}

impl Called for LinkStream {
    fn given_up(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.send.stopped();
        async move {
            let _ = stopped.await;
        }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.recv).poll_read(cx, buf).map_err(broken)
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.send).poll_write(cx, bytes).map_err(|error| broken(error.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_finished {
            self.is_finished = true;
            // It was reset by the other side otherwise, which whoever reads finds out.
            let _ = self.send.finish();
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for LinkStream {
    fn drop(&mut self) {
        if !self.is_finished {
            // An end that nobody meant would pass for a complete answer.
            let _ = self.send.reset(0_u32.into());
            return;
        }
        let mut arrived = Box::pin(self.send.stopped());
        if arrived.as_mut().now_or_never().is_none() {
            let held = self.held.clone();
            // The link is not closed before the last bytes have arrived.
            let arriving = async move {
                let _ = arrived.await;
                drop(held);
            };
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(arriving);
            }
        }
    }
}

/// Whatever became of the link, for a task it is a connection that broke.
fn broken(error: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, error)
}

/// Passes on what both ends say until both have ended. If either breaks off, so does the other.
pub(crate) async fn join(mut pipe: Pipe, mut stream: Box<dyn Stream>) {
    if copy_bidirectional(&mut pipe, &mut stream).await.is_err() {
        pipe.reset();
    }
}
