//! Connects a guest's standard streams, and splits the output for its log into lines.
//!
//! A line ends at a line feed (a preceding carriage return is removed too), at [`LINE_MAX`] bytes,
//! or when the instance ends. Only the unfinished line is buffered. A guest that writes faster than
//! [`LOG_RATE_MAX`](crate::LOG_RATE_MAX) has to wait, so no output is lost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream as WasiStream, Pollable, StreamResult};

use super::console::{self, Console, Reader};
use super::task::Task;
use crate::limits::rate::{LINE_COST, Rate};
use crate::{Output, OutputStream};

/// The longest line: enough for a JSON document or a stack trace. A longer one is split between
/// characters.
pub const LINE_MAX: usize = 256 * 1024;
/// The part of an unfinished line that [`INSTANCE_COST`](crate::INSTANCE_COST) pays for.
const SHORT_LINE_MAX: usize = 16 * 1024;
/// How many longer lines the instances of one task may leave unfinished at once, 4 MiB in all.
/// Further ones are split early.
const LONG_LINES_MAX: usize = 16;
/// How much a guest may write at once.
const WRITE_MAX: usize = 64 * 1024;

/// Where an instance's standard streams lead. By default, it has no input and writes to the log.
#[derive(Clone, Default)]
pub(crate) struct Streams {
    pub(crate) stdin: Option<Reader>,
    stdout: Option<Arc<dyn Console>>,
    stderr: Option<Arc<dyn Console>>,
}

impl Streams {
    pub(crate) fn of(console: &Arc<dyn Console>) -> Self {
        Self::default().with([(); 3].map(|()| Some(console.clone())))
    }

    /// The same streams, except those that get a console here.
    pub(crate) fn with(&self, [stdin, stdout, stderr]: [Option<Arc<dyn Console>>; 3]) -> Self {
        Self {
            stdin: stdin.map(Reader::new).or_else(|| self.stdin.clone()),
            stdout: stdout.or_else(|| self.stdout.clone()),
            stderr: stderr.or_else(|| self.stderr.clone()),
        }
    }

    pub(crate) fn terminals(&self) -> [bool; 3] {
        [
            self.stdin.as_ref().is_some_and(Reader::is_terminal),
            self.stdout.as_ref().is_some_and(|console| console.terminals()[1]),
            self.stderr.as_ref().is_some_and(|console| console.terminals()[2]),
        ]
    }

    /// A new writer to one of the outputs.
    pub(crate) fn output(&self, task: &Task, stream: OutputStream) -> Box<dyn StdoutStream + Sync> {
        match if stream == OutputStream::Stdout { &self.stdout } else { &self.stderr } {
            Some(console) => console::output(console, stream),
            None => Box::new(LineWriter::new(stream, task.output.clone(), task.throttle.clone())),
        }
    }
}

/// The rate limit of a task's outputs. Clones share it.
#[derive(Clone)]
pub(crate) struct LogThrottle {
    rate: Arc<Mutex<Rate>>,
    long_lines: Arc<Semaphore>,
}

impl LogThrottle {
    pub(crate) fn new() -> Self {
        Self { rate: Arc::default(), long_lines: Arc::new(Semaphore::new(LONG_LINES_MAX)) }
    }

    /// How long to wait before the next write; `None` if it may proceed now.
    pub(crate) fn wait(&self) -> Option<Duration> {
        self.rate.lock().wait(Instant::now())
    }

    fn take(&self, bytes: &[u8]) {
        let lines = bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
        let cost = bytes.len() as u64 + lines * LINE_COST;
        self.rate.lock().take(cost, Instant::now());
    }
}

/// One of a guest's two outputs. Clones write to the same line.
#[derive(Clone)]
pub(crate) struct LineWriter {
    lines: Arc<Mutex<Lines>>,
    throttle: LogThrottle,
}

impl LineWriter {
    pub(crate) fn new(
        stream: OutputStream,
        output: Arc<dyn Output>,
        throttle: LogThrottle,
    ) -> Self {
        let long_lines = throttle.long_lines.clone();
        let lines = Lines { stream, output, unfinished: Vec::new(), long_lines, long: None };
        Self { lines: Arc::new(Mutex::new(lines)), throttle }
    }

    /// How long to wait before the next write; `None` if it may proceed now.
    pub(crate) fn wait(&self) -> Option<Duration> {
        self.throttle.wait()
    }

    pub(crate) fn feed(&self, bytes: &[u8]) {
        self.throttle.take(bytes);
        self.lines.lock().feed(bytes);
    }
}

/// Splits both outputs of a task whose [`Console`] also writes its log.
pub struct LineLog([LineWriter; 2]);

impl LineLog {
    /// Writes the lines to `output`.
    pub fn new(output: &Arc<dyn Output>) -> Self {
        let (streams, throttle) =
            ([OutputStream::Stdout, OutputStream::Stderr], LogThrottle::new());
        Self(streams.map(|stream| LineWriter::new(stream, output.clone(), throttle.clone())))
    }

    /// Only throttled bytes count against [`LOG_RATE_MAX`](crate::LOG_RATE_MAX).
    pub fn write(&self, stream: OutputStream, bytes: &[u8], is_throttled: bool) {
        let writer = &self.0[usize::from(stream == OutputStream::Stderr)];
        if is_throttled { writer.feed(bytes) } else { writer.lines.lock().feed(bytes) }
    }

    /// How long to wait before the next write; `None` if it may proceed now.
    pub fn wait(&self) -> Option<Duration> {
        self.0[0].wait()
    }

    /// Writes the unfinished lines.
    pub fn flush(&self) {
        self.0.iter().for_each(|writer| writer.lines.lock().flush());
    }
}

