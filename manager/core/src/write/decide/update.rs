//! Updates and rollbacks: the tasks of a service are replaced, a few slots at a time (semantics
//! part 4).
//!
//! | situation | change |
//! |---|---|
//! | a spec was written and slots are out of date | UPDATING, with how many they are |
//! | ... or none is, but its version has yet to run | the same |
//! | the service waits for others ([`crate::query::depends_on`]) | nothing until then |
//! | ... and its migration failed ([`crate::query::migration`]) | back to the spec before |
//! | the service has stages | see [`super::stages`] |
//! | a slot is out of date, and the parallelism allows another | a new task in it |
//! | ... stop-first | the old tasks are told to stop, the new one is held until they did, or for a minute |
//! | ... stop-first, to another image | the same once the image is fetched: see [`super::prefetch`] |
//! | ... start-first | the new one is to run at once; [`super::restart`] tells the old one to stop once it does |
//! | ... start-first by default, and the new one does not fit beside the old | stop-first: see [`super::order_fallback`] |
//! | more of the new tasks failed than may | paused, or back to the spec before |
//! | ... also by their requests: see [`crate::query::rollout::failed_requests`] | the same; nothing while that is in doubt |
//! | ... and a tenant's quota or policy refuses the spec before | paused |
//! | a rollback's tasks fail | paused, whatever its config says |
//! | the new placement of a global service excludes nodes | see [`super::withdrawal`] |
//! | no slot is out of date, and the last new task was watched for long enough | COMPLETED, once the version has run: see [`super::proof`] |
//! | ... but a replica stays on a node that is down | it waits for the node: see [`super::disconnect`] |
//! | ... or is on a node that is [held](crate::query::held) | it waits for the upgrade |
//! | paused, completed, or no update | nothing, until the spec is written |
//!
//! The reconciler is stateless. Pending work is the slots whose newest task has another spec;
//! finished work is the tasks that the update created. The store indexes both, so a step's cost
//! depends on the slots in flight, not on the service's size. A final scan finds the slots that the
//! indexes miss: a start-first update may have left a failed task beside an old one that still
//! runs.
//!
//! While a slot has its new task it is left to [`super::restart`], whatever becomes of that task.
//! Slots whose task gave up are replaced at the update's pace, in a rollback too, where Swarm fills
//! them at once.

use std::collections::BTreeSet;
use std::fmt;

use skep_api::{
    Compat, Id, IdGen, Node, OrderBy, Origin, Service, Slot, SpecVersion, Task, TaskState, Time,
    UpdateFailureAction, UpdateOrder, UpdateState, UpdateStatus,
};

use super::update_failure::{abandon, stop};
use super::update_progress::{InFlight, UpdatePolicy};
use super::{disconnect, global, order_fallback, prefetch, proof, restart, stages, withdrawal};
use crate::query::outdated::{Difference, Outdated};
use crate::query::tasks::{Fate, fate, is_restarted, may_run, stays};
use crate::query::updates::is_made_by;
use crate::query::{depends_on, held, migration, targets};
use crate::state::{Change, Key, Making, Object, Rollout, View, new_task};

/// How many slots one step takes at most, if parallelism does not bound it: a pass stays short, and
/// the next one continues.
pub(super) const STEP_SLOTS_MAX: usize = 2_500;

/// Begins the update of a service whose spec was written, if any of its slots is out of date.
pub(crate) fn begin(view: &View, service: &Service, now: Time) -> Vec<Change> {
    // All tasks of a service whose spec was never written again are up to date.
    let is_first = service.spec_version == SpecVersion(0) && service.history.is_empty();
    if service.update_status.is_some() || service.spec.mode.is_job() {
        return Vec::new();
    }
    // Without tasks, only the status of an update shows that a spec got past its migrations.
    let migrates = !migration::of(view, service).is_empty()
        && (depends_on::is_pending(view, service) || service.scale_to_zero().is_some());
    if is_first && !migrates {
        return Vec::new();
    }
    let slots = outdated_slots(view, service);
    let staged = Rollout::staged(view, service).map(|it| stages::message(view, service, it));
    let is_due = slots > 0
        || migrates
        || staged.is_some()
        || proof::is_owed(view, service)
        || withdrawal::remaining(view, service).next().is_some();
    let status = UpdateStatus {
        state: UpdateState::Updating,
        started_at: now,
        completed_at: None,
        message: staged.unwrap_or_else(|| "update in progress".to_owned()),
        failed_migration: None,
        slots,
    };
    if !is_due {
        return Vec::new();
    }
    [withdrawal::evictions(view, service), vec![with_status(service, status)]].concat()
}

