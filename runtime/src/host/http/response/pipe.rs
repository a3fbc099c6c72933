//! One buffer between the guest that writes a response's body and the connection that sends it.
//!
//! The connection is woken only after the guest has returned, waited or yielded. A short body thus
//! leaves in one piece with its length, and any other streams.
//!
//! | the guest | the buffer |
//! |---|---|
//! | has set its response | holds the guest back at [`BODY_CHUNK_MAX`] bytes, which each instance is charged for |
//! | has not, so nothing reads yet | grows, and is charged to the task's memory |

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use skep_executor::defer_wake;
use skep_runtime_base::{MemoryBudget, Refusal};
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::host::http::Buffer;
use crate::host::http::client::BODY_CHUNK_MAX;

/// How far an instance has come with its current request.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Phase>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    #[default]
    WithoutResponse,
    /// It was trapped, because it wrote more than fits into the task's memory before its response.
    Overflowed(Refusal),
    Responded,
    /// A body that is still open ends normally. Guests with a garbage collector can leave it so.
    Returned,
}

/// The guest's `outgoing-body`. Unless it is finished or its handler has returned, the body fails.
pub(crate) struct Writer {
    pipe: Arc<Pipe>,
    has_stream: bool,
}

/// The guest's `output-stream`.
struct Stream {
    pipe: Arc<Pipe>,
    /// Whether `check-write` has allowed the next write.
    is_permitted: bool,
}

struct Reader {
    pipe: Arc<Pipe>,
    /// What it has taken from the buffer and not yet passed on.
    taken: Bytes,
}

struct Pipe {
    state: Mutex<State>,
    stated_length: Option<u64>,
    progress: Progress,
    memory: Arc<MemoryBudget>,
}

#[derive(Default)]
struct State {
    /// `None` once the reader is gone.
    content: Option<Content>,
    written: u64,
    end: End,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

enum Content {
    Short(Vec<u8>),
    Charged(Buffer),
}

/// What follows the data.
#[derive(Default)]
enum End {
    #[default]
    Open,
    Complete,
    Trailers(Box<HeaderMap>),
    /// The guest dropped the body, or finished it with another length than it had stated.
    Aborted,
    /// The instance ended.
    Incomplete,
}

impl Progress {
    pub(crate) fn phase(&self) -> Phase {
        *self.0.lock()
    }

    pub(crate) fn enter(&self, phase: Phase) {
        *self.0.lock() = phase;
    }
}

impl Writer {
    pub(super) fn new(
        stated_length: Option<u64>,
        progress: Progress,
        memory: Arc<MemoryBudget>,
    ) -> (Self, WasiBody) {
        let state = Mutex::new(State { content: Some(Content::EMPTY), ..State::default() });
        let pipe = Arc::new(Pipe { state, stated_length, progress, memory });
        let reader = Reader { pipe: pipe.clone(), taken: Bytes::new() };
        (Self { pipe, has_stream: true }, reader.boxed_unsync())
    }

    pub(super) fn take_stream(&mut self) -> Option<DynOutputStream> {
        let stream = || Box::new(Stream { pipe: self.pipe.clone(), is_permitted: false }) as _;
        std::mem::take(&mut self.has_stream).then(stream)
    }

    pub(super) fn finish(self, trailers: Option<HeaderMap>) -> Result<(), ErrorCode> {
        let written = self.pipe.state.lock().written;
        if self.pipe.stated_length.is_some_and(|length| length != written) {
            self.abort();
            return Err(ErrorCode::HttpResponseBodySize(Some(written)));
        }
        self.pipe.end(trailers.map_or(End::Complete, |it| End::Trailers(Box::new(it))));
        Ok(())
    }

    pub(super) fn abort(self) {
        self.pipe.end(End::Aborted);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let has_returned = self.pipe.progress.phase() == Phase::Returned;
        self.pipe.end(if has_returned { End::Complete } else { End::Incomplete });
    }
}

impl Pipe {
    /// Only the first end counts.
    fn end(&self, end: End) {
        let mut state = self.state.lock();
        if matches!(state.end, End::Open) {
            state.end = end;
            let reader = state.reader.take();
            drop(state);
            reader.into_iter().for_each(defer_wake);
        }
    }

    fn is_unread(&self) -> bool {
        self.progress.phase() == Phase::WithoutResponse
    }

    fn has_room(&self, content: &Content) -> bool {
        content.len() < BODY_CHUNK_MAX || self.is_unread()
    }

    fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.content.as_ref().is_none_or(|content| self.has_room(content)) {
            return Poll::Ready(());
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    fn write(&self, bytes: Bytes, is_permitted: bool) -> StreamResult<()> {
        let mut state = self.state.lock();
        let State { content: Some(content), written, reader, .. } = &mut *state else {
            return Err(StreamError::Closed);
        };
        if bytes.is_empty() {
            return Ok(());
        }
        // wasmtime accepts a second chunk without `check-write`.
        let fits = is_permitted || content.len() <= BODY_CHUNK_MAX || self.is_unread();
        if bytes.len() > BODY_CHUNK_MAX || !fits {
            return Err(StreamError::trap("write exceeded budget"));
        }
        // An excess is counted too, so that all later writes and `finish` fail.
        *written += bytes.len() as u64;
        if self.stated_length.is_some_and(|length| *written > length) {
            let error = ErrorCode::HttpResponseBodySize(Some(*written));
            return Err(StreamError::LastOperationFailed(wasmtime::Error::new(error)));
        }
        let rest = self.stated_length.map(|length| length - *written);
        let pushed = match content.len() >= BODY_CHUNK_MAX && self.is_unread() {
            true => content.charge(&self.memory).and_then(|()| content.push(bytes, rest)),
            false => content.push(bytes, rest),
        };
        let reader = reader.take();
        drop(state);
        reader.into_iter().for_each(defer_wake);
        pushed.map_err(|refusal| {
            self.progress.enter(Phase::Overflowed(refusal));
            StreamError::trap("the response's body does not fit in the task's memory")
        })
    }
}

impl Content {
    const EMPTY: Self = Self::Short(Vec::new());

    fn len(&self) -> usize {
        match self {
            Self::Short(bytes) => bytes.len(),
            Self::Charged(buffer) => buffer.as_ref().len(),
        }
    }

    fn charge(&mut self, memory: &Arc<MemoryBudget>) -> Result<(), Refusal> {
        if let Self::Short(bytes) = self {
            *self = Self::Charged(Buffer::new(std::mem::take(bytes), memory)?);
        }
        Ok(())
    }

    /// `rest` is the number of bytes that will follow, if it is known.
    fn push(&mut self, data: Bytes, rest: Option<u64>) -> Result<(), Refusal> {
        match self {
            Self::Charged(buffer) => return buffer.push(&data),
            // Without a copy.
            Self::Short(bytes) if bytes.is_empty() => *bytes = data.into(),
            Self::Short(bytes) => {
                let needed = bytes.len() + data.len();
                if needed > bytes.capacity() {
                    let expected = rest.unwrap_or(3 * needed as u64);
                    let spare = expected.min(BODY_CHUNK_MAX.saturating_sub(needed) as u64);
                    bytes.reserve_exact(data.len() + spare as usize);
                }
                bytes.extend_from_slice(&data);
            }
        }
        Ok(())
    }

    fn take(&mut self) -> Bytes {
        match std::mem::replace(self, Self::EMPTY) {
            Self::Short(bytes) => bytes.into(),
            Self::Charged(buffer) => buffer.into_bytes(),
        }
    }
}

#[async_trait::async_trait]
impl Pollable for Stream {
    async fn ready(&mut self) {
        poll_fn(|cx| self.pipe.poll_room(cx)).await;
    }
}

#[async_trait::async_trait]
impl OutputStream for Stream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let is_permitted = !bytes.is_empty() && std::mem::take(&mut self.is_permitted);
        self.pipe.write(bytes, is_permitted)
    }

    /// The connection gets what was written as soon as the guest waits or yields.
    fn flush(&mut self) -> StreamResult<()> {
        self.pipe.state.lock().content.as_ref().map(drop).ok_or(StreamError::Closed)
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let state = self.pipe.state.lock();
        let has_room = self.pipe.has_room(state.content.as_ref().ok_or(StreamError::Closed)?);
        self.is_permitted = has_room;
        Ok(if has_room { BODY_CHUNK_MAX } else { 0 })
    }

    /// The default allocates five futures for this. Its callers pass at most [`BODY_CHUNK_MAX`] bytes.
    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        poll_fn(|cx| self.pipe.poll_room(cx)).await;
        self.write(bytes)
    }
}

impl Body for Reader {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Self { pipe, taken } = &mut *self;
        if taken.is_empty() {
            let mut state = pipe.state.lock();
            let Some(content) = state.content.as_mut().filter(|content| content.len() > 0) else {
                return state.poll_end(cx);
            };
            *taken = content.take();
            let writer = state.writer.take();
            drop(state);
            writer.into_iter().for_each(Waker::wake);
        }
        Poll::Ready(Some(Ok(Frame::data(taken.split_to(taken.len().min(BODY_CHUNK_MAX))))))
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().exact() == Some(0)
    }

    /// A server would take the length of a body that is cut short for the true one.
    fn size_hint(&self) -> SizeHint {
        let state = self.pipe.state.lock();
        let is_whole = matches!(state.end, End::Complete)
            && self.pipe.stated_length.is_none_or(|length| length == state.written);
        let rest = self.taken.len() + state.content.as_ref().map_or(0, Content::len);
        if is_whole { SizeHint::with_exact(rest as u64) } else { SizeHint::default() }
    }
}

impl State {
    fn poll_end(&mut self, cx: &Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if matches!(self.end, End::Open) {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(match std::mem::replace(&mut self.end, End::Complete) {
            End::Open | End::Complete => None,
            End::Trailers(trailers) => Some(Ok(Frame::trailers(*trailers))),
            End::Aborted => Some(Err(Error::HttpProtocolError)),
            End::Incomplete => Some(Err(Error::HttpResponseIncomplete)),
        })
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.pipe.state.lock();
        let (content, writer) = (state.content.take(), state.writer.take());
        drop(state);
        drop(content);
        writer.into_iter().for_each(Waker::wake);
    }
}
