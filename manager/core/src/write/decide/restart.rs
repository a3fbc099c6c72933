//! Slots whose task ended, or whose node is unavailable (semantics part 5).
//!
//! A task is never restarted: a replacement takes its slot. The new one is placed and prepared at
//! once and held in desired READY; only its start waits.
//!
//! | situation | change |
//! |---|---|
//! | a wanted task ended, or its node is gone, down or drained | it is told to stop, unless it stays ([`super::disconnect`]), hands over ([`super::drain`]) or its volumes cannot move yet |
//! | ... and the policy allows a replacement | a new task in the slot, to start after the delay ([`super::backoff`]) |
//! | ... and it ended while its own start was still held | nothing until its start time: no tight loop |
//! | ... and another wanted task of the slot is as new, or up to date | nothing more: the slot has its task |
//! | ... and the slot's node may get no new task | nothing more: a global service fills it again later |
//! | a held task is due, and the tasks told to stop ended, or are on lost nodes, or a minute passed | desired RUNNING, COMPLETE for a job |
//! | ... and it fetched its image beside the old task ([`super::prefetch`]) | the old task is told to stop first |
//! | ... and the service waits for others ([`crate::query::depends_on`]) | nothing until then |
//! | ... and a later deploy has overtaken its migration | it is replaced, and never starts |
//! | an up-to-date task runs, or finished as a one-shot, beside older or out-of-date wanted ones | these are told to stop: start-first |
//! | a task's node has rolled it back | a task of the version before, at once: see [`crate::query::owned_slot`] |
//! | a paused update has left a slot only a task without a node | a task of the version before: see [`unplaced`] |
//! | a job's task is COMPLETE | nothing |
//! | a task failed under a spec that its service is rolling back from | nothing: the rollback replaces it |
//!
//! A task's outcome determines whether and how it is replaced:
//!
//! | | condition | counts as an attempt | delay |
//! |---|---|---|---|
//! | COMPLETE or FAILED | checked | yes | yes |
//! | REJECTED: by its node, which could not run it, or since its node no longer met its constraints | checked | no | yes |
//! | told to stop, ORPHANED, or on a node that is gone, down or drained | not checked | no | only if the node is still available |
//!
//! With the condition `none`, such a node [fails](super::nodes::interrupted) the tasks that are not servers.
//!
//! With `--compat=swarm` it is as in Swarm: the condition is always checked (so that `none` shrinks
//! any service whose node is lost), everything counts, and only drained nodes skip the delay.
//!
//! Attempts are counted from the slot's stored tasks, which the reaper keeps for this, and from
//! local restarts, so every leader gets the same count. A new spec version counts from zero. An
//! older task that kept serving beside them is replaced by one of the new spec, and only if that
//! spec has attempts left.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{
    Availability, Compat, Id, IdGen, Node, Origin, Service, Slot, Task, TaskState, Time,
};

use super::{SlotKey, backoff, drain, global, prefetch};
use crate::query::depends_on::{self, Gates};
use crate::query::outdated::Outdated;
use crate::query::rollout::{self, unplaced};
use crate::query::tasks::{Fate, fate, is_finished, is_restarted, may_run};
use crate::query::updates::{predecessor, prepares_first, stops_first};
use crate::query::{held, owned_slot, targets};
use crate::state::{Change, Making, Rollout, View, held_until};

/// How long a new task waits for the one before it to stop, as in Swarm.
pub(crate) const STOP_WAIT_MAX: Duration = Duration::from_secs(60);

/// Reconciles one slot.
pub(crate) fn reconcile(
    view: &View,
    (service, slot): SlotKey,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    // Tasks of removed services and of a job's older iterations are stopped elsewhere.
    let Some(service) = view.service(service) else { return Vec::new() };
    let iteration = service.job.map_or(0, |job| job.iteration);
    let wanted = view
        .tasks_in(service.id, slot)
        .filter(|task| task.is_wanted() && task.job_iteration == iteration);
    let (mut lost, mut live): (Vec<_>, Vec<_>) = wanted.partition(|task| {
        let is_due = held_until(task).is_some_and(|time| time <= now);
        is_lost(view, task, now) || (is_due && depends_on::is_overtaken(view, task))
    });
    if live.iter().all(|task| unplaced::gives_way(view, service, task, now)) {
        lost.append(&mut live);
    }

    let mut changes: Vec<_> = lost.iter().map(|task| shut(task)).collect();
    // Before any other change to these tasks: it writes them whole.
    changes.extend(live.iter().filter_map(|task| backoff::cut_short(view, task, now)));
    changes.extend(succeeded(view, service, &live, &lost).map(shut));
    let last = lost.iter().max_by_key(|task| (task.meta.created_at, task.id));
    if let Some(last) = last.filter(|last| {
        is_restarted(view, last, now)
            && global::is_open(view, service, slot)
            && !has_successor(view, service, last, &live)
    }) {
        changes.push(follow(view, service, last, &lost, now, ids));
    }
    for task in live {
        changes.extend(drain::begin(view, service, task, now, ids));
        if start_at(view, task).is_some_and(|start| start <= now) {
            let start = Change::TaskDesired { task: task.id, desired: service.goal() };
            changes.push(predecessor(view, task).map_or(start, shut));
        }
    }
    changes
}