/// Advances a service's active update or rollback by one step.
pub(crate) fn reconcile(view: &View, service: &Service, now: Time, ids: &mut IdGen) -> Vec<Change> {
    let Some(status) = &service.update_status else { return Vec::new() };
    match next(view, service, now) {
        Next::Nothing | Next::Wait(_) => Vec::new(),
        Next::Replace(slots, order) => {
            let replace = |slot: Slot| replace(view, service, slot, order, now, ids);
            slots.into_iter().flat_map(replace).collect()
        }
        Next::Withdraw(slots) => {
            let tasks = slots.into_iter().flat_map(|slot| view.tasks_in(service.id, slot));
            tasks.filter(|task| task.is_wanted()).map(restart::shut).collect()
        }
        Next::FallBack(tasks) => {
            let tasks = tasks.into_iter().filter_map(|task| view.task(task));
            tasks.flat_map(|task| fall_back(view, service, task, now, ids)).collect()
        }
        Next::Stop(task, action) => {
            let because = format!("due to failure or early termination of task {task}");
            stop(view, service, status, because, action)
        }
        Next::Record(record) => {
            let message = stages::message(view, service, &record);
            let is_new = message != status.message;
            let shown = is_new.then(|| status.with(status.state, message));
            let shown = shown.map(|status| with_status(service, status));
            [record.put(view, service)].into_iter().chain(shown).collect()
        }
        Next::Halt(because, action) => {
            let record = Rollout::staged(view, service).filter(|record| record.halted.is_none());
            let halted = record.cloned().map(|mut record| {
                record.halted = Some(because.clone());
                record.put(view, service)
            });
            halted.into_iter().chain(stop(view, service, status, because, action)).collect()
        }
        Next::Abandon(migration) => abandon(view, service, status, &migration, now),
        Next::Complete => {
            // An automatic rollback without a new task is over before a client has read its cause.
            let keeps_cause = service.previous.is_none()
                && !view.tasks_of(service.id).any(|task| is_made_by(service, task));
            let (state, message) = match status.state {
                UpdateState::RollbackStarted if keeps_cause => {
                    (UpdateState::RollbackCompleted, status.message.as_str())
                }
                UpdateState::RollbackStarted => {
                    (UpdateState::RollbackCompleted, "rollback completed")
                }
                _ => (UpdateState::Completed, "update completed"),
            };
            let message = message.to_owned();
            let status = UpdateStatus { completed_at: Some(now), ..status.with(state, message) };
            vec![with_status(service, status)]
        }
    }
}

/// Whether the update of a service has something to do.
pub(crate) fn is_due(view: &View, service: &Service, now: Time) -> bool {
    !matches!(next(view, service, now), Next::Nothing | Next::Wait(_))
}

/// Whether its next step is to complete.
pub(super) fn completes(view: &View, service: Id<Service>, now: Time) -> bool {
    view.service(service).is_some_and(|it| matches!(next(view, it, now), Next::Complete))
}

/// The earliest deadline of a waiting update.
pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    // The earliest time, from the view's time on, at which a step would change something.
    let moments = view.updating().filter_map(|service| match next(view, service, view.time()) {
        Next::Wait(wait) => wait.until,
        Next::Nothing => None,
        Next::Replace(..)
        | Next::Withdraw(_)
        | Next::FallBack(_)
        | Next::Stop(..)
        | Next::Record(_)
        | Next::Halt(..)
        | Next::Abandon(_)
        | Next::Complete => Some(view.time()),
    });
    moments.min().map(|time| (time, "an update waits"))
}

/// Why a service's active update or rollback is waiting.
pub fn waits_for(view: &View, service: &Service, now: Time) -> Option<UpdateWait> {
    let Next::Wait(wait) = next(view, service, now) else { return None };
    let awaited = match wait.reason {
        UpdateReason::Monitor if wait.until.is_none() => {
            disconnected(view, service, &Outdated::new(view, service))
        }
        reason => Some(reason),
    };
    let Some(UpdateReason::Tasks { first, .. }) = awaited else { return Some(wait) };
    let node = view.task(first).filter(|task| held::has(view, task)).and_then(|task| task.node);
    Some(UpdateWait { reason: node.map_or(wait.reason, UpdateReason::Upgrade), ..wait })
}

