//! The tasks' output on this node: written line by line, read back in time order, followed.
//!
//! Each task has a directory of a few numbered files of bounded size. When the last is full, a new
//! one starts and the oldest is deleted. They outlive the task and the daemon, for as long as
//! [`retention`] allows. After a [header](origin), each line is one record:
//!
//! ```text
//! 01732174323000000000 o what the task wrote
//! ```
//!
//! Unix nanoseconds, `o` or `e` for stdout or stderr, and the raw bytes. These contain no newline,
//! so nothing needs escaping; a record torn by a crash is one bad line.
//!
//! Followers are only notified which tasks wrote, and resume reading the files. A slow follower
//! thus misses only rotated lines and never delays writers.
//!
//! External log drivers get a copy of each line, so `skep service logs` works with every driver
//! except `none`.

mod cursor;
mod daemon;
mod follow;
mod hold;
mod journald;
mod origin;
pub(crate) mod publish;
mod read;
mod record;
mod retention;
mod server;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::Stream;
use parking_lot::Mutex;
use skep_api::{
    Assignment, Bytes, Error, ErrorKind, Id, LogFiles, LogGrant, Node, Service, Task, Time,
};
use skep_runtime::{Output, OutputStream};
use skep_wire::pb::{self, LogSource};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

pub use daemon::DaemonLog;
use follow::Followers;
use journald::Journal;
use writer::{Files, LogLimits, TaskLog};

use crate::telemetry::otlp::Tracer;

/// The default size of one log file.
pub const LOG_MAX_DEFAULT: Bytes = Bytes::mib(1);
/// The default number of files per task: two always retain one file's worth.
const FILES_DEFAULT: u32 = 2;

/// How many tasks one request may read: each keeps up to three files open.
const READ_TASKS_MAX: usize = 1000;

/// The logs of a node. Clones share them.
#[derive(Debug, Clone)]
pub struct Logs(Arc<Inner>);

/// A line that a task wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// The task.
    pub task: Id<Task>,
    /// Its service.
    pub service: Id<Service>,
    /// When, by this node's clock.
    pub at: Time,
    /// The stream.
    pub stream: LogStream,
    /// The raw bytes, without the newline.
    pub text: Vec<u8>,
}

/// Which of its two outputs a task wrote to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// The tasks to read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogSelection {
    /// These tasks.
    pub tasks: BTreeSet<Id<Task>>,
    /// All tasks of these services, later ones too.
    pub services: BTreeSet<Id<Service>>,
}

/// Which lines are read.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    /// Whether to wait for more.
    pub follow: Follow,
    /// Only the last N lines of each task.
    pub tail: Option<u64>,
    /// Only those since that moment.
    pub since: Option<Time>,
    /// Only those of one stream.
    pub stream: Option<LogStream>,
}

/// Whether a read waits for more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Follow {
    /// Stop at the current end.
    #[default]
    No,
    /// Continue until the stream is dropped.
    Yes,
}

#[derive(Debug)]
struct Inner {
    root: PathBuf,
    file_max: Bytes,
    node: Id<Node>,
    tasks: Mutex<BTreeMap<Id<Task>, retention::Entry>>,
    /// Signals changes of `tasks`.
    changed: watch::Sender<()>,
    /// The date up to which logs were too old by the managers' calendar, and when they said so.
    cutoff: Mutex<Option<(Time, Instant)>>,
    followers: Arc<Followers>,
    /// Where the machine's journal listens.
    journal: PathBuf,
}

/// Lines that go to the task's files and elsewhere too.
struct Both<T>(Arc<TaskLog>, T);

impl<T: Output> Output for Both<T> {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        self.0.line(stream, text);
        self.1.line(stream, text);
    }
}

/// Discards all lines.
struct Nowhere;

impl Output for Nowhere {
    fn line(&self, _stream: OutputStream, _text: &[u8]) {}
}

impl Logs {
    /// Opens or creates the logs under `root`.
    pub(crate) fn open(root: &Path, file_max: Bytes, node: Id<Node>) -> io::Result<Self> {
        skep_durable::create_directories_unless_read_only(root)?;
        Ok(Self(Arc::new(Inner {
            root: root.to_owned(),
            file_max,
            node,
            tasks: Mutex::new(retention::scan(root)),
            changed: watch::Sender::default(),
            cutoff: Mutex::default(),
            followers: Arc::default(),
            journal: PathBuf::from(journald::SOCKET),
        })))
    }

    /// The selected lines in time order, in batches. An error of the disk ends the stream.
    pub fn read(
        &self,
        selection: LogSelection,
        options: LogOptions,
    ) -> Result<ReceiverStream<io::Result<Vec<LogLine>>>, Error> {
        self.read_from(LogSource::ListedTasks, selection, options)
    }

