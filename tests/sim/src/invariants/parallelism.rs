//! An update never has more tasks in flight than its config allows.

use skep_api::{Origin, RolloutStage, Task};

use super::{Checked, config, is_lost};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    let view = &applied.after;
    for (before, after) in applied.tasks() {
        // A standing task only waits for its schedule.
        let made =
            |task: &&Task| before.is_none() && task.origin == Origin::Update && !task.is_standing();
        let Some(task) = after.filter(made) else { continue };
        let Some(service) = view.service(task.service) else { continue };
        // Nodes that missed the update of a global service catch up as they return.
        if service.update_status.as_ref().is_some_and(|status| status.completed_at.is_some()) {
            continue;
        }
        let most = config(service).map_or(1, |config| config.parallelism);
        let options = service.spec.options();
        // One that took too long is a failure, and no longer in flight.
        let is_late = |other: &Task| {
            let deadline = options.start_deadline;
            !deadline.is_zero() && view.time().since(other.meta.created_at) >= deadline
        };
        // A global stage does not wait for a node that is down, whose task the next entry may stop.
        let has_stages = service.spec.labels.contains_key(RolloutStage::LABEL);
        let starts = |other: &&Task| {
            other.origin == Origin::Update
                && other.spec_version == service.spec_version
                && other.is_wanted()
                && other.status.started_at.is_none()
                && !other.status.state.is_terminal()
                && !is_late(other)
                && !(has_stages && other.slot.node().is_some_and(|node| is_lost(view, node)))
        };
        let count = view.tasks_of(service.id).filter(starts).count() as u64;
        if most > 0 && count > most {
            let name = &service.spec.name;
            return Err(format!("{count} tasks of {name} are replaced at once, {most} may be"));
        }
    }
    Ok(())
}
