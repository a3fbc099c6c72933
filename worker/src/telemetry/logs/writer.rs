//! Writes a task's lines.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use skep_api::{Bytes, DescriptorShares, Id, Service, Task, Time};
use skep_runtime::{Output, OutputStream};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::follow::Followers;
use super::{LogStream, record};
use crate::clock;

/// A task's timestamps stay in order across a step back of up to this much. After a larger one they
/// follow the clock, which would otherwise leave them stuck in the future.
const STEP_BACK_MAX: std::time::Duration = std::time::Duration::from_secs(60);

/// The log files that stay open between lines. Further tasks open theirs for each line, so the
/// number of tasks cannot exhaust the process's descriptors.
static OPEN_FILES: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(DescriptorShares::of(getrlimit(Resource::Nofile).current).files / 2)
});

/// A task's log retention.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogLimits {
    /// What one file holds.
    pub(super) size: Bytes,
    /// How many there are.
    pub(super) count: u32,
}

/// The rotating files of one log.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) dir: PathBuf,
    pub(super) limits: LogLimits,
    /// The start of each file.
    pub(super) header: Vec<u8>,
}

/// Where the lines of one task go. The file is opened with the first line: a task that is silent
/// costs none.
#[derive(Debug)]
pub(super) struct TaskLog {
    files: Files,
    task: Id<Task>,
    service: Id<Service>,
    followers: Arc<Followers>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    file: Option<File>,
    descriptor: Option<SemaphorePermit<'static>>,
    number: u64,
    size: u64,
    last_at: Time,
    /// Lines lost since the last that was written, mostly to a full disk.
    lost: u64,
}

impl TaskLog {
    pub(super) fn new(
        files: Files,
        (task, service): (Id<Task>, Id<Service>),
        followers: Arc<Followers>,
    ) -> Self {
        Self { files, task, service, followers, state: Mutex::default() }
    }

    /// Writes a line. A line that can't be written is lost: the task must continue.
    pub(super) fn write(&self, stream: LogStream, text: &[u8]) {
        let mut state = self.state.lock();
        let now = clock::now();
        let at =
            if state.last_at.since(now) > STEP_BACK_MAX { now } else { now.max(state.last_at) };
        let mut bytes = Vec::with_capacity(record::HEADER_LEN + text.len() + 1);
        record::encode(&mut bytes, at, stream, text);
        state.last_at = at;
        if let Err(error) = self.files.append(&mut state, &bytes) {
            // A partial record may have been written; reopening repairs that.
            state.file = None;
            state.lost += 1;
            if state.lost == 1 {
                tracing::warn!(task = %self.task, %error, "cannot write the task's log");
            }
            return;
        }
        state.lost = 0;
        drop(state);
        self.followers.wrote(self.task, self.service);
    }
}

impl Files {
    fn append(&self, state: &mut State, bytes: &[u8]) -> io::Result<()> {
        let len = bytes.len() as u64;
        let mut file = match state.file.take() {
            Some(file) => file,
            None => {
                fs::create_dir_all(&self.dir)?;
                self.open(state, numbers(&self.dir)?.last().copied().unwrap_or(0))?
            }
        };
        if state.size > 0 && state.size + len > self.limits.size.0 {
            file = self.open(state, state.number + 1)?;
        }
        if state.size == 0 {
            file.write_all(&self.header)?;
            state.size = self.header.len() as u64;
        }
        file.write_all(bytes)?;
        state.size += len;
        state.descriptor = state.descriptor.take().or_else(|| OPEN_FILES.try_acquire().ok());
        state.file = state.descriptor.is_some().then_some(file);
        Ok(())
    }

    /// Opens the file of that number, the last one from now on.
    fn open(&self, state: &mut State, number: u64) -> io::Result<File> {
        let mut options = OpenOptions::new();
        let options = options.create(true).append(true).read(true).mode(0o600);
        let mut file = options.open(self.dir.join(number.to_string()))?;
        state.size = file.metadata()?.len();
        if ends_torn(&file, state.size)? {
            file.write_all(b"\n")?;
            state.size += 1;
        }
        state.number = number;
        for old in
            numbers(&self.dir)?.iter().filter(|old| *old + u64::from(self.limits.count) <= number)
        {
            fs::remove_file(self.dir.join(old.to_string()))?;
        }
        Ok(file)
    }
}

impl Output for TaskLog {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        let stream = match stream {
            OutputStream::Stdout => LogStream::Stdout,
            OutputStream::Stderr => LogStream::Stderr,
        };
        self.write(stream, text);
    }
}

/// Appends encoded records to a log that has no header, and keeps no file open.
pub(super) fn append_records(dir: &Path, limits: LogLimits, records: &[u8]) -> io::Result<()> {
    Files { dir: dir.to_owned(), limits, header: Vec::new() }.append(&mut State::default(), records)
}

/// The names of a task's files, in the order they were written. Empty without a directory.
pub(super) fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let number = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    let mut numbers: Vec<u64> = entries.flatten().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Whether the last record has no end: a crash or a full disk cut it off.
fn ends_torn(file: &File, size: u64) -> io::Result<bool> {
    let Some(last) = size.checked_sub(1) else { return Ok(false) };
    let mut byte = [0];
    file.read_exact_at(&mut byte, last)?;
    Ok(byte != *b"\n")
}
