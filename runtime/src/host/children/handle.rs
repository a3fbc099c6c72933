//! What the starter of a child states, and what it holds.

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::{Console, Outcome, OutputStream};

/// The shell's compiled code, for a task in the daemon or for one in a confined process.
#[derive(Clone)]
pub struct ShellCode(pub(crate) Arc<dyn Any + Send + Sync>);

/// A command to run beside a task.
pub struct ChildRequest {
    /// The shell, which looks up the first argument. With `None`, the task's own component gets the
    /// arguments after its program's name.
    pub shell: Option<ShellCode>,
    pub args: Vec<String>,
    /// Changes to the task's variables. `None` removes one.
    pub env: Vec<(String, Option<String>)>,
    /// By default, the task's. A relative one starts there.
    pub directory: Option<String>,
    pub console: Arc<dyn Console>,
    /// Whether it is exempt from the task's limit on children.
    pub is_health_check: bool,
}

/// A running child. Dropping it kills the child and its descendants.
pub struct Child {
    outcome: watch::Receiver<Option<Outcome>>,
    signal: Box<dyn Fn(u8) + Send + Sync>,
    _kill: DropGuard,
}

/// A console without input that keeps the start of the output.
#[derive(Default)]
pub struct CapturedOutput(Mutex<Vec<u8>>);

impl ChildRequest {
    pub fn new(args: Vec<String>, console: Arc<dyn Console>) -> Self {
        Self {
            shell: None,
            args,
            env: Vec::new(),
            directory: None,
            console,
            is_health_check: false,
        }
    }
}

impl Child {
    pub(crate) fn new(
        outcome: watch::Receiver<Option<Outcome>>,
        signal: Box<dyn Fn(u8) + Send + Sync>,
        kill: DropGuard,
    ) -> Self {
        Self { outcome, signal, _kill: kill }
    }

    /// Waits until it has ended, and its console has all its output.
    pub async fn wait(&self) -> Outcome {
        let mut outcome = self.outcome.clone();
        let ended = outcome.wait_for(Option::is_some).await;
        ended.ok().and_then(|outcome| outcome.clone()).unwrap_or(Outcome::Killed)
    }

    /// Sends a signal by its number on Linux.
    pub fn signal(&self, number: u8) {
        (self.signal)(number);
    }

    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.outcome.borrow().clone()
    }
}

impl CapturedOutput {
    /// How much is kept. Docker keeps as much of a health check's output.
    pub(crate) const BYTES_MAX: usize = 4096;

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock()).into_owned()
    }
}

#[async_trait]
impl Console for CapturedOutput {
    fn terminals(&self) -> [bool; 3] {
        [false; 3]
    }

    async fn read(&self) -> Vec<u8> {
        Vec::new()
    }

    fn write(&self, _: OutputStream, bytes: &[u8]) {
        let mut kept = self.0.lock();
        let room = Self::BYTES_MAX - kept.len();
        kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    async fn writable(&self) {}
}
