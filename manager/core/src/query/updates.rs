//! What an update does to the tasks that it finds.

use skep_api::{
    Compat, Id, Mode, Node, NodeState, Origin, Service, ServiceOption, ServiceSpec, Slot,
    SpecVersion, Task, TaskState, UpdateOrder, UpdateState,
};

use crate::query::constraint;
use crate::query::node_labels::LabelReads;
use crate::query::nodes::suits_version;
use crate::query::outdated::{is_up_to_date, tasks_differ};
use crate::query::rollout;
use crate::query::targets::guard::guarded_node;
use crate::query::tasks::{Fate, fate, may_run, stays};
use crate::state::{Rollout, View};

pub(crate) fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    tasks_differ(old, new) || ServiceOption::replaces_tasks(&old.labels, &new.labels)
}

/// The record of such a service names the version that the user has rejected.
pub(crate) fn is_rolling_back(service: &Service) -> bool {
    service.update_state() == Some(UpdateState::RollbackStarted)
}

/// Whether the update to the service's current spec created a task.
pub(crate) fn is_made_by(service: &Service, task: &Task) -> bool {
    task.origin == Origin::Update && task.spec_version == service.spec_version
}

/// The task whose version `slot` keeps, if only an unfinished update excludes its node.
pub(crate) fn kept<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Task> {
    let node = view.node(slot.node()?).filter(|_| may_exclude(view, service))?;
    if has_changed_itself(view, service, node) || crate::query::nodes::suits(view, service, node) {
        return None;
    }
    let suits = |task: &Task| suits_version(view, service.id, task.spec_version, node);
    let mut wanted = view.tasks_in(service.id, slot).filter(|task| task.is_wanted());
    if let Some(oldest) = wanted.clone().min_by_key(|task| (task.meta.created_at, task.id)) {
        return wanted.all(suits).then_some(oldest);
    }
    // A node that returns during a pause. After a release, the roll-out has its version.
    let previous = service.previous.as_ref().filter(|previous| {
        rollout::is_paused(service)
            && Rollout::of(view, service).is_none()
            && constraint::all_hold(previous, node)
    })?;
    view.newest_in(service.id, slot).filter(|task| {
        let is_same = view.spec_of(task).is_some_and(|it| !replaces_tasks(it, previous));
        task.desired < TaskState::Remove
            && is_same
            && suits(task)
            && rollout::is_whole(view, previous)
    })
}

/// The `previous` version of a roll-out, for `slot`. If the roll-out has overtaken an update that only
/// excluded the slot's node, that is the version which the node still has.
pub(crate) fn placed_version(
    view: &View,
    service: &Service,
    slot: Slot,
    previous: SpecVersion,
) -> SpecVersion {
    let Some(node) = slot.node().and_then(|node| view.node(node)) else { return previous };
    let suits = |version| suits_version(view, service.id, version, node);
    if suits(previous) {
        return previous;
    }
    let is_alike = |task: &&Task| {
        let specs = view.spec_of(task).zip(view.spec(service.id, previous));
        specs.is_some_and(|(own, previous)| !replaces_tasks(own, previous))
    };
    let alike = view.tasks_in(service.id, slot).filter(is_alike);
    let last = alike.max_by_key(|task| (task.meta.created_at, task.id));
    let last = last.filter(|task| task.is_wanted() || fate(task) == Fate::Ended);
    last.map(|task| task.spec_version).filter(|it| suits(*it)).unwrap_or(previous)
}

/// Whether a node was written after its service, which has no update. If it no longer suits the service,
/// it has lost a label. A new leader marks all nodes as unknown, which says nothing.
pub(crate) fn has_changed_itself(view: &View, service: &Service, node: &Node) -> bool {
    service.update_status.is_none()
        && node.meta.version > service.meta.version
        && node.status.state != NodeState::Unknown
        && Rollout::of(view, service).is_none()
}

pub(crate) fn may_exclude(view: &View, service: &Service) -> bool {
    service.spec.mode == Mode::Global
        && !service.update_state().is_some_and(UpdateState::is_over)
        && spares_tasks(view)
        && !(constraint::of(&service.spec).next().is_none()
            && view.service_settings(service).options.devices.is_empty())
}