/// Why an active update is waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateWait {
    /// The awaited condition.
    pub reason: UpdateReason,
    /// The deadline, if any.
    pub until: Option<Time>,
}

/// The condition that an update waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateReason {
    /// For new tasks to run.
    Tasks {
        /// The oldest of them.
        first: Id<Task>,
        /// The number of other such tasks.
        more: usize,
    },
    /// For this held node to be upgraded.
    Upgrade(Id<Node>),
    /// For the delay between two slots to pass.
    Delay,
    /// For the monitoring period after its last task to pass.
    Monitor,
}

impl fmt::Display for UpdateWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            UpdateReason::Tasks { first, more: 0 } => write!(f, "waiting for task {first} to run"),
            UpdateReason::Tasks { first, more } => {
                write!(f, "waiting for task {first} and {more} more to run")
            }
            UpdateReason::Upgrade(node) => write!(f, "waiting for node {node} to be upgraded"),
            UpdateReason::Delay => write!(f, "waiting for the update delay to pass"),
            UpdateReason::Monitor => write!(f, "watching the new tasks for failures"),
        }
    }
}

/// The number of outdated slots: the denominator of the failure ratio.
pub(crate) fn outdated_slots(view: &View, service: &Service) -> u64 {
    let outdated = Outdated::new(view, service);
    let is_dirty = |slot: &Slot| {
        // An old task's successor may be starting, up to date or not. The slot is not done until
        // the successor runs.
        let mut wanted = view.tasks_in(service.id, *slot).filter(|task| task.is_wanted());
        (global::is_open(view, service, *slot) && wanted.any(|task| outdated.is_outdated(task)))
            || is_work(view, service, &outdated, *slot, view.time())
    };
    let takes_part = |slot: &Slot| {
        use crate::query::targets::HoldReason::{Excluded, Pinned, RolledBack};
        !matches!(targets::hold(view, service, *slot), Some(Excluded | Pinned | RolledBack))
    };
    slots(view, service).filter(is_dirty).filter(takes_part).count() as u64
}

/// An update's next step.
pub(super) enum Next {
    /// It is not in progress, or waits for another service.
    Nothing,
    /// These slots get new tasks, in that order of new and old.
    Replace(Vec<Slot>, UpdateOrder),
    /// These slots lose their tasks, because the new placement excludes their nodes.
    Withdraw(Vec<Slot>),
    /// These new tasks have no room beside the old ones.
    FallBack(Vec<Id<Task>>),
    /// Too many tasks failed, this one last.
    Stop(Id<Task>, UpdateFailureAction),
    /// Its stage has made progress.
    Record(Box<Rollout>),
    /// It has failed, or its stage has, for this reason.
    Halt(String, UpdateFailureAction),
    /// The migration of this name failed.
    Abandon(String),
    /// The update is complete.
    Complete,
    /// Wait until this time.
    Wait(UpdateWait),
}

/// The next step of a service's update. If it waits until some moment, it does something else
/// from that moment on, even without another event, so a wake-up is never wasted.
fn next(view: &View, service: &Service, now: Time) -> Next {
    let own = |at| next_by_own_tasks(view, service, at);
    withdrawal::next(view, service, now, &|at| {
        super::refresh::hold_success(view, service, at, &own)
    })
}

