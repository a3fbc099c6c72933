//! The swarm's port: where nodes reach this manager, over TLS.
//!
//! The client certificate, or its absence, determines each request's [`Caller`]. Handshakes have a
//! timeout and a concurrency limit. At the limit the oldest are dropped, so silent connections
//! cannot lock others out.

mod serve;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use parking_lot::Mutex;
use skep_api::Caller;
use skep_daemon::Connection;
use skep_daemon::plugin::{Bound, Identity};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::serve::serve;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most concurrent handshakes. Each holds a descriptor and tens of KB. A node's takes
/// milliseconds, so only a deliberate flood can evict it.
const HANDSHAKES_MAX: usize = 128;
/// The most connections with a certificate, and without one, which a join needs briefly.
const NODES_MAX: usize = 20_000;
const STRANGERS_MAX: usize = 128;
/// The lifetime of an anonymous connection: a join makes two calls.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait when no more files can be opened.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The open port. Dropping it closes it and its connections.
pub(crate) struct Port {
    stop: CancellationToken,
    _accepting: AbortOnDropHandle<()>,
}

impl Port {
    /// Serves `router` on a bound port.
    pub(crate) fn open(bound: Bound, identity: Arc<Identity>, router: Router) -> Self {
        let stop = CancellationToken::new();
        let acceptor = Acceptor {
            identity,
            router,
            stop: stop.clone(),
            handshakes: Arc::new(BoundedTasks::new(HANDSHAKES_MAX)),
            nodes: Arc::new(Semaphore::new(NODES_MAX)),
            strangers: Arc::new(BoundedTasks::new(STRANGERS_MAX)),
        };
        let accepting = AbortOnDropHandle::new(tokio::spawn(skep_api::essential_task(
            acceptor.accept(bound.listener),
        )));
        Self { stop, _accepting: accepting }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// State shared by connections.
#[derive(Clone)]
struct Acceptor {
    identity: Arc<Identity>,
    router: Router,
    stop: CancellationToken,
    handshakes: Arc<BoundedTasks>,
    nodes: Arc<Semaphore>,
    strangers: Arc<BoundedTasks>,
}

impl Acceptor {
    async fn accept(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let acceptor = self.clone();
                    self.handshakes.receive(async move {
                        match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.handshake(stream))
                            .await
                        {
                            Ok(Ok((stream, caller))) => acceptor.spawn_connection(stream, caller),
                            Ok(Err(error)) => {
                                tracing::debug!(%peer, %error, "rejected a connection")
                            }
                            Err(_) => tracing::debug!(%peer, "the handshake timed out"),
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a node's connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<(Connection, Caller)> {
        stream.set_nodelay(true)?;
        let (stream, caller) = self.identity.accept(stream).await?;
        Ok((Box::new(stream), caller))
    }

    /// Serves a connection in its own task.
    fn spawn_connection(self, stream: Connection, caller: Caller) {
        let Self { router, stop, nodes, strangers, .. } = self;
        let serving = serve(stream, router, caller);
        if caller == Caller::Stranger {
            let serving = tokio::time::timeout(STRANGER_TIMEOUT, serving);
            return strangers.receive(async move {
                stop.run_until_cancelled(serving).await;
            });
        }
        let Ok(room) = nodes.try_acquire_owned() else {
            return tracing::warn!(?caller, "too many connections; closing one");
        };
        tokio::spawn(skep_api::boxed(async move {
            stop.run_until_cancelled(serving).await;
            drop(room);
        }));
    }
}

/// A bounded set of tasks that evicts the oldest when full.
struct BoundedTasks {
    max: usize,
    here: Mutex<VecDeque<AbortHandle>>,
}

impl BoundedTasks {
    fn new(max: usize) -> Self {
        Self { max, here: Mutex::default() }
    }

    fn receive(&self, guest: impl Future<Output = ()> + Send + 'static) {
        let mut here = self.here.lock();
        here.retain(|guest| !guest.is_finished());
        if here.len() == self.max
            && let Some(first) = here.pop_front()
        {
            first.abort();
        }
        here.push_back(tokio::spawn(guest).abort_handle());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// Sends its name on drop.
    struct Guest(&'static str, mpsc::UnboundedSender<&'static str>);

    impl Drop for Guest {
        fn drop(&mut self) {
            // The receiver is gone at the end of the test.
            let _ = self.1.send(self.0);
        }
    }

    #[tokio::test]
    async fn the_oldest_task_is_evicted_and_finished_ones_do_not_count() {
        let guests = BoundedTasks::new(2);
        let (leave, mut left) = mpsc::unbounded_channel();
        let stays = |name| {
            let guest = Guest(name, leave.clone());
            async move {
                let _guest = guest;
                std::future::pending().await
            }
        };
        guests.receive(stays("first"));
        guests.receive(stays("second"));
        guests.receive(stays("third"));
        assert_eq!(left.recv().await, Some("first"));
        let (gone, mut is_gone) = mpsc::unbounded_channel::<()>();
        guests.receive(async move { drop(gone) });
        assert_eq!(left.recv().await, Some("second"));
        assert_eq!(is_gone.recv().await, None);
        guests.receive(stays("fourth"));
        assert!(left.try_recv().is_err(), "there was room");
    }
}
