//! File descriptors, which the patch adds to bashkit as `bashkit::streams`.
//!
//! bashkit's commands return their output as values, and read input that is already in memory. Here
//! they use a table of shared streams instead, so input is consumed once and output is never held back.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
pub use futures_util::future::BoxFuture;
use futures_util::future::{Either, select};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::{BuiltinContext, ExecResult};

/// The size of a pipe and of one read, as on Linux.
pub const CHUNK_BYTES: usize = 64 << 10;
/// The most that a command substitution, a line, or a utility that does not stream may hold.
pub const HELD_BYTES_MAX: usize = 64 << 20;
/// Stands for the empty path, such as that of an unset variable. No file can have this name.
pub(crate) const EMPTY_PATH: &str = "/\0";
pub const SIGINT: i32 = 2;
/// Ends the foreground, and leaves the jobs running.
pub const SIGKILL: i32 = 9;
pub const SIGTERM: i32 = 15;
/// The signals from this one on are each the `SIGTERM` of one [`Timeout`].
const FIRST_TIMEOUT: i32 = 1000;

/// What the shell needs from the program around it.
#[async_trait]
pub trait Host: Send + Sync {
    fn open(&self, path: &Path, options: &std::fs::OpenOptions) -> io::Result<Fd>;
    /// Replaces a file whole, or not at all. The old one gets the name `backup`.
    fn rewrite(&self, path: &Path, content: &[u8], backup: Option<&Path>) -> io::Result<()>;
    fn is_same_file(&self, one: &Path, other: &Path) -> bool;
    /// Sets the mode bits that new files lack.
    fn set_umask(&self, mask: u32);
    /// Runs a process substitution, which may outlive its command.
    fn spawn(&self, job: BoxFuture<'static, ()>);
    async fn sleep(&self, duration: Duration);
    /// Every signal so far, from the index `first`.
    fn signals(&self, first: usize) -> Vec<i32>;
    fn deliver(&self, signal: i32);
    /// Waits until there are more than `count` signals.
    async fn more_signals(&self, count: usize);
    /// May change a command before it is looked up, or replace it with a result.
    async fn intercept(&self, words: &mut Vec<String>, caller: Caller<'_>) -> Option<ExecResult>;
}

pub struct Caller<'a> {
    pub env: &'a std::collections::HashMap<String, String>,
    pub cwd: &'a Path,
    pub io: &'a Io,
}

pub static HOST: OnceLock<Box<dyn Host>> = OnceLock::new();

pub(crate) fn host() -> &'static dyn Host {
    HOST.get().expect("the host is set before the shell runs").as_ref()
}

#[async_trait]
pub trait Device: Send + Sync {
    /// The next bytes, or none at the end.
    async fn read(&self) -> io::Result<Vec<u8>> {
        Err(bad_descriptor())
    }
    async fn write(&self, _: &[u8]) -> io::Result<()> {
        Err(bad_descriptor())
    }
    /// Its number, if it is a standard stream of the program.
    fn standard(&self) -> Option<i32> {
        None
    }
    fn is_terminal(&self) -> bool {
        false
    }
    /// Where it was opened, if it is a file.
    fn path(&self) -> Option<&Path> {
        None
    }
}

pub type Fd = Arc<Stream>;

pub struct Stream {
    pub device: Box<dyn Device>,
    unread: Mutex<Vec<u8>>,
}

impl Stream {
    pub fn new(device: impl Device + 'static) -> Fd {
        Arc::new(Self { device: Box::new(device), unread: Mutex::default() })
    }

    /// A stream that gives `bytes`, and discards what is written.
    pub fn of(bytes: Vec<u8>) -> Fd {
        Arc::new(Self { device: Box::new(Null), unread: Mutex::new(bytes) })
    }

    pub async fn read(&self) -> io::Result<Vec<u8>> {
        let unread = std::mem::take(&mut *self.unread.lock().unwrap());
        if unread.is_empty() { self.device.read().await } else { Ok(unread) }
    }

