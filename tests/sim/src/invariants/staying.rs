//! A running task with `stay_on_disconnect` is not stopped because its node is down.

use skep_api::{Availability, NodeState, TaskState};
use skep_manager_core::backup::restore::StackRestore;

use super::{Checked, may_be_suspended, name, others};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    let view = &applied.before;
    // A restore stops all tasks, also on a node that went down after it began.
    if view.all::<StackRestore>().next().is_some() {
        return Ok(());
    }
    for (before, after) in applied.tasks() {
        let (Some(old), Some(new)) = (before, after) else { continue };
        let node = old.node.and_then(|node| view.node(node));
        let (Some(node), Some(service)) = (node, view.service(old.service)) else { continue };
        let was_known = [&old.meta, &node.meta].iter().all(|meta| meta.version <= applied.seen);
        let stays = service.spec.options().stays_on_disconnect
            && (old.desired, old.status.state) == (TaskState::Running, TaskState::Running)
            && node.status.state == NodeState::Down
            && node.spec.availability != Availability::Drain
            && others(view, old).all(|other| other.meta.created_at < old.meta.created_at)
            && others(view, old).all(|other| !other.is_wanted());
        let is_stopped =
            new.desired == TaskState::Shutdown && new.status.state != TaskState::Rejected;
        if was_known && stays && is_stopped && !may_be_suspended(applied, old.service) {
            return Err(format!("{} is stopped while its node is down", name(view, old)));
        }
    }
    Ok(())
}