fn next_by_own_tasks(view: &View, service: &Service, now: Time) -> Next {
    let Some(policy) = UpdatePolicy::of(view, service) else { return Next::Nothing };
    if depends_on::is_closed(view, service) {
        return behind_gate(view, service);
    }
    if policy.action != UpdateFailureAction::Continue
        && let Some(because) = prefetch::untriable(view, service)
    {
        return Next::Halt(because, policy.action);
    }
    if let Some(record) = Rollout::staged(view, service) {
        return stages::next(view, service, record, now);
    }
    let starved = order_fallback::starved(view, service, &policy);
    if !starved.is_empty() {
        return Next::FallBack(starved);
    }
    let in_flight = InFlight::of(view, service, &policy, now);
    if let Some(next) = after_failures(view, service, &policy, &in_flight, now) {
        return next;
    }
    if policy.may_fall_back {
        let blocked = order_fallback::blocked(view, in_flight.starting());
        if !blocked.is_empty() {
            return Next::FallBack(blocked.iter().take(STEP_SLOTS_MAX).map(|t| t.id).collect());
        }
    }
    let outdated = Outdated::new(view, service);
    let is_due = |slot: &Slot| is_work(view, service, &outdated, *slot, now);
    let busy = in_flight.busy(now);
    let overtaken = in_flight.overtaken(now).count();
    let room = policy.parallelism.saturating_sub(busy - overtaken).min(STEP_SLOTS_MAX);
    // A set: a slot that was overtaken more than once is one slot still.
    let overtaken: BTreeSet<_> = in_flight.overtaken(now).filter(is_due).collect();
    let taken: BTreeSet<_> = overtaken.into_iter().take(room).collect();
    let mut due: Vec<_> = taken.iter().copied().collect();
    let room = policy.parallelism.saturating_sub(busy).min(STEP_SLOTS_MAX - due.len());
    // Even at the parallelism limit, remaining work determines the reason for waiting.
    let work = work(view, service, &outdated, in_flight.farthest(), now, room.max(1) + due.len());
    due.extend(work.iter().copied().filter(|slot| !taken.contains(slot)).take(room));
    let until = if !due.is_empty() {
        let retrial = proof::retrial(view, service, &policy, &in_flight, now);
        return retrial.unwrap_or(Next::Replace(due, policy.order));
    } else if !work.is_empty() {
        let takes_over = in_flight.overtaken(now).any(|slot| is_due(&slot));
        let takeover = takes_over.then(|| in_flight.takeover_at(&policy, now)).flatten();
        let room_at = takeover.into_iter().chain(in_flight.room_at(&policy, now)).min();
        match room_at.and_then(|at| proof::retrial(view, service, &policy, &in_flight, at)) {
            Some(Next::Wait(longer)) => longer.until,
            _ => room_at,
        }
    } else if let Some(reason) = awaited(view, service, &outdated) {
        return Next::Wait(UpdateWait { reason, until: in_flight.fails_at(&policy) });
    } else {
        let missed = slots(view, service).filter(is_due);
        let missed: Vec<_> = missed.take(policy.parallelism.min(STEP_SLOTS_MAX)).collect();
        if missed.is_empty() {
            return proof::conclude(view, service, &policy, &in_flight, now);
        } else if in_flight.is_over(&policy, now) {
            return Next::Replace(missed, policy.order);
        }
        in_flight.over_at(&policy)
    };
    let until = until.into_iter().chain(in_flight.fails_at(&policy)).min();
    Next::Wait(UpdateWait { reason: in_flight.reason(now), until })
}

/// An update's step if too many slots have failed, or if their requests are in doubt.
fn after_failures(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    in_flight: &InFlight<'_>,
    now: Time,
) -> Option<Next> {
    if let Some(task) = in_flight.failed(policy, now) {
        return Some(Next::Stop(task, policy.action));
    }
    let is_judged = service.update_state() == Some(UpdateState::Updating)
        && view.compat() == Compat::Skep
        && !policy.tolerates_all()
        && !policy.watch.is_zero();
    let findings = &Rollout::of(view, service).filter(|_| is_judged)?.requests;
    let (slots, requests) = findings.failures();
    let new = || {
        service
            .replicas()
            .unwrap_or(view.tasks_of(service.id).filter(|it| it.is_wanted()).count() as u64)
    };
    if slots > 0 && policy.is_too_much_of(slots, new()) {
        let because = format!("because {} of {} requests failed", requests.failed, requests.total);
        return Some(Next::Halt(because, policy.action));
    }
    let wait = UpdateWait { reason: UpdateReason::Monitor, until: in_flight.fails_at(policy) };
    findings.has_suspects().then_some(Next::Wait(wait))
}

/// An update's step while the service waits for others.
fn behind_gate(view: &View, service: &Service) -> Next {
    let status = service.update_status.as_ref().filter(|_| depends_on::holds_update(view, service));
    let failed = status.and_then(|status| migration::failed(view, service, status.started_at));
    failed.map_or(Next::Nothing, |migration| Next::Abandon(migration.spec.name.clone()))
}

/// The slots that an update cannot take yet, but does not leave behind.
fn awaited(view: &View, service: &Service, outdated: &Outdated<'_>) -> Option<UpdateReason> {
    let download = targets::guard::downloading(view, service);
    let download = download.map(|task| UpdateReason::Tasks { first: task.id, more: 0 });
    download.or_else(|| disconnected(view, service, outdated))
}

