//! The daemon's side of a child of a confined task. One stream carries its console, its signals and
//! its end, and closing that kills it.

use std::sync::Arc;
use std::time::Instant;

use skep_api::{Error, ErrorKind};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::image::shell_part;
use super::sandbox::Task;
use crate::confined::protocol::{Command, FromSpawned, SpawnSpec, ToSpawned, shorten};
use crate::host::children::ENDED;
use crate::os::channel::{Blob, Stream};
use crate::{Child, ChildRequest, Console, Outcome};

pub(super) async fn spawn(task: &Arc<Task>, request: ChildRequest) -> Result<Child, Error> {
    let ChildRequest { shell, args, env, directory, console, is_health_check } = request;
    let mut shell = shell.as_ref().map(shell_part).transpose()?;
    let (part, terminals) = (shell.map(|it| it.spec.clone()), console.terminals());
    let spec = SpawnSpec { shell: part, args, env, directory, terminals, is_health_check };
    let ended = || Error::new(ErrorKind::FailedPrecondition, ENDED);
    let (run, stream) = task.send(Command::Spawn(Box::new(spec))).ok_or_else(ended)?;
    drop(run);
    // The process has yet to report that the task has a child.
    task.state.lock().last_used = Some(Instant::now());
    // The child's first output may overtake `Started`.
    let first = loop {
        match (stream.receive().await.ok_or_else(ended)?, shell.take()) {
            (FromSpawned::WantsCode, Some(shell)) => {
                shell.send_code(&stream).await.map_err(|error| {
                    Error::internal(format!("cannot read the shell's code: {error}"))
                })?
            }
            (FromSpawned::Refused(message, hint), _) => {
                let error = Error::new(ErrorKind::FailedPrecondition, shorten(&message));
                return Err(Error { hint: hint.as_deref().map(shorten), ..error });
            }
            (first, _) => break first,
        }
    };
    let (stream, dropped) = (Arc::new(stream), CancellationToken::new());
    let ((sender, outcome), guard) = (watch::channel(None), dropped.clone().drop_guard());
    let signalled = Arc::downgrade(&stream);
    tokio::spawn(skep_api::boxed(async move {
        let wanted = Notify::new();
        let outcome = tokio::select! {
            outcome = show(first, &stream, &*console, &wanted) => outcome,
            outcome = feed(&stream, &*console, &wanted) => outcome,
            () = dropped.cancelled() => Outcome::Killed,
        };
        sender.send_replace(Some(outcome));
    }));
    let signal = move |number| {
        if let Some(stream) = signalled.upgrade() {
            stream.send(&ToSpawned::Signal(number));
        }
    };
    Ok(Child::new(outcome, Box::new(signal), guard))
}

/// Passes on the child's output until it ends.
async fn show(
    first: FromSpawned,
    stream: &Stream,
    console: &dyn Console,
    wanted: &Notify,
) -> Outcome {
    let mut message = Some(first);
    loop {
        match message {
            Some(FromSpawned::Output(to, Blob(bytes))) => {
                console.writable().await;
                console.write(to, &bytes);
            }
            Some(FromSpawned::WantsInput) => wanted.notify_one(),
            Some(FromSpawned::Ended(ending)) => return ending.outcome(),
            Some(FromSpawned::Started | FromSpawned::WantsCode | FromSpawned::Refused(..)) => {}
            None => return Outcome::Failed(ENDED.to_owned()),
        }
        message = stream.receive().await;
    }
}

/// Sends a piece of input for each request. It never returns.
async fn feed(stream: &Stream, console: &dyn Console, wanted: &Notify) -> Outcome {
    loop {
        wanted.notified().await;
        // A process that does not read its input gets no more.
        stream.writable().await;
        stream.send(&ToSpawned::Input(Blob(console.read().await)));
    }
}
