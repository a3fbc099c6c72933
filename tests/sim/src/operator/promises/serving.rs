//! A service that was serving still serves, unless its own policy says otherwise.
//!
//! | a healthy task may be stopped if | |
//! |---|---|
//! | its node is lost or drained | always |
//! | the service is scaled down | and another task has run and stays |
//! | a global service excludes its node, or a pin its release | see [`super::placed`] and [`super::pinned`] |
//! | its secret was rotated | and its successor has no room beside it |
//! | another task of its slot has run | always |
//! | the order is stop-first, or not stated and its node is full or missed the update | and the next image exists, and has not taken `parallelism` slots down |

use std::collections::BTreeSet;

use skep_api::{Availability, Bytes, Node, Slot, Task, TaskState, UpdateOrder, WorkloadKind};
use skep_manager_core::View;

use super::{pinned, stopped};
use crate::group::Applied;
use crate::invariants::{Checked, name, others};
use crate::operator::Model;
use crate::operator::app::Placement;
use crate::operator::shipped::has_completed;
use crate::sandbox::Image;

/// Each healthy task that the entry stops has a reason from the table.
pub(super) fn stops(model: &Model, applied: &Applied) -> Checked {
    let view = &applied.before;
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    for (task, node) in stopped(model, applied) {
        // The same entry may roll the service back to a placement that excludes the node.
        let mut specs = [web].into_iter().chain(applied.after.service(web.id)).map(|it| &it.spec);
        let is_withdrawn =
            task.slot.node().is_some() && specs.any(|spec| !Placement::of(spec).matches(node));
        let pin = model.shipped.pin(task.slot, applied.seen);
        if is_withdrawn || pin.is_some_and(|pin| !pinned::allows(model, pin, task)) {
            continue;
        }
        let after = applied.after.task(task.id);
        let took_over = |other: &Task| {
            model.has_run(other.id) && (other.is_wanted() || other.meta.version > applied.seen)
        };
        let is_allowed = if after.is_none_or(|task| task.desired == TaskState::Remove) {
            // The same entry may begin to update the slot that stays.
            let stays = |it: &Task| {
                it.is_wanted()
                    || (it.desired == TaskState::Shutdown
                        && view.task(it.id).is_some_and(Task::is_wanted))
            };
            applied.after.tasks_of(web.id).any(|it| stays(it) && model.has_run(it.id))
        } else {
            let mut next = others(&applied.after, task).filter(|other| other.is_wanted());
            // A decision that spans entries may create the successor in the next one.
            let next = next.find_map(|other| model.release_of(other.id));
            // After a rotation, that one has the release of the task.
            let is_rotated = model.predates_rotation(task.id);
            let next =
                next.or((web.meta.version <= applied.seen && !is_rotated).then_some(current));
            let has_image = next.is_none_or(|next| next.release.image != Image::Missing);
            // A rotation must reach a task even if its successor has no room beside it.
            let makes_room = model.predates_rotation(task.id)
                && others(view, task)
                    .any(|it| it.is_wanted() && it.status.state == TaskState::Pending);
            others(view, task).any(took_over)
                || makes_room
                || (has_image
                    && may_stop_first(model, task, node)
                    && !spreads_failure(model, applied, task))
        };
        if !is_allowed {
            let (task, release) = (name(view, task), &current.release);
            return Err(format!("{task} is healthy, and is stopped under {release:?}"));
        }
    }
    Ok(())
}

/// Without faults the service serves again, unless the operator insisted on a missing image.
pub(super) fn recovered(model: &Model, view: &View) -> Checked {
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    let is_wanted = |task| view.task(task).is_some_and(Task::is_wanted);
    let serves = model.running.iter().any(|it| model.release_of(*it).is_some() && is_wanted(*it));
    let earlier = model.shipped.earlier_placements.iter().filter(|_| !has_completed(web));
    let placements = Vec::from_iter(earlier.cloned().chain([Placement::of(&web.spec)]));
    let has_node = view.nodes().any(|node| {
        node.spec.availability == Availability::Active && placements.iter().all(|it| it.fits(node))
    });
    let insisted =
        current.release.image == Image::Missing && (current.may_fail || current.was_chosen);
    // A restore to the middle of a deploy has no earlier version to fall back to.
    let is_unproven = model.restores.chosen.as_ref().is_some_and(|backup| backup.is_unproven);
    // A migration executes at most once, so after the loss of its node the operator decides.
    let migration = view.service_named(crate::operator::app::MIGRATION);
    let mut runs = migration.into_iter().flat_map(|it| view.tasks_of(it.id));
    let is_interrupted =
        runs.any(|it| it.status.state == TaskState::Failed && it.status.message == "interrupted");
    let is_waiting = is_interrupted && !view.tasks_of(web.id).any(|it| model.has_run(it.id));
    match serves || !has_node || insisted || is_waiting || (is_unproven && !model.has_served) {
        true => Ok(()),
        false => Err(format!("no task serves under {:?}, {:?}", current.release, model.policy)),
    }
}

/// Whether the successor of `task` was created for a release that had already taken as many other
/// slots down as the policy allows.
fn spreads_failure(model: &Model, applied: &Applied, task: &Task) -> bool {
    let view = &applied.after;
    let Some(next) = others(view, task).find(|other| other.is_wanted()) else { return false };
    let Some(known) = model.release_of(next.id).filter(|it| !it.may_fail) else { return false };
    let is_down = |failed: &&Task| {
        let is_same = |task: &Task| model.tasks[&task.id].release == known.release.number;
        let never_ran = |task: &Task| is_same(task) && !model.has_run(task.id);
        failed.status.state == TaskState::Failed
            && failed.spec_version < next.spec_version
            && failed.status.at < next.meta.created_at
            // An update that has completed since then has restored or withdrawn the slot.
            && !model.was_left_behind(failed.id)
            && never_ran(failed)
            && others(view, failed).any(Task::is_wanted)
            && others(view, failed).filter(|other| other.is_wanted()).all(never_ran)
    };
    // Excluding the node on which a release failed is a way to continue its update.
    let is_excluded = |slot: Slot| {
        let node = slot.node().and_then(|node| view.node(node));
        node.is_some_and(|node| !model.tasks[&next.id].placement.matches(node))
    };
    let elsewhere = view.tasks_of(task.service).filter(|other| other.slot != task.slot);
    let elsewhere = elsewhere.filter(|other| !is_excluded(other.slot));
    let down = BTreeSet::from_iter(elsewhere.filter(is_down).map(|failed| failed.slot));
    (1..=down.len() as u64).contains(&model.policy.update.parallelism)
}

fn may_stop_first(model: &Model, task: &Task, node: &Node) -> bool {
    match model.policy.update.order {
        Some(order) => order == UpdateOrder::StopFirst,
        None => {
            // Each of at most four slots may have two tasks, beside one migration.
            let may_be_full = node.description.tasks_max.is_some_and(|max| max < 9)
                || model.tasks.values().any(|it| it.placement.memory > Bytes::mib(32));
            let catches_up = task.slot.node().is_some() && model.was_left_behind(task.id);
            catches_up || model.policy.kind == WorkloadKind::Command || may_be_full
        }
    }
}
