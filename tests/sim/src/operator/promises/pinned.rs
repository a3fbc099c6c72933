//! A pinned device keeps a release that it has run.

use skep_api::{Availability, Slot, Task, TaskState};
use skep_manager_core::View;

use crate::group::Applied;
use crate::invariants::{Checked, name};
use crate::operator::model::Intent;
use crate::operator::shipped::Pin;
use crate::operator::{Model, app};

/// A pin is on a release that has run there, and the node gets no task of another.
pub(super) fn tasks(model: &Model, applied: &Applied) -> Checked {
    if let Some(Intent::Pin(node)) = model.written
        && let Some(pin) = model.shipped.pins.get(&node)
    {
        let mut own = model.tasks.iter().filter(|(_, it)| it.slot == Some(Slot::Node(node)));
        if !own.any(|(id, task)| task.release == pin.release && model.has_run(*id)) {
            return Err(format!("node {node} has never run the release of its {pin:?}"));
        }
    }
    let created = applied.tasks().filter_map(|(before, after)| after.filter(|_| before.is_none()));
    for task in created.filter(|task| task.is_wanted() && model.release_of(task.id).is_some()) {
        if let Some(pin) = model.shipped.pin(task.slot, applied.seen)
            && !allows(model, pin, task)
        {
            return Err(format!("{} contradicts its {pin:?}", name(&applied.after, task)));
        }
    }
    Ok(())
}

/// Without faults, each pinned node runs its release.
pub(super) fn recovered(model: &Model, view: &View) -> Checked {
    let Some(web) = app::web(view) else { return Ok(()) };
    for (id, pin) in &model.shipped.pins {
        let Some(node) = view.node(*id) else { continue };
        let serves = view.tasks_in(web.id, Slot::Node(*id)).any(|task| {
            task.desired == TaskState::Running
                && model.running.contains(&task.id)
                && allows(model, *pin, task)
        });
        let can_serve =
            node.spec.availability == Availability::Active && pin.memory <= node.description.memory;
        if can_serve && !serves {
            return Err(format!("{} does not run its {pin:?}", node.description.hostname));
        }
    }
    Ok(())
}

pub(super) fn allows(model: &Model, pin: Pin, task: &Task) -> bool {
    let known = model.tasks.get(&task.id);
    known.is_some_and(|it| (it.release, it.placement.memory) == (pin.release, pin.memory))
}