    fn read_from(
        &self,
        source: LogSource,
        selection: LogSelection,
        options: LogOptions,
    ) -> Result<ReceiverStream<io::Result<Vec<LogLine>>>, Error> {
        // Subscribe before listing tasks, so that one added in between is not missed.
        let follower = self.0.followers.add(selection.clone());
        let tasks = self.selected(source, &selection);
        if tasks.assigned.len() > READ_TASKS_MAX {
            let text = format!(
                "logs are limited to {READ_TASKS_MAX} tasks at once, but this request is for {}",
                tasks.assigned.len()
            );
            return Err(
                Error::invalid(text).hint("select individual tasks: `skep service logs TASK`")
            );
        }
        Ok(read::start(self.clone(), tasks, options, follower))
    }

    /// The gRPC service that reads this node's logs.
    pub fn server(&self) -> pb::logs_server::LogsServer<impl pb::logs_server::Logs> {
        server::server(self.clone())
    }

    /// The lines that a request selects.
    pub fn messages(
        &self,
        request: pb::LogsRequest,
    ) -> Result<impl Stream<Item = Result<pb::LogsMessage, Status>> + Send + use<>, Status> {
        server::messages(self, LogSource::ListedTasks, request)
    }

    /// The log output that a task's grant selects.
    pub(crate) fn output(
        &self,
        task: &Assignment,
        tracer: Option<&Tracer>,
    ) -> Result<Arc<dyn Output>, Error> {
        let files = |files| self.writer(task.task, task.service, files);
        Ok(match &task.grant.log {
            LogGrant::Files(stated) => files(*stated),
            LogGrant::Journald { tag } => {
                let journal = Journal::open(&self.0.journal, task, tag)?;
                Arc::new(Both(files(LogFiles::default()), journal))
            }
            LogGrant::Otlp => {
                let tracer = tracer.ok_or_else(|| {
                    let text =
                        "log driver `otlp`: this node has no collector configured (`skep daemon --otlp`)";
                    Error::new(ErrorKind::FailedPrecondition, text)
                })?;
                Arc::new(Both(files(LogFiles::default()), tracer.task(task)))
            }
            LogGrant::Nowhere => Arc::new(Nowhere),
        })
    }

    /// Makes the lines of a task durable. Blocks.
    pub(crate) fn sync(&self, task: Id<Task>) -> io::Result<()> {
        let dir = self.dir(task);
        for number in writer::numbers(&dir)? {
            let path = dir.join(number.to_string());
            std::fs::File::open(&path)?.sync_data()?;
            skep_durable::sync_parent(&path)?;
        }
        skep_durable::sync_parent(&dir)
    }

    /// The files that the lines of a task go to.
    fn writer(&self, task: Id<Task>, service: Id<Service>, files: LogFiles) -> Arc<TaskLog> {
        let header = self.know(task, service).header();
        let files = Files { dir: self.dir(task), limits: self.limits(files), header };
        Arc::new(TaskLog::new(files, (task, service), self.0.followers.clone()))
    }

    fn limits(&self, files: LogFiles) -> LogLimits {
        LogLimits {
            size: files.size.unwrap_or(self.0.file_max),
            count: files.count.unwrap_or(FILES_DEFAULT),
        }
    }

    fn selected(&self, source: LogSource, selection: &LogSelection) -> read::Tasks {
        let tasks = self.0.tasks.lock();
        let mut selected = read::Tasks::default();
        let pick =
            |task: Id<Task>, service| selection.has(task, service).then_some((task, service));
        // A task that is requested by its ID may not be assigned yet after a restart.
        let is_listed = |task: &Id<Task>, entry: &retention::Entry| {
            entry.retained.is_none() || selection.tasks.contains(task)
        };
        let listed = tasks.iter().filter(|(task, entry)| is_listed(task, entry));
        selected.assigned.extend(listed.filter_map(|(task, it)| pick(*task, it.origin.service)));
        if source == LogSource::AllTasks {
            let rest = retention::newest_first(&tasks).filter(|(task, it, _)| !is_listed(task, it));
            selected.removed.extend(rest.filter_map(|(task, it, _)| pick(task, it.origin.service)));
        }
        selected
    }

    fn dir(&self, task: Id<Task>) -> PathBuf {
        self.0.root.join(task.to_string())
    }
}

impl LogSelection {
    fn has(&self, task: Id<Task>, service: Id<Service>) -> bool {
        self.tasks.contains(&task) || self.services.contains(&service)
    }
}

#[cfg(test)]
mod tests;
