//! The end of an update or rollback without stages: it completes only once its version has run.
//!
//! [`super::update_progress`] follows the tasks that an update created. They may all be lost with
//! their nodes, and a service that sleeps or is offline has none. So once no slot is left to replace,
//! every task of the version counts, whatever created it.
//!
//! | situation | result |
//! |---|---|
//! | a task has run for the monitoring period on a node that is online, or finished as a one-shot | proven; offline nodes catch up later |
//! | a task ran before an update that owes no proof | proven, unless its node is down and excluded nodes still serve |
//! | a task has started, and the config watches nothing or tolerates every failure | proven |
//! | a replica got the version on a node without the update, as after a move or before a later write | it is waited for and watched too |
//! | a node that owns its slot has yet to confirm its task | it waits: see [`crate::query::owned_slot`] |
//! | more slots have failed than may | the failure action |
//! | it is not proven, and a task misses its start deadline or was restarted by its node | that slot has failed |
//! | ... and the restart policy has given up all its slots | the failure action; `continue` pauses |
//! | ... otherwise, also while it is scaled to 0 | it waits, and keeps its previous version |
//! | a write resumes an update that has failed | it needs the proof before it takes another slot |
//! | `--compat=swarm` | it needs no proof |

use skep_api::{Compat, NodeState, OrderBy, Origin, Service, Task, TaskState, Time, UpdateState};

use super::scale_to_zero::{reports_due_at, silence_max};
use super::update::{Next, UpdateReason, UpdateWait, waits_for};
use super::update_progress::{InFlight, UpdatePolicy, is_failure};
use super::{global, withdrawal};
use crate::query::outdated::{Difference, Outdated};
use crate::query::owned_slot::awaits_verdict;
use crate::query::targets::resuming::is_resuming;
use crate::query::targets::{guard, pin};
use crate::query::tasks::{Fate, fate, is_finished, is_restarted, stays};
use crate::query::updates::is_made_by;
use crate::state::{Rollout, View};

/// Whether the service's version has yet to succeed one that has run, even if no task is out of date.
pub(super) fn is_owed(view: &View, service: &Service) -> bool {
    is_required(view)
        && Rollout::of(view, service).is_some_and(|record| {
            !record.is_ahead_of(service)
                && Outdated::new(view, service).difference(record.previous()) == Difference::Task
        })
}

/// An update's next step once it has no slot left to replace.
pub(super) fn conclude(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    in_flight: &InFlight<'_>,
    now: Time,
) -> Next {
    let evidence = Evidence::of(view, service, policy);
    let proven_at = evidence.settled_at(view, policy).filter(|_| !awaits_verdict(view, service));
    let failure = evidence.failure(policy);
    if let Some((_, task)) = failure.filter(|(at, _)| *at <= now) {
        return Next::Stop(task.id, policy.action);
    }
    let over_at =
        if in_flight.is_over(policy, now) { Some(now) } else { in_flight.over_at(policy) };
    if over_at == Some(now) && proven_at.is_some_and(|at| at <= now) {
        return Next::Complete;
    }
    let completes_at = over_at.zip(proven_at).map(|(over, proven)| over.max(proven));
    let moments = [completes_at, in_flight.fails_at(policy), failure.map(|(at, _)| at)];
    let reason = match (in_flight.reason(now), evidence.starting.as_slice()) {
        (UpdateReason::Monitor, [first, more @ ..]) => {
            UpdateReason::Tasks { first: first.id, more: more.len() }
        }
        (reason, _) => reason,
    };
    Next::Wait(UpdateWait { reason, until: moments.into_iter().flatten().min() })
}

/// A resumed update's step instead of taking its first slot, while its version has only failed.
pub(super) fn retrial(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    in_flight: &InFlight<'_>,
    now: Time,
) -> Option<Next> {
    if in_flight.farthest().is_some() || !is_required(view) {
        return None;
    }
    let record = Rollout::of(view, service).filter(|_| is_owed(view, service));
    let outdated = Outdated::new(view, service);
    let is_failed_attempt = |task: &Task| match record {
        // The failed task itself may have been reaped.
        Some(record) => {
            (task.origin == Origin::Restart || crate::query::tasks::is_failure(view, task))
                && record.is_new(&outdated, task)
        }
        // A write that interrupts a rollback leaves no record.
        None => {
            (task.origin, task.status.state) == (Origin::Update, TaskState::Failed)
                && task.status.started_at.is_none()
                && !outdated.is_outdated(task)
                && view
                    .tasks_in(service.id, task.slot)
                    .all(|it| it.status.state != TaskState::Running)
        }
    };
    let failed = view.tasks_of(service.id).filter(|task| {
        is_failed_attempt(task)
            && task.desired < TaskState::Remove
            && global::is_open(view, service, task.slot)
            && view.newest_in(service.id, task.slot).is_some_and(|it| !outdated.is_outdated(it))
    });
    let mut slots = Vec::from_iter(failed.map(|task| task.slot));
    slots.dedup();
    let next = policy
        .is_too_much_of(slots.len(), 0)
        .then(|| conclude(view, service, policy, in_flight, now));
    next.filter(|next| !matches!(next, Next::Complete))
}