    /// Leaves `bytes` to the next reader.
    pub fn unread(&self, bytes: &[u8]) {
        let mut unread = self.unread.lock().unwrap();
        *unread = [bytes, &unread].concat();
    }

    pub fn has_unread(&self) -> bool {
        !self.unread.lock().unwrap().is_empty()
    }

    /// Reads until `length` finds a whole record at the start, or until the end.
    pub async fn take(&self, length: impl Fn(&[u8]) -> Option<usize>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            let chunk = self.read().await?;
            bytes.extend_from_slice(&chunk);
            if let Some(length) = length(&bytes).or(chunk.is_empty().then_some(bytes.len())) {
                self.unread(&bytes.split_off(length));
                return Ok(bytes);
            }
            if bytes.len() > HELD_BYTES_MAX {
                return Err(too_large());
            }
        }
    }

    pub async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() { Ok(()) } else { self.device.write(bytes).await }
    }
}

pub fn too_large() -> io::Error {
    let max = HELD_BYTES_MAX >> 20;
    io::Error::other(format!("more than {max} MiB would be in memory; use `head` or `tail` first"))
}

fn bad_descriptor() -> io::Error {
    io::Error::other("Bad file descriptor")
}

/// An error in the words of `strerror`.
pub fn reason(error: &io::Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_owned()
}

struct Null;

#[async_trait]
impl Device for Null {
    async fn read(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    async fn write(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

struct Closed;
impl Device for Closed {}

struct PipeEnd(tokio::sync::Mutex<DuplexStream>);

#[async_trait]
impl Device for PipeEnd {
    async fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        self.0.lock().await.read_buf(&mut bytes).await.map(|_| bytes)
    }
    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().await.write_all(bytes).await
    }
}

pub(crate) fn pipe() -> (Fd, Fd) {
    let (one, other) = tokio::io::duplex(CHUNK_BYTES);
    (Stream::new(PipeEnd(one.into())), Stream::new(PipeEnd(other.into())))
}

/// Collects output. It has `None` once there was too much.
#[derive(Clone)]
pub(crate) struct Capture(Arc<Mutex<Option<Vec<u8>>>>);

impl Capture {
    pub(crate) fn take(&self) -> io::Result<crate::StreamData> {
        self.0.lock().unwrap().replace(Vec::new()).map(Into::into).ok_or_else(too_large)
    }
}

#[async_trait]
impl Device for Capture {
    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut all = self.0.lock().unwrap();
        all.take_if(|all| all.len() + bytes.len() > HELD_BYTES_MAX);
        all.as_mut().map(|all| all.extend_from_slice(bytes)).ok_or(ErrorKind::BrokenPipe.into())
    }
}

/// How many signals had arrived when an interactive shell last ended. Each Ctrl-C among them was meant
/// for that shell's commands, and not for the shell that started it.
static SEEN_AT_PROMPT: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn forget_interrupts() {
    SEEN_AT_PROMPT.store(host().signals(0).len(), Ordering::Relaxed);
}

/// A running `timeout`, whose signal reaches only its own command.
pub(crate) struct Timeout {
    pub(crate) signal: i32,
    /// Whether a shell within the command has a trap to run.
    pub(crate) is_trapped: AtomicBool,
}

impl Timeout {
    pub(crate) fn new() -> Arc<Self> {
        static NEXT: AtomicI32 = AtomicI32::new(FIRST_TIMEOUT);
        let signal = NEXT.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self { signal, is_trapped: AtomicBool::new(false) })
    }
}

/// What a subshell copies: the descriptors, and how many signals the shell has handled.
#[derive(Clone, Default)]
pub struct Io {
    pub fds: BTreeMap<i32, Fd>,
    pub is_background: bool,
    /// Whether the shell is a stage of a pipeline, or its output is captured.
    pub is_piped: bool,
    pub(crate) handled: usize,
    /// Those that the shell runs within.
    pub(crate) timeouts: Vec<Arc<Timeout>>,
}

