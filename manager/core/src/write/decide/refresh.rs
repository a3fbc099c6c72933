//! Restarts the tasks that still have content which a [`Rotation`] replaced. Each keeps its version.
//!
//! | a running task with the old content | change |
//! |---|---|
//! | is about to be replaced by an update, waits for its update window or lock, or its node takes no tasks | none |
//! | as many slots of its version as the update's parallelism are restarting or failing | none |
//! | reads a label that its node lacks | none until the label is set |
//! | otherwise | a successor, in the update order of its version |
//! | its successor has no room beside it | it is told to stop |
//! | its successor failed beside it | another one, after [`RETRY_DELAY`] |
//! | there is none | the record is removed |

use std::time::Duration;

use skep_api::{
    Id, IdGen, Origin, Service, SpecVersion, Task, TaskState, Time, UpdateOrder, UpdateState,
};

use super::update::{Next, STEP_SLOTS_MAX, UpdateReason, UpdateWait};
use super::{global, order_fallback, restart};
use crate::query::held;
use crate::query::node_labels::LabelReads;
use crate::query::nodes::is_ready;
use crate::query::outdated::Outdated;
use crate::query::targets::{self, HoldReason};
use crate::query::tasks::is_failure;
use crate::query::{depends_on, rollout};
use crate::state::{Change, Object, Rollout, Rotation, View};

/// The default restart delay. A task that follows a failure must also run this long before the
/// next slot is restarted, so that content which crashes the tasks does not reach them all.
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) fn reconcile(view: &View, now: Time, ids: &mut IdGen) -> Vec<Change> {
    let mut changes = Vec::new();
    for id in view.services_with::<Rotation>() {
        let Some(refresh) = Refresh::of(view, id) else {
            changes.extend(view.remove_record::<Rotation>(&id.to_string()));
            continue;
        };
        for (new, _) in refresh.restarting.iter().filter(|(new, _)| new.is_wanted()) {
            if !order_fallback::blocked(view, [*new].into_iter()).is_empty() {
                let old = refresh.stale.iter().filter(|old| old.slot == new.slot);
                changes.extend(old.map(|old| restart::shut(old)));
            }
        }
        changes.extend(refresh.due(now).into_iter().flat_map(|old| refresh.restart(old, now, ids)));
    }
    changes
}

/// When the next slot may restart if nothing happens.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let moments = view
        .services_with::<Rotation>()
        .filter_map(|id| Refresh::of(view, id))
        .filter_map(|refresh| {
            let ends = refresh.restarting.iter().filter_map(|(_, until)| *until);
            ends.filter(|at| !refresh.due(*at).is_empty()).min()
        });
    moments.min().map(|at| (at, "a task needs a rotated secret or config"))
}

/// Keeps an update from reporting success while a task that could restart has the old content.
/// `next_at` gives its next step without that rule.
pub(super) fn hold_success(
    view: &View,
    service: &Service,
    now: Time,
    next_at: &dyn Fn(Time) -> Next,
) -> Next {
    let next = next_at(now);
    let Some(refresh) = Refresh::of(view, service.id) else { return next };
    let is_success = |next: &Next| matches!(next, Next::Complete | Next::Record(_));
    let leads_to_success = match next {
        Next::Wait(UpdateWait { until: Some(at), .. }) => is_success(&next_at(at)),
        _ => is_success(&next),
    };
    let Some(stale) = refresh.stale.first().filter(|_| leads_to_success) else { return next };
    let starting = refresh.restarting.iter().find(|(_, until)| until.is_none());
    let first = starting.map_or(stale.id, |(task, _)| task.id);
    let reason = UpdateReason::Tasks { first, more: refresh.stale.len() - 1 };
    Next::Wait(UpdateWait { reason, until: None })
}