/// Why an update without stages has no task to observe, if it has none.
pub(crate) fn obstacle(view: &View, service: &Service, now: Time) -> Option<String> {
    let wait = waits_for(view, service, now).filter(|_| !awaits_verdict(view, service))?;
    if Rollout::of(view, service).is_some_and(|it| it.requests.has_suspects()) {
        return None;
    }
    let why = match service.replicas() {
        Some(0) => "the service is scaled to 0",
        _ if pin::all(view).any(|pin| pin.service == service.id) => {
            "its nodes are pinned or offline"
        }
        _ => "no node that is online has a task of it",
    };
    (wait == UpdateWait { reason: UpdateReason::Monitor, until: None })
        .then(|| format!("waits for its version to run: {why}"))
}

fn is_required(view: &View) -> bool {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::LostTaskPasses) {
        return false;
    }
    view.compat() == Compat::Skep
}

/// Evidence from the current version's tasks. It does not depend on the time.
#[derive(Default)]
struct Evidence<'a> {
    proven_at: Option<Time>,
    /// The tasks that are waited for to run.
    starting: Vec<&'a Task>,
    /// For each slot that has failed, or will at a start deadline: when, and with which task.
    failures: Vec<(Time, &'a Task)>,
    /// The tasks that replace a replica without the update, in slots without a failure.
    substitutes: Vec<&'a Task>,
    /// The slots that have the version.
    slots: u64,
    /// The last task of each slot that the restart policy has given up.
    given_up: Vec<&'a Task>,
}

impl<'a> Evidence<'a> {
    fn of(view: &'a View, service: &Service, policy: &UpdatePolicy) -> Self {
        let is_owed = is_owed(view, service);
        let status = service.update_status.as_ref().filter(|status| {
            let waits_for_replicas = is_owed && status.state == UpdateState::Updating;
            is_required(view) && (service.replicas() != Some(0) || waits_for_replicas)
        });
        let Some(status) = status else {
            return Self { proven_at: Some(Time::ZERO), ..Self::default() };
        };
        let outdated = Outdated::new(view, service);
        let tasks = Vec::from_iter(
            view.tasks_of(service.id)
                .filter(|task| task.desired < TaskState::Remove && !outdated.is_outdated(task)),
        );
        // The ended tasks of an earlier attempt at the same version say nothing.
        let counts = |task: &&Task| {
            task.spec_version == service.spec_version
                || task.is_wanted()
                || (task.status.at > status.started_at && fate(task) != Fate::Moved)
        };
        // Excluded nodes keep serving while the version runs only on nodes that are down.
        let withdraws = withdrawal::remaining(view, service).any(|it| !stays(view, it));
        let proofs = tasks.iter().copied().filter(counts).filter_map(|task| {
            // A return to a version finds the tasks that ran all along.
            let ran_before = task.status.started_at.is_some_and(|at| at < status.started_at);
            let is_offline = task.node.is_some_and(|node| view.is_lost(node));
            let needs_proof = !ran_before || is_owed || (withdraws && is_offline);
            if needs_proof { proves_at(view, task, policy) } else { Some(Time::ZERO) }
        });
        let mut evidence = Self { proven_at: proofs.min(), ..Self::default() };
        let reported_at = evidence.proven_at.is_none().then(|| reports_due_at(view));
        for slot in tasks.chunk_by(|a, b| a.slot == b.slot) {
            evidence.add(view, policy, slot.iter().copied().filter(counts), reported_at);
            let newest =
                view.newest_in(service.id, slot[0].slot).filter(|it| !outdated.is_outdated(it));
            let is_over = slot.iter().all(|task| !task.is_wanted());
            let last = newest.filter(|it| is_over && !is_restarted(view, it, view.time()));
            match last {
                Some(task) if is_finished(view, task) => evidence.proven_at = Some(Time::ZERO),
                _ => evidence.given_up.extend(last),
            }
        }
        evidence.failures.order_by_key(|(at, task)| (*at, task.id));
        evidence
    }

