//! A TCP socket whose read buffer can be switched on after the TLS handshake.
//!
//! rustls reads 4 KiB per system call. Only bulk transfers justify the memory for more.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

const READ_AHEAD_BYTES: usize = 128 << 10;

pub(super) struct Socket {
    pub(super) tcp: TcpStream,
    buffer: Vec<u8>,
    consumed: usize,
}

impl Socket {
    pub(super) fn new(tcp: TcpStream) -> Self {
        Self { tcp, buffer: Vec::new(), consumed: 0 }
    }

    pub(super) fn read_ahead(&mut self) {
        self.buffer.reserve(READ_AHEAD_BYTES);
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { tcp, buffer, consumed } = self.get_mut();
        if buffer.capacity() == 0 {
            return Pin::new(tcp).poll_read(cx, out);
        }
        if *consumed == buffer.len() {
            buffer.clear();
            *consumed = 0;
            ready!(poll_read_buf(Pin::new(tcp), cx, buffer))?;
        }
        let length = out.remaining().min(buffer.len() - *consumed);
        out.put_slice(&buffer[*consumed..][..length]);
        *consumed += length;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
