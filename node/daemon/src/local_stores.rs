//! The stores in this node's own data directory, for `system df` and `swarm leave`.

use std::io;
use std::sync::Arc;

use skep_api::{Error, Note, OrderBy};
use skep_wire::{pb, to_status};
use tonic::{Request, Response, Status};

use crate::swarm::{State, Swarm};
use crate::warnings;

/// The names in a warning, which travels in a header.
const NAMED_MAX: usize = 20;

pub(crate) struct Service(pub(crate) Arc<Swarm>);

impl Service {
    pub(crate) async fn list_local_stores(
        &self,
        _: Request<pb::ListHeldStores>,
    ) -> Result<Response<pb::StoreFilesList>, Status> {
        let stores = list(&self.0).await;
        let failed =
            |error| to_status(&Error::internal(format!("cannot list the stores: {error}")));
        Ok(Response::new(pb::StoreFilesList { stores: stores.map_err(failed)? }))
    }
}

/// Names the data that the swarm loses when this node leaves it.
pub(crate) async fn leave_warnings(swarm: &Swarm) -> Vec<String> {
    let mut stores = list(swarm).await.unwrap_or_default();
    stores.retain(|store| !store.incomplete);
    let name = |store: pb::StoreFiles| if store.name.is_empty() { store.id } else { store.name };
    let stores = name_all(stores.into_iter().map(name).collect()).map(warnings::sole_stores);
    let mut volumes = swarm.volume_store().await.map(|all| all.list()).unwrap_or_default();
    volumes.retain(|volume| volume.anonymous_of.is_none());
    let volumes = name_all(volumes.into_iter().map(|volume| volume.name).collect());
    let volumes = volumes.map(warnings::sole_volumes);
    let root = swarm.machine().data_dir.worker();
    let is_member =
        tokio::task::spawn_blocking(move || skep_worker::holds_replicated_stores(&root));
    let replicas = is_member.await.unwrap_or_default().then(warnings::replicated_copy);
    Note::texts(stores.into_iter().chain(volumes).chain(replicas))
}

async fn list(swarm: &Swarm) -> io::Result<Vec<pb::StoreFiles>> {
    let root = swarm.machine().data_dir.worker();
    let mut stores =
        tokio::task::spawn_blocking(move || skep_worker::stores_on_disk(&root)).await??;
    if let State::Member(member) = &*swarm.state().await {
        let used = member.worker().stores_in_use();
        stores.iter_mut().for_each(|store| store.in_use = used.contains(&store.id));
    }
    stores.order_by(|a, b| a.name.cmp(&b.name));
    Ok(stores)
}

fn name_all(mut names: Vec<String>) -> Option<String> {
    let others = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    names.extend((others > 0).then(|| format!("and {others} more")));
    (!names.is_empty()).then(|| names.join(", "))
}
