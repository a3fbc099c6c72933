//! The user's end of a stream into a task, for the CLI, the gateway and the web UI.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt, future, stream};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Notify, mpsc};
use tonic::{Status, Streaming};

use crate::pb::tasks_client::TasksClient;
use crate::{UserChannel, pb};

/// The most input in one message.
pub const INPUT_BYTES_MAX: usize = 256 << 10;
/// How often the leader is told that the user is still there. It waits six times as long.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(10);
/// Keys are sent at once and not shown. Ctrl-C still stops the command.
const ECHO_OFF: &[u8] = b"\x1b[12h";
/// The terminal shows and edits each line again.
const ECHO_ON: &[u8] = b"\x1b[12l";

/// An open stream. Dropping it ends the command or the connection.
#[derive(Debug)]
pub struct TaskStream {
    /// The leader's first message.
    pub opened: pb::TaskOutput,
    /// Has at most one response for each message of the node.
    to: mpsc::UnboundedSender<pb::TaskInput>,
    from: Streaming<pb::TaskOutput>,
}

impl TaskStream {
    /// Returns once the leader has admitted `start`, and has reached the node if it needs to.
    pub async fn open(
        mut leader: TasksClient<UserChannel>,
        start: pb::TaskStreamStart,
    ) -> Result<Self, Status> {
        let (to, queued) = mpsc::unbounded_channel();
        let later = stream::unfold(queued, |mut queued| async move {
            let next = tokio::time::timeout(HEARTBEAT_PERIOD, queued.recv()).await;
            Some((next.unwrap_or_else(|_| Some(pb::TaskInput::default()))?, queued))
        });
        let sent = stream::iter([pb::TaskInput { start: Some(start), input: None }]).chain(later);
        let mut from = leader.open_task_stream(sent).await?.into_inner();
        Ok(Self { opened: from.message().await?.ok_or_else(disconnected)?, to, from })
    }

    /// Sends a piece of `input` whenever the task wants one, and passes the output to `texts`, which
    /// closes at its end. Neither direction waits for the other.
    pub async fn relay(
        self,
        input: impl Stream<Item = io::Result<Vec<u8>>>,
        texts: mpsc::Sender<pb::CommandText>,
    ) -> Result<pb::TaskStreamEnd, Status> {
        let Self { to, mut from, .. } = self;
        let send = |data: Option<Vec<u8>>| {
            let input = pb::CommandInput { is_received: data.is_none(), data, start: None };
            // If the call has ended, its response says why.
            let _ = to.send(pb::TaskInput { start: None, input: Some(input) });
        };
        let (wanted, (batches, mut received)) = (Notify::new(), mpsc::channel(1));
        let receive = async {
            loop {
                let message = from.message().await?.ok_or_else(disconnected)?;
                if let Some(end) = message.end {
                    return Ok(end);
                }
                let output = message.output.unwrap_or_default();
                if output.wants_input {
                    wanted.notify_one();
                }
                match output.texts.is_empty() && !output.is_last {
                    true => send(None),
                    false => drop(batches.send(output).await),
                }
            }
        };
        let deliver = async {
            while let Some(output) = received.recv().await {
                let pb::CommandOutput { texts: batch, is_last, .. } = output;
                for text in batch {
                    // A consumer that has failed drops this future.
                    let _ = texts.send(text).await;
                }
                send(None);
                if is_last {
                    break;
                }
            }
            drop(texts);
            future::pending::<Infallible>().await
        };
        let upload = async {
            let mut input = pin!(input.fuse());
            loop {
                wanted.notified().await;
                match input.next().await.transpose() {
                    Ok(piece) => send(Some(piece.unwrap_or_default())),
                    Err(error) => return Status::aborted(format!("cannot read input: {error}")),
                }
            }
        };
        tokio::select! {
            end = receive => end,
            status = upload => Err(status),
            never = deliver => match never {},
        }
    }

    /// Waits for the end of a port forward, and returns its cause.
    pub async fn closed(mut self) -> Status {
        self.from.message().await.err().unwrap_or_else(disconnected)
    }
}

fn disconnected() -> Status {
    Status::unavailable("the daemon ended the connection to the task")
}

/// The bytes of `reader`, which is read only on demand.
pub fn pieces(reader: impl AsyncRead + Unpin) -> impl Stream<Item = io::Result<Vec<u8>>> {
    stream::try_unfold(reader, |mut reader| async move {
        let mut piece = Vec::with_capacity(INPUT_BYTES_MAX);
        Ok((reader.read_buf(&mut piece).await? > 0).then_some((piece, reader)))
    })
}

/// A terminal's output without the send/receive modes of ECMA-48, and whether the last of those turns
/// the echo on. WASI has no other way to set a terminal's modes.
pub fn split_modes(mut output: &[u8]) -> (Vec<u8>, Option<bool>) {
    let (mut text, mut echoes) = (Vec::with_capacity(output.len()), None);
    while let Some(at) =
        output.windows(ECHO_ON.len()).position(|it| [ECHO_ON, ECHO_OFF].contains(&it))
    {
        text.extend_from_slice(&output[..at]);
        echoes = Some(output[at..].starts_with(ECHO_ON));
        output = &output[at + ECHO_ON.len()..];
    }
    text.extend_from_slice(output);
    (text, echoes)
}
