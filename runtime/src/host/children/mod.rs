//! A task's *children*: further instances with its files, network, grants and limits, and with their
//! own arguments, variables, directory, streams and exit code.
//!
//! | module | job |
//! |---|---|
//! | `handle` | what the starter of a child states and holds |
//! | `signals` | decides what a signal does to a child |
//! | `pipe`, `interface` | `skep:children/spawn`, through which a guest starts children |
//!
//! A child's memory has an account below its task's, and is the first to be evicted.

mod handle;
mod interface;
mod pipe;
mod signals;

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use skep_api::variables::{SKEP_ENTRY_SCRIPT, SKEP_WORKING_DIRECTORY};
use skep_api::{Error, ErrorKind, WorkloadKind, excerpt};
use skep_executor::{JobHandle, PANICKED};
use skep_runtime_base::MemoryBudget;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::handle::{CapturedOutput, Child, ChildRequest, ShellCode};
pub(super) use self::interface::INTERFACES;
pub(crate) use self::interface::{ComponentKind, IMPORT, Invocation};
use self::signals::Signals;
pub(crate) use self::signals::TERMINATE;
use super::engine::Engines;
use super::lifecycle::StopSignals;
use super::stdio::Streams;
use super::task::Task;
use crate::Outcome;
use crate::limits::instance::INTERPRETER_STACK_MAX;

/// The children of a task without `--limit-pids`. Each can hold a stack beyond the task's memory limit.
const CHILDREN_MAX: u64 = 64;
/// The children of one health check. They are counted apart, so that a user's cannot fail the check.
const CHECK_CHILDREN_MAX: u64 = 8;
/// The arguments and variables of one child. Linux allows as much by default.
const COMMAND_BYTES_MAX: usize = 2 << 20;
/// An interpreter skips its first argument, which is the name of its image.
const INTERPRETER_NAME: &str = "interpreter";
/// What an argument or a variable takes on the host, besides its text.
const WORD_COST: usize = 64;

/// Code that a child can run.
pub(crate) trait Program: Send + Sync {
    fn kind(&self, is_interpreter: bool) -> ComponentKind;

    /// Runs an instance to its end. Poll it on the guests' threads.
    fn run(&self, task: Arc<Task>) -> BoxFuture<'static, Outcome>;
}

/// What a task shares with all its children.
#[derive(Default)]
pub(crate) struct Family {
    /// Set when the task starts.
    origin: OnceLock<Origin>,
    pub(crate) running: TaskTracker,
    /// Cancelled when the task ends.
    pub(crate) ending: CancellationToken,
    /// The server's command, once the entry script has handed it over.
    pub(crate) server: OnceLock<Box<Invocation>>,
}

/// What children are started with.
struct Origin {
    engines: Arc<Engines>,
    /// The task's component, if that is a command.
    own: Option<Arc<dyn Program>>,
    kind: ComponentKind,
    /// Cancelled when the task is killed, which drops its instances at once.
    killed: CancellationToken,
    places: Places,
}

/// A limit on the number of children.
#[derive(Clone)]
struct Places {
    free: Arc<Semaphore>,
    max: u64,
}

/// What only a child's view of its task has.
pub(crate) struct Member {
    signals: Arc<Signals>,
    /// The limit that its own children count against.
    places: Places,
    /// Set for an entry script that must reach a server, and cancelled when it does.
    handed_over: Option<CancellationToken>,
}

/// A child that is about to start.
pub(crate) struct Start {
    /// The shell, or else the task's own component.
    pub(crate) shell: Option<Arc<dyn Program>>,
    /// Without a directory, an interpreter chooses its usual one.
    pub(crate) command: Invocation,
    pub(crate) streams: Streams,
    pub(crate) role: Role,
}

pub(crate) enum Role {
    Ordinary,
    HealthCheck,
    /// It stands for the task's first process, so it takes no place. The token is that of [`Member`].
    EntryScript(Option<CancellationToken>),
}

