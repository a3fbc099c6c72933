//! Reconciles the tasks of a node that changed.
//!
//! | situation | change |
//! |---|---|
//! | the node is gone, down or drained, and a task that must not restart may have started | the task: FAILED, so that [none replaces it](interrupted) |
//! | the node is gone | its tasks that had not ended: ORPHANED |
//! | the node has been down for a day | its tasks from ASSIGNED to RUNNING: ORPHANED, which releases their addresses and resources |
//! | the node is down or drained | none here: [`super::restart`] looks at the slots of its tasks, [`super::global`] at global services |
//! | a node changed, and has tasks of an older spec | none here: their services compare them again |
//! | an active node no longer meets the constraints of a task's service | the task: REJECTED |
//! | an active node has less than its tasks reserve, or can't hold as many | the newest of those that do not fit: REJECTED |
//! | an active node lost generic resources that a task was given | the task: REJECTED |
//! | a node is paused, unknown, disconnected or [held](crate::query::held) | none |
//! | a node came back, or accepts tasks again | none here: pending tasks are retried in every pass |
//!
//! The service's current constraints apply, not those that the task was created with. A task that
//! an update has yet to replace may meet its own instead: the update stops it gracefully, and a
//! start-first update keeps it until its successor runs, even after the update ends. Tasks hold
//! their reservations while they are wanted; a job's COMPLETE task holds none. Older tasks keep
//! their place, so that every leader rejects the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{
    Availability, Bytes, Compat, Generic, Id, NanoCpus, Node, NodeState, OrderBy, Service,
    ServiceSpec, Slot, Task, TaskCause, TaskError, TaskState, TaskStatus, Time,
};

use super::SlotKey;
use crate::query::mounts::Mounts;
use crate::query::tasks::{runs_once, stays};
use crate::query::{constraint, held};
use crate::state::{Change, Pin, View};

/// How long a node is down before its tasks are orphaned, as in Swarm.
const DOWN_MAX: Duration = Duration::from_secs(24 * 3600);

/// Ends the tasks of an unavailable node that run once. A lost node may not have reported a start.
pub(super) fn interrupted(view: &View, id: Id<Node>) -> Vec<Change> {
    if view.is_sound(id) || view.compat() != Compat::Skep {
        return Vec::new();
    }
    let (earliest, words) = match view.is_lost(id) {
        true => (TaskState::Assigned, LOST),
        false => (TaskState::Starting, DRAINED),
    };
    let ended = view.tasks_on(id).filter(|task| {
        runs_once(view, task)
            && (earliest..=TaskState::Running).contains(&task.status.state)
            && (TaskState::Running..=TaskState::Complete).contains(&task.desired)
            && !(task.is_standing() || stays(view, task) || held::has(view, task))
            && (view.is_lost(id) || !awaits_move(view, task, id))
    });
    ended.map(|task| status(task, TaskState::Failed, words)).collect()
}

/// Whether a move takes a volume of `task` from `node`. It waits for the task, and may not be recorded yet.
fn awaits_move(view: &View, task: &Task, node: Id<Node>) -> bool {
    let names = Mounts::of(view, task).filter(|_| task.slot.node().is_none());
    let names = names.map(|it| it.portable_names()).unwrap_or_default();
    !names.is_empty()
        && task.status.state == TaskState::Running
        && crate::write::volumes::moves::all(view).iter().any(|it| {
            it.from == node
                && it.is_active()
                && !it.stops_tasks()
                && !names.is_disjoint(&it.volumes)
        })
}

const LOST: Words = ("interrupted", "its node was lost, so its outcome is unknown");
const DRAINED: Words = ("interrupted", "its node was drained before it had finished");

/// Reconciles the tasks of one node.
pub(crate) fn reconcile(view: &View, id: Id<Node>, now: Time) -> Vec<Change> {
    let Some(node) = view.node(id) else {
        let live = view.tasks_on(id).filter(|task| !task.status.state.is_terminal());
        return live.map(|task| status(task, TaskState::Orphaned, GONE)).collect();
    };
    let mut changes = Vec::new();
    if is_given_up(view, node, now) {
        changes.extend(crate::query::orphans::note(view, id, orphans(view, id)));
        let placed = orphans(view, id);
        changes.extend(placed.map(|task| status(task, TaskState::Orphaned, LONG_DOWN)));
    } else if node.spec.availability == Availability::Active && !node.is_held() {
        let unfit = misfits(view, node);
        changes.extend(unfit.into_iter().map(|task| status(task, TaskState::Rejected, UNFIT)));
    }
    changes
}

