//! A task's network, through the daemon.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::client::{Client, block_on};
use crate::confined::protocol::Call;
use crate::confined::relay;
use crate::host::network::listener::listener;
use crate::os::channel::{Blob, Stream};
use crate::{Connection, Datagram, Inbox, Listener, Network, NetworkError, inbox};

/// The longest DNS name, with its final dot.
const NAME_BYTES_MAX: usize = 254;
/// The backlog until the guest sets one.
const BACKLOG: usize = 128;

/// A connection on its way to a listener. It has no pipe yet, so it is reset if the listener closes
/// first; a dropped pipe would end it cleanly.
pub(super) struct Incoming {
    pub(super) stream: Stream,
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
}

/// Releases an address at once, so that the guest's next call can bind it again.
struct Binding(Arc<Stream>);

impl Drop for Binding {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[async_trait]
impl Network for Client {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(NetworkError::NameUnknown);
        }
        response(&self.open(Call::Resolve(name.to_owned()))).await
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        let stream = self.open(Call::Connect(to));
        // An immediate refusal must be immediate here too: wasi-libc's `poll` reports a
        // non-blocking connection that fails later as writable, without an error.
        let (local, peer) = match block_on(stream.receive()) {
            Some(true) => block_on(response(&stream))?,
            Some(false) => response(&stream).await?,
            None => return Err(NetworkError::Unreachable),
        };
        let _main = self.child.main.enter();
        Ok(Connection { pipe: relay::pipe(stream, ()), local, peer })
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        let (id, (sender, mut accepted)) = (self.next_id(), mpsc::unbounded_channel());
        self.child.listeners.lock().retain(|_, listener| !listener.is_closed());
        self.child.listeners.lock().insert(id, sender);
        let stream = Arc::new(self.open(Call::Listen { listener: id, at }));
        let (handle, listener) = listener(block_on(response(&stream))?, BACKLOG);
        listener.keep(Binding(stream.clone()));
        self.child.main.spawn(skep_api::boxed(async move {
            while let Some(Some(incoming)) = stream.while_open(accepted.recv()).await {
                let Incoming { stream, local, peer } = incoming;
                let connection = Connection { pipe: relay::pipe(stream, ()), local, peer };
                handle.offer(connection).unwrap_or_else(|refused| refused.pipe.reset());
            }
        }));
        Ok(listener)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        let stream = Arc::new(self.open(Call::ReceiveAt(at)));
        let (handle, inbox) = inbox(block_on(response(&stream))?);
        inbox.keep(Binding(stream.clone()));
        self.child.main.spawn(skep_api::boxed(async move {
            while let Some((peer, Blob(data))) = stream.receive().await {
                handle.offer(Datagram { data: data.into(), peer });
            }
        }));
        Ok(inbox)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError> {
        block_on(response(&self.open(Call::Send { from, to, data: Blob(data.into()) })))
    }
}

async fn response<T: DeserializeOwned>(stream: &Stream) -> Result<T, NetworkError> {
    stream.receive().await.unwrap_or(Err(NetworkError::Unreachable))
}
