//! Update windows and locks: a node of a global service decides when it may be updated.
//!
//! Managers *offer* the current version in an [`UpdateGuard`], and the node reports its readiness.
//!
//! | the node reports | its slot | an update |
//! |---|---|---|
//! | a download, or nothing about this version since it connected | keeps its version | takes other slots, but does not complete |
//! | a closed window, or a lock | keeps its version | passes it by; the node catches up later |
//! | either, after the slot got its new task | has both tasks | neither waits for the new one nor counts it as late |
//! | that it is ready, or an operator has overridden it | is not held | takes it in its turn |
//!
//! A report is always late, so it only spares the roll-out. The node itself enforces a lock, for as
//! long as it has the guard. A drain, a restore, a tenant's policy and the service's removal end that.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Availability, CollectMap, ComponentSpec, Id, Mode, Node, NodeState, Service, Slot, SpecVersion,
    Task, TaskState, Time, UpdateGuard, UpdateReadiness,
};

use super::{HoldReason, Target};
use crate::query::nodes::suits;
use crate::query::owned_slot::{last_established, last_rolled_back};
use crate::query::rollout;
use crate::query::tenancy::allowed::is_barred;
use crate::query::updates::{is_rolling_back, predecessor, replaces_tasks};
use crate::state::{Change, Pin, Readiness, UpdateOverride, View};

/// The target of a slot whose node is not ready for the version `planned`.
pub(super) fn target(
    view: &View,
    service: &Service,
    slot: Slot,
    planned: SpecVersion,
) -> Option<Target> {
    let node = guarded_node(view, service, slot)?;
    if view.is_lost(node.id)
        || node.is_held()
        || !is_offered(view, service, node)
        || overridden(view, service, node.id).is_some()
    {
        return None;
    }
    let Some(kept) = kept(view, service, slot, planned) else {
        let reason =
            deferral(view, service.id, slot).filter(|_| planned == service.spec_version)?;
        return Some(Target::held(planned, reason));
    };
    let report = view.get::<Readiness>(&node.id.to_string());
    let is_fresh = node.status.state == NodeState::Ready
        && report.is_some_and(|it| it.since == node.status.since);
    let entry = report.and_then(|it| it.services.get(&service.id));
    let reason = match entry.filter(|it| it.0 == Some(service.spec_version.0)).map(|it| it.1) {
        Some(UpdateReadiness::Ready) if is_fresh => return None,
        Some(UpdateReadiness::Window) => HoldReason::Window,
        Some(UpdateReadiness::Locked) => HoldReason::Locked,
        _ => HoldReason::Downloading,
    };
    Some(Target::held(kept.spec_version, reason))
}

/// Why a change that has begun in `slot` cannot go on, by its node's report.
pub(super) fn deferral(view: &View, service: Id<Service>, slot: Slot) -> Option<HoldReason> {
    // Most swarms have no record, and then need not format the key.
    let node = view.all::<Readiness>().next().and(slot.node())?;
    let fetches = |task: &Task| task.is_active() && predecessor(view, task).is_some();
    match view.get::<Readiness>(&node.to_string())?.services.get(&service)?.1 {
        UpdateReadiness::Locked => Some(HoldReason::Locked),
        UpdateReadiness::Window if view.tasks_in(service, slot).any(fetches) => {
            overridden(view, view.service(service)?, node).is_none().then_some(HoldReason::Window)
        }
        _ => None,
    }
}

pub(crate) fn is_deferred(view: &View, service: Id<Service>, slot: Slot) -> bool {
    deferral(view, service, slot).is_some()
}

/// A time after which its node has not delayed `task`, unless it [`is_deferred`].
pub(crate) fn unlocked_at(view: &View, task: &Task) -> Option<Time> {
    let node = guarded_node(view, view.service(task.service)?, task.slot)?;
    Some(view.record_meta::<Readiness>(&node.id.to_string())?.updated_at)
}

/// A task of a node whose download an update waits for.
pub(crate) fn downloading<'a>(view: &'a View, service: &Service) -> Option<&'a Task> {
    let nodes = (service.spec.mode == Mode::Global).then(|| view.nodes())?;
    let mut slots = nodes.map(|node| Slot::Node(node.id));
    let slot = slots.find(|slot| {
        guarded_node(view, service, *slot).is_some()
            && super::hold(view, service, *slot) == Some(HoldReason::Downloading)
    });
    view.newest_in(service.id, slot?)
}

