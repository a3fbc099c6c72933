//! A secret is sent only to nodes with a live task that references it, or with the version that
//! an owned slot may return to.

use skep_api::{AssignmentItem, Id, Node, Task, TaskState};
use skep_manager_core::View;

use super::Checked;
use crate::network::Message;
use crate::operator::is_password_file;

pub(super) fn sent(view: &View, node: Id<Node>, message: &Message) -> Checked {
    let Message::Assign(_, _, assignments) = message else { return Ok(()) };
    for item in &assignments.set {
        let AssignmentItem::Secret(secret, _) = item else { continue };
        if view.secret(*secret).is_some_and(is_password_file) {
            continue;
        }
        let named = view.tasks_on(node).filter(|task| may_run(view, task)).any(|task| {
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

/// Whether the node of `task` may run it, or a stand-in for it.
pub(crate) fn may_run(view: &View, task: &Task) -> bool {
    let is_later = |it: &Task| it.meta.created_at > task.meta.created_at;
    let is_superseded = !task.is_wanted()
        && task.status.state.is_terminal()
        && super::others(view, task).any(|it| is_later(it) && it.status.is_established());
    let stays = view.service(task.service).is_some_and(|it| it.spec.options().stays_on_disconnect);
    task.is_active() || (stays && task.desired < TaskState::Remove && !is_superseded)
}