impl Places {
    fn new(max: u64) -> Self {
        Self { free: Arc::new(Semaphore::new(max.min(u16::MAX.into()) as usize)), max }
    }

    fn exhausted(&self) -> Error {
        let message = format!("the task already has {} children, which is its limit", self.max);
        Error::new(ErrorKind::FailedPrecondition, message)
            .hint("end one of them, or raise the service's `--limit-pids`")
    }
}

impl Family {
    /// Kills all children, and waits until their instances are gone.
    pub(crate) async fn end(&self) {
        self.ending.cancel();
        self.running.close();
        self.running.wait().await;
    }

    fn kind(&self) -> ComponentKind {
        self.origin.get().map_or(ComponentKind::Other, |origin| origin.kind)
    }

    fn has_interpreter(&self) -> bool {
        matches!(self.kind(), ComponentKind::Python | ComponentKind::JavaScript)
    }
}

/// Starts a child of `parent`, which is a task or a child's view of it. `kept` is dropped at its end.
pub(crate) fn start(
    parent: &Task,
    start: Start,
    kept: impl Send + 'static,
) -> Result<Child, Error> {
    let Start { shell, command, streams, role } = start;
    let family = parent.family.clone();
    // Taken before the check, so that the task's end either waits for this child or refuses it.
    let running = family.running.token();
    let ending = match role {
        // `Sandbox::run_again` also works once the task has exited.
        Role::HealthCheck if family.ending.is_cancelled() => CancellationToken::new(),
        _ => family.ending.clone(),
    };
    let origin = family.origin.get().filter(|_| !ending.is_cancelled());
    let origin = origin.ok_or_else(|| Error::new(ErrorKind::FailedPrecondition, ENDED))?;
    let executor = origin.engines.executor().map_err(Error::internal)?;
    let program = shell.as_ref().or(origin.own.as_ref()).cloned().ok_or_else(no_command)?;
    let is_check = matches!(role, Role::HealthCheck);
    let places = match (is_check, &parent.member) {
        (true, _) => Places::new(CHECK_CHILDREN_MAX),
        (_, Some(member)) => member.places.clone(),
        (_, None) => origin.places.clone(),
    };
    let (place, handed_over) = match role {
        Role::EntryScript(handed_over) => (None, handed_over),
        _ => (Some(places.free.clone().try_acquire_owned().map_err(|_| places.exhausted())?), None),
    };
    let (size, stops) = (command.checked_size()?, StopSignals::default());
    let killed = stops.killed.clone();
    let memory = parent.memory.child(is_check, move || killed.cancel());
    let charges = memory.charge(size as u64).and_then(|command| {
        let stack = memory.charge_node(INTERPRETER_STACK_MAX)?;
        Ok((command, stack))
    });
    let charges = charges.map_err(|refusal| no_memory(refusal.into()))?;
    let signals = Arc::new(Signals::new(stops.clone()));
    let member = Member { signals: signals.clone(), places, handed_over };
    let mut task = parent.for_child(member, memory.clone(), stops, streams);
    task.set_command(command, shell.is_some());

    let (sender, outcome) = watch::channel(None);
    let job = executor.spawn(&parent.account, program.run(Arc::new(task)));
    let (guard, followed) = (signals.stops.killed.clone().drop_guard(), signals.clone());
    let ending = [ending, origin.killed.clone()];
    executor.io().spawn(skep_api::boxed(async move {
        let outcome = follow(job, &followed, &memory, &ending).await;
        drop((kept, place, charges, memory));
        sender.send_replace(Some(outcome));
        drop(running);
    }));
    Ok(Child::new(outcome, Box::new(move |number| signals.send(number)), guard))
}

pub(crate) const ENDED: &str = "the task has ended";

