//! Moves bytes between one serial port and the connections of the task that has it.
//!
//! | event | result |
//! |---|---|
//! | a connection writes | its bytes go to the port, and no other connection's get between them |
//! | the port receives bytes | each connection that reads gets them; without one, they are dropped |
//! | a connection's buffer is full | it loses bytes if another has room; otherwise reading pauses |
//! | the port fails, or is unplugged | all connections are reset, and the port is closed |
//! | the task has ended | what it wrote is sent, and the port is closed |

use std::future::poll_fn;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use rustix::termios::{QueueSelector, tcflush};
use skep_runtime::{NetworkError, Output, OutputStream};
use skep_runtime_base::{PIPE_BUFFER_MAX, Pipe};
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{Claim, line};

/// The open files and sockets of one port. Each has two buffers.
const CONNECTIONS_MAX: usize = 32;
/// How long the output of an ended task may keep the next task waiting.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// The size of the kernel's buffer for a terminal's input.
const READ_MAX: usize = 4096;

/// A request for a connection.
pub(super) type Request = oneshot::Sender<Result<Pipe, NetworkError>>;

/// Serves one port for one task.
pub(super) struct Relay {
    claim: Claim,
    requests: mpsc::Receiver<Request>,
    log: Weak<dyn Output>,
    /// The last line of the log, which a retrying guest would repeat.
    logged: String,
    ended: CancellationToken,
}

/// An open port.
struct Session {
    line: AsyncFd<OwnedFd>,
    connections: Vec<Pipe>,
    /// Bytes of one connection that the port has not accepted yet.
    unsent: Bytes,
}

impl Relay {
    pub(super) fn new(
        claim: Claim,
        requests: mpsc::Receiver<Request>,
        log: &Arc<dyn Output>,
        ended: CancellationToken,
    ) -> Self {
        Self { claim, requests, log: Arc::downgrade(log), logged: String::new(), ended }
    }

    /// Runs until the task has ended and the port is closed.
    pub(super) async fn run(mut self) {
        let path = self.claim.port.path.clone();
        while let Some(Some(request)) = self.ended.run_until_cancelled(self.requests.recv()).await {
            let line = match line::open(self.claim.port.clone()).await {
                Ok(line) => line,
                Err(error) => {
                    let (code, advice) = line::explain(&error);
                    self.log(format!("cannot open the serial port {path}: {error}; {advice}"));
                    let _ = request.send(Err(code));
                    continue;
                }
            };
            let mut session = Session { line, connections: Vec::new(), unsent: Bytes::new() };
            if let Err(error) = self.serve(&mut session, request).await {
                self.log(format!("lost the serial port {path}: {error}"));
            }
            session.connections.into_iter().for_each(Pipe::reset);
            line::close(session.line).await;
        }
    }

    async fn serve(&mut self, session: &mut Session, first: Request) -> io::Result<()> {
        let _ = first.send(self.connect(session));
        loop {
            let request = tokio::select! {
                // Closed connections are removed before a new one is counted.
                biased;
                error = poll_fn(|cx| session.poll_transfer(cx)) => return Err(error),
                request = self.ended.run_until_cancelled(self.requests.recv()) => request,
            };
            let Some(Some(request)) = request else { break };
            let _ = request.send(self.connect(session));
        }
        let drained = poll_fn(|cx| match session.poll_transfer(cx) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending if session.is_idle() => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        });
        let drained = tokio::time::timeout(DRAIN_TIME_MAX, drained).await;
        drained.unwrap_or_else(|_| Ok(tcflush(&session.line, QueueSelector::OFlush)?))
    }

    fn connect(&self, session: &mut Session) -> Result<Pipe, NetworkError> {
        if session.connections.len() >= CONNECTIONS_MAX {
            return Err(NetworkError::LimitReached);
        }
        let (near, mut far) = Pipe::pair();
        let (from_guest, to_guest) = far.halves();
        if !self.claim.device.readable {
            to_guest.close();
        }
        if !self.claim.device.writable {
            from_guest.close();
        }
        session.connections.push(far);
        Ok(near)
    }

    fn log(&mut self, line: String) {
        if line != self.logged {
            tracing::warn!("{line}");
            if let Some(log) = self.log.upgrade() {
                log.line(OutputStream::Stderr, line.as_bytes());
            }
            self.logged = line;
        }
    }
}

impl Session {
    fn is_idle(&self) -> bool {
        self.connections.is_empty() && self.unsent.is_empty()
    }

    /// Moves bytes in both directions, until the port fails.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            match (self.poll_send(cx), self.poll_receive(cx)) {
                (Poll::Ready(Err(error)), _) | (_, Poll::Ready(Err(error))) => {
                    return Poll::Ready(error);
                }
                (Poll::Pending, Poll::Pending) => return Poll::Pending,
                _ => {}
            }
        }
    }

    /// Writes to the port once.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let unsent = &mut self.unsent;
        self.connections.retain_mut(|connection| {
            let (from_guest, to_guest) = connection.halves();
            if !unsent.is_empty() {
                return true;
            }
            match from_guest.poll_bytes(cx, PIPE_BUFFER_MAX) {
                Poll::Pending => true,
                Poll::Ready(Ok(bytes)) if bytes.is_empty() => to_guest.poll_unread(cx).is_pending(),
                Poll::Ready(Ok(bytes)) => {
                    *unsent = bytes;
                    true
                }
                Poll::Ready(Err(_)) => false,
            }
        });
        if unsent.is_empty() {
            return Poll::Pending;
        }
        let mut ready = ready!(self.line.poll_write_ready(cx))?;
        if let Ok(written) = ready.try_io(|line| Ok(rustix::io::write(line, &unsent[..])?)) {
            unsent.advance(written?);
        }
        Poll::Ready(Ok(()))
    }

    /// Reads from the port once.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let rooms =
            self.connections.iter_mut().filter_map(|it| match it.halves().1.poll_room(cx) {
                Poll::Pending => Some(0),
                Poll::Ready(room) => room.ok(),
            });
        let size = rooms.max().unwrap_or(READ_MAX).min(READ_MAX);
        if size == 0 {
            return Poll::Pending;
        }
        let mut buffer = [0; READ_MAX];
        let mut ready = ready!(self.line.poll_read_ready(cx))?;
        if let Ok(read) = ready.try_io(|line| Ok(rustix::io::read(line, &mut buffer[..size])?)) {
            let bytes = &buffer[..read?];
            if bytes.is_empty() {
                return Poll::Ready(Err(io::Error::other("it was unplugged or hung up")));
            }
            for connection in &mut self.connections {
                // It fails for a connection that does not read.
                let _ = connection.halves().1.try_write(bytes);
            }
        }
        Poll::Ready(Ok(()))
    }
}
