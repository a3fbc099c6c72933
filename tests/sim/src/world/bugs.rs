//! Where a [`ShellBug`] alters what the leader writes or sends.

use skep_api::AssignmentItem;
use skep_manager_core::{Change, Object, View};

use crate::features::ShellBug;
use crate::network::Message;

pub(super) fn in_decision(bug: Option<ShellBug>, view: &View, changes: &mut [Change]) {
    if bug != Some(ShellBug::IgnoresConditions) {
        return;
    }
    let Some(sick) = view.nodes().find(|node| !node.conditions().is_empty()) else { return };
    for change in changes {
        if let Change::Create(Object::Task(task)) = change
            && task.slot.node().is_none()
        {
            task.node = task.node.map(|_| sick.id);
        }
    }
}

pub(super) fn in_message(bug: Option<ShellBug>, message: &mut Message) {
    if bug == Some(ShellBug::NoRoutes)
        && let Message::Assign(_, _, assignments) = message
    {
        assignments.set.retain(|item| !matches!(item, AssignmentItem::Routes(_)));
    }
}
