//! The removal of a node, with warnings about the data that only it had.

use skep_api::{Id, Note, Result};
use skep_manager_core::{Force, View, admit_remove_node, sole_data_warnings};
use skep_wire::pb;

use super::Inner;

impl Inner {
    pub(super) async fn remove_node(
        &self,
        request: &pb::RemoveNodeRequest,
    ) -> Result<pb::RemoveNodeResponse> {
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            view.find_node(name).map(|node| (node.id, node.description.hostname.clone()))
        };
        crate::roles::wait_until_unseated(&self.group, &request.id).await;
        let force = if request.force { Force::Yes } else { Force::No };
        let admit = |view: &'_ View, id| admit_remove_node(view, id, force);
        let before = self.view();
        let pb::Removed { id, name } = self.remove(&request.id, find, admit).await?;
        let warnings = id.parse().map(|id| sole_data_warnings(&before, id));
        Ok(pb::RemoveNodeResponse { id, name, warnings: Note::texts(warnings.unwrap_or_default()) })
    }
}
