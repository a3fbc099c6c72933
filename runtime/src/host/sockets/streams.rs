//! The two directions of a connection, as a guest's streams.
//!
//! As with a kernel's send buffer, the bytes of a completed write reach the peer even if the guest
//! then closes the socket or exits. Unlike a kernel, the host resets the open streams of a guest that
//! is killed or crashes, because their end would look complete.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use skep_runtime_base::{Backlog, PipeReader, PipeWriter};
use tokio::runtime::Handle;
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

use super::{SocketQuota, UpstreamWaits};
use crate::host::lifecycle::StopSignals;

/// The size of one read.
const READ_MAX: usize = 64 * 1024;
/// The largest send buffer, whatever a guest requests. Linux has the same by default (`tcp_wmem`).
const SEND_BUFFER_MAX: usize = 4 << 20;
/// How often a closed socket's overflow is checked: nothing reports the eviction of a task that has ended.
const ORPHAN_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// A guest's input stream. Shared with its socket, which may shut it down.
#[derive(Clone)]
pub(super) struct Receiver {
    pipe: Arc<Mutex<PipeReader>>,
    /// Set if the peer is an upstream.
    pub(super) upstream_waits: Option<UpstreamWaits>,
}

/// A guest's output stream. Shared with its socket, which may shut it down.
#[derive(Clone)]
pub(super) struct Sender(Arc<Mutex<Sending>>);

struct Sending {
    pipe: PipeWriter,
    state: State,
    /// How many bytes may wait for the peer. The pipe's own buffer is the minimum.
    buffer_size: usize,
    quota: Arc<SocketQuota>,
    owner: Option<StopSignals>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// The peer has stopped reading, and the guest has not seen the error yet.
    Broken,
    /// The guest has shut it down, or has seen the error.
    Closed,
}

impl Receiver {
    pub(super) fn new(pipe: PipeReader) -> Self {
        Self { pipe: Arc::new(Mutex::new(pipe)), upstream_waits: None }
    }

    pub(super) fn shutdown(&self) {
        self.lock().close();
    }

    pub(super) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.lock().poll_readable(cx)
    }

    fn lock(&self) -> MutexGuard<'_, PipeReader> {
        self.pipe.lock()
    }
}

#[async_trait::async_trait]
impl Pollable for Receiver {
    async fn ready(&mut self) {
        let _wait = self.upstream_waits.as_ref().map(UpstreamWaits::begin);
        poll_fn(|cx| self.poll_ready(cx)).await;
    }
}

#[async_trait::async_trait]
impl InputStream for Receiver {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if size == 0 {
            return (!self.lock().has_ended()).then(Bytes::new).ok_or(StreamError::Closed);
        }
        match self.lock().try_bytes(size.min(READ_MAX)) {
            None => Ok(Bytes::new()),
            Some(Ok(bytes)) if bytes.is_empty() => Err(StreamError::Closed),
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(error)) => Err(failed(error)),
        }
    }
}

impl Sender {
    pub(super) fn new(pipe: PipeWriter, quota: Arc<SocketQuota>) -> Self {
        let sending = Sending { pipe, state: State::Open, buffer_size: 0, quota, owner: None };
        Self(Arc::new(Mutex::new(sending)))
    }

    pub(super) fn set_owner(&self, owner: Option<StopSignals>) {
        self.lock().owner = owner;
    }

    pub(super) fn set_buffer_size(&self, size: u64) {
        self.lock().buffer_size = usize::try_from(size).unwrap_or(usize::MAX).min(SEND_BUFFER_MAX);
    }

    pub(super) fn shutdown(&self) {
        let mut sending = self.lock();
        sending.close();
        sending.state = State::Closed;
    }

    fn lock(&self) -> MutexGuard<'_, Sending> {
        self.0.lock()
    }

    pub(super) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut sending = self.lock();
        if sending.state != State::Open {
            return Poll::Ready(());
        }
        sending.make_room();
        sending.pipe.poll_room(cx).map(|_| ())
    }
}

impl Sending {
    /// The host also calls this for a guest that is gone.
    fn close(&mut self) {
        match self.owner.as_ref().is_some_and(StopSignals::is_cut_short) {
            true => self.pipe.abort(),
            false => self.pipe.close(),
        }
    }

    fn make_room(&self) {
        self.pipe.make_room(self.buffer_size, || self.quota.acquire_overflow());
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.close();
        let backlog = self.pipe.backlog();
        if backlog.has_overflow()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(skep_api::boxed(expire(backlog, self.quota.clone())));
        }
    }
}

/// Resets a closed socket whose peer has stopped reading the overflow, or whose memory the node has
/// given to another task.
async fn expire(backlog: Backlog, quota: Arc<SocketQuota>) {
    let sent_or_evicted = async {
        while backlog.has_overflow() && quota.memory.eviction().is_none() {
            tokio::time::sleep(ORPHAN_CHECK_PERIOD).await;
        }
    };
    tokio::select! {
        () = sent_or_evicted => {}
        () = backlog.stalled() => {}
    }
    if backlog.has_overflow() {
        backlog.reset();
    }
}

