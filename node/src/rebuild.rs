//! The `Rebuild` service: the first step of `skep backup restore`, on a node that is in no swarm.

use futures_util::TryStreamExt;
use skep_daemon::plugin::{availability, sent};
use skep_wire::pb::rebuild_server::{Rebuild, RebuildServer};
use skep_wire::{pb, to_status};
use tonic::{Request, Response, Status, Streaming};

use crate::membership::FullNode;
use crate::restore::Restore;

pub(crate) fn server(node: FullNode) -> RebuildServer<Service> {
    RebuildServer::new(Service(node))
}

pub(crate) struct Service(FullNode);

#[skep_async_impl::async_impl]
impl Rebuild for Service {
    async fn rebuild_swarm(
        &self,
        request: Request<Streaming<pb::RebuildSwarmRequest>>,
    ) -> Result<Response<pb::RebuildSwarmResponse>, Status> {
        let mut stream = request.into_inner();
        let pb::RebuildSwarmRequest { restore, options } =
            stream.message().await?.unwrap_or_default();
        let first = restore.unwrap_or_default();
        let rest = stream.map_ok(|message| message.restore.unwrap_or_default().data);
        let restore = Restore {
            availability: availability(first.availability)?,
            file: sent(first.data, rest),
            key: first.key,
            advertise_addr: first.advertise_addr,
            listen_addr: first.listen_addr,
            keep_credentials: first.keep_credentials,
            rebuild: Some(options.unwrap_or_default()),
        };
        // Spawned, so that a client that is interrupted does not leave half a manager.
        let node = self.0.clone();
        let restored = tokio::spawn(async move { Box::pin(node.restore(restore)).await }).await;
        let restored = restored.map_err(|panic| Status::internal(panic.to_string()))?;
        let node_id = restored.map_err(|error| to_status(&error))?.to_string();
        Ok(Response::new(pb::RebuildSwarmResponse { node_id }))
    }
}
