//! A connection in memory: one byte stream in each direction.
//!
//! It behaves like TCP: bytes arrive in order, each direction closes separately (`shutdown`),
//! dropping an end closes both, and `reset` aborts both at once. Each direction buffers at most
//! [`PIPE_BUFFER_MAX`] bytes, after which the writer waits for the reader. Bytes are copied once,
//! when they are written, and a guest's write to an empty buffer is not copied at all.
//!
//! A guest's socket with a larger send buffer moves full buffers to the pipe's overflow. The reader
//! gets those first, also after the writer is gone.

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::requests::{RequestCounter, Side, Turns};

/// The buffer of one direction: the most that one read or write of a guest moves.
pub const PIPE_BUFFER_MAX: usize = 64 * 1024;

/// One end of a connection in memory. Dropping it closes it.
#[derive(Debug)]
pub struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

/// The receiving half of an end. Once it is dropped, the other end's writes fail.
#[derive(Debug)]
pub struct PipeReader(Arc<Channel>);

/// The sending half of an end. Once it is dropped, the other end reads to the end of the stream.
#[derive(Debug)]
pub struct PipeWriter(Arc<Channel>);

/// The unread bytes of one direction. It does not keep the connection alive.
#[derive(Debug)]
pub struct Backlog(Weak<Channel>);

/// How long a closed socket waits for a peer that reads nothing. Linux waits about as long
/// (`tcp_orphan_retries`).
pub const STALL_TIME_MAX: Duration = Duration::from_secs(300);
/// How many such periods a peer gets that keeps reading.
const STALL_PERIODS_MAX: u32 = 12;

impl Pipe {
    /// Both ends of a new connection.
    pub fn pair() -> (Self, Self) {
        let (there, back) = (Arc::<Channel>::default(), Arc::<Channel>::default());
        (
            Self { reader: PipeReader(back.clone()), writer: PipeWriter(there.clone()) },
            Self { reader: PipeReader(there), writer: PipeWriter(back) },
        )
    }

    /// Aborts the connection. Buffered bytes are lost, and both ends get "connection reset".
    pub fn reset(self) {
        self.reader.0.reset();
        self.writer.0.reset();
    }

    /// Makes dropping this end a reset, unless it was shut down first. An end that forwards another
    /// connection needs this, so that no failure or cancellation looks like the end of the stream.
    pub fn reset_unless_shut_down(&self) {
        self.writer.0.lock().needs_shutdown = true;
    }

    /// Counts the HTTP requests that this end sends, and how the other end responds.
    pub fn count_requests(&self, counter: Arc<RequestCounter>) {
        let turns = Arc::new(Turns::new(counter));
        self.writer.0.lock().turns = Some((turns.clone(), Side::Client));
        self.reader.0.lock().turns = Some((turns, Side::Server));
    }

    /// Borrows the two halves of this end, so that the caller can still [`reset`](Self::reset) it.
    pub fn halves(&mut self) -> (&mut PipeReader, &mut PipeWriter) {
        (&mut self.reader, &mut self.writer)
    }

    /// Keeps a value alive until both ends are dropped.
    pub fn keep(&self, value: impl Any + Send + Sync) {
        self.writer.0.lock().guard = Some(Box::new(value));
    }

    /// The two halves of this end.
    pub fn into_split(self) -> (PipeReader, PipeWriter) {
        (self.reader, self.writer)
    }
}

