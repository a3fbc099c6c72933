//! A running task.

pub(crate) mod app;
pub(crate) mod runtime;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Bytes, WorkloadKind};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::host::engine::Engines;
use crate::host::files::TaskFile;
use crate::host::lifecycle::Stops;
use crate::host::task::Task;
use crate::limits::executor::{Account, Executor, Share};
use crate::os::panic::PANICKED;
use crate::trigger::command;
use crate::trigger::component::Workload;
use crate::trigger::http::{Handler, RequestCounts, ServeError, Visit};
use crate::{Component, Outcome, Output, OutputStream, Plan, PlanExtension, StartError};

/// How much is kept of what a component wrote that was run again: Docker keeps as much of a check's
/// output.
pub const AGAIN_OUTPUT_MAX: usize = 4096;

/// A running task. Dropping it cuts the task off at once.
pub struct Sandbox {
    kind: WorkloadKind,
    engines: Arc<Engines>,
    component: Component,
    task: Arc<Task>,
    handler: Option<Arc<Handler>>,
    stops: Stops,
    outcome: watch::Receiver<Option<Outcome>>,
}

/// What a task has used, and holds now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SandboxStats {
    /// See [`Sandbox::cpu_time`].
    pub cpu: Duration,
    /// See [`Sandbox::throttled_time`].
    pub throttled: Duration,
    /// See [`Sandbox::memory`].
    pub memory: Bytes,
    /// See [`Sandbox::memory_limit`].
    pub memory_limit: Bytes,
    /// See [`Sandbox::requests`].
    pub requests: RequestCounts,
    /// See [`Sandbox::waits_to_write`].
    pub waits_to_write: bool,
}

impl Sandbox {
    pub(crate) fn start(
        engines: Arc<Engines>,
        component: Component,
        plan: Plan,
        extension: PlanExtension,
    ) -> Result<Self, StartError> {
        let kind = component.kind();
        let executor = engines.executor().map_err(StartError::Threads)?;
        let limits = &plan.grant.limits;
        let account = executor.account(Share::new(limits.cpus, limits.reserved_cpus));
        let stops = Stops::default();
        let reserved = Bytes(extension.grant.reserved_memory_bytes);
        let memory = engines.memory(limits.memory, reserved, {
            let (stops, account) = (stops.clone(), account.clone());
            move || kill(&stops, &account)
        });
        let task = Arc::new(Task::new(plan, extension, account, memory, stops.clone())?);
        let (sender, outcome) = watch::channel(None);
        let handler = match &component.0.workload {
            Workload::Command(_) => None,
            Workload::Http(_) => Some(Arc::new(Handler::new(
                engines.clone(),
                &component,
                task.clone(),
                stops.clone(),
            ))),
        };
        let life = Life {
            component: component.clone(),
            task: task.clone(),
            handler: handler.clone(),
            stops: stops.clone(),
            engines: engines.clone(),
        };
        executor.io().spawn(async move {
            let outcome = match life.engines.executor() {
                Ok(executor) => life.run(executor).await,
                Err(error) => Outcome::Failed(error),
            };
            drop(life);
            // The guest is gone, its last line out and its secrets let go, before its end is told.
            sender.send_replace(Some(outcome));
        });
        Ok(Self { kind, engines: engines.clone(), component, task, handler, stops, outcome })
    }

    /// What runs in it.
    pub fn kind(&self) -> WorkloadKind {
        self.kind
    }

