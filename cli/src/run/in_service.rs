//! `skep service run`: a job that the leader makes from a service, with this process's standard streams.
//!
//! The job lasts as long as the call, so it is removed however this process ends.

use std::io::{self, IsTerminal};
use std::time::Duration;

use futures_util::stream;
use skep_api::{Task, TaskState};
use skep_wire::pb;
use skep_wire::task_stream::HEARTBEAT_PERIOD;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::terminal::{self, Terminal};
use super::{CODE_NOT_RUN, end_as, ended};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::interruption;
use crate::{args, flags, out};

/// How long to wait for the status of a task whose output is complete: its node may be lost.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long to wait for the job's removal. The leader completes it without this process.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most that [`output`] keeps.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// The code of a process that SIGPIPE ends.
pub(super) const CODE_BROKEN_PIPE: u8 = 141;

/// The two streams of the call.
struct Call {
    to: mpsc::UnboundedSender<pb::CommandInput>,
    from: Streaming<pb::CommandOutput>,
}

pub(crate) async fn run(client: &Client, args: args::ServiceRun) -> CliResult<()> {
    let interruption = interruption()?;
    tokio::pin!(interruption);
    let (mut call, job) = tokio::select! {
        begun = begin(client, args) => begun.map_err(|error| error.code(CODE_NOT_RUN))?,
        signal = &mut interruption => return Err(signal),
    };
    let heartbeats = send_heartbeats(call.to.clone());
    let task = tokio::select! {
        task = attached(client, &job, relay(&mut call)) => task,
        signal = interruption => Err(signal),
        never = heartbeats => match never {},
    };
    call.close().await;
    end_as(&task?)
}

impl Call {
    /// Has the leader remove the job.
    async fn close(mut self) {
        drop(self.to);
        let removal = async { while let Ok(Some(_)) = self.from.message().await {} };
        let _ = tokio::time::timeout(REMOVAL_WAIT_MAX, removal).await;
    }
}

/// Calls `work` with the ID of a temporary task that has the version of `target`, a task or a service.
pub(super) async fn with_temporary<T>(
    client: &Client,
    (target, node): (String, String),
    work: impl AsyncFnOnce(String) -> CliResult<T>,
) -> CliResult<T> {
    let start =
        pb::CommandStart { service: target, node, is_temporary: true, ..Default::default() };
    let opened = crate::shell::supplied(client, async |_| open(client, start.clone()).await).await;
    let (call, job) = opened.map_err(|status| CliError::from(status).code(CODE_NOT_RUN))?;
    let heartbeats = send_heartbeats(call.to.clone());
    let outcome = tokio::select! {
        outcome = async { work(started(client, &job).await?).await } => outcome,
        never = heartbeats => match never {},
    };
    call.close().await;
    outcome
}

/// Waits until the task of a temporary job runs, and returns its ID.
async fn started(client: &Client, job: &str) -> CliResult<String> {
    let task = super::reached(client, job, TaskState::Running).await?;
    if task.status.state == TaskState::Running {
        return Ok(task.id.to_string());
    }
    let message = format!("the temporary task did not start: {}", task.status.err);
    Err(CliError::new(message).code(CODE_NOT_RUN))
}

/// The standard output of a command that reads no input.
pub(crate) async fn output(client: &Client, service: &str, command: &[&str]) -> CliResult<Vec<u8>> {
    let (service, args) = (service.to_owned(), command.iter().map(|it| (*it).to_owned()).collect());
    let (mut call, _) =
        open(client, pb::CommandStart { service, args, ..Default::default() }).await?;
    let (heartbeats, mut all) = (send_heartbeats(call.to.clone()), Vec::new());
    let read = async {
        while let Some(output) = call.from.message().await?.filter(|_| all.len() < OUTPUT_BYTES_MAX)
        {
            all.extend(output.texts.into_iter().filter(|it| !it.stderr).flat_map(|it| it.data));
            if output.is_last {
                return Ok(all);
            }
            send(&call.to, |input| input.is_received = true);
        }
        Err(disconnected())
    };
    tokio::select! {
        all = read => all,
        never = heartbeats => match never {},
    }
}

