//! Standing tasks, and the runs that their nodes have reported.

use std::collections::BTreeSet;

use skep_api::{
    Availability, Id, Mode, Node, NodeRuns, OrderBy, Origin, RunState, RunTotals, ScheduleGrant,
    ScheduleStatus, Service, Slot, Task, TaskCause,
};

use super::nodes::has_target;
use crate::state::View;

/// Whether `service` gets standing tasks.
pub(crate) fn applies(view: &View, service: &Service) -> bool {
    service.spec.mode == Mode::GlobalJob && view.service_settings(service).is_scheduled
}

/// Whether the current run in a slot is its node's to start.
pub(crate) fn owns(view: &View, service: &Service, slot: Slot) -> bool {
    slot.node().is_some_and(|node| view.node(node).is_some())
        && applies(view, service)
        && service.job.is_some()
        && view.tasks_in(service.id, slot).any(Task::is_standing)
}

/// Whether `service` has standing tasks, and no node that is up depends on the managers' runs.
pub(crate) fn covers_all_nodes(view: &View, service: &Service) -> bool {
    let depends = |node: &Node| {
        !view.is_lost(node.id)
            && takes_runs(view, service, node)
            && !owns(view, service, Slot::Node(node.id))
    };
    tasks(view, service).any(Task::is_wanted) && !view.nodes().any(depends)
}

/// Whether new runs may start on `node`, with or without a link.
pub(crate) fn takes_runs(view: &View, service: &Service, node: &Node) -> bool {
    node.spec.availability == Availability::Active && has_target(view, service, node)
}

/// The standing tasks of `service`, including those that have ended.
pub(crate) fn tasks<'a>(view: &'a View, service: &Service) -> impl Iterator<Item = &'a Task> {
    let all = applies(view, service).then(|| view.tasks_of(service.id));
    all.into_iter().flatten().filter(|task| task.is_standing())
}

/// The schedule of `task`, if it is a standing task.
pub(crate) fn grant(view: &View, task: &Task) -> Option<ScheduleGrant> {
    let since = task.start_after.filter(|_| task.is_standing())?;
    let mut grant = ScheduleGrant::new(view.task_settings(task)?.options.schedule.clone()?, since);
    let place = view.service(task.service).zip(view.node(task.node?));
    grant.is_forced = task.origin == Origin::Update;
    grant.is_ending = !place.is_some_and(|(service, node)| takes_runs(view, service, node))
        || view.tasks_in(task.service, task.slot).any(|other| needs_room(view, other));
    Some(grant)
}

/// Whether `task` has no node because of what the older tasks of its slot may hold.
fn needs_room(view: &View, task: &Task) -> bool {
    let fits_alone = |node: &Node| {
        let others =
            view.tasks_on(node.id).filter(|it| it.is_active() && it.service != task.service);
        let specs = others.chain([task]).filter_map(|it| view.spec_of(it));
        let capacity = &node.description;
        let mut all = specs.map(|spec| &spec.task.reservations);
        let left = all.try_fold((capacity.cpus.0, capacity.memory.0), |(cpus, memory), taken| {
            cpus.checked_sub(taken.cpus.0).zip(memory.checked_sub(taken.memory.0))
        });
        left.is_some()
    };
    task.is_wanted()
        && task.node.is_none()
        && matches!(task.status.cause, Some(TaskCause::Occupied | TaskCause::Quota))
        && task.home().and_then(|node| view.node(node)).is_some_and(fits_alone)
}

/// The key of a [`NodeRuns`].
pub(crate) fn key(service: Id<Service>, node: Id<Node>) -> String {
    format!("{service}/{node}")
}

/// The job and the node of such a key, if both exist.
pub(crate) fn of_key<'a>(view: &'a View, key: &str) -> Option<(&'a Service, &'a Node)> {
    let (service, node) = key.split_once('/')?;
    view.service(service.parse().ok()?).zip(view.node(node.parse().ok()?))
}

/// The latest report of each node.
pub(crate) fn reports<'a>(view: &'a View, service: &Service) -> Vec<(Id<Node>, &'a NodeRuns)> {
    let nodes = BTreeSet::from_iter(tasks(view, service).filter_map(|task| task.node));
    let report = |node| Some((node, view.get::<NodeRuns>(&key(service.id, node))?));
    nodes.into_iter().filter_map(report).collect()
}

/// The number of nodes that are up and have an active run.
pub(crate) fn running(view: &View, service: &Service) -> u64 {
    let all = reports(view, service).into_iter();
    all.filter(|(node, runs)| !view.is_lost(*node) && runs.status.is_running()).count() as u64
}

/// Whether a node has completed a run, and no node's last run has failed.
pub(crate) fn has_completed(view: &View, service: &Service) -> bool {
    let all = reports(view, service);
    all.iter().any(|(_, runs)| runs.totals.get(RunState::Complete) > 0)
        && all.iter().all(|(node, runs)| runs.failure.is_empty() || !view.is_sound(*node))
}

/// The sum of the runs that nodes have reported, if there are any.
pub fn run_totals(view: &View, service: &Service) -> Option<RunTotals> {
    let mut totals = RunTotals::default();
    for (_, runs) in reports(view, service) {
        RunTotals::STATES.into_iter().for_each(|state| totals.add(state, runs.totals.get(state)));
    }
    (totals != RunTotals::default()).then_some(totals)
}

/// Adds the nodes' runs to the managers'. Of those with one due time, the worst is shown.
pub(crate) fn merge_runs(view: &View, service: &Service, status: &mut ScheduleStatus) {
    let all = reports(view, service);
    if all.is_empty() {
        return;
    }
    // Such a run had no task, because the nodes took it over.
    status.runs.retain(|run| run.state != RunState::Skipped || run.started.is_none());
    for (_, runs) in all {
        status.runs.extend(&runs.status.runs);
        status.queued = status.queued.max(runs.status.queued);
    }
    let rank = |state| match state {
        RunState::Failed => 0,
        RunState::Running => 1,
        RunState::Complete => 3,
        _ => 2,
    };
    status.runs.order_by_key(|run| (run.due, rank(run.state)));
    status.runs.dedup_by_key(|run| run.due);
    status.runs.drain(..status.runs.len().saturating_sub(ScheduleStatus::RUNS_MAX));
}
