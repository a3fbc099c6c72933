//! A service that was serving still serves, unless its own policy says otherwise.
//!
//! | a healthy task may be stopped if | |
//! |---|---|
//! | its node is lost or drained | always |
//! | the service is scaled down | and another task has run and stays |
//! | another task of its slot has run | always |
//! | the order is stop-first, or not stated and its node is full or missed the update | and the next image exists, and has not taken `parallelism` slots down |

use std::collections::BTreeSet;

use skep_api::{Availability, Node, NodeState, Task, TaskState, UpdateOrder, WorkloadKind};
use skep_manager_core::View;

use crate::group::Applied;
use crate::invariants::{Checked, name, others};
use crate::operator::Model;
use crate::sandbox::Image;

/// Each healthy task that the entry stops has a reason from the table.
pub(super) fn stops(model: &Model, applied: &Applied) -> Checked {
    let view = &applied.before;
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    for (before, after) in applied.tasks() {
        let Some(task) = before.filter(|task| task.is_wanted()) else { continue };
        let Some(node) = task.node.and_then(|node| view.node(node)) else { continue };
        let is_healthy = task.status.state == TaskState::Running
            && model.running.contains(&task.id)
            && model.release_of(task.id).is_some_and(|it| it.release.image == Image::Good);
        let was_known = [&task.meta, &node.meta].iter().all(|meta| meta.version <= applied.seen);
        if after.is_some_and(Task::is_wanted) || !is_healthy || !was_known || is_left(node) {
            continue;
        }
        let took_over = |other: &Task| {
            model.has_run(other.id) && (other.is_wanted() || other.meta.version > applied.seen)
        };
        let is_allowed = if after.is_none_or(|task| task.desired == TaskState::Remove) {
            applied.after.tasks_of(web.id).any(|it| it.is_wanted() && model.has_run(it.id))
        } else {
            let mut next = others(&applied.after, task).filter(|other| other.is_wanted());
            // A decision that spans entries may create the successor in the next one.
            let next = next.find_map(|other| model.release_of(other.id));
            let next = next.or((web.meta.version <= applied.seen).then_some(current));
            let has_image = next.is_none_or(|next| next.release.image != Image::Missing);
            others(view, task).any(took_over)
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
    let Some((_, current)) = model.current(view) else { return Ok(()) };
    let is_wanted = |task| view.task(task).is_some_and(Task::is_wanted);
    let serves = model.running.iter().any(|it| model.release_of(*it).is_some() && is_wanted(*it));
    let has_node = view.nodes().any(|node| node.spec.availability == Availability::Active);
    let insisted =
        current.release.image == Image::Missing && (current.may_fail || current.was_chosen);
    match serves || !has_node || insisted {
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
            && never_ran(failed)
            && others(view, failed).any(Task::is_wanted)
            && others(view, failed).filter(|other| other.is_wanted()).all(never_ran)
    };
    let elsewhere = view.tasks_of(task.service).filter(|other| other.slot != task.slot);
    let down = BTreeSet::from_iter(elsewhere.filter(is_down).map(|failed| failed.slot));
    (1..=down.len() as u64).contains(&model.policy.update.parallelism)
}

fn is_left(node: &Node) -> bool {
    node.status.state == NodeState::Down || node.spec.availability == Availability::Drain
}

fn may_stop_first(model: &Model, task: &Task, node: &Node) -> bool {
    match model.policy.update.order {
        Some(order) => order == UpdateOrder::StopFirst,
        None => {
            // Each of at most four slots may have two tasks, beside one migration.
            let may_be_full = node.description.tasks_max.is_some_and(|max| max < 9);
            let catches_up = task.slot.node().is_some() && model.was_left_behind(task.id);
            catches_up || model.policy.kind == WorkloadKind::Command || may_be_full
        }
    }
}
