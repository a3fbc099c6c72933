//! Copies bytes between two connections.

use std::io;

use futures_util::{FutureExt, future};
use skep_runtime_base::{PIPE_BUFFER_MAX, Pipe};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};

/// The buffer of a connection that carries only short messages.
const BUFFER_MIN: usize = 4 << 10;

/// Copies in both directions until both have ended. If either side breaks, so does the other.
pub(crate) async fn join(pipe: Pipe, stream: impl AsyncRead + AsyncWrite) {
    pipe.reset_unless_shut_down();
    // Either side may disconnect; there is nothing to report.
    let _ = copy_both(pipe, stream).await;
}

/// Like tokio's `copy_bidirectional`, with buffers that follow the traffic. Each write may wake another
/// thread, so a bulk transfer needs few large ones.
///
/// It shuts a side down only after all bytes of the other. Both must be reset if dropped before that.
pub(crate) async fn copy_both(
    left: impl AsyncRead + AsyncWrite,
    right: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let ((from_left, to_left), (from_right, to_right)) = (split(left), split(right));
    // In this order: once `left` has closed, its last bytes pass before a write to it fails.
    future::try_join(copy(from_left, to_right), copy(from_right, to_left)).await.map(drop)
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_MIN);
    loop {
        let mut read = from.read_buf(&mut buffer).await;
        // TLS yields one record per read.
        while matches!(read, Ok(1..))
            && (BUFFER_MIN..buffer.capacity()).contains(&buffer.len())
            && let Some(more) = from.read_buf(&mut buffer).now_or_never()
        {
            read = more;
        }
        to.write_all(&buffer).await?;
        if read? == 0 {
            return to.shutdown().await;
        }
        to.flush().await?;
        let size = if buffer.len() < BUFFER_MIN { BUFFER_MIN } else { PIPE_BUFFER_MAX };
        if size == buffer.capacity() { buffer.clear() } else { buffer = Vec::with_capacity(size) }
    }
}