#[async_trait::async_trait]
impl Pollable for Sender {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll_ready(cx)).await;
    }
}

/// As with TCP, the first write after the peer has closed succeeds and is lost, and the next one
/// fails. C libraries flush after each write, and would blame a failed flush on the preceding
/// write, which did arrive.
#[async_trait::async_trait]
impl OutputStream for Sender {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let mut sending = self.lock();
        match sending.state {
            State::Open => {}
            State::Broken => {
                sending.state = State::Closed;
                return Err(failed(io::ErrorKind::BrokenPipe.into()));
            }
            State::Closed => return Err(StreamError::Closed),
        }
        let length = bytes.len();
        match sending.pipe.try_give(bytes) {
            Ok(written) if written < length => {
                Err(StreamError::trap("more was written than check-write had allowed"))
            }
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                sending.state = State::Closed;
                Err(failed(error))
            }
            Err(_) => {
                sending.state = State::Broken;
                Ok(())
            }
        }
    }

    fn flush(&mut self) -> StreamResult<()> {
        match self.lock().state {
            State::Closed => Err(StreamError::Closed),
            State::Open | State::Broken => Ok(()),
        }
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let sending = self.lock();
        match sending.state {
            State::Closed => Err(StreamError::Closed),
            State::Broken => Ok(READ_MAX),
            State::Open => {
                sending.make_room();
                // The write will report any error.
                Ok(sending.pipe.room().unwrap_or(READ_MAX))
            }
        }
    }
}

