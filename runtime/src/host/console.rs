//! The standard streams of a command that a user is attached to. They carry bytes, not log lines.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime_wasi::cli::{IsTerminal, StdinStream, StdoutStream};
use wasmtime_wasi::p2::{self, Pollable, StreamError, StreamResult};

use crate::OutputStream;

/// How much a guest may write at once.
const WRITE_MAX: usize = 64 * 1024;

/// The user's end of a command's standard streams.
#[async_trait]
pub trait Console: Send + Sync {
    /// Whether standard input, output and error are terminals.
    fn terminals(&self) -> [bool; 3];

    /// Requests the next piece of input. It is empty at the end.
    async fn read(&self) -> Vec<u8>;

    /// Queues output. Must not block, because it runs on the guest's thread.
    fn write(&self, stream: OutputStream, bytes: &[u8]);

    /// Waits until little output is queued.
    async fn writable(&self);

    /// Whether its output has no reader any more, so that a write fails.
    fn is_closed(&self) -> bool {
        false
    }

    /// Whether its output waits for the rate limit of a log.
    fn is_throttled(&self) -> bool {
        false
    }
}

/// As in Docker, a terminal is an `xterm` unless the variables already name its type.
pub(crate) fn name_terminal(console: &dyn Console, variables: &mut Vec<(String, String)>) {
    if console.terminals().contains(&true) && variables.iter().all(|(name, _)| name != "TERM") {
        variables.push(("TERM".to_owned(), "xterm".to_owned()));
    }
}

/// A writer to one of the console's outputs.
pub(crate) fn output(
    console: &Arc<dyn Console>,
    stream: OutputStream,
) -> Box<dyn StdoutStream + Sync> {
    Box::new(Writer::new(console, stream))
}

/// Standard input. Clones share what has arrived, so nothing is lost when a guest closes one or a
/// child ends.
#[derive(Clone)]
pub(crate) struct Reader {
    console: Arc<dyn Console>,
    input: Arc<Mutex<Input>>,
    /// Whether this stream has taken a terminal's Ctrl-D.
    is_closed: bool,
}

#[derive(Default)]
struct Input {
    unread: Bytes,
    has_ended: bool,
    request: Option<BoxFuture<'static, Vec<u8>>>,
}

impl Reader {
    pub(crate) fn new(console: Arc<dyn Console>) -> Self {
        Self { console, input: Arc::default(), is_closed: false }
    }

    /// Programs such as Django's shell check, without waiting, whether input was piped to them.
    pub(crate) fn read_ahead(&self) {
        // Polling a request again would take the wake-up from the instance that waits for it.
        if !self.is_terminal() && self.input.lock().request.is_none() {
            let _ = self.poll_take(&mut Context::from_waker(Waker::noop()), 0);
        }
    }

    /// All that can be read without waiting.
    pub(crate) fn take_waiting(&self) -> Vec<u8> {
        let (mut all, cx) = (Vec::new(), &mut Context::from_waker(Waker::noop()));
        while let Poll::Ready(Some(bytes)) = self.poll_take(cx, usize::MAX) {
            all.extend_from_slice(&bytes);
        }
        all
    }

    /// On a terminal, an end closes only the stream that reads it. The others, such as that of the
    /// shell whose child it ends, get further input.
    fn poll_read_max(&mut self, cx: &mut Context<'_>, max: usize) -> Poll<Option<Bytes>> {
        let bytes = ready!(self.poll_take(cx, max));
        if bytes.is_none() && max > 0 && !self.is_closed && self.is_terminal() {
            (self.is_closed, self.input.lock().has_ended) = (true, false);
        }
        Poll::Ready(bytes)
    }

    /// Up to `max` bytes, and from a terminal at most one line. `None` at the end.
    fn poll_take(&self, cx: &mut Context<'_>, max: usize) -> Poll<Option<Bytes>> {
        if self.is_closed {
            return Poll::Ready(None);
        }
        let input = &mut *self.input.lock();
        if input.unread.is_empty() && !input.has_ended {
            let console = self.console.clone();
            let request = || Box::pin(async move { console.read().await }) as _;
            input.unread =
                ready!(input.request.get_or_insert_with(request).as_mut().poll(cx)).into();
            (input.request, input.has_ended) = (None, input.unread.is_empty());
        }
        let unread = &input.unread[..max.min(input.unread.len())];
        let newline = self.is_terminal().then(|| unread.iter().position(|byte| *byte == b'\n'));
        let len = newline.flatten().map_or(unread.len(), |at| at + 1);
        Poll::Ready((!input.has_ended).then(|| input.unread.split_to(len)))
    }
}