/// The state and message of a stage that has passed, while tasks have yet to restart. Clients would
/// take `awaiting_promotion` for the end of the rotation.
pub(super) fn describe(view: &View, service: &Service) -> Option<(&'static str, String)> {
    let stale = Refresh::of(view, service.id).and_then(|it| it.stale.first().copied());
    let successors = || view.tasks_of(service.id).filter(|task| task.origin == Origin::Move);
    let waits = ("updating", "has passed, and waits for tasks to restart".to_owned());
    if stale.is_none() {
        // The record is gone once the last old task is told to stop.
        let starts = |task: &Task| {
            task.is_active()
                && task.status.state < TaskState::Running
                && (task.node.is_some() || !restart::is_clear(view, task.service, task.slot))
        };
        let is_down = |task: &&Task| {
            let runs = |it: &Task| it.is_wanted() && it.status.state == TaskState::Running;
            task.desired < TaskState::Remove
                && is_failure(view, task)
                && rollout::is_previous(view, task)
                && task.node.and_then(|node| view.node(node)).is_some_and(is_ready)
                && !view.tasks_in(task.service, task.slot).any(runs)
        };
        let failed = successors().find(is_down).map(|task| {
            ("blocked", format!("has a task that failed after its restart: {}", task.status.err))
        });
        return failed.or_else(|| successors().any(starts).then_some(waits));
    }
    let rotated_at = view.record_meta::<Rotation>(&service.id.to_string())?.updated_at;
    let failed = successors().find(|it| it.meta.created_at > rotated_at && is_failure(view, it));
    Some(failed.map_or(waits, |task| {
        ("blocked", format!("has a task that failed after a rotation: {}", task.status.err))
    }))
}

/// The state of one service's restarts. It does not depend on the time.
struct Refresh<'a> {
    view: &'a View,
    service: &'a Service,
    outdated: Outdated<'a>,
    /// The tasks with the old content that this reconciler has to replace.
    stale: Vec<&'a Task>,
    /// The successors that count against the parallelism, and until when.
    restarting: Vec<(&'a Task, Option<Time>)>,
}

impl<'a> Refresh<'a> {
    /// `None` if no task has the old content.
    fn of(view: &'a View, id: Id<Service>) -> Option<Self> {
        // Most swarms have no record, and then need not format the key.
        view.services_with::<Rotation>().next()?;
        let (key, service) = (id.to_string(), view.service(id)?);
        let record = view.get::<Rotation>(&key)?;
        let rotated_at = view.record_meta::<Rotation>(&key)?.updated_at;
        let (mut stale, later): (Vec<_>, Vec<_>) =
            view.tasks_of(id).partition(|task| task.meta.created_at <= rotated_at);
        stale.retain(|task| task.is_active() && record.versions.contains(&task.spec_version.0));
        stale.first()?;
        let outdated = Outdated::new(view, service);
        let is_held = Rollout::holding(view, service).is_some()
            || rollout::unplaced::previous_placement(view, service).is_some();
        let is_left_behind = |task: &Task| {
            targets::own(view, service, task.slot, service.spec_version).is_some_and(|own| {
                own.version != service.spec_version
                    && (own.hold == Some(HoldReason::Pinned)
                        || !depends_on::holds_update(view, service))
            })
        };
        stale.retain(|task| {
            task.status.state == TaskState::Running
                && (is_held || !outdated.is_outdated(task) || is_left_behind(task))
                && task.node.and_then(|node| view.node(node)).is_some_and(is_ready)
                && global::is_open(view, service, task.slot)
                && !targets::guard::is_deferred(view, id, task.slot)
                && !targets::hold(view, service, task.slot).is_some_and(HoldReason::is_wait)
        });
        let restarting = later.into_iter().filter_map(|task| Some((task, busy_until(view, task)?)));
        Some(Self { view, service, outdated, stale, restarting: restarting.collect() })
    }

