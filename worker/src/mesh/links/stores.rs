//! Streams to the home node of a store, and to the members of the group of replicated stores.

use std::sync::{Arc, Weak};

use skep_api::{Id, Node, StoreRecord};
use tokio::io::AsyncWriteExt;

use super::search::PeerPath;
use super::{Links, RESPONSE_TIMEOUT};
use crate::mesh::exchange::IncomingStream;
use crate::mesh::message;
use crate::stores::{Home, Replicas};
use crate::tasks::engine::Stream;

impl Links {
    /// Passes the store requests of other nodes to `home` from now on.
    pub(crate) fn serve_stores(&self, home: &Arc<Home>) {
        self.0.stores.get_or_init(|| Arc::downgrade(home));
    }

    /// Passes other nodes' streams for the group to `replicas` from now on.
    pub(crate) fn serve_replicas(&self, replicas: &Arc<Replicas>) {
        self.0.replicas.get_or_init(|| Arc::downgrade(replicas));
    }

    /// Serves the requests of `node` for a store. Older nodes call replicated stores this way too.
    pub(super) async fn serve_store(
        &self,
        node: Id<Node>,
        id: Id<StoreRecord>,
        stream: impl IncomingStream,
    ) {
        let replicas = self.0.replicas.get().and_then(Weak::upgrade);
        if let Some(replicas) = replicas.filter(|replicas| replicas.lists(id)) {
            Box::pin(replicas.serve_store(node, None, id, stream.path(), stream)).await;
        } else if let Some(home) = self.0.stores.get().and_then(Weak::upgrade) {
            home.serve(node, id, stream).await;
        }
    }

    /// Opens a stream to a member of the group, and writes `hello`.
    pub(crate) async fn open_replicas(
        &self,
        node: Id<Node>,
        hello: &[u8],
    ) -> Option<Box<dyn Stream>> {
        self.open_stream(node, &[&message::replicas_bytes()[..], hello].concat()).await
    }

    /// Opens a stream to a store, without waiting for a response. `None` if its home is unreachable.
    pub(crate) async fn open_store(&self, store: StoreRecord) -> Option<Box<dyn Stream>> {
        self.open_stream(store.home, &message::store_bytes(store.id)).await
    }

    /// Opens a stream to a node and writes `first`. `None` if the node is unreachable.
    pub(super) async fn open_stream(
        &self,
        node: Id<Node>,
        first: &[u8],
    ) -> Option<Box<dyn Stream>> {
        let opening = async {
            let mut stream: Box<dyn Stream> = loop {
                match self.way(node).await? {
                    PeerPath::Link(link) => {
                        break Box::new(link.stream(link.connection.open_bi().await.ok()?));
                    }
                    PeerPath::Tcp(addr) => {
                        match Box::pin(self.connect_over_tcp(node, addr)).await {
                            Some(connection) => break Box::new(connection),
                            // The search for another path has begun.
                            None => tokio::task::yield_now().await,
                        }
                    }
                }
            };
            stream.write_all(first).await.ok()?;
            Some(stream)
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, opening).await.ok()?
    }
}
