//! Serves the calls of a confined process.
//!
//! A call can name only a task that runs in the calling process, and goes through that task's own
//! network and backends, which check it as they would for a guest in the daemon.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use skep_runtime_base::Pipe;
use skep_storage::Space;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::process::{Lease, Process};
use crate::confined::protocol::{Call, RunId, ToChild, ToDaemon};
use crate::confined::relay;
use crate::host::backends::Servers;
use crate::host::outbound::tls::ROOTS_AGE_MAX;
use crate::os::channel::{Blob, Stream, encode};
use crate::os::kernel::DirectoryAccess;
use crate::{Connection, DATAGRAM_MAX, Inbox, Listener, Network, NetworkError};

/// The memory of one decoded list item, besides its content.
const ITEM_COST: usize = 96;

/// What the daemon holds on behalf of a task.
pub(super) struct Host {
    pub(super) network: Arc<dyn Network>,
    pub(super) console: Option<Arc<dyn crate::Console>>,
    pub(super) spaces: Vec<(Arc<Space>, DirectoryAccess)>,
    /// Lets the task occupy only one of the daemon's threads with changes of modes.
    pub(super) mode_turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) sockets: Semaphore,
    pub(super) reserved_bytes: u64,
    /// The listeners that may still have connections to pass on.
    pub(super) listeners: TaskTracker,
}

/// One start of a task in a process.
pub(super) struct Run {
    pub(super) id: RunId,
    pub(super) process: Lease,
    pub(super) host: Arc<Host>,
    pub(super) ended: CancellationToken,
    pub(super) backends: Servers,
}

pub(super) fn accept(process: &Process, call: ToDaemon, stream: Stream) {
    let ToDaemon::Task(id, call) = call else {
        tokio::spawn(skep_api::boxed(send_root_certificates(stream)));
        return;
    };
    let Some(run) = process.runs.lock().get(&id).and_then(Weak::upgrade) else { return };
    if let Call::Backend(call) = &call {
        stream.charge(call.items() * ITEM_COST);
    }
    tokio::spawn(skep_api::boxed(async move {
        let serve = std::pin::pin!(run.serve(call, &stream));
        let served = run.ended.run_until_cancelled(stream.while_open(serve)).await;
        if let Some((pipe, _permit)) = served.flatten().flatten() {
            run.relay(pipe, &stream).await;
        }
    }));
}

impl Run {
    /// Returns the connection that the stream carries from now on, if there is one.
    async fn serve(
        self: &Arc<Self>,
        call: Call,
        stream: &Stream,
    ) -> Option<(Pipe, SemaphorePermit<'_>)> {
        let network = &self.host.network;
        match call {
            Call::Resolve(name) => stream.send(&network.resolve(&name).await),
            Call::Connect(to) => {
                let connecting = async {
                    let permit = self.host.sockets.try_acquire();
                    let permit = permit.map_err(|_| NetworkError::LimitReached)?;
                    network.connect(to).await.map(|open| (open, permit))
                };
                let outcome = announce(stream, connecting).await;
                let (open, permit) = respond(stream, outcome, |(open, _)| (open.local, open.peer))?;
                return Some((open.pipe, permit));
            }
            Call::Listen { listener, at } => self.listen(listener, at, stream).await?,
            Call::ReceiveAt(at) => self.receive_at(at, stream).await?,
            Call::Send { data, .. } if data.0.len() > DATAGRAM_MAX => {}
            Call::Send { from, to, data } => stream.send(&network.send(from, to, data.0.into())),
            Call::TakeSpace { space, bytes } => {
                let (space, _) = self.host.spaces.get(space)?;
                // The process does not report what it deletes.
                space.removed();
                stream.send(&space.take(bytes).await.is_ok());
            }
            Call::Capacity { space } => {
                let (space, _) = self.host.spaces.get(space)?;
                space.removed();
                stream.send(&space.capacity_of_limits().await);
            }
            Call::SetMode { space, change } => {
                let (space, DirectoryAccess::Write) = self.host.spaces.get(space)?.clone() else {
                    return None;
                };
                let turn = self.host.mode_turn.clone().lock_owned().await;
                let apply = move || (space.change_mode(&change), turn);
                let (result, _) = tokio::task::spawn_blocking(apply).await.ok()?;
                stream.send(&result.map_err(|error| error.raw_os_error().unwrap_or(libc::EPERM)));
            }
            Call::Backend(call) => self.backends.serve(call, stream).await,
            Call::ReadInput => stream.send(&Blob(self.host.console.as_ref()?.read().await)),
        }
        None
    }