    /// The tasks to restart at `now`. A new version that keeps failing delays no earlier one.
    fn due(&self, now: Time) -> Vec<&'a Task> {
        let parallelism = match self.service.spec.update.clone().unwrap_or_default().parallelism {
            0 => STEP_SLOTS_MAX,
            stated => usize::try_from(stated).unwrap_or(usize::MAX).min(STEP_SLOTS_MAX),
        };
        let mut due = Vec::new();
        for is_earlier in [true, false] {
            let is_member = |task: &Task| self.outdated.is_outdated(task) == is_earlier;
            let busy = self.restarting.iter();
            let busy =
                busy.filter(|(task, until)| is_member(task) && until.is_none_or(|at| at > now));
            let free = self.stale.iter().filter(|old| is_member(old) && self.is_free(old));
            let free = free.filter(|old| !self.lacks_label(old) && !held::has(self.view, old));
            due.extend(free.take(parallelism.saturating_sub(busy.count())));
        }
        due
    }

    /// Whether `old` has its slot to itself, except for the retries of an update that has paused.
    fn is_free(&self, old: &Task) -> bool {
        let state = self.service.update_state();
        let is_stranded = |it: &Task| it.node.is_none() && it.spec_version > old.spec_version;
        self.beside(old).all(|other| {
            state == Some(UpdateState::Paused)
                && self.outdated.is_outdated(old)
                && (!self.outdated.is_outdated(other) || is_stranded(other))
        })
    }

    /// Whether a successor could not start on the node of `old`.
    fn lacks_label(&self, old: &Task) -> bool {
        let view = self.view;
        let spec = view.spec(old.service, self.version_after(old));
        let node = old.node.and_then(|node| view.node(node));
        spec.zip(node).is_some_and(|(spec, node)| {
            LabelReads::of_task(view, old, spec).obstacle(node).is_some()
        })
    }

    /// The version for the successor of an out-of-date task.
    fn version_after(&self, old: &Task) -> SpecVersion {
        let Self { view, service, .. } = *self;
        // A task that missed a whole update may also have missed a rotation.
        let missed = Rollout::of(view, service).filter(|_| !rollout::is_previous(view, old));
        let number = missed.map_or(old.spec_version, |it| it.previous().max(old.spec_version));
        targets::own(view, service, old.slot, number).map_or(number, |own| own.version)
    }

    fn beside(&self, old: &Task) -> impl Iterator<Item = &'a Task> {
        self.view.tasks_in(old.service, old.slot).filter(|it| it.is_wanted() && it.id != old.id)
    }

    fn restart(&self, old: &Task, now: Time, ids: &mut IdGen) -> Vec<Change> {
        let Self { view, service, .. } = *self;
        let mut version = service.clone();
        let number = self.version_after(old);
        if let Some(spec) = view.spec(service.id, number).filter(|_| self.outdated.is_outdated(old))
        {
            (version.spec, version.spec_version) = (spec.clone(), number);
            version.workload = rollout::likely_workload(view, old);
        }
        let mut changes: Vec<_> = self.beside(old).map(restart::shut).collect();
        let start_after = match version.update_order(version.spec.update.as_ref(), view.compat()) {
            UpdateOrder::StopFirst => {
                changes.push(restart::shut(old));
                Some(now)
            }
            UpdateOrder::StartFirst => view
                .newest_in(old.service, old.slot)
                .filter(|last| last.id != old.id && last.spec_version == version.spec_version)
                .map(|_| now.after(RETRY_DELAY)),
        };
        let desired = if start_after.is_some() { TaskState::Ready } else { TaskState::Running };
        let new = Task::new(ids.next(), &version, old.slot);
        let new = Task { origin: Origin::Move, desired, start_after, ..new };
        changes.push(Change::Create(Object::Task(new)));
        changes
    }
}

/// Whether a task from after the rotation counts against the parallelism, and until when.
fn busy_until(view: &View, task: &Task) -> Option<Option<Time>> {
    if !matches!(task.origin, Origin::Move | Origin::Restart)
        || targets::guard::is_deferred(view, task.service, task.slot)
    {
        return None;
    }
    if !task.is_wanted() {
        let is_given_up = task.desired < TaskState::Remove
            && matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && view.newest_in(task.service, task.slot).is_some_and(|newest| newest.id == task.id)
            && !view.tasks_in(task.service, task.slot).any(Task::is_wanted);
        return is_given_up.then_some(None);
    }
    match task.status.started_at {
        None => Some(None),
        Some(at) => (task.origin == Origin::Restart).then(|| Some(at.after(RETRY_DELAY))),
    }
}
