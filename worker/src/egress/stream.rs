//! Carries the bytes of a connection between a task's pipe and a socket of the node.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use rustix::net::sockopt::set_socket_linger;
use skep_runtime_base::{Pipe, PipeReader, PipeWriter};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio_util::io::poll_read_buf;

/// The copy buffer's size. It is allocated only while there is data.
const PIECE_MAX: usize = 16 << 10;

/// Copies both directions until both have ended, or the task has dropped its end; a connection that
/// breaks on one side breaks on the other. When `denied` completes, both sides are reset.
pub(super) async fn carry(mut socket: TcpStream, mut pipe: Pipe, denied: impl Future<Output = ()>) {
    // Until `out` has sent everything, so that a restart or a crash of the daemon resets it too.
    let _ = set_socket_linger(&socket, Some(Duration::ZERO));
    pipe.reset_unless_shut_down();
    let (from, to) = socket.split();
    let (reader, writer) = pipe.halves();
    let ended = tokio::select! {
        biased;
        () = denied => None,
        ended = async { tokio::try_join!(out(reader, to), back(from, writer)) } => Some(ended),
    };
    let is_reset = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionReset;
    if ended.as_ref().is_none_or(|ended| ended.as_ref().is_err_and(is_reset)) {
        // Discards what the kernel has not sent. If this fails, the socket still closes.
        let _ = set_socket_linger(&socket, Some(Duration::ZERO));
    }
    if !matches!(ended, Some(Ok(_))) {
        // Reset instead of EOF, so that a truncated stream does not look complete.
        pipe.reset();
    }
}

async fn out(task: &mut PipeReader, mut to: WriteHalf<'_>) -> io::Result<()> {
    loop {
        let bytes = poll_fn(|cx| task.poll_bytes(cx, PIECE_MAX)).await?;
        if bytes.is_empty() {
            set_socket_linger(to.as_ref(), None)?;
            return to.shutdown().await;
        }
        to.write_all(&bytes).await?;
    }
}

async fn back(mut from: ReadHalf<'_>, task: &mut PipeWriter) -> io::Result<()> {
    loop {
        // Nothing is taken from the socket before the task has room for it.
        if poll_fn(|cx| task.poll_room(cx)).await.is_err() {
            return Ok(());
        }
        let piece = tokio::select! {
            biased;
            () = poll_fn(|cx| task.poll_unread(cx)) => return Ok(()),
            piece = poll_fn(|cx| poll_piece(&mut from, cx)) => piece?,
        };
        if piece.is_empty() {
            task.close();
            return Ok(());
        }
        let mut rest = &piece[..];
        while !rest.is_empty() {
            if poll_fn(|cx| task.poll_room(cx)).await.is_err() {
                return Ok(());
            }
            let Ok(written) = task.try_write(rest) else { return Ok(()) };
            rest = &rest[written..];
        }
    }
}

/// Empty at the end of the stream. After a short read, `poll_read` waits for the next event, whereas
/// `try_read` would first make a system call that finds nothing.
fn poll_piece(from: &mut ReadHalf<'_>, cx: &mut Context<'_>) -> Poll<io::Result<BytesMut>> {
    ready!(from.as_ref().poll_read_ready(cx))?;
    let mut piece = BytesMut::with_capacity(PIECE_MAX);
    poll_read_buf(Pin::new(from), cx, &mut piece).map_ok(|_| piece)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use rustix::net::sockopt::{socket_keepalive, tcp_keepcnt, tcp_keepidle, tcp_keepintvl};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    /// A relayed connection: the task's end and the remote end.
    async fn connected() -> (Pipe, TcpStream, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let near = TcpStream::connect(listener.local_addr().expect("an address"));
        let (near, far) = tokio::join!(near, listener.accept());
        let (task, pipe) = Pipe::pair();
        let carrying = tokio::spawn(carry(near.expect("connects"), pipe, pending()));
        (task, far.expect("a connection").0, carrying)
    }

    #[tokio::test]
    async fn bytes_go_both_ways_and_each_way_ends_by_itself() {
        let (mut task, mut far, carrying) = connected().await;
        let sent = vec![7; 1 << 20];
        let (question, expected) = (sent.clone(), sent.clone());
        let asking = tokio::spawn(async move {
            task.write_all(&question).await.expect("written");
            task.shutdown().await.expect("ends");
            let mut answer = Vec::new();
            task.read_to_end(&mut answer).await.expect("read");
            answer
        });
        let mut got = Vec::new();
        far.read_to_end(&mut got).await.expect("read");
        assert!(got == expected);
        far.write_all(&sent).await.expect("written");
        drop(far);
        assert!(asking.await.expect("an answer") == expected);
        timeout(LIMIT, carrying).await.expect("it ends").expect("without a panic");
    }

    #[tokio::test]
    async fn a_task_that_lets_go_ends_a_connection_whose_other_end_is_silent() {
        let (task, mut far, carrying) = connected().await;
        drop(task);
        timeout(LIMIT, carrying).await.expect("it ends").expect("without a panic");
        assert_eq!(far.read(&mut [0; 1]).await.expect("the end"), 0);
    }

    #[tokio::test]
    async fn a_connection_that_breaks_is_not_a_clean_end_of_stream() {
        let (mut task, far, _carrying) = connected().await;
        task.write_all(b"never read").await.expect("written");
        far.peek(&mut [0]).await.expect("it came");
        // Closing with unread bytes resets a connection.
        drop(far);
        let error = task.read_to_end(&mut Vec::new()).await.expect_err("broken");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn both_ends_are_reset_when_the_node_drops_a_connection() {
        let (mut task, mut far, carrying) = connected().await;
        task.write_all(b"part").await.expect("written");
        far.read_exact(&mut [0; 4]).await.expect("it came");
        carrying.abort();
        for read in [far.read(&mut [0]).await, task.read(&mut [0]).await] {
            assert_eq!(read.expect_err("broken").kind(), io::ErrorKind::ConnectionReset);
        }
    }

    #[tokio::test]
    async fn keep_alive_gives_up_on_a_vanished_peer_after_two_minutes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let to = listener.local_addr().expect("an address");
        let socket = crate::egress::connect(to).await.expect("connects");
        assert_eq!(socket_keepalive(&socket), Ok(true));
        let probing = tcp_keepintvl(&socket).expect("set") * tcp_keepcnt(&socket).expect("set");
        assert_eq!(tcp_keepidle(&socket).expect("set") + probing, Duration::from_secs(120));
    }
}