fn failed(error: io::Error) -> StreamError {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return StreamError::Closed;
    }
    // A guest decodes a stream's error through its OS error number.
    let errno = match error.kind() {
        io::ErrorKind::ConnectionReset => rustix::io::Errno::CONNRESET,
        _ => rustix::io::Errno::IO,
    };
    StreamError::LastOperationFailed(io::Error::from(errno).into())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use skep_runtime_base::{NodeMemory, PIPE_BUFFER_MAX, Pipe, STALL_TIME_MAX};
    use tokio::io::AsyncReadExt;

    use super::*;

    const MIB: usize = 1 << 20;

    /// A node with 64 MiB, and the quota of a task that may use `limit` MiB.
    fn node(limit: u64) -> (Arc<NodeMemory>, Arc<SocketQuota>) {
        let node = NodeMemory::with_limit(skep_api::Bytes::mib(64));
        let memory = node.budget(skep_api::Bytes::mib(limit), skep_api::Bytes(0), || ());
        (node, SocketQuota::new(1, memory))
    }

    /// A socket that has written until it must wait, its peer, and the bytes.
    fn filled(quota: &Arc<SocketQuota>, size: usize) -> (Sender, Pipe, Vec<u8>) {
        let (near, far) = Pipe::pair();
        let (mut sender, mut sent) = (Sender::new(near.into_split().1, quota.clone()), Vec::new());
        sender.set_buffer_size(size as u64);
        while let room @ 1.. = sender.check_write().unwrap() {
            let part = vec![(sent.len() % 251) as u8; room.min(40_000)];
            sent.extend_from_slice(&part);
            sender.write(part.into()).unwrap();
        }
        (sender, far, sent)
    }

    #[tokio::test]
    async fn a_send_buffer_reaches_the_peer_after_its_task_has_ended() {
        for (size, expected) in [(1, PIPE_BUFFER_MAX), (MIB, MIB), (usize::MAX, SEND_BUFFER_MAX)] {
            let (node, quota) = node(64);
            let (sender, mut far, sent) = filled(&quota, size);
            assert_eq!(sent.len(), expected);
            drop((sender, quota));
            assert_eq!(node.usage().0.0, (expected - PIPE_BUFFER_MAX) as u64);
            let mut got = Vec::new();
            far.read_to_end(&mut got).await.unwrap();
            assert!(got == sent);
            assert_eq!(node.usage().0.0, 0);
        }
    }

    #[tokio::test]
    async fn a_full_send_buffer_has_room_again_when_the_peer_reads() {
        let (mut sender, mut far, _) = filled(&node(64).1, MIB);
        assert!(sender.ready().now_or_never().is_none());
        let mut part = vec![0; PIPE_BUFFER_MAX];
        let ((), read) = tokio::join!(sender.ready(), far.read_exact(&mut part));
        assert_eq!(sender.check_write().unwrap(), read.unwrap());
        // Only the overflow has bytes now.
        assert!(Receiver::new(far.into_split().0).ready().now_or_never().is_some());
    }

    #[tokio::test]
    async fn open_and_closed_sockets_share_a_quarter_of_the_memory_limit() {
        let (_, quota) = node(8);
        let (sender, far, sent) = filled(&quota, SEND_BUFFER_MAX);
        assert_eq!(sent.len(), 2 * MIB + PIPE_BUFFER_MAX);
        drop(sender);
        assert_eq!(filled(&quota, MIB).2.len(), PIPE_BUFFER_MAX);
        drop(far);
        assert_eq!(filled(&quota, MIB).2.len(), MIB);
    }

    #[tokio::test]
    async fn a_send_buffer_takes_only_spare_memory() {
        let (node, quota) = node(64);
        let other = node.budget(skep_api::Bytes::mib(64), skep_api::Bytes(0), || ());
        let _taken = other.charge(55 * MIB as u64).unwrap();
        assert_eq!(filled(&quota, SEND_BUFFER_MAX).2.len(), MIB + PIPE_BUFFER_MAX);
        assert!(other.eviction().is_none());
    }

    #[tokio::test]
    async fn the_send_buffers_count_as_sent_once_the_peer_has_read_them() {
        let (_, quota) = node(64);
        let (sender, mut far, _) = filled(&quota, MIB);
        drop(sender);
        assert!(quota.overflows_sent().now_or_never().is_none());
        far.read_to_end(&mut Vec::new()).await.unwrap();
        assert!(quota.overflows_sent().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_closed_socket_is_reset_if_its_peer_stops_reading() {
        let (node, quota) = node(64);
        let (sender, mut far, _) = filled(&quota, MIB);
        sender.shutdown();
        tokio::time::sleep(2 * STALL_TIME_MAX).await;
        drop(sender);
        for _ in 0..5 {
            tokio::time::sleep(STALL_TIME_MAX - ORPHAN_CHECK_PERIOD).await;
            far.read_u8().await.unwrap();
        }
        tokio::time::sleep(2 * STALL_TIME_MAX).await;
        assert_eq!(far.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert_eq!(node.usage().0.0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_eviction_frees_the_send_buffers_of_a_task_that_has_ended() {
        let (node, all) = (node(64).0, skep_api::Bytes::mib(64));
        let quota = SocketQuota::new(1, node.budget(all, all, || ()));
        let (sender, mut far, _) = filled(&quota, MIB);
        quota.memory.end_reservation();
        drop((sender, quota));
        let _taken = node.budget(all, all, || ()).charge(all.0).unwrap();
        tokio::time::sleep(2 * ORPHAN_CHECK_PERIOD).await;
        assert_eq!(far.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }

    #[test]
    fn the_first_write_after_the_peer_closed_is_lost_and_the_next_fails() {
        let (near, far) = Pipe::pair();
        let mut sender = Sender::new(near.into_split().1, node(1).1);
        sender.write(Bytes::from_static(b"arrives")).unwrap();
        drop(far);
        assert!(sender.check_write().unwrap() > 0);
        sender.flush().unwrap();
        sender.write(Bytes::from_static(b"lost")).unwrap();
        sender.flush().unwrap();
        assert!(matches!(sender.write(Bytes::from_static(b"fails")), Err(StreamError::Closed)));
        assert!(matches!(sender.check_write(), Err(StreamError::Closed)));
    }

    #[test]
    fn a_receiver_ends_after_its_last_byte() {
        let (near, far) = Pipe::pair();
        let mut receiver = Receiver::new(near.into_split().0);
        assert!(receiver.read(10).unwrap().is_empty());
        let (_reader, mut writer) = far.into_split();
        writer.try_write(b"last").unwrap();
        drop(writer);
        assert_eq!(receiver.read(3).unwrap(), "las");
        assert!(receiver.read(0).unwrap().is_empty());
        assert_eq!(receiver.read(3).unwrap(), "t");
        assert!(matches!(receiver.read(0), Err(StreamError::Closed)));
        assert!(matches!(receiver.read(3), Err(StreamError::Closed)));
    }

    #[test]
    fn an_open_stream_ends_in_order_only_if_its_guest_exits_by_itself() {
        use crate::Outcome;
        for (outcome, was_stopped, is_whole) in [
            (Outcome::Exited(1), false, true),
            (Outcome::Exited(0), true, true),
            (Outcome::Exited(143), true, false),
            (Outcome::Trapped("unreachable".to_owned()), false, false),
        ] {
            let ((near, mut far), stops) = (Pipe::pair(), StopSignals::default());
            let sender = Sender::new(near.into_split().1, node(1).1);
            sender.set_owner(Some(stops.clone()));
            if was_stopped {
                stops.request(Duration::ZERO);
            }
            stops.note_end(&outcome);
            drop(sender);
            let end = far.halves().0.try_bytes(1).unwrap();
            assert_eq!(end.is_ok(), is_whole, "{outcome:?}");
        }
    }
}
