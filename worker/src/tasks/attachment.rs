//! Connects the task of `skep service run` to its user, through the leader. Nothing is logged.
//! `exec`, attached runs and port forwards use the same [`Streams`].
//!
//! The task is killed when the connection ends. Its input does not end then, because the command would
//! take the part that it has read for the whole.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use skep_api::{Error, Id, Task, WorkloadKind};
use skep_runtime::{Console, Output, OutputStream};
use skep_wire::pb::broker_client::BrokerClient;
use skep_wire::{from_status, pb};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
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

/// The node's end of a user's standard streams.
pub(super) struct Streams {
    terminals: [bool; 3],
    queued: watch::Sender<Queued>,
    typed: mpsc::Sender<Vec<u8>>,
    /// The flag is set from a request until its piece is taken, so that a read may be cancelled.
    input: Mutex<(mpsc::Receiver<Vec<u8>>, bool)>,
    /// Cancelled when the user is gone. Cancelling it breaks the stream.
    pub(super) lost: CancellationToken,
}

#[derive(Default)]
struct Queued {
    /// The next message to the user.
    message: pb::CommandOutput,
    bytes: usize,
    /// The messages that the user has not confirmed.
    unconfirmed: usize,
    has_ended: bool,
}

impl Attachment {
    /// Fails unless the user of `task` is waiting for it.
    pub(super) async fn open(managers: Channel, task: Id<Task>) -> Result<Self, Error> {
        let (sender, sent) = mpsc::channel(1);
        let first = pb::CommandOutput { id: task.to_string(), ..Default::default() };
        let _ = sender.try_send(first);
        let call = async {
            let mut leader = BrokerClient::new(managers);
            let mut received = leader.attach_command(ReceiverStream::new(sent)).await?.into_inner();
            Ok((received.message().await?.and_then(|first| first.start), received))
        };
        let (start, received) = call.await.map_err(|status| from_status(&status))?;
        let start = start.ok_or_else(|| Error::not_found("the command's user has left"))?;
        let streams = Streams::new([
            start.stdin_is_terminal,
            start.stdout_is_terminal,
            start.stderr_is_terminal,
        ]);
        let relayed = streams.clone();
        tokio::spawn(skep_api::boxed(async move {
            relayed.relay(&sender, |output| output, received.map(Result::ok)).await;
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
        self.0.end_output();
    }
}

impl Streams {
    pub(super) fn new(terminals: [bool; 3]) -> Arc<Self> {
        let ((typed, input), lost) = (mpsc::channel(1), CancellationToken::new());
        let (queued, input) = (watch::Sender::default(), Mutex::new((input, false)));
        Arc::new(Self { terminals, queued, typed, input, lost })
    }

    /// Exchanges messages with the user, until `received` fails or ends, or a limit is exceeded.
    pub(super) async fn relay<T>(
        &self,
        sender: &mpsc::Sender<T>,
        wrap: fn(pb::CommandOutput) -> T,
        received: impl Stream<Item = Option<pb::CommandInput>> + Unpin,
    ) {
        let _lost = self.lost.drop_guard_ref();
        tokio::select! {
            () = self.send(sender, wrap) => {}
            () = self.receive(received) => {}
            () = self.lost.cancelled() => {}
        }
    }

    pub(super) fn end_output(&self) {
        self.queued.send_modify(|queued| {
            queued.message.is_last |= !std::mem::replace(&mut queued.has_ended, true);
        });
    }

    /// Waits until the user has received all that was written.
    pub(super) async fn delivered(&self) {
        let mut changes = self.queued.subscribe();
        drop(changes.wait_for(|queued| queued.unconfirmed == 0 && !queued.has_output()).await);
    }

    /// Sends all queued output, each time that the user has received the previous messages. A request
    /// for input does not wait, because the user may read output only after it has sent its input.
    async fn send<T>(&self, sender: &mpsc::Sender<T>, wrap: fn(pb::CommandOutput) -> T) {
        let mut changes = self.queued.subscribe();
        let is_due =
            |it: &Queued| it.message.wants_input || (it.unconfirmed == 0 && it.has_output());
        while changes.wait_for(is_due).await.is_ok() {
            let Ok(permit) = sender.reserve().await else { return };
            self.queued.send_modify(|queued| permit.send(wrap(queued.take())));
        }
    }

    async fn receive(&self, mut received: impl Stream<Item = Option<pb::CommandInput>> + Unpin) {
        while let Some(Some(message)) = received.next().await {
            if message.is_received {
                self.queued.send_modify(|it| it.unconfirmed = it.unconfirmed.saturating_sub(1));
            }
            // Only input that was not requested finds no room.
            if message.data.is_some_and(|data| self.typed.try_send(data).is_err()) {
                return;
            }
        }
    }
}

impl Queued {
    fn has_output(&self) -> bool {
        self.message.is_last || !self.message.texts.is_empty()
    }

    fn take(&mut self) -> pb::CommandOutput {
        let mut message = pb::CommandOutput::default();
        if self.unconfirmed == 0 {
            (message, self.bytes) = (std::mem::take(&mut self.message), 0);
        } else {
            message.wants_input = std::mem::take(&mut self.message.wants_input);
        }
        self.unconfirmed += 1;
        message
    }
}

#[skep_async_impl::async_impl]
impl Console for Streams {
    fn terminals(&self) -> [bool; 3] {
        self.terminals
    }

    async fn read(&self) -> Vec<u8> {
        let (input, is_requested) = &mut *self.input.lock().await;
        if !std::mem::replace(is_requested, true) {
            self.queued.send_modify(|queued| queued.message.wants_input = true);
        }
        // The sender lives as long as the receiver.
        let data = input.recv().await.unwrap_or_default();
        *is_requested = false;
        data
    }

    fn write(&self, stream: OutputStream, bytes: &[u8]) {
        let stderr = stream == OutputStream::Stderr;
        self.queued.send_modify(|queued| {
            // A descendant that is being killed may still write.
            if queued.has_ended {
                return;
            }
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