/// Waits until a child's instance is gone.
async fn follow(
    mut job: JobHandle<Outcome>,
    signals: &Signals,
    memory: &MemoryBudget,
    [ending, task_killed]: &[CancellationToken; 2],
) -> Outcome {
    let abort = job.aborter();
    let killed = ending.run_until_cancelled(signals.stops.killed.cancelled());
    let outcome = tokio::select! {
        biased;
        outcome = &mut job => outcome,
        _ = killed => {
            // This also resets its connections.
            signals.stops.killed.cancel();
            abort.abort();
            job.await
        }
    };
    match (memory.eviction().map(Outcome::from), outcome.or_else(|| signals.outcome())) {
        (_, Some(Outcome::Exited(0))) => Outcome::Exited(0),
        (Some(_), _) => Outcome::OutOfMemory { limit: memory.limit() },
        (None, Some(outcome)) => outcome,
        (None, None) if ending.is_cancelled() || task_killed.is_cancelled() => {
            Outcome::Failed(ENDED.to_owned())
        }
        (None, None) if signals.stops.killed.is_cancelled() => Outcome::Killed,
        (None, None) => Outcome::Failed(PANICKED.into()),
    }
}

fn no_command() -> Error {
    Error::invalid("the task's component is not a command: it does not export `wasi:cli/run`")
        .hint("run one of the shell's utilities instead")
}

fn no_memory(outcome: Outcome) -> Error {
    Error::new(ErrorKind::FailedPrecondition, format!("cannot start a child: {outcome}"))
        .hint("raise the service's `--limit-memory`")
}

impl Invocation {
    /// What it takes on the host.
    fn checked_size(&self) -> Result<usize, Error> {
        let variables = self.environment.iter().flat_map(|(name, value)| [name, value]);
        let words = self.arguments.iter().chain(variables).chain([&self.directory]);
        let size = words.map(|word| word.len() + WORD_COST).sum();
        if size > COMMAND_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the arguments and variables take {size} bytes; the limit is {COMMAND_BYTES_MAX}"
            ))
            .hint("pass large values through standard input or a file"));
        }
        if !self.directory.is_empty() && !self.directory.starts_with('/') {
            let directory = excerpt(&self.directory);
            return Err(Error::invalid(format!("`{directory}` is not an absolute path")));
        }
        Ok(size)
    }

    pub(crate) fn set_variable(&mut self, name: &str, value: String) {
        self.environment.retain(|(set, _)| set != name);
        self.environment.push((name.to_owned(), value));
    }

    /// The command as the task's own component expects it.
    fn for_component(mut self, task: &Task) -> Self {
        self.environment.retain(|(name, _)| name != SKEP_ENTRY_SCRIPT);
        if self.directory.is_empty() {
            self.directory.clone_from(&task.cwd);
        } else if task.family.has_interpreter() {
            self.arguments.insert(0, INTERPRETER_NAME.to_owned());
            self.set_variable(SKEP_WORKING_DIRECTORY, self.directory.clone());
        }
        self
    }
}

impl Task {
    /// Lets it have children. `own` is its component, unless it has several.
    pub(crate) fn allow_children(&self, engines: Arc<Engines>, own: Option<Arc<dyn Program>>) {
        let is_interpreter = self.interpreter.is_some();
        let kind = own.as_ref().map_or(ComponentKind::Other, |own| own.kind(is_interpreter));
        let own = own.filter(|_| kind != ComponentKind::Other);
        // As in a container, the task's first process counts too.
        let max = self.grant.pids.map_or(CHILDREN_MAX, |pids| pids.saturating_sub(1));
        let (killed, places) = (self.stops.killed.clone(), Places::new(max));
        self.family.origin.get_or_init(|| Origin { engines, own, kind, killed, places });
    }

    fn set_command(&mut self, command: Invocation, is_shell: bool) {
        let command = if is_shell { command } else { command.for_component(self) };
        let is_interpreter = !is_shell && self.family.has_interpreter();
        self.interpreter = is_interpreter.then_some(WorkloadKind::Command);
        (self.args, self.env, self.cwd) =
            (command.arguments, command.environment, command.directory);
    }
}