impl PipeReader {
    /// Reads up to `size` bytes as soon as there are any. Empty at the end of the stream.
    pub fn poll_bytes(&mut self, cx: &mut Context<'_>, size: usize) -> Poll<io::Result<Bytes>> {
        let mut state = self.0.lock();
        match state.take(size) {
            Some(result) => Poll::Ready(result),
            None => {
                state.reader_waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Reads up to `size` buffered bytes. `None` if a read would wait.
    pub fn try_bytes(&mut self, size: usize) -> Option<io::Result<Bytes>> {
        self.0.lock().take(size)
    }

    pub fn backlog(&self) -> Backlog {
        Backlog(Arc::downgrade(&self.0))
    }

    /// Whether all bytes are read, and no more can come.
    pub fn has_ended(&self) -> bool {
        let state = self.0.lock();
        let is_closed = state.end == End::Closed || state.reader_gone;
        is_closed && state.waiting() == 0 && state.overflow.is_empty()
    }

    /// Waits until the stream is readable.
    pub fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        let has_bytes = state.waiting() > 0 || !state.overflow.is_empty();
        if has_bytes || state.end != End::Open || state.reader_gone {
            return Poll::Ready(());
        }
        state.reader_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Stops reading, so that the other end's writes fail.
    pub fn close(&mut self) {
        self.0.lock().close_reader();
    }
}

impl PipeWriter {
    /// How many bytes can be written now.
    pub fn room(&self) -> io::Result<usize> {
        self.0.lock().room()
    }

    /// Waits until there is room, or a write would fail.
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        match state.room() {
            Ok(0) => {
                state.writer_waker = Some(cx.waker().clone());
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }

    /// Waits until the other end stops reading.
    pub fn poll_unread(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.room().is_err() {
            return Poll::Ready(());
        }
        state.writer_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Writes as many bytes as fit, and returns their number.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().put(bytes)
    }

    /// Like [`try_write`](Self::try_write), but can pass the bytes on without a copy.
    pub fn try_give(&mut self, bytes: Bytes) -> io::Result<usize> {
        self.0.lock().put_whole(bytes)
    }

    /// Closes the stream. The other end reads the buffered bytes, then the end of the stream.
    pub fn close(&mut self) {
        self.0.lock().end_writer(End::Closed);
    }

    /// Breaks an open stream. The other end reads the buffered bytes, then gets "connection reset".
    pub fn abort(&mut self) {
        self.0.lock().end_writer(End::Reset);
    }

    /// Moves a full buffer to the overflow, if both together hold less than `size` bytes and
    /// `permit` returns a value. That value lives until the bytes are read or discarded.
    pub fn make_room<P: Any + Send + Sync>(&self, size: usize, permit: impl FnOnce() -> Option<P>) {
        let mut state = self.0.lock();
        if matches!(state.room(), Ok(0))
            && (state.overflow.len() + 1) * PIPE_BUFFER_MAX < size
            && let Some(permit) = permit()
        {
            // A copy has no spare capacity, which the permit would not cover.
            let bytes = Bytes::from([&state.whole[..], &state.buffer[..]].concat());
            (state.whole, state.buffer) = (Bytes::new(), BytesMut::new());
            state.overflow.push_back((bytes, Box::new(permit)));
        }
    }

    pub fn backlog(&self) -> Backlog {
        Backlog(Arc::downgrade(&self.0))
    }
}

impl Backlog {
    /// Completes after five minutes without a read, and at the latest after an hour.
    pub async fn stalled(&self) {
        let reads = || self.0.upgrade().map(|channel| channel.lock().reads);
        for _ in 0..STALL_PERIODS_MAX {
            let before = reads();
            tokio::time::sleep(STALL_TIME_MAX).await;
            if reads() == before {
                return;
            }
        }
    }

    pub fn has_overflow(&self) -> bool {
        self.0.upgrade().is_some_and(|channel| !channel.lock().overflow.is_empty())
    }

    /// Discards all unread bytes of its direction. The reader gets "connection reset".
    pub fn reset(&self) {
        if let Some(channel) = self.0.upgrade() {
            channel.reset();
        }
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.close();
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        let end = if state.needs_shutdown { End::Reset } else { End::Closed };
        state.end_writer(end);
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes = ready!(self.reader.poll_bytes(cx, buf.remaining()))?;
        buf.put_slice(&bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        ready!(self.writer.poll_room(cx))?;
        Poll::Ready(self.writer.try_write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.close();
        Poll::Ready(Ok(()))
    }
}

/// One direction.
#[derive(Debug, Default)]
struct Channel(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Earlier buffers, each with the permit for its memory. They precede the other bytes.
    overflow: VecDeque<(Bytes, Box<dyn Any + Send + Sync>)>,
    /// How many reads have returned bytes.
    reads: u64,
    /// Bytes that were passed without a copy. They precede the buffer.
    whole: Bytes,
    buffer: BytesMut,
    end: End,
    /// Whether dropping the writer of an open stream resets it.
    needs_shutdown: bool,
    reader_gone: bool,
    reader_waker: Option<Waker>,
    writer_waker: Option<Waker>,
    guard: Option<Box<dyn Any + Send + Sync>>,
    /// With the side that writes in this direction.
    turns: Option<(Arc<Turns>, Side)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum End {
    #[default]
    Open,
    Closed,
    Reset,
}

impl Channel {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn reset(&self) {
        let mut state = self.lock();
        state.end = End::Reset;
        state.forget();
        state.wake_both();
    }
}

impl State {
    /// The number of unread bytes, without the overflow.
    fn waiting(&self) -> usize {
        self.whole.len() + self.buffer.len()
    }

    fn forget(&mut self) {
        self.overflow.clear();
        self.whole = Bytes::new();
        self.buffer = BytesMut::new();
    }

    fn take(&mut self, size: usize) -> Option<io::Result<Bytes>> {
        self.reads += u64::from(self.waiting() > 0 || !self.overflow.is_empty());
        if let Some((first, _)) = self.overflow.front_mut() {
            let bytes = first.split_to(size.min(first.len()));
            if first.is_empty() {
                self.overflow.pop_front();
                wake(&mut self.writer_waker);
            }
            return Some(Ok(bytes));
        }
        if !self.whole.is_empty() {
            let bytes = self.whole.split_to(size.min(self.whole.len()));
            wake(&mut self.writer_waker);
            return Some(Ok(bytes));
        }
        if !self.buffer.is_empty() {
            let bytes = self.buffer.split_to(size.min(self.buffer.len())).freeze();
            if !self.buffer.has_remaining() {
                // An idle connection holds no memory.
                self.buffer = BytesMut::new();
            }
            wake(&mut self.writer_waker);
            return Some(Ok(bytes));
        }
        match self.end {
            End::Reset => Some(Err(io::ErrorKind::ConnectionReset.into())),
            End::Closed => Some(Ok(Bytes::new())),
            End::Open if self.reader_gone => Some(Ok(Bytes::new())),
            End::Open => None,
        }
    }

    fn room(&self) -> io::Result<usize> {
        match self.end {
            End::Reset => Err(io::ErrorKind::ConnectionReset.into()),
            End::Closed => Err(io::ErrorKind::BrokenPipe.into()),
            End::Open if self.reader_gone => Err(io::ErrorKind::BrokenPipe.into()),
            End::Open => Ok(PIPE_BUFFER_MAX - self.waiting()),
        }
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = self.room()?.min(bytes.len());
        self.note_write(&bytes[..size]);
        self.buffer.extend_from_slice(&bytes[..size]);
        wake(&mut self.reader_waker);
        Ok(size)
    }

    fn put_whole(&mut self, bytes: Bytes) -> io::Result<usize> {
        if self.waiting() > 0 || bytes.len() > self.room()? {
            return self.put(&bytes);
        }
        self.note_write(&bytes);
        self.whole = bytes;
        wake(&mut self.reader_waker);
        Ok(self.whole.len())
    }

    fn note_write(&self, bytes: &[u8]) {
        if let Some((turns, side)) = &self.turns {
            turns.wrote(*side, bytes);
        }
    }

    fn close_reader(&mut self) {
        self.reader_gone = true;
        self.forget();
        self.wake_both();
    }

    fn end_writer(&mut self, end: End) {
        if self.end == End::Open {
            self.end = end;
            if let Some((turns, side)) = &self.turns {
                turns.closed(*side);
            }
        }
        self.wake_both();
    }

    fn wake_both(&mut self) {
        wake(&mut self.reader_waker);
        wake(&mut self.writer_waker);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bytes_arrive_in_order_and_each_direction_ends_by_itself() {
        let (mut left, mut right) = Pipe::pair();
        left.write_all(b"ping").await.unwrap();
        left.shutdown().await.unwrap();
        let mut got = Vec::new();
        right.read_to_end(&mut got).await.unwrap();
        assert_eq!(got, b"ping");
        right.write_all(b"pong").await.unwrap();
        drop(right);
        got.clear();
        left.read_to_end(&mut got).await.unwrap();
        assert_eq!(got, b"pong");
    }

    #[tokio::test]
    async fn a_writer_waits_for_the_reader() {
        let (mut left, mut right) = Pipe::pair();
        let data = vec![7; 3 * PIPE_BUFFER_MAX];
        let sent = data.clone();
        let writer = tokio::spawn(async move {
            left.write_all(&sent).await.unwrap();
        });
        let mut got = vec![0; data.len()];
        right.read_exact(&mut got).await.unwrap();
        writer.await.unwrap();
        assert!(got == data);
        let (mut left, right) = Pipe::pair();
        assert_eq!(left.writer.try_write(&data).unwrap(), PIPE_BUFFER_MAX);
        assert_eq!(left.writer.room().unwrap(), 0);
        drop(right);
        assert_eq!(left.writer.room().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }

    #[tokio::test]
    async fn bytes_passed_without_a_copy_keep_their_order_and_count() {
        let (mut left, mut right) = Pipe::pair();
        let whole = Bytes::from(vec![1; 5000]);
        let at = whole.as_ptr();
        assert_eq!(left.writer.try_give(whole).unwrap(), 5000);
        assert_eq!(left.writer.try_give(Bytes::from_static(b"then")).unwrap(), 4);
        assert_eq!(left.writer.room().unwrap(), PIPE_BUFFER_MAX - 5004);
        let first = right.reader.try_bytes(4999).unwrap().unwrap();
        assert_eq!((first.len(), first.as_ptr()), (4999, at), "not copied");
        let mut rest = [0; 5];
        right.read_exact(&mut rest).await.unwrap();
        assert_eq!(&rest, b"\x01then");
        let much = Bytes::from(vec![2; PIPE_BUFFER_MAX + 1]);
        assert_eq!(left.writer.try_give(much).unwrap(), PIPE_BUFFER_MAX);
        assert_eq!(left.writer.room().unwrap(), 0);
    }

    #[tokio::test]
    async fn a_reset_reaches_both_ends() {
        let (mut left, right) = Pipe::pair();
        left.write_all(b"lost").await.unwrap();
        right.reset();
        assert_eq!(left.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert_eq!(left.write_u8(1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn a_forwarding_end_is_reset_after_its_bytes_unless_it_was_shut_down() {
        for is_shut_down in [false, true] {
            let ((mut near, mut far), mut read) = (Pipe::pair(), Vec::new());
            near.reset_unless_shut_down();
            near.write_all(b"part").await.unwrap();
            if is_shut_down {
                near.shutdown().await.unwrap();
            }
            drop(near);
            let error = far.read_to_end(&mut read).await.err().map(|error| error.kind());
            let expected = (!is_shut_down).then_some(io::ErrorKind::ConnectionReset);
            assert_eq!((&read[..], error), (&b"part"[..], expected));
        }
    }
}
