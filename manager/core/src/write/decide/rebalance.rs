//! Moves the tasks of services with `skep.rebalance` to nodes that joined or came back.
//!
//! | situation | change |
//! |---|---|
//! | a service with `skep.rebalance` is settled, and a node that would be chosen for one of its tasks has two fewer of them than the most crowded one | one task of that node, or as many as an update takes at once, is replaced, in the order of the service's updates |
//! | ... but a task moved less than the update's delay ago, or one failed in the last five minutes | nothing until then |
//! | an update is under way or paused, a task does not run, one is held or still stops | nothing |
//! | any other service, one with named volumes, `strategy: binpack`, `--compat=swarm` | nothing: Swarm never moves a task |
//!
//! The scheduler chooses where the new task goes, so a move is only made if it would choose a node
//! that is better. Every move makes the sum of the squares of the nodes' counts smaller, so it
//! terminates. Where placement preferences and nodes disagree, preferences win: they rank first,
//! and nothing moves against them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use skep_api::{
    Compat, Id, IdGen, Origin, PlacementStrategy, Service, Slot, Task, TaskState, Time,
    UpdateOrder, UpdateState,
};

use super::candidate::Candidates;
use super::filter::Want;
use super::rank::{FAILURES_WINDOW, Ranking, field};
use super::restart;
use crate::query::held;
use crate::query::mounts::has_volumes;
use crate::query::outdated::Outdated;
use crate::query::tasks::may_run;
use crate::state::{Change, Making, View, new_task};

/// The most tasks that move at once, whatever the update config says. Each move is compared against
/// all nodes.
const MOVES_MAX: usize = 10;
/// The most nodes that are considered as the source of a move. Each costs a scan of all others.
const TRIES_MAX: usize = 20;

/// Moves tasks of one service.
pub(crate) fn reconcile(
    view: &View,
    service: Id<Service>,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let Some(service) = view.service(service).filter(|service| may_move(view, service)) else {
        return Vec::new();
    };
    if ready_at(view, service) > now {
        return Vec::new();
    }
    let order = service.update_order(service.spec.update.as_ref(), view.compat());
    let moves = moves(view, service, order, now).into_iter();
    moves.flat_map(|task| replace(service, task, order, now, ids)).collect()
}

/// When the next delayed move may happen.
pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let waiting = view.rebalanced().filter(|service| may_move(view, service));
    let moments = waiting.filter_map(|service| {
        let at = ready_at(view, service);
        let order = service.update_order(service.spec.update.as_ref(), view.compat());
        let waits = at > view.time() && !moves(view, service, order, at).is_empty();
        waits.then_some(at)
    });
    moments.min().map(|at| (at, "tasks may move"))
}

/// Whether the service enables rebalancing and has no other work pending.
fn may_move(view: &View, service: &Service) -> bool {
    let options = service.spec.options();
    let is_done = service.update_state().is_none_or(UpdateState::is_over);
    view.compat() == Compat::Skep
        && options.rebalance
        && options.strategy == PlacementStrategy::Spread
        && is_done
        && !has_volumes(&service.spec)
        // A cheap test for an even spread, before the tasks are scanned.
        && view.spread_of(service.id).any(|(_, count)| count > 1)
        && !held::has_task_of(view, service) && is_settled(view, service)
        && super::disconnect::staying(view, service).next().is_none()
}

/// Whether each slot has one running task of the current spec, and no other task is left on a node.
fn is_settled(view: &View, service: &Service) -> bool {
    let Some(replicas) = service.replicas() else { return false };
    let outdated = Outdated::new(view, service);
    let mut slots = 0;
    let mut before: Option<Slot> = None;
    for task in view.tasks_of(service.id) {
        if !task.is_wanted() {
            if may_run(view, task) {
                return false;
            }
            continue;
        }
        let runs = task.status.state == TaskState::Running && task.desired == TaskState::Running;
        if !runs || outdated.is_outdated(task) || before.replace(task.slot) == Some(task.slot) {
            return false;
        }
        slots += 1;
    }
    slots == replicas
}

/// The earliest time for a move: the update delay after the last one, and not while the service is
/// failing, which a move would not fix.
fn ready_at(view: &View, service: &Service) -> Time {
    let delay = service.spec.update.as_ref().map(|update| update.delay).unwrap_or_default();
    let moved = view.last_move(service.id).map(|at| at.after(delay));
    let failed = view.last_failure(service.id, service.spec_version);
    let failed = failed.map(|at| at.after(FAILURES_WINDOW));
    moved.into_iter().chain(failed).max().unwrap_or_default()
}

