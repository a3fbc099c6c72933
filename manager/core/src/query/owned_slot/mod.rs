//! Owned slots: those that a node keeps running while it reaches no manager.
//!
//! | a slot of a service with `stay_on_disconnect` | its node may |
//! |---|---|
//! | belongs to a job, or is on a drained node | only restart a failed run, like any node |
//! | is a replica that another node could take | also restart the task that it was told to run, however that ends |
//! | is global, or a replica that suits no other node | also start a held task, and return to the fallback |
//!
//! The *fallback* is the slot's last [established](skep_api::TaskStatus::is_established) task, from
//! when it is told to stop until a later one is established. Its version stays live, and its node
//! keeps all that it needs to run. Everything follows from the stored tasks.
//!
//! A node that has rolled a version back keeps its fallback for as long as the service has that
//! finished release: see [`release`].

pub(crate) mod release;

use skep_api::{
    Availability, Compat, Id, Node, Service, Slot, SlotGrant, Task, TaskState, UpdateFailureAction,
    UpdateState, Verdict,
};

use crate::query::depends_on::Gates;
use crate::query::nodes::is_meant_for;
use crate::query::rollout;
use crate::query::secrets::kept_secrets::revives;
use crate::query::targets::{self, HoldReason};
use crate::query::tasks::is_restarted;
use crate::query::tenancy::allowed::is_barred;
use crate::query::updates::{predecessor, replaces_tasks};
use crate::state::{Pin, View, held_until};

/// The part of `task` in its slot, if its node owns that.
pub(crate) fn grant(view: &View, task: &Task) -> Option<SlotGrant> {
    let (service, node) = owner(view, task)?;
    let mut grant = SlotGrant::default();
    (grant.number, grant.version) = (task.slot.number(), task.spec_version.0);
    let last = last_established(view, task.service, task.slot);
    let is_last = last.is_some_and(|last| last.id == task.id);
    if !is_last && !task.is_wanted() && task.status.state.is_terminal() {
        return None;
    }
    if !is_bound(view, service, task.slot, node) {
        let mut wanted = view.tasks_in(task.service, task.slot).filter(|it| it.is_wanted());
        return (task.desired == TaskState::Running && wanted.all(|it| it.id == task.id))
            .then_some(grant);
    }
    if !task.is_wanted() {
        grant.is_fallback = is_last;
        if !continues(view, service, task.slot, node) || !could_run(view, task) {
            return None;
        }
    }
    let Some(last) = last.filter(|last| !is_last && last.node == task.node) else {
        return Some(grant);
    };
    // READY also means that a task waits for a migration, or fetches its image beside the old one.
    grant.start_delay = held_until(task)
        .filter(|_| predecessor(view, task).is_none() && !Gates::default().hold(view, task))
        .map(|at| at.since(task.meta.created_at));
    let spec = view.spec_of(task)?;
    let is_new = replaces_tasks(view.spec_of(last)?, spec)
        && Pin::of_task(view, task).is_none_or(|pin| pin.spec.is_none())
        && could_run(view, last)
        && !revives(view, service, view.spec_of(last)?);
    let update =
        spec.update.as_ref().filter(|it| it.failure_action == UpdateFailureAction::Rollback);
    grant.monitor = update.filter(|_| is_new).map(|update| update.monitor);
    Some(grant)
}

/// Whether the node of `task` may run its version, even if the task has ended or was told to stop.
pub(crate) fn has_grant(view: &View, task: &Task) -> bool {
    grant(view, task).is_some()
}

impl View {
    /// Whether the node of `task` may need its image and code: to run it, or to fall back to it.
    pub fn needs_image_of(&self, task: &Task) -> bool {
        task.is_active() || has_grant(self, task)
    }
}

/// Whether the node of `task` has rolled it back, and its successor has the version before.
pub(crate) fn is_undone(view: &View, task: &Task) -> bool {
    task.status.verdict == Some(Verdict::RolledBack)
        && view
            .service(task.service)
            .and_then(|it| targets::own(view, it, task.slot, task.spec_version)?.hold)
            .is_some_and(|hold| matches!(hold, HoldReason::RolledBack | HoldReason::Pinned))
}

