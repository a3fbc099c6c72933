//! Starts the children that the node asks for: a user's command, a health check, or the entry script.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use skep_api::variables::SKEP_ENTRY_SCRIPT;
use skep_api::{EntryScript, Error, excerpt};
use skep_runtime_base::Pipe;
use tokio_util::sync::CancellationToken;

use super::Sandbox;
use crate::host::children::{self, Invocation, Program, Role, Start, TERMINATE};
use crate::host::console::name_terminal;
use crate::host::stdio::Streams;
use crate::host::task::Task;
use crate::trigger::http::{Handler, Visit};
use crate::{
    Child, ChildRequest, Component, Connection, FileTree, Inbox, Listener, Network, NetworkError,
    Outcome, ShellCode,
};

/// How long a program of an entry script may listen before it is taken for another server. One that
/// the script only needs for a step, or that it leaves in the background, is done by then.
const LISTENING_MAX: Duration = Duration::from_secs(30);

impl From<Component> for ShellCode {
    fn from(component: Component) -> Self {
        Self(Arc::new(component))
    }
}

fn program(shell: &ShellCode) -> Result<Arc<dyn Program>, Error> {
    let component = shell.0.clone().downcast::<Component>();
    Ok(component.map_err(|_| Error::internal("the shell's code is for a confined process"))?)
}

impl Sandbox {
    /// Starts a child.
    pub async fn spawn(&self, request: ChildRequest) -> Result<Child, Error> {
        let ChildRequest { shell, args, env, directory, console, is_health_check } = request;
        let mut task = Task::clone(&self.task);
        if let Some(handler) = &self.handler {
            let handler = Arc::downgrade(handler);
            task.network = Arc::new(Loopback { network: task.network, handler, is_health_check });
        }
        let mut command = match shell {
            Some(_) => in_shell(&task, args, directory.as_deref()).await?,
            None => Invocation {
                arguments: task.args.iter().take(1).cloned().chain(args).collect(),
                environment: task.env.clone(),
                directory: String::new(),
            },
        };
        name_terminal(&*console, &mut command.environment);
        for (name, value) in env {
            match value {
                Some(value) => command.set_variable(&name, value),
                None => command.environment.retain(|(set, _)| *set != name),
            }
        }
        command.environment.retain(|(name, _)| name != SKEP_ENTRY_SCRIPT);
        let (shell, streams) = (shell.as_ref().map(program).transpose()?, Streams::of(&console));
        let role = if is_health_check { Role::HealthCheck } else { Role::Ordinary };
        children::start(&task, Start { shell, command, streams, role }, ())
    }
}

/// A command for the shell, with the task's variables.
async fn in_shell(
    task: &Task,
    arguments: Vec<String>,
    directory: Option<&str>,
) -> Result<Invocation, Error> {
    let directory = match directory.filter(|path| !path.is_empty()) {
        Some(path) => find_directory(task, path).await?,
        None => task.cwd.clone(),
    };
    let mut command = Invocation { arguments, environment: task.env.clone(), directory };
    command.set_variable("PWD", command.directory.clone());
    Ok(command)
}

async fn find_directory(task: &Task, path: &str) -> Result<String, Error> {
    let base = if path.starts_with('/') { "" } else { task.cwd.trim_end_matches('/') };
    let (files, full) =
        (FileTree(task.tree.clone(), None), format!("{base}/{}/", path.trim_matches('/')));
    match tokio::task::spawn_blocking(move || files.stat(&full)).await {
        Ok(Ok(stat)) if stat.is_directory => Ok(stat.path),
        _ => Err(Error::invalid(format!("`{}` is not a directory of the task", excerpt(path)))
            .hint(format!("name one that exists, such as {}", task.cwd))),
    }
}

/// Runs the task's entry script until it reaches the server. The result keeps the script's background
/// jobs running. An error is the task's outcome.
pub(super) async fn run_entry_script(task: &Task) -> Result<Option<Child>, Outcome> {
    let Some((script, shell)) = task.entry_script.as_deref() else { return Ok(None) };
    let name = excerpt(script.command.first().map_or("", String::as_str));
    let server = excerpt(&script.server.first().map(|words| words.join(" ")).unwrap_or_default());
    let (handed_over, has_server) = (CancellationToken::new(), !script.server.is_empty());
    let started = start_entry_script(task, script, shell, has_server.then(|| handed_over.clone()));
    let child = started.await.map_err(|error| {
        Outcome::Failed(format!("cannot start the entry script `{name}`: {}", error.message))
    })?;
    let follow = async {
        if task.stops.requested.run_until_cancelled(child.wait()).await.is_none() {
            child.signal(TERMINATE);
        }
        child.wait().await
    };
    let outcome = tokio::select! {
        biased;
        () = task.stops.killed.cancelled() => return Err(Outcome::Killed),
        () = handed_over.cancelled() => None,
        outcome = follow => Some(outcome),
        at = other_server(task), if has_server => Some(Outcome::Failed(format!(
            "the entry script `{name}` started a server at {at} instead of `{server}`; make that \
             its last command, and build the service again"
        ))),
    };
    Err(match outcome.filter(|_| !handed_over.is_cancelled()) {
        Some(outcome) if !has_server => outcome,
        _ if task.stops.requested.is_cancelled() => Outcome::Stopped,
        None => return Ok(Some(child)),
        Some(Outcome::Exited(code)) => Outcome::Failed(format!(
            "the entry script `{name}` exited with code {code} before it started `{server}`; see \
             the task's log, and start that server in the foreground"
        )),
        Some(outcome) => outcome,
    })
}

/// Waits until the task has listened at one address for [`LISTENING_MAX`].
async fn other_server(task: &Task) -> SocketAddr {
    loop {
        let before = task.public_listener();
        tokio::time::sleep(LISTENING_MAX).await;
        if let Some(at) = before.filter(|at| task.listens_at(*at)) {
            return at;
        }
    }
}

async fn start_entry_script(
    task: &Task,
    script: &EntryScript,
    shell: &ShellCode,
    handed_over: Option<CancellationToken>,
) -> Result<Child, Error> {
    let mut command = in_shell(task, script.command.clone(), Some(&script.directory)).await?;
    command.set_variable(SKEP_ENTRY_SCRIPT, script.encode());
    let (shell, role) = (Some(program(shell)?), Role::EntryScript(handed_over));
    children::start(task, Start { shell, command, streams: task.streams.clone(), role }, ())
}

/// A handler has no port of its own, so its task's children reach it on any local port that is free.
/// The handler itself does not: when it calls `localhost`, it means another server.
struct Loopback {
    network: Arc<dyn Network>,
    handler: Weak<Handler>,
    is_health_check: bool,
}

#[async_trait::async_trait]
impl Network for Loopback {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        self.network.resolve(name).await
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        let connected = self.network.connect(to).await;
        if !to.ip().is_loopback() || !matches!(connected, Err(NetworkError::ConnectionRefused)) {
            return connected;
        }
        let Some(visit) = self.handler.upgrade().as_ref().and_then(Visit::new) else {
            return connected;
        };
        let visit = if self.is_health_check { visit.for_health_check() } else { visit };
        let ((pipe, far), local) = (Pipe::pair(), SocketAddr::new(to.ip(), 0));
        tokio::spawn(skep_api::boxed(visit.serve(far, local)));
        Ok(Connection { pipe, local, peer: to })
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        self.network.listen(at)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        self.network.receive_at(at)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError> {
        self.network.send(from, to, data)
    }
}