impl Io {
    pub fn fd(&self, number: i32) -> Fd {
        self.fds.get(&number).cloned().unwrap_or_else(|| Stream::new(Closed))
    }

    pub(crate) fn capture(&mut self) -> Capture {
        let capture = Capture(Arc::new(Mutex::new(Some(Vec::new()))));
        self.fds.insert(1, Stream::new(capture.clone()));
        self.is_piped = true;
        capture
    }

    /// Makes it a background job's, which reads no input and ignores Ctrl-C.
    pub(crate) fn detach(&mut self) {
        self.fds.insert(0, Stream::of(Vec::new()));
        self.is_background = true;
    }

    pub(crate) fn pending_signal(&self) -> Option<i32> {
        let seen = SEEN_AT_PROMPT.load(Ordering::Relaxed).saturating_sub(self.handled);
        let signals = host().signals(self.handled).into_iter().enumerate();
        let signals = signals.filter(|(index, signal)| *signal != SIGINT || *index >= seen);
        let mut signals = signals.filter_map(|(_, signal)| match signal {
            ..FIRST_TIMEOUT => Some(signal),
            _ => self.timeouts.iter().any(|it| it.signal == signal).then_some(SIGTERM),
        });
        signals.rfind(|signal| !self.is_background || ![SIGINT, SIGKILL].contains(signal))
    }

    /// Runs `work` until it ends, or returns the signal that came first.
    pub(crate) async fn until_signal<T>(self, work: impl Future<Output = T>) -> Result<T, i32> {
        let signal = async {
            loop {
                match self.pending_signal() {
                    Some(signal) => return signal,
                    None => host().more_signals(host().signals(0).len()).await,
                }
            }
        };
        race(work, signal).await
    }
}

/// The result of `work`, unless `other` ends first.
pub async fn race<T, E>(
    work: impl Future<Output = T>,
    other: impl Future<Output = E>,
) -> Result<T, E> {
    match select(std::pin::pin!(work), std::pin::pin!(other)).await {
        Either::Left((done, _)) => Ok(done),
        Either::Right((other, _)) => Err(other),
    }
}

impl BuiltinContext<'_> {
    /// The descriptors of the command. A copy from [`Self::with_input`] has none.
    pub fn io(&self) -> Io {
        self.shell.as_ref().map(|shell| shell.io.clone()).unwrap_or_default()
    }

    /// A copy for running a utility on a part of its input.
    pub fn with_input<'a>(&'a mut self, input: &'a crate::StreamData) -> BuiltinContext<'a> {
        let Self { args, env, variables, cwd, fs, .. } = self;
        let (fs, stdin) = (fs.clone(), Some(input));
        BuiltinContext { args, env, variables, cwd, fs, stdin, shell: None }
    }
}

/// An operand's path. Only the host can resolve `..`, or a name that is written as a directory.
pub(crate) fn operand(directory: &Path, name: &str) -> PathBuf {
    let path = crate::fs::vfs_join(directory, name);
    let is_directory = matches!(name.rsplit('/').next(), Some("" | "."));
    let is_plain = !is_directory && !name.split('/').any(|it| it == "..");
    if is_plain { crate::fs::normalize_path(&path) } else { path }
}

/// Refuses a script with a character that bashkit's lexer would take for one of its own marks.
pub(crate) fn check_script(text: &str) -> crate::Result<()> {
    let Some(at) = text.find(['\u{1e}', '\u{1f}']) else { return Ok(()) };
    let (code, line) = (text.as_bytes()[at], text[..=at].lines().count());
    let message =
        format!("the character U+{code:04X} is not supported in a script; write $'\\x{code:x}'");
    Err(crate::Error::parse_at(message, line, 1))
}
