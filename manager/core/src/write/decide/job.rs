//! Jobs: tasks that run to completion.
//!
//! Each change of a job's spec starts a new *iteration*. A slot of the current iteration is *done*
//! once one of its tasks is COMPLETE, *active* while one of them is wanted, and *given up* if its
//! newest task failed and the restart policy does not replace it.
//!
//! | situation | change |
//! |---|---|
//! | a task of an older iteration | desired REMOVE, whether it runs or is done |
//! | ... of a recent run of a scheduled job | told to stop, and kept as history |
//! | a scheduled job is between two runs ([`super::schedule`]) | no new tasks |
//! | a node starts the runs of a global job itself | see [`super::standing`] |
//! | a replicated job has fewer active slots than it may have at once, and slots left | tasks in the lowest of these, desired COMPLETE |
//! | ... and many of its tasks wait for a node | only as those are placed: see [`super::backlog`] |
//! | a global job, an open and READY node whose slot is neither done, active nor given up | a task there, desired COMPLETE |
//! | a task of an older iteration still runs in such a slot | the new one is held until that ended |
//! | a slot is done, and another task of it is wanted | that one is told to stop |
//! | a slot is given up | none: it stays taken, and its job never completes |
//! | a task failed, or lost its node | none here: [`super::restart`] replaces it, or gives its slot up |
//!
//! A slot whose task was stopped by a drain is filled again. Slots that were given up do not count
//! towards the concurrency limit, so the others still run. Nodes that join later also run the
//! swarm's global jobs.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    CollectMap, Id, IdGen, Mode, Node, NodeState, RunState, ScheduleStatus, Service, Slot, Task,
    TaskState, Time,
};

use super::global::{Eligibility, eligibility, fill};
use super::replicated::removed;
use super::{PASS_CHANGES_MAX, SlotKey, backlog, restart, schedule, standing};
use crate::query::standing::{applies, owns};
use crate::query::tasks::{is_current, is_restarted};
use crate::state::{Change, View};

/// The part of a job to reconcile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    /// All of it.
    All,
    /// The slots that changed. The slots that can start as a result are found without a scan, so a
    /// pass costs the same throughout a job.
    Slots(BTreeSet<Slot>),
}

/// The parts of jobs among these services, slots and nodes.
pub(crate) fn parts(
    view: &View,
    services: &BTreeSet<Id<Service>>,
    slots: &BTreeSet<SlotKey>,
    nodes: &BTreeSet<Id<Node>>,
) -> BTreeMap<Id<Service>, Part> {
    let is_job = |id: Id<Service>| view.service(id).is_some_and(|service| service.job.is_some());
    let global = view.global_services().filter(|service| service.job.is_some());
    let on_nodes = global.flat_map(|job| nodes.iter().map(|node| (job.id, Slot::Node(*node))));
    let slots = slots.iter().copied().filter(|(service, _)| is_job(*service));
    let mut some: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (service, slot) in slots.chain(on_nodes) {
        some.entry(service).or_default().insert(slot);
    }
    let some = some.into_iter().map(|(service, slots)| (service, Part::Slots(slots)));
    let all = services.iter().filter(|id| is_job(**id)).map(|id| (*id, Part::All));
    // No event of their own tells that a dependency is met.
    let gated =
        standing::jobs(view).filter(|it| !view.service_settings(it).options.depends_on.is_empty());
    some.chain(all).chain(gated.map(|job| (job.id, Part::All))).collect_map()
}

/// Reconciles a part of a job, up to the limit of changes in a pass.
pub(crate) fn reconcile(
    view: &View,
    (id, part): (Id<Service>, &Part),
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let Some(service) = view.service(id).filter(|service| service.job.is_some()) else {
        return Vec::new();
    };
    let tasks: Vec<_> = match part {
        Part::All => view.tasks_of(id).collect(),
        Part::Slots(slots) => slots.iter().flat_map(|slot| view.tasks_in(id, *slot)).collect(),
    };
    let (current, old): (Vec<_>, Vec<_>) =
        tasks.into_iter().partition(|task| is_current(service, task));
    let superfluous = superfluous(view, service, &current);
    let stopped = old.iter().filter(|task| task.is_wanted()).count() + superfluous.len();
    let mut changes: Vec<_> =
        old.into_iter().filter_map(|task| retire(view, service, task)).collect();
    changes.extend(superfluous.into_iter().map(restart::shut));
    let mut handed_over = BTreeSet::new();
    if applies(view, service) {
        let slots = open_slots(view, service, part);
        for node in slots.filter_map(|slot| view.node(slot.node()?)) {
            let made = standing::reconcile(view, service, node, now, ids);
            let is_taken = !made.is_empty() || standing::awaits_stop(view, service, node);
            handed_over.extend(is_taken.then_some(Slot::Node(node.id)));
            changes.extend(made);
        }
    }
    changes.truncate(PASS_CHANGES_MAX);
    if schedule::is_idle(view, service) {
        return changes;
    }
    // A slot gets a new task only after its old ones were told to stop.
    let left = PASS_CHANGES_MAX - changes.len();
    let more = match service.spec.mode {
        Mode::ReplicatedJob { max_concurrent, .. } => {
            let at_work = view.at_work(id).saturating_sub(stopped as u64);
            usize::try_from(max_concurrent.saturating_sub(at_work)).unwrap_or(left)
        }
        _ => left,
    };
    let free = open_slots(view, service, part).filter(|slot| is_free(view, service, *slot, now));
    let free = free.filter(|slot| !handed_over.contains(slot));
    let room = backlog::room(view, service);
    // A later pass would not return to a gap, unless the job has a schedule: see `open_slots`.
    let last = view
        .last_head(id, service.spec_version)
        .filter(|_| !view.service_settings(service).is_scheduled);
    let free = free.take(more.min(left)).enumerate();
    let free = free.take_while(|(nth, slot)| *nth < room || Some(*slot) <= last);
    changes.extend(free.map(|(_, slot)| fill(view, service, slot, now, ids)));
    changes
}