async fn begin(client: &Client, args: args::ServiceRun) -> CliResult<(Call, String)> {
    let mut start = pb::CommandStart::default();
    let mut words = args.words.into_iter();
    start.service = words.next().unwrap_or_default();
    start.args = words.skip_while(|word| word == "--").collect();
    if args.invoke.is_some() != start.args.is_empty() {
        return Err(CliError::new("`skep service run` needs either a command or --invoke")
            .hint("write `SERVICE COMMAND`, or `--invoke 'NAME(ARGUMENTS)' SERVICE`"));
    }
    start.env = args.env.iter().map(|line| flags::variable(line)).collect::<CliResult<_>>()?;
    start.node = args.node.unwrap_or_default();
    start.stdin_is_terminal = io::stdin().is_terminal();
    start.stdout_is_terminal = io::stdout().is_terminal();
    start.stderr_is_terminal = io::stderr().is_terminal();
    start.invoke = args.invoke;
    Ok(open(client, start).await?)
}

/// Creates the job, and returns its ID.
async fn open(client: &Client, start: pb::CommandStart) -> tonic::Result<(Call, String)> {
    let (to, mut queued) = mpsc::unbounded_channel();
    send(&to, |first| first.start = Some(start));
    let sent = stream::poll_fn(move |context| queued.poll_recv(context));
    let mut from = client.tasks().run_command(sent).await?.into_inner();
    let created = from.message().await?;
    let created = created.ok_or_else(|| tonic::Status::unavailable(disconnected().message))?;
    out::warnings(&created.warnings);
    Ok((Call { to, from }, created.id))
}

/// Waits until the job's task has ended, and `relayed` has printed all its output.
pub(super) async fn attached(
    client: &Client,
    job: &str,
    relayed: impl Future<Output = CliResult<()>>,
) -> CliResult<Task> {
    let ended = ended(client, job);
    tokio::pin!(relayed, ended);
    tokio::select! {
        biased;
        relayed = &mut relayed => relayed?,
        task = &mut ended => {
            let task = task?;
            // A task that never ran may have no output stream.
            if task.status.exit.is_some() {
                relayed.await?;
            }
            return Ok(task);
        }
    }
    tokio::time::timeout(STATUS_WAIT_MAX, ended).await.unwrap_or_else(|_| {
        Err(CliError::new("the command has ended, but its node did not report the exit code")
            .hint("check what it has changed before you run it again"))
    })
}

/// Prints output and sends input, until the last output.
async fn relay(call: &mut Call) -> CliResult<()> {
    let (mut terminal, (request, mut pieces)) = (Terminal::of_stdin(), terminal::input());
    let (mut stdout, mut stderr) = (tokio::io::stdout(), tokio::io::stderr());
    loop {
        let output = tokio::select! {
            output = call.from.message() => output?.ok_or_else(disconnected)?,
            Some(piece) = pieces.recv() => {
                let piece = piece.map_err(|it| CliError::io("read", "/dev/stdin".as_ref(), &it))?;
                send(&call.to, |input| input.data = Some(piece));
                continue;
            }
        };
        for text in output.texts {
            let data = match &mut terminal {
                Some(terminal) => terminal.apply(&text.data)?,
                None => text.data,
            };
            match text.stderr {
                true => print(&mut stderr, &data).await?,
                false => print(&mut stdout, &data).await?,
            }
        }
        if output.is_last {
            return Ok(());
        }
        send(&call.to, |input| input.is_received = true);
        if output.wants_input {
            // The thread lasts as long as `pieces`.
            let _ = request.send(());
        }
    }
}

/// Writes without blocking the heartbeats, because a pager may take its time.
pub(super) async fn print(to: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> CliResult<()> {
    match async { to.write_all(data).await.and(to.flush().await) }.await {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            Err(CliError::silent(CODE_BROKEN_PIPE))
        }
        other => Ok(other?),
    }
}

async fn send_heartbeats(to: mpsc::UnboundedSender<pb::CommandInput>) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(HEARTBEAT_PERIOD).await;
        send(&to, |_| {});
    }
}

fn send(to: &mpsc::UnboundedSender<pb::CommandInput>, fill: impl FnOnce(&mut pb::CommandInput)) {
    let mut message = pb::CommandInput::default();
    fill(&mut message);
    // If the call has ended, its response says why.
    let _ = to.send(message);
}

fn disconnected() -> CliError {
    CliError::new("the daemon ended the connection, so the command was stopped")
        .hint("check what it has changed before you run it again")
}
