//! The recent lines of the daemon's own log, for `skep node logs`.
//!
//! They are read from memory, so they can explain a disk that is full, read-only or hung. A thread
//! copies them to files, from which the next start loads them. It never syncs, and after a burst it
//! writes rarely, so that a repeated warning does not wear out an SD card.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Once};
use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use parking_lot::{Condvar, Mutex};
use skep_api::{Bytes, Id, Node, RefillRate, Time, TokenBucket};
use skep_wire::pb;
use tokio::sync::watch;

use super::writer::{LogLimits, append_records, numbers};
use super::{LogStream, record};
use crate::clock;

/// About 3,000 lines, which fit in one gRPC message.
const BYTES_MAX: usize = 512 << 10;
/// A longer line is cut, so that it cannot displace the others.
const LINE_BYTES_MAX: usize = 8 << 10;
/// Three files hold all that memory does, however the writes are divided.
const FILES: LogLimits = LogLimits { size: Bytes(BYTES_MAX as u64), count: 3 };
/// The writes that need not wait: enough for a start and an incident.
const WRITE_BURST_MAX: u64 = 100;
const WRITE_RATE: RefillRate = RefillRate::new(1, Duration::from_mins(10));
/// How long a hung disk may delay the daemon's exit.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(1);

/// The daemon's own log.
#[derive(Debug, Default)]
pub struct DaemonLog {
    state: Mutex<State>,
    /// Signals both the saving thread and those that wait for it.
    saving: Condvar,
    written: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<(Time, Vec<u8>)>,
    bytes: usize,
    /// How many lines this process has logged. The next three are positions in that sequence.
    end: u64,
    saved: u64,
    attempted: u64,
    /// Earlier lines do not wait for the write rate.
    urgent: u64,
    has_saver: bool,
}

impl DaemonLog {
    /// The log of this process.
    pub fn global() -> &'static Self {
        static LOG: LazyLock<DaemonLog> = LazyLock::new(DaemonLog::default);
        &LOG
    }

    /// Adds the lines of `text`. It never waits for the disk.
    pub fn record(&self, text: &str) {
        let mut state = self.state.lock();
        for line in text.lines().map(str::as_bytes) {
            state.push(clock::now(), line.get(..LINE_BYTES_MAX).unwrap_or(line).to_vec());
            state.end += 1;
        }
        drop(state);
        self.saving.notify_all();
        self.written.send_replace(());
    }

    /// Loads the earlier lines of the [global](Self::global) log from `dir`, and saves new ones
    /// there. Only the first call has an effect.
    pub fn persist_in(dir: PathBuf) {
        static STARTED: Once = Once::new();
        STARTED.call_once(|| Self::global().start_saver(dir));
    }

    /// Waits briefly until all lines are in the files.
    pub fn flush(&self) {
        // The panic hook calls this, perhaps on the thread that holds the lock.
        let Some(mut state) = self.state.try_lock_for(FLUSH_WAIT_MAX) else { return };
        state.urgent = state.end;
        self.saving.notify_all();
        let is_pending = |state: &mut State| state.has_saver && state.attempted < state.urgent;
        self.saving.wait_while_for(&mut state, is_pending, FLUSH_WAIT_MAX);
    }

    /// The lines that `request` selects, in batches.
    pub(super) fn read(
        &'static self,
        node: Id<Node>,
        request: &pb::LogsRequest,
    ) -> impl Stream<Item = Vec<pb::LogLine>> + Send + use<> {
        let (follow, since, tail) = (request.follow, request.since_ns.unwrap_or(0), request.tail);
        let batch = move |position: Option<u64>| {
            let state = self.state.lock();
            let lines = state.after(position).filter(|(at, _)| at.as_nanos() >= since);
            let count = tail.filter(|_| position.is_none()).and_then(|n| usize::try_from(n).ok());
            let lines = lines.rev().take(count.unwrap_or(usize::MAX)).map(|(at, text)| {
                let (node, at_ns, text) = (node.to_string(), at.as_nanos(), text.clone());
                pb::LogLine { node, at_ns, text, ..Default::default() }
            });
            let mut lines: Vec<_> = lines.collect();
            lines.reverse();
            (lines, state.end)
        };
        let start = (self.written.subscribe(), None::<u64>);
        stream::unfold(start, move |(mut written, position)| async move {
            if position.is_some() {
                follow.then_some(())?;
                written.changed().await.ok()?;
                // At debug level, sending a batch logs further lines.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let (lines, end) = batch(position);
            Some((lines, (written, Some(end))))
        })
    }

    fn start_saver(&'static self, dir: PathBuf) {
        self.load(&dir);
        let thread = std::thread::Builder::new().name("skep-log".to_owned());
        match thread.spawn(move || self.keep_saving(&dir)) {
            Ok(_) => self.state.lock().has_saver = true,
            Err(error) => tracing::warn!(%error, "the daemon's log will not survive a restart"),
        }
    }

    fn load(&self, dir: &Path) {
        let mut all = State::default();
        for number in numbers(dir).unwrap_or_default() {
            let file = std::fs::read(dir.join(number.to_string())).unwrap_or_default();
            for (at, _, text) in file.split(|byte| *byte == b'\n').filter_map(record::decode) {
                all.push(at, text.to_vec());
            }
        }
        let mut state = self.state.lock();
        state.lines.drain(..).for_each(|(at, text)| all.push(at, text));
        (state.lines, state.bytes) = (all.lines, all.bytes);
    }

    fn keep_saving(&self, dir: &Path) {
        let mut writes = TokenBucket::<Instant>::default();
        loop {
            let mut state = self.state.lock();
            self.saving.wait_while(&mut state, |state| state.attempted == state.end);
            let delay = writes.time_until_at_most(WRITE_BURST_MAX, WRITE_RATE, Instant::now());
            self.saving.wait_while_for(&mut state, |it| it.urgent <= it.attempted, delay);
            let (end, mut records) = (state.end, Vec::new());
            for (at, text) in state.after(Some(state.saved)) {
                record::encode(&mut records, *at, LogStream::Stderr, text);
            }
            if state.urgent <= state.attempted {
                writes.take(1, WRITE_RATE, Instant::now());
            }
            drop(state);
            // The disk probe reports a failure, and the next line causes another attempt.
            let is_saved = append_records(dir, FILES, &records).is_ok();
            let mut state = self.state.lock();
            state.attempted = end;
            if is_saved {
                state.saved = end;
            }
            self.saving.notify_all();
        }
    }
}

