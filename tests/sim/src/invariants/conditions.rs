//! A replica is placed on a node with a condition only if no healthy node would take it.
//!
//! This is checked for tasks that fit any node.

use skep_api::{Availability, Node, NodeState, PublishMode, Resources, RolloutStage, ServiceSpec};

use super::{Checked, name};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    let view = &applied.after;
    // A node that changed while the entry was on its way was another to the scheduler.
    let was_seen = |node: &&Node| node.meta.version <= applied.seen;
    for (before, after) in applied.tasks() {
        let is_new = before.is_none_or(|before| before.node.is_none());
        let Some(task) = after.filter(|task| is_new && task.slot.node().is_none()) else {
            continue;
        };
        let Some(node) = task.node.and_then(|id| view.node(id)).filter(was_seen) else { continue };
        let has_host_port = task.ports.iter().any(|port| port.mode == PublishMode::Host);
        if node.conditions().is_empty()
            || has_host_port
            || !view.spec_of(task).is_some_and(|spec| fits_anywhere(spec))
        {
            continue;
        }
        if let Some(healthy) = view.nodes().filter(was_seen).find(|other| takes_anything(other)) {
            let [sick, healthy] = [node, healthy].map(|node| &node.description.hostname);
            return Err(format!("{} was put on {sick}, but {healthy} is well", name(view, task)));
        }
    }
    Ok(())
}

fn fits_anywhere(spec: &ServiceSpec) -> bool {
    let placement = &spec.task.placement;
    let stages = RolloutStage::of(spec).unwrap_or_default();
    placement.constraints.is_empty()
        && stages.iter().all(|stage| stage.constraint.is_none())
        && placement.max_replicas == 0
        && spec.task.reservations == Resources::default()
        && spec.task.component.mounts.is_empty()
        && spec.endpoint.ports.iter().all(|port| port.mode != PublishMode::Host)
}

fn takes_anything(node: &Node) -> bool {
    node.status.state == NodeState::Ready
        && node.spec.availability == Availability::Active
        && node.description.tasks_max.is_none()
        && node.conditions().is_empty()
}