    /// Waits for its end. Can be called by many, and again.
    pub async fn wait(&self) -> Outcome {
        let mut outcome = self.outcome.clone();
        match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Outcome::Killed),
            // The sender is only dropped early by a panic.
            Err(_) => Outcome::Failed(PANICKED.into()),
        }
    }

    /// Asks it to end: who wants to know is told, a command's listeners close and its standard input
    /// ends, an http task gets no new requests. What has not ended by itself after `grace` is cut
    /// off.
    pub async fn stop(&self, grace: Duration) -> Outcome {
        self.stops.ask(grace);
        self.task.close_listeners();
        match tokio::time::timeout(grace, self.wait()).await {
            Ok(outcome) => outcome,
            Err(_) => {
                self.cut();
                self.wait().await
            }
        }
    }

    /// The right to one connection, or to one request, of an http task that is not stopping.
    pub fn enter(&self) -> Result<Visit, ServeError> {
        let handler = self.handler.as_ref().ok_or(ServeError::NotHttp)?;
        Visit::new(handler).ok_or(ServeError::Stopping)
    }

    /// Serves HTTP/1.1 and HTTP/2 on a connection from `peer`, for http tasks, until the connection
    /// ends or the task does.
    pub async fn serve(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: std::net::SocketAddr,
    ) -> Result<(), ServeError> {
        self.enter()?.serve(io, peer).await
    }

    /// Runs its component once more, with these arguments behind the program's name, in the same
    /// sandbox: what it touches, may use and holds is the task's. Answers how that ended and what it
    /// wrote, of which [`AGAIN_OUTPUT_MAX`] bytes are kept. Dropping the future ends it.
    pub async fn run_again(&self, args: Vec<String>) -> (Outcome, String) {
        let output = Arc::new(Captured::default());
        let task = Arc::new(self.task.again(args, output.clone()));
        let life = Life {
            component: self.component.clone(),
            task,
            handler: None,
            stops: self.stops.clone(),
            engines: self.engines.clone(),
        };
        let outcome = match self.engines.executor() {
            Ok(executor) => life.command(executor).await,
            Err(error) => Some(Outcome::Failed(error)),
        };
        let outcome = outcome.unwrap_or_else(|| match self.kind {
            WorkloadKind::Http => Outcome::Failed("an http handler has no `run`".into()),
            WorkloadKind::Command => Outcome::Killed,
        });
        (outcome, output.take())
    }

    /// The task's files, for copying directories in and out.
    pub fn files(&self) -> crate::FileTree {
        crate::FileTree(self.task.tree.clone())
    }

    /// Opens a file in one of its folders, by the name that its guests have for it.
    pub async fn open_file(&self, path: &str) -> Result<TaskFile, skep_api::Error> {
        self.files().open_file(path).await
    }

    /// Makes a file in one of its folders, or replaces it, as its guests could.
    pub async fn create_file(&self, path: &str) -> Result<TaskFile, skep_api::Error> {
        self.files().create_file(path).await
    }

    /// The memory that its guests may hold.
    pub fn memory_limit(&self) -> Bytes {
        self.task.memory.limit()
    }

    /// The CPU time that its guests have used.
    pub fn cpu_time(&self) -> Duration {
        self.task.account.cpu_time()
    }

    /// How long its CPU limit kept its guests from running.
    pub fn throttled_time(&self) -> Duration {
        self.task.account.throttled_time()
    }

    /// Whether it wrote so much that it has to wait before it writes more.
    pub fn waits_to_write(&self) -> bool {
        self.task.pace.wait().is_some()
    }

    /// The memory that its guests hold.
    pub fn memory(&self) -> Bytes {
        self.task.memory.used()
    }

    /// What became of the requests of an http task so far.
    pub fn requests(&self) -> RequestCounts {
        self.handler.as_ref().map(|handler| handler.counts()).unwrap_or_default()
    }
}

impl Sandbox {
    /// All its counters.
    pub fn stats(&self) -> SandboxStats {
        SandboxStats {
            cpu: self.cpu_time(),
            throttled: self.throttled_time(),
            memory: self.memory(),
            memory_limit: self.memory_limit(),
            requests: self.requests(),
            waits_to_write: self.waits_to_write(),
        }
    }

    /// Whether it is an HTTP task that a restart would cost only its cached instances.
    pub(crate) fn is_stateless(&self) -> bool {
        self.handler.as_ref().is_some_and(|handler| handler.is_idle())
            && !self.task.tree.has_data_in_memory()
    }

    /// Ends it now, whatever its guests do: no quota is waited for.
    fn cut(&self) {
        kill(&self.stops, &self.task.account);
    }
}

fn kill(stops: &Stops, account: &Account) {
    stops.cut.cancel();
    account.cut();
    // Closes idle connections and refuses new ones.
    stops.ask(Duration::ZERO);
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.cut();
    }
}

/// What runs in a sandbox, from its start to its end.
struct Life {
    component: Component,
    task: Arc<Task>,
    handler: Option<Arc<Handler>>,
    stops: Stops,
    engines: Arc<Engines>,
}

impl Life {
    async fn run(&self, executor: &Executor) -> Outcome {
        let cut = self.stops.cut.clone();
        let outcome = match &self.handler {
            // In a box: idle HTTP tasks are many, and would each reserve space for it.
            None => Box::pin(self.command(executor)).await,
            Some(handler) => {
                let outcome = tokio::select! {
                    biased;
                    () = cut.cancelled() => Some(Outcome::Killed),
                    outcome = handler.run(executor) => outcome,
                };
                handler.finished().await;
                outcome
            }
        };
        match self.task.memory.eviction().or(outcome) {
            Some(outcome) => outcome,
            None if cut.is_cancelled() => Outcome::Killed,
            None => Outcome::Failed(PANICKED.into()),
        }
    }

    async fn command(&self, executor: &Executor) -> Option<Outcome> {
        let (component, task) = (self.component.clone(), self.task.clone());
        let (cut, engines) = (self.stops.cut.clone(), self.engines.clone());
        let guest = async move {
            let Workload::Command(command) = &component.0.workload else { return None };
            tokio::select! {
                biased;
                () = cut.cancelled() => None,
                outcome = command::run(command, &task, &engines.instantiations) => Some(outcome),
            }
        };
        executor.spawn(&self.task.account, guest).abort_on_drop().await?
    }
}

/// The beginning of what was written.
#[derive(Default)]
struct Captured(Mutex<String>);

impl Captured {
    fn take(&self) -> String {
        std::mem::take(&mut self.0.lock())
    }
}

impl Output for Captured {
    fn line(&self, _: OutputStream, text: &[u8]) {
        let mut kept = self.0.lock();
        if kept.len() < AGAIN_OUTPUT_MAX {
            let room = AGAIN_OUTPUT_MAX - kept.len();
            let text = String::from_utf8_lossy(text);
            kept.push_str(&text[..text.floor_char_boundary(room)]);
            kept.push('\n');
        }
    }
}
