//! Routes other nodes' streams to this node's own stores or to the group.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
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
        self.serve(node, Some(id), path, stream).await;
    }

    /// Serves a stream of `node` to the group of replicated stores.
    pub async fn serve_replicas(
        &self,
        node: Id<Node>,
        path: &dyn PathWatch,
        stream: Box<dyn Stream>,
    ) {
        self.serve(node, None, path, stream).await;
    }

    /// Serves a store, or else the group. Boxed, or the worker would compile the servers again.
    fn serve<'a>(
        &'a self,
        node: Id<Node>,
        store: Option<Id<StoreRecord>>,
        path: &'a dyn PathWatch,
        stream: Box<dyn Stream>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let is_for_group = |replicas: &Arc<Replicas>| store.is_none_or(|id| replicas.lists(id));
            if let Some(replicas) = self.replicas.upgrade().filter(is_for_group) {
                match store {
                    Some(id) => Box::pin(replicas.serve_store(node, None, id, path, stream)).await,
                    None => replicas.serve(node, path, stream).await,
                }
            } else if let Some(id) = store
                && let Some(home) = self.home.upgrade()
            {
                home.serve(node, id, stream).await;
            }
        })
    }
}
