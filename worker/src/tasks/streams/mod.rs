//! Serves users' streams into this node's tasks: a command, an attached run, or one forwarded connection.
//!
//! The node calls the leader for each, so it needs no open port. When that call ends, the command is
//! killed or the connection is reset.

pub(crate) mod consoles;
mod editor;
mod terminal;

use std::future::{pending, poll_fn};
use std::sync::Arc;

use futures_util::StreamExt;
use prost::Message;
use skep_api::{Error, Id, Task};
use skep_runtime::{ChildRequest, Console, Outcome, OutputStream};
use skep_runtime_base::{PIPE_BUFFER_MAX, Pipe, PipeWriter};
use skep_wire::pb;
use skep_wire::pb::store_job_reply::Reply;
use tokio::sync::{Notify, mpsc};
use tonic::Streaming;

use self::terminal::Terminal;
use super::attachment::Streams;
use super::children;
use super::engine::Engine;
use super::inventory::Present;
use crate::fabric::Fabric;

const SIGINT: u8 = 2;
const CODE_INTERRUPTED: i32 = 128 + SIGINT as i32;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskStreams {
    engine: Arc<dyn Engine>,
    pub(crate) present: Arc<Present>,
    fabric: Arc<Fabric>,
    is_off: bool,
}

impl TaskStreams {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        present: &Arc<Present>,
        fabric: &Arc<Fabric>,
        is_off: bool,
    ) -> Self {
        Self { engine, present: present.clone(), fabric: fabric.clone(), is_off }
    }

    /// Serves a stream, whose input arrives in `chunks`.
    pub(crate) async fn serve(
        self,
        start: pb::TaskStreamStart,
        chunks: Streaming<pb::StoreChunk>,
        replies: mpsc::Sender<Reply>,
    ) {
        let received = chunks.map(|chunk| pb::TaskInput::decode(&chunk.ok()?.data[..]).ok()?.input);
        let streams = Streams::new([false; 3]);
        let session = async {
            let ended = match &start.attach {
                Some(request) => self.attach(&start.target, request, &streams, &replies).await,
                None => Box::pin(self.run(&start, &streams)).await,
            };
            // After a failure, the user must not take the output for complete.
            if ended.is_ok() {
                streams.end_output();
            }
            streams.delivered().await;
            let last = match ended {
                Ok(end) => encode(|message| message.end = Some(end)),
                Err(Error { message, hint: None, .. }) => Reply::Error(message),
                Err(Error { message, hint: Some(hint), .. }) => {
                    Reply::Error(format!("{message}; {hint}"))
                }
            };
            // The leader ends the call once it has this. Dropping the call earlier could discard it.
            let _ = replies.send(last).await;
            pending::<()>().await;
        };
        let wrap = |output| encode(|message| message.output = Some(output));
        tokio::select! {
            biased;
            () = streams.relay(&replies, wrap, received) => {}
            () = session => {}
        }
    }

    async fn attach(
        &self,
        service: &str,
        request: &pb::TaskAttachment,
        streams: &Arc<Streams>,
        replies: &mpsc::Sender<Reply>,
    ) -> Result<pb::TaskStreamEnd, Error> {
        // The confirmation must precede all output.
        let confirmation = replies.reserve().await;
        let done = self.present.consoles.attach(service, request, streams.clone())?;
        confirmation.into_iter().for_each(|permit| permit.send(encode(|_| {})));
        done.cancelled().await;
        Ok(pb::TaskStreamEnd::default())
    }

    async fn run(
        &self,
        start: &pb::TaskStreamStart,
        streams: &Arc<Streams>,
    ) -> Result<pb::TaskStreamEnd, Error> {
        if self.is_off {
            return Err(Error::invalid("the task's node was started with `--no-exec`"));
        }
        let invalid = || Error::invalid("the leader named an invalid task or port");
        let task = start.target.parse().map_err(|_| invalid())?;
        let mut end = pb::TaskStreamEnd::default();
        if let Some(command) = start.command.clone() {
            let outcome = self.exec(task, command, streams.clone()).await?;
            // The command was lost with its task, and has no exit code of its own.
            if let Outcome::Failed(reason) = outcome {
                return Err(Error::invalid(reason));
            }
            end.exit_code = outcome.exit_code();
            end.reason = outcome.child_notice().unwrap_or_default();
            return Ok(end);
        }
        let port = u16::try_from(start.port).map_err(|_| invalid())?;
        let (pipe, _load) = children::connect(&self.fabric, task, port)?;
        forward(pipe, streams).await.map(|()| end)
    }

    async fn exec(
        &self,
        task: Id<Task>,
        command: pb::TaskCommand,
        user: Arc<dyn Console>,
    ) -> Result<Outcome, Error> {
        let running = self.present.get(task);
        let running =
            running.ok_or_else(|| Error::invalid(format!("task {task} is not running")))?;
        let terminal = command.has_terminal.then(|| Terminal::new(user.clone()));
        let console = terminal.clone().map_or(user, |terminal| terminal as _);
        let mut request = ChildRequest::new(command.args, console);
        // As in Docker, a name without a value removes the variable.
        request.env.extend(command.env.iter().map(|line| match line.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (line.clone(), None),
        }));
        request.directory = Some(command.dir).filter(|dir| !dir.is_empty());
        let interrupt = Notify::new();
        let run = async {
            let child = tokio::select! {
                child = children::exec(&*self.engine, &self.fabric, task, running, request) => child?,
                // The node may first have to compile the shell.
                () = interrupt.notified() => return Ok(Outcome::Exited(CODE_INTERRUPTED)),
            };
            let mut ended = std::pin::pin!(child.wait());
            loop {
                tokio::select! {
                    outcome = &mut ended => return Ok::<_, Error>(outcome),
                    () = interrupt.notified() => child.signal(SIGINT),
                }
            }
        };
        let Some(terminal) = terminal else { return run.await };
        tokio::select! {
            outcome = run => outcome,
            never = terminal.read_keys(|| interrupt.notify_one()) => match never {},
        }
    }
}

/// Copies until both directions have ended. If the user is lost first, the task gets a reset.
async fn forward(mut pipe: Pipe, user: &Streams) -> Result<(), Error> {
    pipe.reset_unless_shut_down();
    let (reader, writer) = pipe.halves();
    let download = async {
        loop {
            user.writable().await;
            let data = poll_fn(|cx| reader.poll_bytes(cx, PIPE_BUFFER_MAX)).await;
            let data = data.map_err(|_| Error::invalid("the task reset the connection"))?;
            if data.is_empty() {
                user.end_output();
                return Ok::<_, Error>(());
            }
            user.write(OutputStream::Stdout, &data);
        }
    };
    // A task that has stopped reading may still have a response.
    let upload = async {
        loop {
            let data = user.read().await;
            if data.is_empty() || write_all(writer, &data).await.is_err() {
                writer.close();
                return Ok(());
            }
        }
    };
    tokio::try_join!(download, upload).map(drop)
}

async fn write_all(writer: &mut PipeWriter, mut data: &[u8]) -> std::io::Result<()> {
    while !data.is_empty() {
        poll_fn(|cx| writer.poll_room(cx)).await?;
        data = &data[writer.try_write(data)?..];
    }
    Ok(())
}

fn encode(fill: impl FnOnce(&mut pb::TaskOutput)) -> Reply {
    let mut message = pb::TaskOutput::default();
    fill(&mut message);
    Reply::Data(message.encode_to_vec())
}