/// The slot's last established task, unless it is being removed. One that has ended without replacing a
/// running task does not count.
pub(crate) fn last_established(view: &View, service: Id<Service>, slot: Slot) -> Option<&Task> {
    let established = view.tasks_in(service, slot).filter(|task| task.status.is_established());
    let runs =
        established.clone().any(|it| it.is_wanted() && it.status.state == TaskState::Running);
    let has_ended = |it: &Task| {
        matches!(it.status.state, TaskState::Failed | TaskState::Shutdown)
            && (it.status.started_at.is_none() || !it.is_wanted())
    };
    established
        .filter(|it| !(runs && has_ended(it)))
        .max_by_key(|task| (task.meta.created_at, task.id))
        .filter(|task| task.desired < TaskState::Remove)
}

/// The slot's last task that was rolled back, unless its version or a later one has run since.
pub(crate) fn last_rolled_back(view: &View, service: Id<Service>, slot: Slot) -> Option<&Task> {
    let failed = view.tasks_in(service, slot);
    let failed = failed.filter(|task| task.status.verdict == Some(Verdict::RolledBack));
    let failed = failed.max_by_key(|task| (task.meta.created_at, task.id))?;
    (failed.spec_version > last_established(view, service, slot)?.spec_version).then_some(failed)
}

/// Whether an update of `service` must wait for a node's verdict. A global service leaves nodes
/// that are down behind.
pub(crate) fn awaits_verdict(view: &View, service: &Service) -> bool {
    stays(view, service)
        && view.tasks_of(service.id).any(|task| {
            task.is_wanted()
                && task.status.state == TaskState::Running
                && task.status.verdict == Some(Verdict::Unconfirmed)
                && !task.slot.node().is_some_and(|node| view.is_lost(node))
        })
}

/// Whether nodes may own the slots of `service`.
pub(crate) fn stays(view: &View, service: &Service) -> bool {
    view.service_settings(service).options.stays_on_disconnect
        && service.job.is_none()
        && view.compat() == Compat::Skep
}

fn owner<'a>(view: &'a View, task: &Task) -> Option<(&'a Service, &'a Node)> {
    let service = view.service(task.service).filter(|service| stays(view, service))?;
    let node = view.node(task.node?)?;
    let owns = task.desired < TaskState::Remove && node.spec.availability != Availability::Drain;
    owns.then_some((service, node))
}

/// Whether the slot's next task can only be on `node`.
fn is_bound(view: &View, service: &Service, slot: Slot, node: &Node) -> bool {
    let suits = |node: &Node| is_meant_for(view, service, node);
    match slot {
        Slot::Node(_) => suits(node) || targets::keeps_node(view, service, node),
        Slot::Number(_) => suits(node) && view.nodes().all(|it| it.id == node.id || !suits(it)),
    }
}

/// Whether the slot has a task for `node`, or is going to get one.
fn continues(view: &View, service: &Service, slot: Slot, node: &Node) -> bool {
    let mut wanted = view.tasks_in(service.id, slot).filter(|task| task.is_wanted()).peekable();
    if wanted.peek().is_some() {
        return wanted.all(|task| task.node.is_none_or(|other| other == node.id));
    }
    let state = service.update_state();
    node.spec.availability == Availability::Active
        && view.newest_in(service.id, slot).is_some_and(|newest| {
            newest.desired < TaskState::Remove
                && (state == Some(UpdateState::RollbackStarted)
                    || is_restarted(view, newest, view.time()))
        })
}

/// Whether a task like this one would have its files and networks, and its tenant's permission.
fn could_run(view: &View, task: &Task) -> bool {
    let mut running = task.clone();
    (running.desired, running.status.state) = (TaskState::Running, TaskState::Running);
    view.spec_of(task).is_some_and(|spec| rollout::is_whole(view, spec))
        && !is_barred(view, &running)
}

#[cfg(test)]
pub(crate) mod tests;
