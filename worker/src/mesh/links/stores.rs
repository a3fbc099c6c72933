//! Streams to the home node of a store.

use std::sync::Arc;

use skep_api::StoreRecord;
use tokio::io::AsyncWriteExt;

use super::{ANSWER_TIMEOUT, Links};
use crate::mesh::{message, tcp_fallback};
use crate::stores::Home;
use crate::tasks::engine::Stream;

impl Links {
    /// Passes the store requests of other nodes to `home` from now on.
    pub(crate) fn serve_stores(&self, home: &Arc<Home>) {
        self.0.stores.get_or_init(|| Arc::downgrade(home));
    }

    /// Opens a stream to a store, without waiting for a response. `None` if its home is unreachable.
    pub(crate) async fn open_store(&self, store: StoreRecord) -> Option<Box<dyn Stream>> {
        let node = store.home;
        let opening = async {
            let mut stream: Box<dyn Stream> = if self.way_around(node).is_none()
                && let Ok(link) = self.link(node).await
            {
                Box::new(link.stream(link.connection.open_bi().await.ok()?))
            } else {
                let (addr, line) = (self.way_around(node)?, self.0.line(node)?);
                Box::new(tcp_fallback::connect((node, addr), &*self.0.passport, &line).await.ok()?)
            };
            stream.write_all(&message::store_bytes(store.id)).await.ok()?;
            Some(stream)
        };
        tokio::time::timeout(ANSWER_TIMEOUT, opening).await.ok()?
    }
}
