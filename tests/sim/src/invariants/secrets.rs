//! A secret is sent only to nodes with a live task that references it.

use skep_api::{AssignmentItem, Id, Node, RouteCertificate};
use skep_manager_core::View;

use super::Checked;
use crate::network::Message;
use crate::operator::is_password_file;

pub(super) fn sent(view: &View, node: Id<Node>, message: &Message) -> Checked {
    let Message::Assign(_, _, assignments) = message else { return Ok(()) };
    for item in &assignments.set {
        let AssignmentItem::Secret(secret, _) = item else { continue };
        // Every node gets the routes' certificates.
        if (0..RouteCertificate::SHARDS).any(|shard| RouteCertificate::shard_id(shard) == *secret) {
            continue;
        }
        if view.secret(*secret).is_some_and(is_password_file) {
            continue;
        }
        let named = view.tasks_on(node).filter(|task| task.is_active()).any(|task| {
            let spec = view.spec_of(task);
            let mut named = spec.iter().flat_map(|spec| &spec.task.component.secrets);
            named.any(|reference| reference.id == *secret)
        });
        if !named {
            return Err(format!("node {node} is sent secret {secret}, which no task there names"));
        }
    }
    Ok(())
}