impl IsTerminal for Reader {
    fn is_terminal(&self) -> bool {
        self.console.terminals()[0]
    }
}

impl StdinStream for Reader {
    fn p2_stream(&self) -> Box<dyn p2::InputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn AsyncRead + Send + Sync> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for Reader {
    async fn ready(&mut self) {
        std::future::poll_fn(|cx| self.poll_take(cx, 0)).await;
    }
}

impl p2::InputStream for Reader {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        match self.poll_read_max(&mut Context::from_waker(Waker::noop()), size) {
            Poll::Ready(bytes) => bytes.ok_or(StreamError::Closed),
            Poll::Pending => Ok(Bytes::new()),
        }
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes = ready!(self.poll_read_max(cx, buffer.remaining()));
        buffer.put_slice(&bytes.unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

/// Standard output or error.
struct Writer {
    console: Arc<dyn Console>,
    stream: OutputStream,
    /// The wait before the next write. The lock only makes it `Sync`.
    wait: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Writer {
    fn new(console: &Arc<dyn Console>, stream: OutputStream) -> Self {
        Self { console: console.clone(), stream, wait: Mutex::default() }
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (console, wait) = (self.console.clone(), self.wait.get_mut());
        let writable = || Box::pin(async move { console.writable().await }) as _;
        ready!(wait.get_or_insert_with(writable).as_mut().poll(cx));
        *wait = None;
        Poll::Ready(())
    }
}

impl IsTerminal for Writer {
    fn is_terminal(&self) -> bool {
        let [_, stdout, stderr] = self.console.terminals();
        if self.stream == OutputStream::Stdout { stdout } else { stderr }
    }
}

impl StdoutStream for Writer {
    fn p2_stream(&self) -> Box<dyn p2::OutputStream> {
        Box::new(Self::new(&self.console, self.stream))
    }

    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(Self::new(&self.console, self.stream))
    }
}

#[async_trait]
impl Pollable for Writer {
    async fn ready(&mut self) {
        std::future::poll_fn(|cx| self.poll_writable(cx)).await;
    }
}

impl p2::OutputStream for Writer {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.console.is_closed() {
            return Err(StreamError::Closed);
        }
        if bytes.len() > WRITE_MAX {
            return Err(StreamError::trap("the write is larger than `check-write` permits"));
        }
        self.console.write(self.stream, &bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let is_ready = self.poll_writable(&mut Context::from_waker(Waker::noop())).is_ready();
        // A wait that nothing polls again could keep its turn from the other output.
        *self.wait.get_mut() = None;
        Ok(if is_ready { WRITE_MAX } else { 0 })
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx));
        if self.console.is_closed() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let written = bytes.len().min(WRITE_MAX);
        self.console.write(self.stream, &bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    struct Typist {
        is_terminal: bool,
        requests: AtomicUsize,
    }

    #[async_trait]
    impl Console for Typist {
        fn terminals(&self) -> [bool; 3] {
            [self.is_terminal; 3]
        }

        async fn read(&self) -> Vec<u8> {
            let is_end = self.requests.fetch_add(1, Ordering::Relaxed) == 1;
            if is_end { Vec::new() } else { b"a\nb\n".to_vec() }
        }

        fn write(&self, _: OutputStream, _: &[u8]) {}

        async fn writable(&self) {}
    }

    #[test]
    fn only_a_pipe_is_read_ahead_and_only_a_terminal_by_lines() {
        for (is_terminal, requests, pieces) in [(false, 1, "a\nb\n|"), (true, 0, "a\n|b\n|")] {
            let typist = || Arc::new(Typist { is_terminal, requests: AtomicUsize::new(0) });
            let attached = typist();
            Reader::new(attached.clone()).read_ahead();
            assert_eq!(attached.requests.load(Ordering::Relaxed), requests);

            let mut reader = Reader::new(typist());
            let read = std::iter::from_fn(|| p2::InputStream::read(&mut reader, 64).ok());
            let read = read.map(|piece| format!("{}|", String::from_utf8_lossy(&piece)));
            assert_eq!(String::from_iter(read), pieces);
        }
    }

    #[test]
    fn ctrl_d_ends_only_the_stream_that_reads_it() {
        for is_terminal in [false, true] {
            let input =
                Reader::new(Arc::new(Typist { is_terminal, requests: AtomicUsize::new(1) }));
            let (mut parent, mut child) = (input.p2_stream(), input.p2_stream());
            assert!(child.read(64).is_err() && child.read(64).is_err());
            assert_eq!(parent.read(2).ok(), is_terminal.then(|| Bytes::from("a\n")));
        }
    }
}
