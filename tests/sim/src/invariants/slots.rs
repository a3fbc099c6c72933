//! One task per slot is meant to run, two where one replaces the other start-first. A held task may
//! fetch its image beside the old one, but not start there.

use skep_api::{Origin, Task, TaskState};

use super::{Checked, is_lost, overlaps, place};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    let view = &applied.after;
    for (before, after) in applied.tasks() {
        let is_held = |task: &Task| task.desired == TaskState::Ready;
        let is_new = |task: &&Task| before.is_none_or(|before| is_held(before) && !is_held(task));
        let Some(task) = after.filter(is_new).filter(|task| task.is_wanted()) else { continue };
        // Its node runs only one of them, which the scenario with schedules checks.
        if task.is_standing() {
            continue;
        }
        // The order that allowed an overlap may have left the history since the task was created.
        if before.is_some() && task.origin != Origin::Update {
            continue;
        }
        let counts = |other: &&Task| {
            let there = other.node.is_none_or(|node| !is_lost(view, node));
            other.is_wanted() && !other.status.state.is_terminal() && there
        };
        let wanted = view.tasks_in(task.service, task.slot).filter(counts).count();
        // Tasks created for a service that is now gone are removed with it.
        let Some(service) = view.service(task.service) else { continue };
        // An image that was not found says nothing about the default order of earlier versions.
        let is_unknown = service.workload.is_none() && task.spec_version != service.spec_version;
        let most = if overlaps(view, service) || is_unknown || is_held(task) { 2 } else { 1 };
        if wanted > most {
            let place = place(view, task.service, task.slot);
            return Err(format!("{wanted} tasks are wanted in {place}, at most {most} may be"));
        }
    }
    Ok(())
}