    /// Adds the tasks of one slot. `reported_at` is when all nodes have had time to report, and is
    /// given only while no task is on its way to prove the version.
    fn add(
        &mut self,
        view: &View,
        policy: &UpdatePolicy,
        tasks: impl Iterator<Item = &'a Task> + Clone,
        reported_at: Option<Time>,
    ) {
        let is_unproven = reported_at.is_some();
        let failures = tasks.clone().filter_map(|task| {
            let has_failed = if task.status.state.is_terminal() {
                is_failure(view, task, policy)
                    && (is_unproven
                        || task.origin != Origin::Restart
                        || replaces_without_update(view, task))
            } else {
                is_unproven && task.status.failures > 0
            };
            if has_failed {
                return Some((Time::ZERO, task));
            }
            let is_awaited = (is_unproven || is_substitute(view, task))
                && !guard::is_deferred(view, task.service, task.slot);
            if !is_awaited || !task.is_active() || task.status.started_at.is_some() {
                return None;
            }
            self.starting.push(task);
            Some((policy.stalls_at(view, task)?.max(reported_at.unwrap_or(Time::ZERO)), task))
        });
        let first = failures.min_by_key(|(at, _)| *at);
        if first.is_none_or(|(at, _)| at > Time::ZERO) {
            self.substitutes.extend(tasks.filter(|task| is_substitute(view, task)));
        }
        self.failures.extend(first);
        self.slots += 1;
    }

    /// When the version is proven and each substitute has been watched or is late, if nothing happens.
    fn settled_at(&self, view: &View, policy: &UpdatePolicy) -> Option<Time> {
        self.substitutes.iter().try_fold(self.proven_at?, |latest, task| {
            let watched_at = task.status.started_at.map(|at| at.after(policy.watch));
            Some(latest.max(watched_at.or_else(|| policy.stalls_at(view, task))?))
        })
    }

    /// When there are too many failures if nothing happens, and the last of them.
    fn failure(&self, policy: &UpdatePolicy) -> Option<(Time, &'a Task)> {
        if self.proven_at.is_none() && self.given_up.len() as u64 == self.slots {
            return self.given_up.last().map(|task| (Time::ZERO, *task));
        }
        let mut failures = self.failures.iter().zip(1..);
        failures.find(|(_, count)| policy.is_too_much_of(*count, self.slots)).map(|(it, _)| *it)
    }
}

/// A global service has none: nodes that keep returning would never let its update end.
fn is_substitute(view: &View, task: &Task) -> bool {
    let is_current =
        view.service(task.service).is_some_and(|it| it.spec_version == task.spec_version);
    let is_new_on_node = task.node.is_some() && is_current;
    let is_unfollowed = match task.origin {
        Origin::Move | Origin::Fill => true,
        Origin::Update => !is_current,
        Origin::Restart => replaces_without_update(view, task),
    };
    is_unfollowed
        && task.slot.node().is_none()
        && task.is_active()
        && view
            .tasks_in(task.service, task.slot)
            .any(|other| other.id != task.id && (other.is_wanted() || is_new_on_node))
}

/// Whether an old replica still serves beside `task`, in a slot that this update left to the restarts.
fn replaces_without_update(view: &View, task: &Task) -> bool {
    let mut slot = view.tasks_in(task.service, task.slot);
    view.service(task.service).filter(|_| task.slot.node().is_none()).is_some_and(|service| {
        slot.clone().any(|old| {
            old.is_wanted() && !crate::query::outdated::is_up_to_date(view, service, old)
        }) && !slot.any(|other| is_made_by(service, other))
    })
}

/// When a task proves its version, if nothing happens.
fn proves_at(view: &View, task: &Task, policy: &UpdatePolicy) -> Option<Time> {
    let status = &task.status;
    let has_started = status.started_at.is_some() || fate(task) == Fate::Ended;
    if is_finished(view, task)
        || (has_started && policy.tolerates_all())
        || (status.started_at.is_some() && policy.watch.is_zero())
    {
        return Some(Time::ZERO);
    }
    let node = view.node(task.node?).filter(|node| node.status.state == NodeState::Ready)?;
    let since = status
        .started_at
        .filter(|_| task.is_active() && status.failures == 0 && !is_resuming(view, task))?;
    // A node that returns is ready before it has reported what happened meanwhile.
    let reported_at = node.status.since.after(policy.watch.min(silence_max(view)));
    Some(view.deadline(since, policy.watch).max(reported_at))
}