/// The nodes whose tasks are due to be orphaned.
pub(crate) fn due(view: &View, now: Time) -> Vec<Id<Node>> {
    let due = view.nodes_down().take_while(|(since, _)| view.deadline(*since, DOWN_MAX) <= now);
    due.map(|(_, node)| node).filter(|node| orphans(view, *node).next().is_some()).collect()
}

/// When the tasks of a node that is down are next due to be orphaned.
pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = view.nodes_down().find(|(_, node)| orphans(view, *node).next().is_some());
    next.map(|(since, _)| {
        (view.deadline(since, DOWN_MAX), "the tasks of a down node become orphaned")
    })
}

/// The services with tasks of an older spec on the node, ended ones too: these were left alone as long
/// as the node met the new constraints (see [`crate::query::outdated`]).
pub(crate) fn services_to_compare(view: &View, node: Id<Node>) -> BTreeSet<Id<Service>> {
    let is_older = |task: &&Task| {
        view.service(task.service).is_some_and(|s| s.spec_version != task.spec_version)
    };
    // An unconfirmed task is not assigned yet, but its slot names a node.
    let slot = Slot::Node(node);
    let meant = view.global_services().flat_map(|service| view.tasks_in(service.id, slot));
    let older = view.tasks_on(node).chain(meant).filter(is_older);
    older.map(|task| task.service).collect()
}

/// The nodes with a task of `service` whose constraints they no longer meet, and that no update
/// replaces: the node is down, or met only those of a version that was since given up.
pub(crate) fn unfit_after_write(view: &View, service: Id<Service>) -> Vec<Id<Node>> {
    let unfit = |task: &Task| {
        let node = view.node(task.node?)?;
        (!suits(view, task, view.spec_of(task)?, node)).then_some(node.id)
    };
    let is_updated = view.service(service).is_some_and(|it| it.update_status.is_some());
    let is_affected = |task: &&Task| stays(view, task) || (is_updated && task.is_active());
    view.tasks_of(service).filter(is_affected).filter_map(unfit).collect()
}

/// The slots of the tasks on a node that is down, drained or removed.
pub(crate) fn slots_of_unfit(view: &View, node: Id<Node>) -> Vec<SlotKey> {
    let drained = |node: &Node| node.spec.availability == Availability::Drain;
    // A node that is gone or back matters too: tasks that wait for one there to stop are held.
    if !view.is_lost(node) && !view.node(node).is_some_and(drained) {
        return Vec::new();
    }
    let there = view.tasks_on(node).map(|task| (task.service, task.slot));
    // An unconfirmed task is not assigned yet, but its slot names a node.
    let meant = view.global_services().map(|service| (service.id, Slot::Node(node)));
    there.chain(meant).collect()
}

/// Swarm's message and error. It has none for a node that was down for long.
type Words = (&'static str, &'static str);
const GONE: Words = ("", "Task belonged to a node that has been deleted");
const LONG_DOWN: Words = ("", "Task belonged to a node that was down for 24 hours");
const UNFIT: Words =
    ("task rejected by constraint enforcer", "assigned node no longer meets constraints");

fn is_given_up(view: &View, node: &Node, now: Time) -> bool {
    node.status.state == NodeState::Down && view.deadline(node.status.since, DOWN_MAX) <= now
}

fn orphans(view: &View, node: Id<Node>) -> impl Iterator<Item = &Task> {
    let placed = TaskState::Assigned..=TaskState::Running;
    view.tasks_on(node)
        .filter(move |task| placed.contains(&task.status.state) && !stays(view, task))
}

