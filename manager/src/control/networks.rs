//! The removal of a network, by its name or as part of a prune.

use skep_api::Result;
use skep_manager_core::{Removal, Resource, admit_remove_network};
use skep_wire::pb;

use super::Inner;

impl Inner {
    pub(super) async fn remove_network(
        &self,
        request: &pb::RemoveNetworkRequest,
    ) -> Result<pb::Removed> {
        self.write(|view, _| {
            let network = view.find_network(&request.name)?;
            let changes = admit_remove_network(view, network.id)?;
            if request.is_prune {
                let needs = view.needs(Resource::Network(network));
                needs.within(self.stack.as_deref()).check(Removal::Prune)?;
            }
            let name = network.spec.name.clone();
            Ok((changes, pb::Removed { id: network.id.to_string(), name }))
        })
        .await
    }
}
