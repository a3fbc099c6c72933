//! Moves the tasks of start-first services off a drained node without a gap.
//!
//! A running replica *hands over*: it keeps serving on the drained node until its successor runs.
//!
//! | situation | result |
//! |---|---|
//! | it has had no successor since the drain | a successor is created, to run at once |
//! | the successor runs | [`super::restart`] stops the old task |
//! | the successor fails | the restart policy replaces it, and the old task keeps serving |
//! | no node accepts the successor, or the policy gives it up | the old task stops |
//! | ... but a node that may accept it is reconnecting | the old task keeps serving |
//! | the service's start deadline has passed | the old task stops |
//! | a stop-first or global service, a job, `--compat=swarm` | the old task stops at once, as in Swarm |

use skep_api::{
    Availability, Compat, IdGen, Mode, NodeState, Origin, Service, Task, TaskState, Time,
    UpdateOrder,
};

use super::SlotKey;
use crate::state::{Change, Making, View};

/// Whether `task` may keep running on its drained node.
pub(crate) fn hands_over(view: &View, task: &Task, now: Time) -> bool {
    let Some(drained_at) = drained_at(view, task) else { return false };
    let is_replaceable = match successor(view, task) {
        Some(successor) => !is_blocked(view, successor),
        None => view
            .newest_in(task.service, task.slot)
            .is_some_and(|newest| newest.id == task.id || newest.meta.created_at < drained_at),
    };
    is_replaceable && deadline(view, task, drained_at).is_none_or(|deadline| now < deadline)
}

/// Creates the successor of a task that hands over and has none.
pub(super) fn begin(
    view: &View,
    service: &Service,
    task: &Task,
    now: Time,
    ids: &mut IdGen,
) -> Option<Change> {
    (hands_over(view, task, now) && successor(view, task).is_none()).then(|| {
        let (origin, desired) = (Origin::Move, TaskState::Running);
        let making = Making { slot: task.slot, origin, desired, start_after: None };
        crate::query::depends_on::successor(view, service, task, ids.next(), making)
    })
}

/// The slots with active tasks on drained nodes. They depend on other nodes and on the time, so
/// every pass reconciles them.
pub(super) fn slots(view: &View) -> Vec<SlotKey> {
    let leaving = remaining(view).filter(|task| !crate::query::moves::keeps(view, task));
    leaving.map(|task| (task.service, task.slot)).collect()
}

/// When the next task stops although its successor does not run.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let deadlines =
        remaining(view).filter_map(|task| deadline(view, task, drained_at(view, task)?));
    deadlines.min().map(|at| (at, "a task must leave a drained node"))
}

fn remaining(view: &View) -> impl Iterator<Item = &Task> {
    let nodes = view.nodes_draining().filter(|node| view.load(*node).tasks > 0);
    nodes.flat_map(|node| view.tasks_on(node)).filter(|task| task.is_active())
}

/// When the node of a task that could hand over was drained. A later write of the node counts too.
fn drained_at(view: &View, task: &Task) -> Option<Time> {
    let is_running = (task.desired, task.status.state) == (TaskState::Running, TaskState::Running);
    let node = task.node.filter(|node| is_running && !view.is_sound(*node))?;
    let node = view.node(node).filter(|node| node.status.state != NodeState::Down)?;
    let service = view.service(task.service)?;
    let mut others = view.tasks_in(task.service, task.slot);
    let qualifies = view.compat() == Compat::Skep
        && matches!(service.spec.mode, Mode::Replicated { .. })
        && service.update_order(service.spec.update.as_ref(), Compat::Skep)
            == UpdateOrder::StartFirst
        && !crate::query::moves::keeps(view, task)
        && !others.any(|other| other.is_wanted() && age(other) < age(task));
    qualifies.then_some(node.meta.updated_at)
}

fn successor<'a>(view: &'a View, task: &Task) -> Option<&'a Task> {
    view.tasks_in(task.service, task.slot).find(|other| other.is_wanted() && age(other) > age(task))
}

/// Whether the scheduler refused a task, and no node is about to return.
fn is_blocked(view: &View, task: &Task) -> bool {
    task.node.is_none()
        && !task.status.err.is_empty()
        && !view.nodes().any(|node| {
            matches!(node.status.state, NodeState::Unknown | NodeState::Disconnected)
                && node.spec.availability == Availability::Active
                && !node.is_held()
        })
}

/// The start deadline. As in an update, a download that makes progress extends it.
fn deadline(view: &View, task: &Task, drained_at: Time) -> Option<Time> {
    let limit = view.service_settings(view.service(task.service)?).options.start_deadline;
    let preparing = successor(view, task).filter(|it| it.status.state == TaskState::Preparing);
    let from = preparing.map_or(drained_at, |it| it.meta.updated_at.max(drained_at));
    (!limit.is_zero()).then(|| from.after(limit))
}

fn age(task: &Task) -> impl Ord + use<> {
    (task.meta.created_at, task.id)
}
