//! Global services: one live task on every eligible node (semantics parts 3.6 and 3.9).
//!
//! A node is *open* to a service if it meets its constraints, offers its serial ports, and is not
//! drained, down or paused. A paused node keeps what it has. Every other node is *closed*.
//!
//! | situation | change |
//! |---|---|
//! | an open node has no live task, and its slot was not given up | a task, with the node as its slot |
//! | ... and the node still stops one of its tasks | the new one is held until that ended |
//! | ... and an update is paused, or has stages | the task may have the previous version: see [`crate::query::rollout`] |
//! | ... and an update waits for a migration | the task has the previous version |
//! | only the new constraints of an update exclude a node | it stays open until its turn: see [`super::withdrawal`] |
//! | a closed node has live tasks | desired SHUTDOWN, unless they stay ([`super::disconnect`]); nothing is created elsewhere |
//! | a node that is gone has tasks | desired REMOVE: its slot will never be filled again |
//! | a paused node | none: its failed tasks are not restarted until the node is active |
//! | several live tasks of one spec version on a node | all but the most advanced: desired SHUTDOWN |
//! | an open node has an out-of-date task, and the service's update is over | it is told to stop, a new one waits for that |
//! | ... and that update stated start-first | a new one starts beside it |
//! | ... and the node is pinned, has rolled the update back, or has yet to migrate | none: see [`mod@crate::query::targets`] |
//! | ... and the update is under way or paused | none: [`super::update`] sets the pace |
//!
//! A slot is *given up* if the restart policy allows no successor to its newest task. Only a new
//! spec revives it. A task stopped because its node was drained or lost is replaced when the node
//! returns, regardless of the policy. With `--compat=swarm`, the policy applies to such tasks too.
//!
//! Two differences from Swarm follow from deciding by stored state rather than by the last event. A
//! node that becomes active while an update is under way joins that update, instead of jumping its
//! queue. And a task object that is deleted is replaced (semantics part 14, line 25: Swarm replaces
//! it once something else makes it look at the node).

use std::collections::BTreeSet;

use skep_api::{
    Availability, Id, IdGen, Mode, Node, NodeState, OrderBy, Origin, Service, Slot, Task,
    TaskState, Time, UpdateOrder, UpdateState,
};

use super::replicated::removed;
use super::restart::shut;
use super::{PASS_CHANGES_MAX, prefetch, update};
use crate::query::nodes::has_target;
use crate::query::outdated::Outdated;
use crate::query::targets::{self, pin};
use crate::query::tasks::{is_restarted, may_run, stays};
use crate::query::updates::{is_made_by, stops_first};
use crate::query::{depends_on, held, rollout};
use crate::state::{Change, Making, Object, Pin, Rollout, Rotation, View, new_task};

/// Whether a node may run a task of a global service or job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eligibility {
    /// It gets a task.
    Open,
    /// It keeps the task it has.
    Paused,
    /// It must not have one.
    Closed,
}

/// Reconciles one global service on all nodes, up to the limit of changes in a pass.
pub(crate) fn reconcile(view: &View, service: &Service, now: Time, ids: &mut IdGen) -> Vec<Change> {
    let outdated = Outdated::new(view, service);
    let mut changes = leave_gone_nodes(view, service);
    for node in view.nodes() {
        if changes.len() >= PASS_CHANGES_MAX {
            break;
        }
        changes.extend(one_node(view, service, &outdated, node, now, ids));
    }
    changes
}

/// Reconciles all global services on a node that joined, left or changed.
pub(crate) fn on_node(view: &View, node: Id<Node>, now: Time, ids: &mut IdGen) -> Vec<Change> {
    let mut changes = Vec::new();
    for service in view.global_services().filter(|service| service.spec.mode == Mode::Global) {
        let outdated = Outdated::new(view, service);
        changes.extend(match view.node(node) {
            Some(node) => one_node(view, service, &outdated, node, now, ids),
            None => leave(view, service, node),
        });
    }
    changes
}

/// Whether `node` may run a task of `service`.
pub(crate) fn eligibility(view: &View, service: &Service, node: &Node) -> Eligibility {
    if node.status.state == NodeState::Down || !has_target(view, service, node) {
        Eligibility::Closed
    } else if node.spec.availability == Availability::Pause
        || node.is_held()
        || pin::holds_migration(view, service, node.id)
    {
        Eligibility::Paused
    } else {
        Eligibility::Open
    }
}

/// Whether a restart or an update may create a task in a slot now. A slot that is not bound to a
/// node always qualifies.
pub(crate) fn is_open(view: &View, service: &Service, slot: Slot) -> bool {
    let Some(node) = slot.node() else { return true };
    view.node(node).is_some_and(|node| eligibility(view, service, node) == Eligibility::Open)
}

/// A task for a slot whose other tasks are stopping. It is held while they may still run.
pub(crate) fn fill(
    view: &View,
    service: &Service,
    slot: Slot,
    now: Time,
    ids: &mut IdGen,
) -> Change {
    let is_used = view.tasks_in(service.id, slot).any(|task| may_run(view, task));
    let (desired, start_after) = if is_used || depends_on::is_closed_for(view, service, slot) {
        (TaskState::Ready, Some(now))
    } else {
        (service.goal(), None)
    };
    let making = Making { slot, origin: Origin::Fill, desired, start_after };
    let last = view.newest_in(service.id, slot);
    let mut change = new_task(ids.next(), service, making);
    if let Change::Create(Object::Task(task)) = &mut change
        && let Some(record) = Rollout::of(view, service)
        && depends_on::holds_update(view, service)
        && Pin::of(view, service.id, slot).is_none()
    {
        task.spec_version = record.previous();
    }
    targets::apply(view, service, last, change)
}