struct Lines {
    stream: OutputStream,
    output: Arc<dyn Output>,
    unfinished: Vec<u8>,
    long_lines: Arc<Semaphore>,
    /// Held while `unfinished` may exceed [`SHORT_LINE_MAX`].
    long: Option<OwnedSemaphorePermit>,
}

impl Lines {
    fn feed(&mut self, mut bytes: &[u8]) {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            self.extend(&bytes[..end]);
            self.finish();
            bytes = &bytes[end + 1..];
        }
        self.extend(bytes);
    }

    fn extend(&mut self, mut bytes: &[u8]) {
        if self.long.is_none() && self.unfinished.len() + bytes.len() > SHORT_LINE_MAX {
            self.long = self.long_lines.clone().try_acquire_owned().ok();
        }
        let limit = if self.long.is_some() { LINE_MAX } else { SHORT_LINE_MAX };
        while self.unfinished.len() + bytes.len() > limit {
            let (piece, rest) = bytes.split_at(limit - self.unfinished.len());
            self.unfinished.extend_from_slice(piece);
            // An incomplete character at the end moves to the next piece.
            let tail = self.unfinished[limit - 3..].utf8_chunks().last();
            let end = match rest.first() {
                Some(0x80..=0xbf) => limit - tail.map_or(0, |chunk| chunk.invalid().len()),
                _ => limit,
            };
            self.output.line(self.stream, &self.unfinished[..end]);
            self.unfinished.drain(..end);
            bytes = rest;
        }
        self.unfinished.extend_from_slice(bytes);
    }

    fn finish(&mut self) {
        let line = self.unfinished.strip_suffix(b"\r").unwrap_or(&self.unfinished);
        self.output.line(self.stream, line);
        self.unfinished.clear();
        if self.long.take().is_some() {
            self.unfinished = Vec::new();
        }
    }

    fn flush(&mut self) {
        if !self.unfinished.is_empty() {
            self.finish();
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.flush();
    }
}

impl IsTerminal for LineWriter {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for LineWriter {
    fn p2_stream(&self) -> Box<dyn WasiStream> {
        Box::new(self.clone())
    }

    #[cfg(feature = "wasi-0-3")]
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(crate::host::p3::ThrottledWriter::new(self.clone()))
    }

    /// Only WASI 0.3 uses this.
    #[cfg(not(feature = "wasi-0-3"))]
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

#[async_trait::async_trait]
impl Pollable for LineWriter {
    async fn ready(&mut self) {
        while let Some(pause) = self.wait() {
            tokio::time::sleep(pause).await;
        }
    }
}

#[async_trait::async_trait]
impl WasiStream for LineWriter {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.feed(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(if self.wait().is_some() { 0 } else { WRITE_MAX })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Seen(Mutex<Vec<Vec<u8>>>);

    impl Output for Seen {
        fn line(&self, _: OutputStream, text: &[u8]) {
            self.0.lock().push(text.to_vec());
        }
    }

    fn lines(writes: &[&[u8]]) -> Vec<Vec<u8>> {
        let seen = Arc::new(Seen::default());
        let writer = LineWriter::new(OutputStream::Stdout, seen.clone(), LogThrottle::new());
        for write in writes {
            writer.feed(write);
        }
        drop(writer);
        std::mem::take(&mut seen.0.lock())
    }

    #[test]
    fn lines_end_where_they_should() {
        assert_eq!(lines(&[b"a", b"b\nc\r\n\nd"]), [&b"ab"[..], b"c", b"", b"d"]);
        assert!(lines(&[b""]).is_empty());
    }

    #[test]
    fn a_guest_that_writes_too_fast_waits() {
        let mut writer =
            LineWriter::new(OutputStream::Stdout, Arc::new(Seen::default()), LogThrottle::new());
        let most = crate::LOG_BURST_MAX as usize / WRITE_MAX + 1;
        let block = Bytes::from(vec![b'x'; WRITE_MAX]);
        let mut blocks = 0;
        while blocks < 2 * most && writer.check_write().unwrap() > 0 {
            writer.write(block.clone()).unwrap();
            blocks += 1;
        }
        assert!(blocks < 2 * most, "there is an end to it");
    }

    #[test]
    fn a_line_over_the_limit_is_split_between_characters() {
        for offset in 0..4 {
            let text = "x".repeat(offset) + &"🐝".repeat(LINE_MAX / 2 + 1);
            let pieces = lines(&text.as_bytes().chunks(4097).collect::<Vec<_>>());
            let pieces: Vec<_> =
                pieces.iter().map(|piece| str::from_utf8(piece).unwrap()).collect();
            assert!(pieces.len() == 3 && pieces.concat() == text, "{offset}");
        }
    }

    #[test]
    fn unfinished_long_lines_are_bounded_per_task() {
        let (seen, throttle) = (Arc::new(Seen::default()), LogThrottle::new());
        let writer = |_| LineWriter::new(OutputStream::Stdout, seen.clone(), throttle.clone());
        let writers: Vec<_> = (0..=LONG_LINES_MAX).map(writer).collect();
        writers.iter().for_each(|writer| writer.feed(&[b'x'; SHORT_LINE_MAX + 1]));
        assert_eq!(seen.0.lock().len(), 1, "only the last one is split");
    }

    #[test]
    fn a_long_line_is_split_and_loses_nothing() {
        let long = vec![b'x'; 2 * LINE_MAX + 5];
        let sizes: Vec<_> = lines(&[&long, b"\n"]).iter().map(Vec::len).collect();
        assert_eq!(sizes, [LINE_MAX, LINE_MAX, 5]);
        let exact = vec![b'x'; LINE_MAX];
        assert_eq!(lines(&[&exact, b"\n"]).len(), 1);
    }
}