/// The guards for a node's assignments. They do not depend on its report.
pub(crate) fn of_node(view: &View, node: Id<Node>) -> BTreeMap<Id<Service>, UpdateGuard> {
    let slot = Slot::Node(node);
    let guards = view.global_services().filter_map(|service| {
        let mut guard = UpdateGuard::default();
        if is_offered(view, service, guarded_node(view, service, slot)?) {
            guard.offered = Some(service.spec_version.0);
            guard.image.clone_from(&service.spec.task.component.image);
            guard.windows.clone_from(&view.service_settings(service).options.update_windows);
        }
        if let Some(stopped) = overridden(view, service, node) {
            let is_old = |it: &&Task| {
                stopped.contains(&it.id)
                    || (guard.offered.is_some() && differs(view, it, service.spec_version))
            };
            guard.overridden =
                view.tasks_in(service.id, slot).filter(is_old).map(|it| it.id).collect();
        }
        Some((service.id, guard))
    });
    guards.collect_map()
}

impl View {
    /// The services whose current images `node` may download before it has a task of them.
    pub fn offered_to(&self, node: Id<Node>) -> impl Iterator<Item = (&Service, &ComponentSpec)> {
        self.global_services().filter_map(move |service| {
            let node = guarded_node(self, service, Slot::Node(node))?;
            is_offered(self, service, node).then_some((service, &service.spec.task.component))
        })
    }
}

/// Removes the records of nodes that are gone.
pub(crate) fn clean_up(view: &View) -> Vec<Change> {
    let mut changes = view.remove_stale_node_records::<Readiness>();
    changes.extend(view.remove_stale_node_records::<UpdateOverride>());
    changes
}

/// The node of `slot`, if it gets a guard. A task's lock also holds against the update that removes
/// the option.
pub(crate) fn guarded_node<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Node> {
    let id = slot.node()?;
    let tasks = || view.tasks_in(service.id, slot).filter(|task| task.node.is_some());
    let has_window = !view.service_settings(service).options.update_windows.is_empty();
    tasks().find(|task| {
        has_window || view.task_settings(task).is_some_and(|it| it.options.update_lock.is_some())
    })?;
    let must_stop = |task: &Task| {
        !task.status.state.is_terminal()
            && is_barred(view, &Task { desired: TaskState::Running, ..task.clone() })
    };
    view.node(id)
        .filter(|node| node.spec.availability != Availability::Drain && !tasks().any(must_stop))
}

fn is_offered(view: &View, service: &Service, node: &Node) -> bool {
    let (slot, version) = (Slot::Node(node.id), service.spec_version);
    let live = view.tasks_in(service.id, slot).filter(|it| !it.status.state.is_terminal());
    live.chain(last_established(view, service.id, slot)).any(|it| differs(view, it, version))
        && suits(view, service, node)
        && Pin::of(view, service.id, slot).is_none_or(|pin| pin.allows(view, version))
        && last_rolled_back(view, service.id, slot).is_none_or(|it| it.spec_version != version)
}

/// The task whose version `slot` keeps, unless its switch to `planned` has begun.
fn kept<'a>(
    view: &'a View,
    service: &Service,
    slot: Slot,
    planned: SpecVersion,
) -> Option<&'a Task> {
    let tasks = || view.tasks_in(service.id, slot);
    if tasks().any(|task| task.is_active() && !differs(view, task, planned)) {
        return None;
    }
    let running = tasks().find(|it| it.is_wanted() && it.status.state == TaskState::Running);
    // A rollback does not restart the version that it undoes.
    let ended = || last_established(view, service.id, slot).filter(|_| !is_rolling_back(service));
    // A node that lost its link during the switch has completed it alone.
    let has_given_way = |task: &Task| {
        matches!(task.status.state, TaskState::Running | TaskState::Shutdown)
            && view.newest_in(service.id, slot).is_some_and(|it| !differs(view, it, planned))
    };
    let can_return = |task: &&Task| {
        differs(view, task, planned)
            && !has_given_way(task)
            && view.spec_of(task).is_some_and(|spec| rollout::is_whole(view, spec))
    };
    running.or_else(|| ended().filter(can_return))
}

fn differs(view: &View, task: &Task, version: SpecVersion) -> bool {
    let specs = || view.spec_of(task).zip(view.spec(task.service, version));
    task.spec_version != version && specs().is_some_and(|(own, other)| replaces_tasks(own, other))
}

fn overridden<'a>(
    view: &'a View,
    service: &Service,
    node: Id<Node>,
) -> Option<&'a BTreeSet<Id<Task>>> {
    let (version, stopped) =
        view.get::<UpdateOverride>(&node.to_string())?.services.get(&service.id)?;
    (*version == service.spec_version.0).then_some(stopped)
}
