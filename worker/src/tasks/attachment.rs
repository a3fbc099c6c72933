//! Connects the task of `skep service run` to its user, through the leader. Nothing is logged.
//!
//! The task is killed when the connection ends. Its input does not end then, because the command would
//! take the part that it has read for the whole.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, Id, Task, WorkloadKind};
use skep_runtime::{Console, Output, OutputStream};
use skep_wire::pb::commands_client::CommandsClient;
use skep_wire::{from_status, pb};
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::transport::Channel;

use super::engine::Running;

/// The queued output above which a guest waits.
const WINDOW_BYTES: usize = 256 << 10;
/// The queued output at which a guest that does not wait is killed. It fits into one message.
const QUEUED_BYTES_MAX: usize = 2 << 20;
/// What a change between the two outputs is counted as.
const TEXT_COST: usize = 64;

/// A task's connection to its user. Dropping it tells the user that the output is complete.
pub(crate) struct Attachment(Arc<Streams>);

struct Streams {
    terminals: [bool; 3],
    queued: watch::Sender<Queued>,
    input: Mutex<mpsc::Receiver<Vec<u8>>>,
    lost: CancellationToken,
}

/// The next message to the user.
#[derive(Default)]
struct Queued {
    message: pb::CommandOutput,
    bytes: usize,
}

impl Attachment {
    /// Fails unless the user of `task` is waiting for it.
    pub(super) async fn open(managers: Channel, task: Id<Task>) -> Result<Self, Error> {
        let (sender, sent) = mpsc::channel(1);
        let mut first = pb::CommandOutput::default();
        first.id = task.to_string();
        let _ = sender.try_send(first);
        let call = async {
            let mut leader = CommandsClient::new(managers);
            let mut received = leader.attach_command(ReceiverStream::new(sent)).await?.into_inner();
            Ok((received.message().await?.and_then(|first| first.start), received))
        };
        let (start, received) = call.await.map_err(|status| from_status(&status))?;
        let start = start.ok_or_else(|| Error::not_found("the command's user has left"))?;
        let (typed, input) = mpsc::channel(1);
        let streams = Arc::new(Streams {
            terminals: [
                start.stdin_is_terminal,
                start.stdout_is_terminal,
                start.stderr_is_terminal,
            ],
            queued: watch::Sender::default(),
            input: Mutex::new(input),
            lost: CancellationToken::new(),
        });
        let relayed = streams.clone();
        tokio::spawn(skep_api::boxed(async move {
            let (_lost, acknowledged) = (relayed.lost.drop_guard_ref(), Notify::new());
            tokio::select! {
                () = relayed.send(sender, &acknowledged) => {}
                () = receive(received, typed, &acknowledged) => {}
                () = relayed.lost.cancelled() => {}
            }
        }));
        Ok(Self(streams))
    }

    /// The guest's standard streams.
    pub(super) fn console(&self) -> Arc<dyn Console> {
        self.0.clone()
    }

    /// Shows the user what the host would write to the task's log.
    pub(super) fn output(&self, kind: WorkloadKind) -> Result<Arc<dyn Output>, Error> {
        // Managers refuse this too, if they could inspect the image.
        if kind.takes_requests() {
            return Err(Error::invalid("the service's image is a handler, not a command"));
        }
        Ok(self.0.clone())
    }

    /// Lasts until the task ends, and kills it if the user is lost.
    pub(super) fn follow(self, running: Arc<dyn Running>) {
        tokio::spawn(skep_api::boxed(async move {
            if self.0.lost.run_until_cancelled(running.wait()).await.is_none() {
                running.stop(Duration::ZERO).await;
            }
            drop(self);
        }));
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.0.queued.send_modify(|queued| queued.message.is_last = true);
    }
}

impl Streams {
    /// Sends all that is queued, each time that the user has received the previous message.
    async fn send(&self, sender: mpsc::Sender<pb::CommandOutput>, acknowledged: &Notify) {
        let (mut changes, empty) = (self.queued.subscribe(), pb::CommandOutput::default());
        while changes.wait_for(|queued| queued.message != empty).await.is_ok() {
            if sender.send(self.queued.send_replace(Queued::default()).message).await.is_err() {
                return;
            }
            acknowledged.notified().await;
        }
    }
}

/// Reads the user's responses until the leader ends the call.
async fn receive(
    mut received: Streaming<pb::CommandInput>,
    typed: mpsc::Sender<Vec<u8>>,
    acknowledged: &Notify,
) {
    while let Ok(Some(message)) = received.message().await {
        if message.is_received {
            acknowledged.notify_one();
        }
        // Only input that was not requested finds no room.
        if message.data.is_some_and(|data| typed.try_send(data).is_err()) {
            return;
        }
    }
}

#[skep_async_impl::async_impl]
impl Console for Streams {
    fn terminals(&self) -> [bool; 3] {
        self.terminals
    }

    async fn read(&self) -> Vec<u8> {
        let mut input = self.input.lock().await;
        self.queued.send_modify(|queued| queued.message.wants_input = true);
        match input.recv().await {
            Some(data) => data,
            None => std::future::pending().await,
        }
    }

    fn write(&self, stream: OutputStream, bytes: &[u8]) {
        let stderr = stream == OutputStream::Stderr;
        self.queued.send_modify(|queued| {
            if queued.bytes + bytes.len() > QUEUED_BYTES_MAX {
                return self.lost.cancel();
            }
            queued.bytes += bytes.len();
            match queued.message.texts.last_mut().filter(|last| last.stderr == stderr) {
                Some(last) => last.data.extend_from_slice(bytes),
                None => {
                    let mut text = pb::CommandText::default();
                    (text.stderr, text.data) = (stderr, bytes.to_vec());
                    queued.message.texts.push(text);
                    queued.bytes += TEXT_COST;
                }
            }
        });
    }

    async fn writable(&self) {
        let mut changes = self.queued.subscribe();
        let room = async { drop(changes.wait_for(|queued| queued.bytes < WINDOW_BYTES).await) };
        self.lost.run_until_cancelled(room).await;
    }
}

impl Output for Streams {
    fn line(&self, _: OutputStream, text: &[u8]) {
        self.write(OutputStream::Stderr, &[text, b"\n"].concat());
    }
}
