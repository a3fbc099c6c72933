//! Routes other nodes' streams to this node's own stores or to the group.

use std::sync::Weak;

use skep_api::{Id, Node, StoreRecord};

use crate::home::Home;
use crate::host::{PathWatch, Stream};
use crate::replicated::Replicas;

/// Serves the streams that authenticated nodes open. It does not keep the stores running.
pub struct StoreServer {
    pub(super) home: Weak<Home>,
    pub(super) replicas: Weak<Replicas>,
}

impl StoreServer {
    /// Serves the requests of `node` for a store. Older nodes call replicated stores this way too.
    pub async fn serve_store(
        &self,
        node: Id<Node>,
        id: Id<StoreRecord>,
        path: &dyn PathWatch,
        stream: Box<dyn Stream>,
    ) {
        if let Some(replicas) = self.replicas.upgrade().filter(|replicas| replicas.lists(id)) {
            Box::pin(replicas.serve_store(node, None, id, path, stream)).await;
        } else if let Some(home) = self.home.upgrade() {
            home.serve(node, id, stream).await;
        }
    }

    /// Serves a stream of `node` to the group of replicated stores.
    pub async fn serve_replicas(
        &self,
        node: Id<Node>,
        path: &dyn PathWatch,
        stream: Box<dyn Stream>,
    ) {
        if let Some(replicas) = self.replicas.upgrade() {
            replicas.serve(node, path, stream).await;
        }
    }
}