/// Whether a change of placement or reservations spares the tasks that it cannot replace.
pub(crate) fn spares_tasks(view: &View) -> bool {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::PlacementStopsTasks) {
        return false;
    }
    view.compat() == Compat::Skep
}

/// The running task that must stop before the held `task` starts, and was not told to yet.
pub(crate) fn predecessor<'a>(view: &'a View, task: &Task) -> Option<&'a Task> {
    if task.desired != TaskState::Ready {
        return None;
    }
    let service = view.service(task.service)?;
    let spec = view.spec_of(task)?;
    // A new node label may have made the old task up to date since.
    let replaces = |old: &&Task| {
        runs_until_prepared(view, old, spec)
            && (is_made_by(service, task) || !is_up_to_date(view, service, old))
    };
    let old = view.tasks_in(service.id, task.slot).find(replaces)?;
    // An image that was not found must not change the order of an earlier update's retries.
    let earlier = (service.workload.is_none() && !is_up_to_date(view, service, task))
        .then(|| Service { workload: rollout::likely_workload(view, old), ..service.clone() });
    let service = earlier.as_ref().unwrap_or(service);
    (task.origin == Origin::Update || stops_first(view, service)).then_some(old)
}

/// Whether the service's latest update or rollback is stop-first.
pub(crate) fn stops_first(view: &View, service: &Service) -> bool {
    let config = match service.update_state() {
        None | Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Completed) => {
            &service.spec.update
        }
        Some(_) => &service.spec.rollback,
    };
    service.update_order(config.as_ref(), view.compat()) == UpdateOrder::StopFirst
}

pub(crate) fn runs_until_prepared(view: &View, old: &Task, spec: &ServiceSpec) -> bool {
    (old.desired, old.status.state) == (TaskState::Running, TaskState::Running)
        && (may_run(view, old) || stays(view, old))
        && prepares_first(view, old, spec)
}

/// Whether a task of `spec` is prepared before `old` stops: it has another image or placement,
/// reads node labels, or has an update window or lock.
pub(crate) fn prepares_first(view: &View, old: &Task, spec: &ServiceSpec) -> bool {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::MissingImageStopsTask)
        && digest(spec).is_none()
    {
        return false;
    }
    (view.compat() == Compat::Skep
        && view.spec_of(old).is_some_and(|old| !is_same_image(old, spec)))
        || (spares_tasks(view) && view.spec_of(old).is_some_and(|old| changes_placement(old, spec)))
        || needs_missing_compiler(view, old, spec)
        || view.service(old.service).is_some_and(|it| guarded_node(view, it, old.slot).is_some())
        || !LabelReads::of_task(view, old, spec).is_empty()
}

/// Whether `spec` has another image than `old`, on a node that nothing compiles for.
pub(crate) fn needs_missing_compiler(view: &View, old: &Task, spec: &ServiceSpec) -> bool {
    let lacks_compiler = |node: Id<Node>| {
        let summaries = view.summaries();
        summaries
            .binary_search_by_key(&node, |summary| summary.id)
            .is_ok_and(|at| summaries[at].lacks_compiler)
    };
    view.spec_of(old).is_some_and(|old| !is_same_image(old, spec))
        && old.node.is_some_and(lacks_compiler)
}

/// Whether two specs may fit different nodes.
pub(crate) fn changes_placement(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.task.placement != new.task.placement || old.task.reservations != new.task.reservations
}

/// Compares the digests of two images, or their names if either is not pinned.
pub(crate) fn is_same_image(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    match digest(a).zip(digest(b)) {
        Some((a, b)) => a == b,
        None => a.task.component.image == b.task.component.image,
    }
}

/// The digest that the spec's image is pinned to.
pub(crate) fn digest(spec: &ServiceSpec) -> Option<&str> {
    spec.task.component.image.rsplit_once('@').map(|(_, digest)| digest)
}

/// Whether the last change of the spec was a failure action, which leaves no previous spec.
pub(crate) fn has_rolled_back(service: &Service) -> bool {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    let state = service.update_state();
    service.previous.is_none()
        && matches!(state, Some(RollbackStarted | RollbackPaused | RollbackCompleted))
}