fn one_node(
    view: &View,
    service: &Service,
    outdated: &Outdated<'_>,
    node: &Node,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let slot = Slot::Node(node.id);
    let wanted: Vec<_> = view.tasks_in(service.id, slot).filter(|task| task.is_wanted()).collect();
    match eligibility(view, service, node) {
        Eligibility::Closed => {
            let leaves = |task: &&Task| !stays(view, task) && !held::keeps(view, task);
            wanted.into_iter().filter(leaves).map(shut).collect()
        }
        Eligibility::Paused => surplus(view, &wanted).into_iter().map(shut).collect(),
        Eligibility::Open if wanted.is_empty() => {
            let newest = view.newest_in(service.id, slot);
            let given_up = newest.is_some_and(|newest| {
                let pin = Pin::of(view, service.id, slot).filter(|pin| pin.spec.is_some());
                !is_restarted(view, newest, now)
                    && !is_replaced(view, service, outdated, newest)
                    && pin.is_none_or(|pin| pin.allows(view, newest.spec_version))
            });
            let stays_empty = given_up || rollout::has_no_version(view, service, node);
            if stays_empty { Vec::new() } else { vec![fill(view, service, slot, now, ids)] }
        }
        Eligibility::Open => {
            let mut changes: Vec<_> = surplus(view, &wanted).into_iter().map(shut).collect();
            // One that is up to date beside an older one is about to take over from it.
            if wanted.iter().all(|task| is_replaced(view, service, outdated, task)) {
                if states_start_first(service) && !stops_first(view, service) {
                    return update::replace(view, service, slot, UpdateOrder::StartFirst, now, ids);
                }
                if prefetch::kept(view, service, slot, &service.spec).is_some() {
                    return update::replace(view, service, slot, UpdateOrder::StopFirst, now, ids);
                }
                changes.extend(wanted.iter().map(|task| shut(task)));
                changes.push(fill(view, service, slot, now, ids));
            }
            changes
        }
    }
}

/// Whether the update that is over stated that order. The default is not enough, because only an
/// update in progress can fall back to stop-first on a full node.
fn states_start_first(service: &Service) -> bool {
    let config = match service.update_state() {
        Some(UpdateState::RollbackCompleted) => &service.spec.rollback,
        _ => &service.spec.update,
    };
    config.as_ref().is_some_and(|config| config.order == Some(UpdateOrder::StartFirst))
}

/// Whether a task is out of date and no update will replace it any more: its node was paused while
/// the others were updated. It stays if the update reached it and the new task failed.
fn is_replaced(view: &View, service: &Service, outdated: &Outdated<'_>, task: &Task) -> bool {
    let over = service.update_state().is_some_and(UpdateState::is_over);
    let had_turn = || {
        let mut tasks = view.tasks_in(service.id, task.slot);
        // A pin may have taken the node back after its turn.
        tasks.any(|other| {
            is_made_by(service, other) && other.meta.created_at >= task.meta.created_at
        })
    };
    // The node went down during its turn, which stopped the new task and left this one.
    let was_interrupted = || {
        let newest = view.newest_in(service.id, task.slot);
        view.service_settings(service).options.stays_on_disconnect
            && newest.is_some_and(|newest| is_restarted(view, newest, view.time()))
    };
    over && outdated.is_outdated(task)
        && (!had_turn() || was_interrupted())
        && targets::hold(view, service, task.slot).is_none()
}

/// The tasks of a slot that another one of the same spec version makes superfluous.
fn surplus<'a>(view: &View, wanted: &[&'a Task]) -> Vec<&'a Task> {
    let [first, _, ..] = wanted else { return Vec::new() };
    let mut order = wanted.to_vec();
    // A task with rotated content starts beside the one that it replaces.
    let is_rotating = view.get::<Rotation>(&first.service.to_string()).is_some();
    order.retain(|task| !is_rotating || task.origin != Origin::Move);
    let rank = |task: &Task| {
        let ended = task.status.state.is_terminal();
        (ended, std::cmp::Reverse(task.status.state), task.meta.created_at, task.id)
    };
    order.order_by_key(|task| rank(task));
    let mut kept = BTreeSet::new();
    order.retain(|task| !kept.insert(task.spec_version));
    order
}

/// Removes the tasks of nodes that no longer exist.
fn leave_gone_nodes(view: &View, service: &Service) -> Vec<Change> {
    let gone = |task: &&Task| task.slot.node().is_some_and(|node| view.node(node).is_none());
    view.tasks_of(service.id).filter(gone).filter_map(|task| left(view, task)).collect()
}

fn leave(view: &View, service: &Service, node: Id<Node>) -> Vec<Change> {
    view.tasks_in(service.id, Slot::Node(node)).filter_map(|task| left(view, task)).collect()
}

/// During a rebuild, a lost node's pin needs its task.
fn left(view: &View, task: &Task) -> Option<Change> {
    let is_awaited =
        |pin: &Pin| view.get::<crate::state::LostNode>(&pin.node.to_string()).is_some();
    removed(task).filter(|_| !Pin::of_task(view, task).is_some_and(is_awaited))
}
