//! Merges the lines of several tasks, and waits for more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::io;

use skep_api::{Id, Service, Task, Time};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::cursor::Cursor;
use super::follow::Follower;
use super::{Follow, LogLine, LogOptions, Logs};

/// How many lines, and about how many bytes, one batch has: a message far below gRPC's 4 MiB.
const BATCH_LINES_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// How many batches may wait for a slow reader; its files hold the rest.
const BATCHES_MAX: usize = 2;

/// How many logs of removed tasks a reader has open. If more overlap in time, the others follow out
/// of order.
const OPEN_REMOVED_MAX: usize = 32;

/// The tasks to read.
#[derive(Default)]
pub(super) struct Tasks {
    pub(super) assigned: Vec<(Id<Task>, Id<Service>)>,
    /// The newest first.
    pub(super) removed: Vec<(Id<Task>, Id<Service>)>,
}

/// Starts reading. Stops at the end or when the receiver is dropped.
pub(super) fn start(
    logs: Logs,
    tasks: Tasks,
    options: LogOptions,
    follower: Follower,
) -> ReceiverStream<io::Result<Vec<LogLine>>> {
    let (sender, receiver) = mpsc::channel(BATCHES_MAX);
    let reader = Reader {
        logs,
        options,
        cursors: BTreeMap::new(),
        heads: BinaryHeap::new(),
        unopened: BinaryHeap::new(),
        open_removed: BTreeSet::new(),
        ended: BTreeSet::new(),
    };
    tokio::spawn(skep_api::boxed(async move {
        if let Err(error) = run(reader, tasks, follower, &sender).await {
            // The receiver may be gone.
            let _ = sender.send(Err(error)).await;
        }
    }));
    ReceiverStream::new(receiver)
}

async fn run(
    reader: Reader,
    tasks: Tasks,
    follower: Follower,
    sender: &mpsc::Sender<io::Result<Vec<LogLine>>>,
) -> io::Result<()> {
    let mut reader = blocking(reader, move |reader| reader.begin(&tasks)).await?.0;
    loop {
        let batch;
        (reader, batch) = blocking(reader, Reader::batch).await?;
        if !batch.is_empty() {
            if sender.send(Ok(batch)).await.is_err() {
                return Ok(());
            }
        } else if reader.options.follow == Follow::No {
            return Ok(());
        } else {
            let written = tokio::select! {
                written = follower.written() => written,
                () = sender.closed() => return Ok(()),
            };
            reader = blocking(reader, move |reader| reader.wrote(&written)).await?.0;
        }
    }
}

/// Files are read on a thread that may wait for the disk.
async fn blocking<T: Send + 'static>(
    mut reader: Reader,
    act: impl FnOnce(&mut Reader) -> io::Result<T> + Send + 'static,
) -> io::Result<(Reader, T)> {
    let done = tokio::task::spawn_blocking(move || {
        let result = act(&mut reader)?;
        Ok((reader, result))
    });
    done.await.map_err(io::Error::other)?
}

struct Reader {
    logs: Logs,
    options: LogOptions,
    cursors: BTreeMap<Id<Task>, Cursor>,
    /// The next line of each task that has one, the earliest first.
    heads: BinaryHeap<Reverse<Head>>,
    /// Removed tasks can be thousands, so each is open only while the merge is at its lines.
    unopened: BinaryHeap<Reverse<Unopened>>,
    open_removed: BTreeSet<Id<Task>>,
    /// The tasks that were removed during the read. One more notification may name them.
    ended: BTreeSet<Id<Task>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Unopened {
    first_at: Time,
    task: Id<Task>,
    service: Id<Service>,
    tail: Option<u64>,
}

impl Reader {
    fn begin(&mut self, tasks: &Tasks) -> io::Result<()> {
        for (task, service) in &tasks.assigned {
            self.open(*task, *service, self.options.tail)?;
        }
        // The removed tasks of a service share one tail.
        let mut tails = BTreeMap::new();
        for &(task, service) in &tasks.removed {
            let left = tails.entry(service).or_insert(self.options.tail);
            let tail = *left;
            if tail == Some(0) {
                continue;
            }
            let mut cursor = Cursor::new(task, service, self.logs.dir(task))?;
            if let Some(left) = left {
                *left -= cursor.skip_to_tail(*left, &self.options)?;
            }
            if let Some(line) = cursor.next(&self.options)? {
                self.unopened.push(Reverse(Unopened { first_at: line.at, task, service, tail }));
            }
        }
        Ok(())
    }

    fn open(&mut self, task: Id<Task>, service: Id<Service>, tail: Option<u64>) -> io::Result<()> {
        let mut cursor = Cursor::new(task, service, self.logs.dir(task))?;
        if let Some(tail) = tail {
            cursor.skip_to_tail(tail, &self.options)?;
        }
        self.cursors.insert(task, cursor);
        self.advance(task)
    }

    /// Opens the removed tasks that may have the next line.
    fn open_due(&mut self) -> io::Result<()> {
        while self.open_removed.len() < OPEN_REMOVED_MAX
            && let Some(&Reverse(next)) = self.unopened.peek()
            && self.heads.peek().is_none_or(|Reverse(head)| next.first_at <= head.0.at)
        {
            self.unopened.pop();
            self.open_removed.insert(next.task);
            self.open(next.task, next.service, next.tail)?;
        }
        Ok(())
    }

    /// Rechecks the tasks that wrote; a new one is read from the start.
    fn wrote(&mut self, written: &BTreeMap<Id<Task>, Id<Service>>) -> io::Result<()> {
        for (task, service) in written {
            match self.cursors.contains_key(task) {
                true => self.advance(*task)?,
                false => self.open(*task, *service, None)?,
            }
        }
        // Removed tasks write no more; close their files.
        self.cursors.retain(|task, _| written.contains_key(task) || !self.ended.contains(task));
        let tasks = self.logs.0.tasks.lock();
        let is_removed = |task: &Id<Task>| tasks.get(task).is_none_or(|it| it.retained.is_some());
        self.ended = self.cursors.keys().copied().filter(is_removed).collect();
        Ok(())
    }

    /// The next batch of lines, earliest first.
    fn batch(&mut self) -> io::Result<Vec<LogLine>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_LINES_MAX && bytes < BATCH_BYTES_MAX {
            self.open_due()?;
            let Some(Reverse(head)) = self.heads.pop() else { break };
            bytes += head.0.text.len();
            let task = head.0.task;
            batch.push(head.0);
            self.advance(task)?;
        }
        Ok(batch)
    }

    /// Puts the next line of a task among the heads. Only called when it has none there.
    fn advance(&mut self, task: Id<Task>) -> io::Result<()> {
        let Some(cursor) = self.cursors.get_mut(&task) else { return Ok(()) };
        if let Some(line) = cursor.next(&self.options)? {
            self.heads.push(Reverse(Head(line)));
        } else if self.open_removed.remove(&task) {
            self.cursors.remove(&task);
        }
        Ok(())
    }
}

/// A line, ordered by its time, then its task. A task has at most one among the heads.
struct Head(LogLine);

impl Head {
    fn key(&self) -> (Time, Id<Task>) {
        (self.0.at, self.0.task)
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}
impl Eq for Head {}
impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Head {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key().cmp(&other.key())
    }
}