/// The out-of-date replicas that an update cannot reach. A global service catches up by itself.
pub(super) fn disconnected(
    view: &View,
    service: &Service,
    outdated: &Outdated<'_>,
) -> Option<UpdateReason> {
    service.replicas()?;
    let all = targets::migration::may_wait(view, service).then(|| view.tasks_of(service.id));
    let unmigrated = all.into_iter().flatten().filter(|task| {
        task.is_wanted()
            && !stays(view, task)
            && targets::awaits_migration(view, service, task.slot)
    });
    let all = held::has_task_of(view, service).then(|| view.tasks_of(service.id));
    let on_held =
        all.into_iter().flatten().filter(|task| task.is_wanted() && held::has(view, task));
    let mut tasks = on_held
        .chain(disconnect::staying(view, service))
        .chain(unmigrated)
        .filter(|task| outdated.is_outdated(task));
    Some(UpdateReason::Tasks { first: tasks.next()?.id, more: tasks.count() })
}

/// The first slots that still need the update. If each task of a spec must be inspected, the scan
/// resumes `from` the last slot reached, so that a step does not visit all tasks.
fn work(
    view: &View,
    service: &Service,
    outdated: &Outdated<'_>,
    from: Option<Slot>,
    now: Time,
    limit: usize,
) -> Vec<Slot> {
    let mut found = Vec::new();
    let next = |from: u64| Some(view.heads(service.id, (SpecVersion(from), Slot::FIRST)).next()?.0);
    let mut versions =
        Vec::from_iter(std::iter::successors(next(0), |it| next(it.0.checked_add(1)?)));
    if let Some(record) = Rollout::of(view, service).filter(|_| proof::is_owed(view, service)) {
        // An overtaken update may have broken its slots, so they go before those that still serve.
        versions.order_by_key(|version| *version <= record.previous());
        if from.is_none() {
            let overtaken = view.heads(service.id, (record.previous(), Slot::FIRST));
            let overtaken = overtaken.filter(|head| head.0 > record.previous()).map(|head| head.1);
            let runs = |task: &Task| task.is_wanted() && task.status.state == TaskState::Running;
            let down = overtaken.filter(|slot| !view.tasks_in(service.id, *slot).any(runs));
            found.extend(
                down.filter(|slot| is_work(view, service, outdated, *slot, now)).take(limit),
            );
        }
    }
    let down = BTreeSet::from_iter(found.iter().copied());
    for old in versions {
        let first = match outdated.difference(old) {
            Difference::Nothing => continue,
            Difference::Task => Slot::FIRST,
            Difference::Placement | Difference::Credentials => from.unwrap_or(Slot::FIRST),
        };
        let slots = view.heads(service.id, (old, first)).take_while(|head| head.0 == old);
        let slots = slots.map(|(_, slot)| slot).filter(|slot| !down.contains(slot));
        let due = slots.filter(|slot| is_work(view, service, outdated, *slot, now));
        found.extend(due.take(limit - found.len()));
        if found.len() == limit {
            break;
        }
    }
    found
}

/// Every slot of a service that has tasks.
fn slots(view: &View, service: &Service) -> impl Iterator<Item = Slot> {
    let mut before = None;
    view.tasks_of(service.id)
        .map(|task| task.slot)
        .filter(move |slot| before.replace(*slot) != Some(*slot))
}

/// Whether a slot is to get a new task from an update: all its wanted tasks are out of date, or it
/// has none and its newest one gave up and is. A slot gets one from each update, and another if its
/// node went down before that one could take over.
fn is_work(view: &View, service: &Service, outdated: &Outdated<'_>, slot: Slot, now: Time) -> bool {
    let mut tasks = view.tasks_in(service.id, slot);
    let mut wanted = tasks.clone().filter(|task| task.is_wanted()).peekable();
    let needs = if wanted.peek().is_some() {
        wanted
            .all(|task| outdated.is_outdated(task) && !stays(view, task) && !held::has(view, task))
    } else {
        view.newest_in(service.id, slot).is_some_and(|newest| {
            newest.desired < TaskState::Remove
                && outdated.is_outdated(newest)
                && !is_restarted(view, newest, now)
        })
    };
    let was_interrupted = || {
        slot.node().is_some()
            && view
                .newest_in(service.id, slot)
                .is_some_and(|newest| !newest.is_wanted() && fate(newest) == Fate::Moved)
    };
    needs
        && (!tasks.any(|task| is_made_by(service, task)) || was_interrupted())
        && global::is_open(view, service, slot)
        && targets::hold(view, service, slot).is_none()
}