/// The tasks that no longer fit an active node.
fn misfits<'a>(view: &'a View, node: &Node) -> Vec<&'a Task> {
    let wanted = |task: &&Task| task.is_wanted() && !task.status.state.is_terminal();
    let mut tasks: Vec<_> = view.tasks_on(node.id).filter(wanted).collect();
    tasks.order_by_key(|task| (task.meta.created_at, task.id));
    let mut room = FreeCapacity::of(node);
    tasks.retain(|task| {
        let Some(spec) = view.spec_of(task) else { return false };
        let fits = suits(view, task, spec, node) && room.fits(task, spec);
        if fits {
            room.take(task, spec);
        }
        !fits
    });
    tasks
}

/// Whether a node meets the constraints that count for a task. One that is being replaced may stay
/// until then if it meets those of either spec.
fn suits(view: &View, task: &Task, own: &ServiceSpec, node: &Node) -> bool {
    // An update of a scheduled job leaves its active run alone.
    let is_scheduled = |service: &Service| view.service_settings(service).is_scheduled;
    let Some(service) = view.service(task.service).filter(|s| !is_scheduled(s)) else {
        return constraint::all_hold(own, node);
    };
    let is_pinned = || Pin::of(view, task.service, task.slot).is_some();
    constraint::all_hold(&service.spec, node)
        || ((is_replaced(view, service, task) || is_pinned()) && constraint::all_hold(own, node))
}

/// Whether an update will replace a task, or has already created its successor.
fn is_replaced(view: &View, service: &Service, task: &Task) -> bool {
    let under_way = service.update_state().is_some_and(|state| !state.is_over());
    let made = |task: &Task| (task.meta.created_at, task.id);
    let takes_over = |other: &Task| other.is_wanted() && made(other) > made(task);
    task.spec_version != service.spec_version
        && (under_way || view.tasks_in(task.service, task.slot).any(takes_over))
}

/// A node's remaining capacity while its tasks are counted.
struct FreeCapacity {
    /// None if the node did not say how many tasks it can hold.
    tasks: Option<u64>,
    cpus: NanoCpus,
    memory: Bytes,
    generic: BTreeMap<String, Generic>,
}

impl FreeCapacity {
    fn of(node: &Node) -> Self {
        let has = &node.description;
        Self {
            tasks: has.tasks_max,
            cpus: has.cpus,
            memory: has.memory,
            generic: has.generic.clone(),
        }
    }

    fn fits(&self, task: &Task, spec: &ServiceSpec) -> bool {
        let reserved = &spec.task.reservations;
        self.tasks != Some(0)
            && reserved.cpus <= self.cpus
            && reserved.memory <= self.memory
            && task.generic.iter().all(|(kind, given)| self.has(kind, given))
    }

    /// Whether these still exist in the same form.
    fn has(&self, kind: &str, given: &Generic) -> bool {
        match (self.generic.get(kind), given) {
            (Some(Generic::Count(left)), Generic::Count(given)) => given <= left,
            (Some(Generic::Names(left)), Generic::Names(given)) => given.is_subset(left),
            _ => given.amount() == 0,
        }
    }

    fn take(&mut self, task: &Task, spec: &ServiceSpec) {
        let reserved = &spec.task.reservations;
        self.tasks = self.tasks.map(|left| left.saturating_sub(1));
        self.cpus.0 = self.cpus.0.saturating_sub(reserved.cpus.0);
        self.memory.0 = self.memory.0.saturating_sub(reserved.memory.0);
        for (kind, given) in &task.generic {
            match (self.generic.get_mut(kind), given) {
                (Some(Generic::Count(left)), Generic::Count(given)) => {
                    *left = left.saturating_sub(*given);
                }
                (Some(Generic::Names(left)), Generic::Names(given)) => {
                    left.retain(|name| !given.contains(name));
                }
                _ => {}
            }
        }
    }
}

fn status(task: &Task, state: TaskState, (message, err): Words) -> Change {
    let error = TaskError::new(err, (state == TaskState::Rejected).then_some(TaskCause::Evicted));
    let status =
        TaskStatus { state, message: message.into(), verdict: None, ..task.status.clone() };
    let status = status.with_error(error);
    Change::TaskStatus { task: task.id, status }
}