/// How the current iteration ended, or `None` if it has work left.
pub(super) fn outcome(view: &View, service: &Service, now: Time) -> Option<RunState> {
    let may_fill = |slot: Slot| {
        let node = slot.node().and_then(|node| view.node(node));
        // A node that has yet to reconnect to a new leader still gets its turn.
        node.is_none_or(|node| eligibility(view, service, node) == Eligibility::Open)
            && needs_task(view, service, slot, now)
    };
    let is_suspended = matches!(
        service.spec.mode,
        Mode::ReplicatedJob { max_concurrent: 0, .. }
            | Mode::ReplicatedJob { total_completions: 0, .. }
    );
    if view.at_work(service.id) > 0
        || (!is_suspended && open_slots(view, service, &Part::All).any(may_fill))
    {
        return None;
    }
    let tasks: Vec<_> = view.tasks_of(service.id).filter(|t| is_current(service, t)).collect();
    let is_done = |tasks: &[&Task]| tasks.iter().any(|t| t.status.state == TaskState::Complete);
    Some(match tasks.chunk_by(|a, b| a.slot == b.slot).all(is_done) {
        true if tasks.is_empty() => RunState::Skipped,
        true => RunState::Complete,
        false => RunState::Failed,
    })
}

/// Ends a task of an older iteration.
fn retire(view: &View, service: &Service, task: &Task) -> Option<Change> {
    if task.is_standing() {
        let has_node = task.slot.node().is_some_and(|node| view.node(node).is_some());
        let is_kept = applies(view, service) && has_node;
        return removed(task).filter(|_| !is_kept);
    }
    let age = service.job?.iteration.saturating_sub(task.job_iteration);
    if view.service_settings(service).is_scheduled && age < ScheduleStatus::RUNS_MAX as u64 {
        return task.is_wanted().then(|| restart::shut(task));
    }
    removed(task)
}

/// The slots that may need a task, lowest first.
pub(super) fn open_slots(
    view: &View,
    service: &Service,
    part: &Part,
) -> impl Iterator<Item = Slot> {
    let (some, rest) = match (service.spec.mode, part) {
        (Mode::ReplicatedJob { total_completions, .. }, Part::All) => {
            (BTreeSet::new(), 0..total_completions)
        }
        // Its runs share a spec version, so the index below cannot tell them apart.
        (Mode::ReplicatedJob { total_completions, .. }, _)
            if view.service_settings(service).is_scheduled =>
        {
            (BTreeSet::new(), 0..total_completions)
        }
        (Mode::ReplicatedJob { total_completions, .. }, Part::Slots(slots)) => {
            // Slots are filled in ascending order. One below the last filled slot can be free only
            // if it just changed.
            let last = view.last_head(service.id, service.spec_version);
            let next = last.map_or(0, |last| last.number() + 1);
            (slots.range(..Slot::Number(next)).copied().collect(), next..total_completions)
        }
        (_, Part::All) => (view.nodes().map(|node| Slot::Node(node.id)).collect(), 0..0),
        (_, Part::Slots(slots)) => (slots.clone(), 0..0),
    };
    some.into_iter().chain(rest.map(Slot::Number))
}

/// The tasks of the current iteration that must stop: those whose slot another task completed, and
/// those that wait for a node that is no longer eligible.
fn superfluous<'a>(view: &View, service: &Service, tasks: &[&'a Task]) -> Vec<&'a Task> {
    let is_done = |tasks: &[&Task]| tasks.iter().any(|t| t.status.state == TaskState::Complete);
    let slots = tasks.chunk_by(|a, b| a.slot == b.slot);
    let wanted = slots.flat_map(|tasks| {
        let is_done = is_done(tasks);
        tasks.iter().filter(move |task| is_done || is_misplaced(view, service, task))
    });
    wanted.copied().filter(|task| task.is_wanted()).collect()
}

/// Whether a task waits for a node that is no longer eligible. [`super::nodes`] handles the tasks
/// that are already on their node.
fn is_misplaced(view: &View, service: &Service, task: &Task) -> bool {
    let closed = |node| {
        view.node(node).is_none_or(|node| eligibility(view, service, node) == Eligibility::Closed)
    };
    task.node.is_none() && task.slot.node().is_some_and(closed)
}

/// Whether a slot should get a task now.
fn is_free(view: &View, service: &Service, slot: Slot, now: Time) -> bool {
    let is_open = slot.node().is_none_or(|node| {
        view.node(node).is_some_and(|node| {
            node.status.state == NodeState::Ready
                && eligibility(view, service, node) == Eligibility::Open
        })
    });
    is_open && needs_task(view, service, slot, now)
}

/// Whether a slot is neither done, nor active, nor given up, nor its node's own.
pub(super) fn needs_task(view: &View, service: &Service, slot: Slot, now: Time) -> bool {
    let mut tasks = view.tasks_in(service.id, slot).filter(|task| is_current(service, task));
    let newest = tasks.clone().max_by_key(|task| (task.meta.created_at, task.id));
    let gave_up = |task: &Task| ended_by_itself(task) && !is_restarted(view, task, now);
    !tasks.any(|task| task.status.state == TaskState::Complete || task.is_wanted())
        && !newest.is_some_and(gave_up)
        && !owns(view, service, slot)
}

/// Whether a task ended by itself, rather than by a stop or the loss of its node.
pub(crate) fn ended_by_itself(task: &Task) -> bool {
    let state = task.status.state;
    matches!(state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
}
