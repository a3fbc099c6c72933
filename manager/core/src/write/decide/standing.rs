//! The standing tasks of scheduled global jobs, which their nodes start for each run.
//!
//! | situation | change |
//! |---|---|
//! | a ready node can start runs itself, and has no part left in a run of the managers | a standing task, for the runs after now |
//! | ... or its part in a due run has not begun | the same, from that run on |
//! | the spec has changed, or a node label that the task reads | a second one; the node ends the first between two runs |
//! | ... and the job waits for a dependency or a migration | none until then |
//! | the calendar was set back far behind the task's first run | a second one, for the runs after now |
//! | the node is down | none: the task stays |
//! | the node is paused or excluded | none: its grant tells the node to end the task |
//! | the node is drained or downgraded, or the task has ended | it is told to stop |
//!
//! Managers start no run in a slot that [its node owns](owns), and the node none from before it did.
//! So the hand-over repeats no run, whatever the node's clock shows.

use std::collections::BTreeSet;

use skep_api::{
    Availability, Id, IdGen, Node, NodeRuns, NodeState, Origin, RunState, ScheduleStatus, Service,
    Slot, Task, Time,
};

use super::followed::WAIT_MAX;
use super::{Pass, job, restart, schedule};
use crate::query::depends_on;
use crate::query::node_labels::have_changed;
use crate::query::standing::{applies, of_key, owns, takes_runs};
use crate::query::tasks::may_run;
use crate::state::{Change, Object, View};

impl Pass<'_> {
    /// Reconciles jobs, and then ends the runs whose last slots have gone to their nodes. That may
    /// start a queued run.
    pub(super) fn jobs_with_hand_overs(
        &mut self,
        services: &BTreeSet<Id<Service>>,
        nodes: &BTreeSet<Id<Node>>,
    ) {
        self.jobs(services, nodes);
        let mut standing = BTreeSet::from_iter(jobs(&self.draft.view()).map(|job| job.id));
        if !standing.is_empty() {
            self.step(|view, now, _| schedule::reconcile(view, now));
        }
        standing.retain(|id| self.dirty.services.contains(id));
        if !standing.is_empty() {
            self.jobs(&standing, &BTreeSet::new());
        }
    }
}

/// The jobs that have standing tasks.
pub(super) fn jobs(view: &View) -> impl Iterator<Item = &Service> {
    view.scheduled().filter(|service| applies(view, service))
}

/// Reconciles one slot of such a job.
pub(super) fn reconcile(
    view: &View,
    service: &Service,
    node: &Node,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let slot = Slot::Node(node.id);
    let node = Some(node).filter(|node| node.spec.availability != Availability::Drain);
    let open = node.filter(|node| takes_runs(view, service, node));
    let horizon = view.date(now).after(WAIT_MAX);
    let is_current = |task: &Task| {
        task.spec_version == service.spec_version
            && task.start_after <= Some(horizon)
            && !have_changed(view, task)
    };
    let wanted = view.tasks_in(service.id, slot).filter(|it| it.is_standing() && it.is_wanted());
    let (live, over): (Vec<_>, Vec<_>) = wanted.partition(|task| match task.node {
        _ if task.status.state.is_terminal() => false,
        Some(_) => node.is_some(),
        None => open.is_some() && is_current(task),
    });
    let mut changes = Vec::from_iter(over.into_iter().map(restart::shut));
    let newest = live.into_iter().max_by_key(|task| (task.meta.created_at, task.spec_version));
    if let Some(status) = view.get::<ScheduleStatus>(&service.id.to_string())
        && open.is_some_and(|node| node.status.state == NodeState::Ready)
        && !newest.is_some_and(is_current)
        && let Some(since) = hand_over(view, service, slot, status, now)
        && !depends_on::is_closed_for(view, service, slot)
    {
        let inherited = newest.and_then(|task| task.start_after).filter(|at| *at <= horizon);
        let is_forced = newest.is_some_and(|it| Some(it.spec_version.0) < status.forced_version);
        changes.push(Change::Create(Object::Task(Task {
            job_iteration: Task::STANDING,
            start_after: inherited.or(Some(since)),
            origin: if is_forced { Origin::Update } else { Origin::Fill },
            ..Task::new(ids.next(), service, slot)
        })));
    }
    changes
}

/// Whether the hand-over to `node` waits for a replaced run to stop. The next run must then get no
/// task there, or a job whose runs are all replaced would never be handed over.
pub(super) fn awaits_stop(view: &View, service: &Service, node: &Node) -> bool {
    let is_replaced = |task: &Task| {
        service.job.is_some_and(|job| task.job_iteration < job.iteration) && may_run(view, task)
    };
    view.tasks_in(service.id, Slot::Node(node.id)).any(is_replaced)
}

/// The date after which the runs in a slot can be its node's, unless managers have work left there.
fn hand_over(
    view: &View,
    service: &Service,
    slot: Slot,
    status: &ScheduleStatus,
    now: Time,
) -> Option<Time> {
    let mut tasks = view.tasks_in(service.id, slot).filter(|task| !task.is_standing());
    if tasks.clone().any(|task| task.is_wanted() || may_run(view, task)) {
        return None;
    }
    let active = status.runs.iter().find(|run| run.state == RunState::Running);
    let owed = active.filter(|_| job::needs_task(view, service, slot, now));
    let since = match owed {
        // A forced run has no time in the schedule.
        Some(run) if run.started == Some(run.due) => return None,
        Some(_) if tasks.any(|task| task.job_iteration == status.iteration) => return None,
        Some(run) => Time::from_nanos(run.due.as_nanos().saturating_sub(1)),
        None if status.queued.is_some() && !owns(view, service, slot) => return None,
        None => view.date(now),
    };
    // After a step back, the managers' last runs lie ahead.
    let started = status.runs.iter().filter(|run| run.started.is_some() && Some(*run) != owed);
    started.map(|run| run.due).filter(|due| due.since(since) <= WAIT_MAX).chain([since]).max()
}

/// Removes the reports whose node, job or schedule is gone.
pub(super) fn clean_up(view: &View) -> Vec<Change> {
    let is_used = |key: &str| of_key(view, key).is_some_and(|(job, _)| applies(view, job));
    view.remove_records::<NodeRuns>(|key, _| !is_used(key))
}