/// The nodes of the out-of-date tasks among these that an update which is over left as they are, and
/// that no newer one is to take over from. From then on the service's constraints judge them.
pub(crate) fn left_behind<'a>(
    view: &View,
    service: &Service,
    tasks: impl Iterator<Item = &'a Task>,
) -> BTreeSet<Id<Node>> {
    let over = service.update_state().is_some_and(UpdateState::is_over);
    if !over {
        return BTreeSet::new();
    }
    let outdated = Outdated::new(view, service);
    let age = |task: &Task| (task.meta.created_at, task.id);
    let is_followed = |task: &Task| {
        let mut others = view.tasks_in(task.service, task.slot);
        others.any(|other| other.is_wanted() && age(other) > age(task))
    };
    let older = tasks.filter(|task| task.is_wanted() && !is_followed(task));
    older.filter(|task| outdated.is_outdated(task)).filter_map(|task| task.node).collect()
}

/// Whether these changes delete a task that the last update created, for example with its node. An
/// update in progress then stops waiting for it.
pub(crate) fn is_relieved(view: &View, service: Id<Service>, changes: &[Change]) -> bool {
    let Some(service) = view.service(service) else { return false };
    changes.iter().any(|change| match change {
        Change::Remove(Key::Task(task)) => {
            view.task(*task).is_some_and(|task| is_made_by(service, task))
        }
        _ => false,
    })
}

/// Puts a new task into a slot.
pub(super) fn replace(
    view: &View,
    service: &Service,
    slot: Slot,
    order: UpdateOrder,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let mut old: Vec<_> = view.tasks_in(service.id, slot).filter(|t| t.is_wanted()).collect();
    let keeps = order == UpdateOrder::StartFirst;
    #[cfg(feature = "planted-bugs")]
    let keeps = keeps && !crate::planted::is_planted(crate::planted::Bug::OldStopsFirst);
    if keeps {
        let keep = old.iter().filter(|task| may_serve(view, task));
        let keep = keep.max_by_key(|task| (task.status.state, task.meta.created_at, task.id));
        let keep = keep.map(|task| task.id);
        old.retain(|task| Some(task.id) != keep);
    } else if order == UpdateOrder::StopFirst
        && let Some(kept) = prefetch::kept(view, service, slot, &service.spec)
    {
        old.retain(|task| task.id != kept.id);
    }
    let (desired, start_after) = match order {
        UpdateOrder::StopFirst if !restart::is_clear(view, service.id, slot) => {
            (TaskState::Ready, Some(now))
        }
        UpdateOrder::StopFirst | UpdateOrder::StartFirst => (TaskState::Running, None),
    };
    let making = Making { slot, origin: Origin::Update, desired, start_after };
    let stops = old.into_iter().map(restart::shut);
    stops.chain([new_task(ids.next(), service, making)]).collect()
}

/// Replaces the slot of `blocked` stop-first. A desired state never falls, so the task, which has
/// failed or has no node, gives way to one that is held until the old one has stopped.
fn fall_back(
    view: &View,
    service: &Service,
    blocked: &Task,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let mut changes = replace(view, service, blocked.slot, UpdateOrder::StopFirst, now, ids);
    changes.retain(|change| *change != restart::shut(blocked));
    // There is no room to fetch the image beside the old task either.
    let kept = prefetch::kept(view, service, blocked.slot, &service.spec).map(restart::shut);
    changes.splice(..0, [Change::Remove(Key::Task(blocked.id))].into_iter().chain(kept));
    changes
}

/// Whether a task is worth keeping until the one that replaces it runs.
fn may_serve(view: &View, task: &Task) -> bool {
    // A node that owns its slot may start a task that the leader still holds.
    (task.desired == TaskState::Running || task.status.state == TaskState::Running)
        && may_run(view, task)
}

pub(super) fn with_status(service: &Service, status: UpdateStatus) -> Change {
    let next = Service { update_status: Some(status), ..service.clone() };
    Change::Update(Object::Service(next))
}