/// The slots whose held tasks may have waited long enough.
pub(crate) fn due(view: &View, now: Time) -> Vec<SlotKey> {
    let mut gates = Gates::default();
    let due = view.held().take_while(|(time, _)| *time <= now);
    due.filter(|(_, task)| task.status.state.is_terminal() || !gates.hold(view, task))
        .map(|(_, task)| (task.service, task.slot))
        .collect()
}

/// When the next held task may start.
pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let mut next: Option<Time> = None;
    let mut gates = Gates::default();
    for (time, task) in view.held() {
        // Held tasks are sorted by earliest start time.
        if next.is_some_and(|next| next <= time) {
            break;
        }
        let moment = match task.status.state.is_terminal() {
            true => Some(time),
            // Only an event opens a gate.
            false if gates.hold(view, task) => None,
            false => start_at(view, task),
        };
        next = moment.into_iter().chain(next).min();
    }
    next.map(|time| (time, "a held task may start"))
}

/// The latest time from which a held task may start: after its restart delay, and once its
/// predecessors have stopped or a minute has passed. `None` if it is not held, its service waits
/// for dependencies, or it is fetching its image beside the old task.
pub fn start_at(view: &View, task: &Task) -> Option<Time> {
    let earliest = held_until(task)?;
    if Gates::default().hold(view, task) {
        return None;
    }
    if let Some(old) = predecessor(view, task) {
        return prefetch::is_finished(view, task, old).then_some(earliest);
    }
    let stop_time = |old: &Task| match view.spec_of(task) {
        // It kept running during the fetch.
        Some(spec) if prepares_first(view, old, spec) => {
            old.meta.updated_at.max(task.meta.created_at)
        }
        _ => task.meta.created_at,
    };
    let stopping = view.tasks_in(task.service, task.slot).filter(|other| stops(view, other));
    Some(stopping.map(|old| stop_time(old).after(STOP_WAIT_MAX)).fold(earliest, Time::max))
}

/// The slots that have exactly one task, which is wanted, live and not held. No reconciler has work
/// for them. This holds for most slots, whatever was reported.
pub(crate) fn filled(view: &View, slots: &BTreeSet<SlotKey>, now: Time) -> BTreeSet<SlotKey> {
    let is_good = |task: &&Task| {
        task.is_wanted()
            && held_until(task).is_none()
            && !crate::query::node_labels::have_changed(view, task)
            && !is_lost(view, task, now)
            && !drain::hands_over(view, task, now)
            && view.service(task.service).is_some_and(|service| {
                service.job.is_none() && !unplaced::gives_way(view, service, task, now)
            })
    };
    let filled = view.lone_tasks(slots.iter().copied()).filter(is_good);
    filled.map(|task| (task.service, task.slot)).collect()
}

/// Whether a slot has no task that a successor must wait for.
pub(crate) fn is_clear(view: &View, service: Id<Service>, slot: Slot) -> bool {
    !view.tasks_in(service, slot).any(|task| is_awaited(view, task))
}

/// The slots of a service with several wanted tasks: which of them stays depends on its spec.
pub(crate) fn crowded(view: &View, service: Id<Service>) -> impl Iterator<Item = SlotKey> {
    let mut before = None;
    view.tasks_of(service)
        .filter(|task| task.is_wanted())
        .map(|task| task.slot)
        .filter(move |slot| before.replace(*slot) == Some(*slot))
        .map(move |slot| (service, slot))
}

/// Whether a slot has no wanted task and was not abandoned, so its service must fill or remove it.
pub(crate) fn is_bare(view: &View, (service, slot): SlotKey, now: Time) -> bool {
    let Some(service) = view.service(service).filter(|s| s.job.is_none()) else { return false };
    if view.tasks_in(service.id, slot).any(|task| task.is_wanted()) {
        return false;
    }
    let newest = view.newest_in(service.id, slot);
    let node = slot.node().and_then(|node| view.node(node));
    global::is_open(view, service, slot)
        && !node.is_some_and(|node| rollout::has_no_version(view, service, node))
        && newest.is_none_or(|newest| {
            newest.desired < TaskState::Remove && is_restarted(view, newest, now)
        })
}

fn stops(view: &View, task: &Task) -> bool {
    !task.is_wanted() && is_awaited(view, task)
}

/// Whether a successor waits for `task` to stop. A held node never confirms that, so only its tasks
/// with volumes count.
fn is_awaited(view: &View, task: &Task) -> bool {
    may_run(view, task) && (!held::has(view, task) || held::keeps(view, task))
}

/// Whether a wanted task ended or its node is unavailable. One that ended while held counts only
/// from its start time.
fn is_lost(view: &View, task: &Task, now: Time) -> bool {
    if task.status.state.is_terminal() {
        return held_until(task).is_none_or(|time| time <= now);
    }
    task.home().is_some_and(|node| !view.is_sound(node))
        && !crate::query::tasks::stays(view, task)
        && !drain::hands_over(view, task, now)
        && !crate::query::moves::keeps(view, task)
}