/// The tasks to be moved, those in the highest slots of the most crowded nodes first.
fn moves<'a>(view: &'a View, service: &Service, order: UpdateOrder, now: Time) -> Vec<&'a Task> {
    let wanted: Vec<_> = view.tasks_of(service.id).filter(|task| task.is_wanted()).collect();
    let Some(first) = wanted.first() else { return Vec::new() };
    let Some(spec) = view.spec_of(first) else { return Vec::new() };
    let want = Want::new(view, spec, first, &first.ports);
    let mut candidates = Candidates::new(view);
    candidates.begin(service.id, &want);
    let limit = match service.spec.update.as_ref().map_or(1, |update| update.parallelism) {
        0 => MOVES_MAX,
        some => usize::try_from(some).unwrap_or(MOVES_MAX).min(MOVES_MAX),
    };
    let mut mover = Mover { view, want, candidates, order, now, wanted, tries: 0 };
    std::iter::from_fn(|| mover.next()).take(limit).collect()
}

/// Evaluates moves in order, each after the effects of the earlier ones.
struct Mover<'a> {
    view: &'a View,
    want: Want<'a>,
    candidates: Candidates<'a>,
    order: UpdateOrder,
    now: Time,
    /// Tasks that may move, by slot.
    wanted: Vec<&'a Task>,
    tries: usize,
}

impl<'a> Mover<'a> {
    /// The next task to move. Only the most crowded node of each preference branch is tried: if no
    /// move improves it, none improves the others.
    fn next(&mut self) -> Option<&'a Task> {
        let field = field(&self.candidates, self.view, &self.want);
        let suits = (0..field.homes.len()).filter(|at| field.homes[*at].is_some());
        let open = suits.filter(|at| self.want.next_failure(&mut self.candidates, *at).is_none());
        let open: Vec<_> = open.collect();
        let least = open.into_iter().map(|at| self.candidates.get(at).of_service).min()?;
        let occupied = self.candidates.occupied().iter().map(|at| *at as usize);
        let mut nodes: Vec<_> =
            occupied.map(|at| (Reverse(self.candidates.get(at).of_service), at)).collect();
        nodes.sort_unstable();
        let mut tried = BTreeSet::new();
        for (Reverse(count), at) in nodes {
            if count < least + 2 || self.tries >= TRIES_MAX {
                return None;
            }
            if tried.insert(field.homes[at]) {
                self.tries += 1;
                if let Some(task) = self.from(at) {
                    return Some(task);
                }
            }
        }
        None
    }

    /// A task of this node for which the scheduler would choose a better node.
    fn from(&mut self, at: usize) -> Option<&'a Task> {
        let (node, count) = (self.candidates.summary(at).id, self.candidates.get(at).of_service);
        let nth = self.wanted.iter().rposition(|task| task.node == Some(node))?;
        let task = self.wanted[nth];
        // With start-first, the scheduler still counts the old task, so the move must be better
        // both with and without it.
        if self.order == UpdateOrder::StartFirst {
            self.better(task, count)?;
        }
        self.candidates.free(at, &self.want);
        let best = self.better(task, count);
        self.candidates.take(best.unwrap_or(at), &self.want);
        best.map(|_| self.wanted.remove(nth))
    }

    /// The node that the scheduler would choose, if it has two tasks less than `count`.
    fn better(&mut self, task: &Task, count: u64) -> Option<usize> {
        let mut ranking = Ranking::new(&mut self.candidates, self.view, &self.want, task, self.now);
        let best = ranking.next(&mut self.candidates, &self.want);
        best.filter(|best| self.candidates.get(*best).of_service + 2 <= count)
    }
}

fn replace(
    service: &Service,
    task: &Task,
    order: UpdateOrder,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let (desired, start_after) = match order {
        UpdateOrder::StopFirst => (TaskState::Ready, Some(now)),
        UpdateOrder::StartFirst => (TaskState::Running, None),
    };
    let making = Making { slot: task.slot, origin: Origin::Move, desired, start_after };
    let stop = (order == UpdateOrder::StopFirst).then(|| restart::shut(task));
    stop.into_iter().chain([new_task(ids.next(), service, making)]).collect()
}