    fn socket(&self, stream: &Stream) -> Option<SemaphorePermit<'_>> {
        let permit = self.host.sockets.try_acquire();
        permit.inspect_err(|_| stream.send(&Err::<(), _>(NetworkError::LimitReached))).ok()
    }

    async fn listen(self: &Arc<Self>, id: u64, at: SocketAddr, stream: &Stream) -> Option<()> {
        let _held = (self.socket(stream)?, self.host.listeners.token());
        let listener = bind(stream, respond(stream, self.host.network.listen(at), Listener::addr)?);
        loop {
            let Connection { pipe, local, peer } = next(&listener, Listener::poll_accept).await?;
            let accepted =
                self.process.channel.open(&ToChild::Accept { listener: id, local, peer });
            let run = self.clone();
            tokio::spawn(skep_api::boxed(async move { run.relay(pipe, &accepted).await }));
        }
    }

    async fn receive_at(&self, at: SocketAddr, stream: &Stream) -> Option<()> {
        let _permit = self.socket(stream)?;
        let inbox = bind(stream, respond(stream, self.host.network.receive_at(at), Inbox::addr)?);
        loop {
            stream.writable().await?;
            let datagram = next(&inbox, Inbox::poll_receive).await?;
            stream.send(&(datagram.peer, Blob(datagram.data.into())));
        }
    }

    pub(super) async fn relay(&self, mut pipe: Pipe, stream: &Stream) {
        stream.meter();
        let backlog = pipe.halves().1.backlog();
        let overdue = async {
            self.ended.cancelled().await;
            backlog.stalled().await;
        };
        relay::join(pipe, stream, overdue).await;
    }
}

/// Sends the error, or a description of the value.
fn respond<T, D: Serialize>(
    stream: &Stream,
    result: Result<T, impl Serialize>,
    describe: impl FnOnce(&T) -> D,
) -> Option<T> {
    stream.send(&result.as_ref().map(describe));
    result.ok()
}

/// Ties a socket to its stream, so that its address is free for the call after the stream closes.
fn bind<S: Send + 'static>(stream: &Stream, socket: S) -> Weak<Mutex<Option<S>>> {
    struct Unbind<S>(Arc<Mutex<Option<S>>>);

    impl<S> Drop for Unbind<S> {
        fn drop(&mut self) {
            self.0.lock().take();
        }
    }

    let socket = Arc::new(Mutex::new(Some(socket)));
    stream.keep(Unbind(socket.clone()));
    Arc::downgrade(&socket)
}

async fn next<S, T>(
    socket: &Weak<Mutex<Option<S>>>,
    poll: fn(&mut S, &mut Context<'_>) -> Poll<Option<T>>,
) -> Option<T> {
    let socket = socket.upgrade()?;
    poll_fn(|cx| socket.lock().as_mut().map_or(Poll::Ready(None), |socket| poll(socket, cx))).await
}

async fn send_root_certificates(stream: Stream) -> Option<()> {
    static CACHED: tokio::sync::Mutex<Option<(Instant, Bytes)>> =
        tokio::sync::Mutex::const_new(None);
    let encoded = match &mut *CACHED.lock().await {
        Some((since, encoded)) if since.elapsed() < ROOTS_AGE_MAX => encoded.clone(),
        cached => {
            let found = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs);
            let roots = found.await.ok()?.certs.into_iter().map(|der| Blob(der.to_vec()));
            cached.insert((Instant::now(), encode(&roots.collect::<Vec<_>>()))).1.clone()
        }
    };
    stream.send(&encoded.len());
    stream.write(encoded).await
}

/// Runs a call, and first tells the process whether its outcome is known at once.
async fn announce<T>(stream: &Stream, call: impl Future<Output = T>) -> T {
    let mut call = std::pin::pin!(call);
    let polled = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await;
    stream.send(&polled.is_ready());
    match polled {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => call.await,
    }
}
