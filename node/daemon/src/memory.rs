//! gRPC inside the process: a channel whose connections are pipes in memory.

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tonic::transport::{Channel, Endpoint};

use crate::connection::{self, Connection};

/// Bytes that may wait in each direction; gRPC's own flow control is finer.
const PIPE_BYTES: usize = 64 << 10;

/// A channel to `routes`. Connects when first used, and again if that connection ends.
pub fn channel(routes: Router) -> Channel {
    connection::channel(Endpoint::from_static("http://memory"), move || {
        let routes = routes.clone();
        async move {
            let (client, server) = tokio::io::duplex(PIPE_BYTES);
            let server: Connection = Box::new(server);
            tokio::spawn(skep_api::boxed(async move {
                let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                    .max_concurrent_streams(None)
                    .serve_connection(TokioIo::new(server), TowerToHyperService::new(routes));
                if let Err(error) = serving.await {
                    tracing::debug!(%error, "an in-memory connection ended");
                }
            }));
            Ok(Box::new(client) as Connection)
        }
    })
}