impl State {
    fn push(&mut self, at: Time, text: Vec<u8>) {
        let size = |text: &[u8]| record::HEADER_LEN + text.len() + 1;
        self.bytes += size(&text);
        self.lines.push_back((at, text));
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.lines.pop_front()
        {
            self.bytes -= size(&oldest);
        }
    }

    /// The lines since `position`, or all.
    fn after(&self, position: Option<u64>) -> impl DoubleEndedIterator<Item = &(Time, Vec<u8>)> {
        let count = position.and_then(|position| usize::try_from(self.end - position).ok());
        self.lines.range(count.map_or(0, |count| self.lines.len().saturating_sub(count))..)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    fn start(dir: &Path, first_line: &str) -> &'static DaemonLog {
        let log: &'static DaemonLog = Box::leak(Box::default());
        log.record(first_line);
        log.start_saver(dir.to_owned());
        log
    }

    fn wait_for_saver(log: &DaemonLog) {
        log.saving.wait_while(&mut log.state.lock(), |state| state.attempted < state.end);
    }

    fn texts(lines: Vec<pb::LogLine>) -> Vec<String> {
        lines.into_iter().map(|line| String::from_utf8(line.text).unwrap()).collect()
    }

    async fn all(log: &'static DaemonLog) -> Vec<String> {
        texts(log.read(Id::from_u128(1), &pb::LogsRequest::default()).concat().await)
    }

    #[tokio::test]
    async fn lines_are_readable_without_a_disk_and_saved_when_it_returns() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("log");
        std::fs::write(&dir, "not a directory").unwrap();
        let log = start(&dir, "one\n");
        wait_for_saver(log);
        assert_eq!(all(log).await, ["one"]);
        std::fs::remove_file(&dir).unwrap();
        log.record("two\n");
        wait_for_saver(log);
        let restarted = start(&dir, "three\n");
        wait_for_saver(restarted);
        assert_eq!(all(restarted).await, ["one", "two", "three"]);
    }

    #[tokio::test]
    async fn a_flood_is_bounded_in_memory_and_waits_for_the_write_rate() {
        let dir = tempfile::tempdir().unwrap();
        let log = start(dir.path(), "");
        for _ in 0..=WRITE_BURST_MAX {
            log.record(&"x".repeat(2 * LINE_BYTES_MAX));
            wait_for_saver(log);
        }
        log.record("last");
        assert_eq!(all(log).await.len(), BYTES_MAX / LINE_BYTES_MAX);
        assert_ne!(all(start(dir.path(), "")).await.pop().unwrap(), "last");
        log.flush();
        wait_for_saver(log);
        assert_eq!(all(start(dir.path(), "")).await.pop().unwrap(), "last");
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_gets_the_tail_and_then_every_line() {
        let log: &'static DaemonLog = Box::leak(Box::default());
        log.record("one\ntwo\n");
        let request = pb::LogsRequest { follow: true, tail: Some(1), ..Default::default() };
        let mut batches = log.read(Id::from_u128(1), &request).map(texts).boxed();
        assert_eq!(batches.next().await.unwrap(), ["two"]);
        log.record("three\nfour\n");
        assert_eq!(batches.next().await.unwrap(), ["three", "four"]);
    }
}
