//! Streams to the home node of a store, and to the members of the group of replicated stores.

use skep_api::{Id, Node, StoreRecord};
use skep_store::{Mesh, StoreServer};
use tokio::io::AsyncWriteExt;

use super::search::PeerPath;
use super::{Links, RESPONSE_TIMEOUT};
use crate::mesh::message;
use crate::tasks::engine::Stream;

type StoreStream = Box<dyn skep_store::Stream>;

#[skep_async_impl::async_impl]
impl Mesh for Links {
    async fn open_store(&self, node: Id<Node>, id: Id<StoreRecord>) -> Option<StoreStream> {
        Some(Box::new(self.open_stream(node, &message::store_bytes(id)).await?) as StoreStream)
    }

    async fn open_replicas(&self, node: Id<Node>, hello: &[u8]) -> Option<StoreStream> {
        let first = [&message::replicas_bytes()[..], hello].concat();
        Some(Box::new(self.open_stream(node, &first).await?) as StoreStream)
    }
}

impl Links {
    /// Passes the store requests of other nodes to `server` from now on.
    pub(crate) fn serve_stores(&self, server: StoreServer) {
        self.0.stores.get_or_init(|| server);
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