fn is_drained(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(|node| node.spec.availability == Availability::Drain)
}

/// Whether a wanted task of the slot replaces a lost one: it is as new, or older but up to date, as
/// after a rollback during a start-first update.
fn has_successor(view: &View, service: &Service, lost: &Task, live: &[&Task]) -> bool {
    let stays = |task: &&&Task| {
        !task.node.is_some_and(|node| is_drained(view, node))
            || crate::query::moves::keeps(view, task)
    };
    live.iter().filter(stays).any(|other| {
        other.spec_version >= lost.spec_version
            || !Outdated::new(view, service).is_outdated(other)
            || targets::after(view, service, lost.slot, Some(lost)).version != service.spec_version
    })
}

/// The wanted tasks of a slot that another one has taken over from: it is up to date, and runs or
/// finished before it was seen running.
fn succeeded<'a>(
    view: &View,
    service: &Service,
    live: &'a [&'a Task],
    lost: &'a [&'a Task],
) -> impl Iterator<Item = &'a Task> {
    let several = (live.len() + lost.len() > 1).then(|| Outdated::new(view, service));
    let is_old = |task: &Task| several.as_ref().is_some_and(|outdated| outdated.is_outdated(task));
    let age = |task: &Task| (task.meta.created_at, task.id);
    let runs = live.iter().filter(|task| task.status.state == TaskState::Running);
    let runs = runs.chain(lost.iter().filter(|task| is_finished(view, task)));
    let runs = runs.filter(|task| several.is_some() && !is_old(task));
    let heir = runs.max_by_key(|task| age(task)).map(|task| age(task));
    // A slot that an update holds back may never get a task that is up to date.
    let is_held_back = |task: &&Task| targets::hold(view, service, task.slot).is_some();
    let is_held = several.is_some()
        && heir.is_none()
        && (Rollout::holding(view, service).is_some() || live.first().is_some_and(is_held_back));
    let running = live.iter().filter(|task| is_held && task.status.state == TaskState::Running);
    let newest = running.map(|task| age(task)).max();
    // After an aborted change of placement, both tasks may be up to date.
    let is_abandoned = |task: &Task| {
        (task.origin, task.desired) == (Origin::Update, TaskState::Ready)
            && task.spec_version != service.spec_version
    };
    let is_needless = |task: &Task| is_old(task) || is_abandoned(task);
    let over = live.iter().filter(|task| {
        heir.is_some_and(|heir| age(task) < heir || (age(task) > heir && is_needless(task)))
            || newest.is_some_and(|newest| age(task) < newest)
    });
    over.copied().collect::<Vec<_>>().into_iter()
}

/// Stops the running tasks that another task of their slot takes over from under the spec of `service`.
pub(super) fn running_beside_heirs(view: &View, service: &Service) -> Vec<Change> {
    let mut changes = Vec::new();
    for (id, slot) in BTreeSet::from_iter(crowded(view, service.id)) {
        let live = view.tasks_in(id, slot).filter(|task| task.is_wanted() && may_run(view, task));
        let running = Vec::from_iter(live.filter(|task| task.status.state == TaskState::Running));
        changes.extend(succeeded(view, service, &running, &[]).map(shut));
    }
    changes
}

/// The replacement of the last lost task.
fn follow(
    view: &View,
    service: &Service,
    last: &Task,
    lost: &[&Task],
    now: Time,
    ids: &mut IdGen,
) -> Change {
    let is_undone = owned_slot::is_undone(view, last);
    let start_after = if is_undone { now } else { now.after(delay(view, last)) };
    // It does not wait for other wanted tasks: it will take over from them.
    let stops = |task: &Task| stops(view, task) || lost.iter().any(|lost| lost.id == task.id);
    let waits = view.tasks_in(service.id, last.slot).any(|t| stops(t) && is_awaited(view, t));
    let fetches = stops_first(view, service)
        && prefetch::kept(view, service, last.slot, &service.spec).is_some();
    // A task that may start immediately is not held at all.
    let free = start_after <= now
        && !waits
        && !fetches
        && !depends_on::is_closed_for(view, service, last.slot);
    let desired = if free { service.goal() } else { TaskState::Ready };
    let origin =
        if fate(last) == Fate::Ended && !is_undone { Origin::Restart } else { Origin::Move };
    let making = Making { slot: last.slot, origin, desired, start_after: Some(start_after) };
    depends_on::successor(view, service, last, ids.next(), making)
}

/// The delay before replacing `task`; zero if its node is unavailable (in Swarm, only if drained).
fn delay(view: &View, task: &Task) -> Duration {
    let spared = task.home().is_some_and(|node| {
        is_drained(view, node) || (view.is_lost(node) && view.compat() == Compat::Skep)
    });
    match view.spec_of(task) {
        Some(spec) if !spared => backoff::delay(view, task, &spec.task.restart),
        _ => Duration::ZERO,
    }
}

pub(crate) fn shut(task: &Task) -> Change {
    Change::TaskDesired { task: task.id, desired: TaskState::Shutdown }
}
