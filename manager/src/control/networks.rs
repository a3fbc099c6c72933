//! The removal of a network, by its name or as part of a prune.

use skep_api::{Pruning, Result};
use skep_manager_core::{Removal, Resource, admit_remove_network};
use skep_wire::pb;
use tonic::Request;

use super::Inner;

impl Inner {
    pub(super) async fn remove_network(&self, request: Request<pb::ByName>) -> Result<pb::Removed> {
        let is_prune = skep_wire::records_of(request.metadata())?.get::<Pruning>()?.is_some();
        self.write(|view, _| {
            let network = view.find_network(&request.get_ref().name)?;
            let changes = admit_remove_network(view, network.id)?;
            if is_prune {
                let needs = view.needs(Resource::Network(network));
                needs.within(self.stack.as_deref()).check(Removal::Prune)?;
            }
            let name = network.spec.name.clone();
            Ok((changes, pb::Removed { id: network.id.to_string(), name }))
        })
        .await
    }
}
