//! The progress of the tasks that a running update created.
//!
//! A slot is *in flight* from the moment its new task is created until that task was seen RUNNING, or
//! ended, and the update's delay passed after that (semantics part 4); parallelism bounds these. A
//! new task that is not RUNNING by its service's start deadline takes its slot out of flight too: it
//! counts as failed, so that an unattended update does not wait forever. Swarm waits.
//!
//! The tasks of a superseded update that do not run yet are in flight too:
//! a spec that is written in quick succession takes no more slots down than parallelism allows. (In
//! Swarm it does.) They do not count as failures of any update.
//!
//! A new task *failed* if it ended before it ran, or within the monitoring period after, or missed
//! its start deadline. A task that the managers stopped, for a node that is lost or drained or a
//! constraint that no longer holds, is not a failure of the spec (in Swarm it is). Tasks that the
//! restart policy created are ignored, so that a slot fails once at most. A one-shot task that
//! exits with 0 has not failed (in Swarm it has).

use std::time::Duration;

use skep_api::{
    Compat, Id, Service, Slot, Task, TaskState, Time, UpdateConfig, UpdateFailureAction,
    UpdateOrder, UpdateState, Verdict,
};

use super::restart::STOP_WAIT_MAX;
use super::update::UpdateReason;
use crate::query::mounts::Mounts;
use crate::query::moves::awaits_transfer;
use crate::query::targets::guard;
use crate::query::tasks::{Fate, fate, is_finished, is_thrown_out};
use crate::state::{Progress, View};

/// An update's configuration, with implied values resolved.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct UpdatePolicy {
    /// How many slots are in flight at once.
    pub(super) parallelism: usize,
    /// How long a slot stays in flight after its new task ran.
    pub(super) delay: Duration,
    /// How long a new task that runs is watched.
    pub(super) watch: Duration,
    /// Which of the two tasks comes first.
    pub(super) order: UpdateOrder,
    /// Whether the order is start-first only by default.
    pub(super) may_fall_back: bool,
    /// The action after too many failures.
    pub(super) action: UpdateFailureAction,
    /// From when on a task that does not run counts as failed.
    deadline: Option<Duration>,
    ratio: f32,
    slots: u64,
}

impl UpdatePolicy {
    /// The settings of the update or rollback in progress, if any.
    pub(super) fn of(view: &View, service: &Service) -> Option<Self> {
        let status = service.update_status.as_ref()?;
        let stated = match status.state {
            UpdateState::Updating => service.spec.update.as_ref(),
            UpdateState::RollbackStarted => service.spec.rollback.as_ref(),
            _ => return None,
        };
        Some(Self::new(view, service, stated))
    }

    /// The policy under the `stated` config.
    pub(super) fn new(view: &View, service: &Service, stated: Option<&UpdateConfig>) -> Self {
        let compat = view.compat();
        let config = stated.cloned().unwrap_or_default();
        let options = service.spec.options();
        let deadline = options.start_deadline;
        let order = service.update_order(stated, compat);
        Self {
            parallelism: match config.parallelism {
                0 => usize::MAX,
                some => usize::try_from(some).unwrap_or(usize::MAX),
            },
            delay: config.delay,
            watch: watch(&config, compat),
            order,
            may_fall_back: order == UpdateOrder::StartFirst && config.order.is_none(),
            action: config.failure_action,
            deadline: (compat == Compat::Skep && !deadline.is_zero()).then_some(deadline),
            ratio: config.max_failure_ratio,
            slots: service.update_status.as_ref().map_or(1, |status| status.slots.max(1)),
        }
    }

    /// When a new task that does not run counts as failed, if ever.
    pub(super) fn gives_up(&self, view: &View, task: &Task) -> Option<Time> {
        let deadline = self.deadline.filter(|_| {
            !guard::is_deferred(view, task.service, task.slot) && !awaits_transfer(view, task)
        })?;
        let freed_at = guard::unlocked_at(view, task).max(moved_at(view, task)).unwrap_or_default();
        Some(view.deadline(begin(view, task).max(progressed(task)).max(freed_at), deadline))
    }

    /// The same for a task that may have waited long for its node to return, or for a restart delay.
    pub(super) fn stalls_at(&self, view: &View, task: &Task) -> Option<Time> {
        let is_held = (task.desired, task.status.state) == (TaskState::Ready, TaskState::Ready);
        let unchanged = view.deadline(task.meta.updated_at, self.deadline.filter(|_| !is_held)?);
        Some(self.gives_up(view, task)?.max(unchanged))
    }

    /// Whether this many failures exceed the config's limit.
    fn is_too_much(&self, failures: usize) -> bool {
        self.is_too_much_of(failures, self.slots)
    }

    /// The same if `slots` have the new version, which may be more than were out of date.
    #[expect(clippy::cast_precision_loss, reason = "a ratio of a million slots is precise enough")]
    pub(super) fn is_too_much_of(&self, failures: usize, slots: u64) -> bool {
        self.action != UpdateFailureAction::Continue
            && failures as f32 / self.slots.max(slots) as f32 > self.ratio
    }

    /// Whether the update continues even if every slot fails.
    pub(super) fn tolerates_all(&self) -> bool {
        self.action == UpdateFailureAction::Continue || self.ratio >= 1.0
    }

    /// How long a slot keeps the update from being complete after its new task ran.
    fn rest(&self) -> Duration {
        self.delay.max(self.watch)
    }
}

/// How long a new task is watched after it was seen RUNNING. A delay that is longer leaves a second
/// to watch the last task. Without a monitoring period nothing is watched; Swarm has no such
/// setting, and takes zero for "as long as the delay".
fn watch(config: &UpdateConfig, compat: Compat) -> Duration {
    let is_off = config.monitor.is_zero() && compat == Compat::Skep;
    if !is_off && config.delay >= config.monitor {
        return config.delay.saturating_add(Duration::from_secs(1));
    }
    config.monitor
}

/// A task that an update created and that has not run yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start<'a> {
    pub(super) task: &'a Task,
    /// When it counts as failed; never if none.
    gives_up: Option<Time>,
}

/// The tasks of a running update that still affect its progress.
#[derive(Debug)]
pub(super) struct InFlight<'a> {
    /// Those that have not run yet and are still wanted.
    starting: Vec<Start<'a>>,
    /// The same for superseded updates.
    overtaken: Vec<Start<'a>>,
    /// Those that ran or ended less than the delay ago, by when, and the slots they are in.
    landed: Vec<(Time, Slot)>,
    /// When the last one ran or ended, and its slot.
    last: Option<Time>,
    last_slot: Option<Slot>,
    failures: Vec<(Time, Id<Task>)>,
}

impl<'a> InFlight<'a> {
    pub(super) fn of(view: &'a View, service: &Service, policy: &UpdatePolicy, now: Time) -> Self {
        let (id, version) = (service.id, service.spec_version);
        let started = view.made(id, version, Progress::Starts, Time::ZERO).map(|(_, task)| task);
        let start = |task: &'a Task| Start { task, gives_up: policy.gives_up(view, task) };
        let counts = |task: &&Task| task.is_wanted() && !guard::is_deferred(view, id, task.slot);
        let starting = started.filter(counts).map(start);
        let overtaken = match view.compat() {
            Compat::Skep => view.made_before(id, version, Progress::Starts),
            Compat::Swarm => Vec::new(),
        };
        let overtaken = overtaken.into_iter().filter(counts).map(start);
        let from = before(now, policy.delay);
        let landed = [Progress::Runs, Progress::Ended].into_iter().flat_map(|progress| {
            let recent = view.made(id, version, progress, from);
            recent.map(|(since, task)| (since, task.slot))
        });
        let last = [Progress::Runs, Progress::Ended]
            .into_iter()
            .filter_map(|progress| view.last_made(id, version, progress))
            .map(|(since, task)| (since, task.slot))
            .max();
        let mut in_flight = Self {
            starting: starting.collect(),
            overtaken: overtaken.collect(),
            landed: landed.filter(|(since, _)| since.after(policy.delay) > now).collect(),
            last: last.map(|(since, _)| since),
            last_slot: last.map(|(_, slot)| slot),
            failures: Vec::new(),
        };
        if policy.action != UpdateFailureAction::Continue {
            let ended = view.made(id, version, Progress::Ended, Time::ZERO);
            let failed = ended.filter(|(_, task)| is_failure(view, task, policy));
            in_flight.failures = failed.map(|(_, task)| (task.status.at, task.id)).collect();
        }
        in_flight
    }
}

impl<'a> InFlight<'a> {
    /// How many slots are in flight.
    pub(super) fn busy(&self, now: Time) -> usize {
        self.landed.len() + self.all_starting().filter(|start| !start.is_late(now)).count()
    }

    /// The slots in flight for superseded updates. Taking one over does not reduce availability.
    pub(super) fn overtaken(&self, now: Time) -> impl Iterator<Item = Slot> {
        self.overtaken.iter().filter(move |start| !start.is_late(now)).map(|start| start.task.slot)
    }

    /// The tasks of this update that do not run yet.
    pub(super) fn starting(&self) -> impl Iterator<Item = &'a Task> {
        self.starting.iter().map(|start| start.task)
    }

    /// Why the update is waiting.
    pub(super) fn reason(&self, now: Time) -> UpdateReason {
        let mut tasks = self.all_starting();
        match (tasks.next(), self.busy(now)) {
            (Some(first), _) => UpdateReason::Tasks { first: first.task.id, more: tasks.count() },
            (None, 0) => UpdateReason::Monitor,
            (None, _) => UpdateReason::Delay,
        }
    }

    fn all_starting(&self) -> impl Iterator<Item = &Start<'a>> + Clone {
        self.starting.iter().chain(&self.overtaken)
    }

    /// The highest slot that is in flight, or was last.
    pub(super) fn farthest(&self) -> Option<Slot> {
        let starting = self.starting.iter().map(|start| start.task.slot);
        self.landed.iter().map(|(_, slot)| *slot).chain(starting).chain(self.last_slot).max()
    }

    /// The task whose failure exceeds the limit.
    pub(super) fn failed(&self, policy: &UpdatePolicy, now: Time) -> Option<Id<Task>> {
        let late = self.starting.iter().filter(|start| start.is_late(now));
        let late = late.filter_map(|start| start.gives_up.map(|at| (at, start.task.id)));
        let all = self.failures.iter().copied().chain(late);
        if policy.is_too_much(all.clone().count()) { all.max().map(|(_, task)| task) } else { None }
    }

    /// Whether every new task ran or failed, and was watched for long enough.
    pub(super) fn is_over(&self, policy: &UpdatePolicy, now: Time) -> bool {
        self.all_starting().all(|start| start.is_late(now))
            && self.last.is_none_or(|last| last.after(policy.rest()) <= now)
    }

    /// When there will be too many failures if nothing happens.
    pub(super) fn fails_at(&self, policy: &UpdatePolicy) -> Option<Time> {
        let mut late: Vec<_> = self.starting.iter().filter_map(|start| start.gives_up).collect();
        late.sort_unstable();
        let nth = (0..late.len()).find(|n| policy.is_too_much(self.failures.len() + n + 1))?;
        Some(late[nth])
    }

    /// When another slot may be taken if nothing happens, given that none may be now.
    pub(super) fn room_at(&self, policy: &UpdatePolicy, now: Time) -> Option<Time> {
        self.fewer_at(self.all_starting(), policy, now)
    }

    /// When another slot may be taken over from an update that was overtaken.
    pub(super) fn takeover_at(&self, policy: &UpdatePolicy, now: Time) -> Option<Time> {
        self.fewer_at(self.starting.iter(), policy, now)
    }

    /// When the slots in flight, counting the landed ones and these, drop below the parallelism.
    fn fewer_at<'b>(
        &self,
        starting: impl Iterator<Item = &'b Start<'a>>,
        policy: &UpdatePolicy,
        now: Time,
    ) -> Option<Time>
    where
        'a: 'b,
    {
        let starting: Vec<_> = starting.filter(|start| !start.is_late(now)).collect();
        let busy = self.landed.len() + starting.len();
        let landed = self.landed.iter().map(|(since, _)| since.after(policy.delay));
        let late = starting.into_iter().filter_map(|start| start.gives_up);
        let mut ends: Vec<_> = landed.chain(late).collect();
        ends.sort_unstable();
        ends.get(busy.checked_sub(policy.parallelism)?).copied()
    }

    /// When [`Self::is_over`] will hold if nothing happens.
    pub(super) fn over_at(&self, policy: &UpdatePolicy) -> Option<Time> {
        let mut end = self.last.map(|last| last.after(policy.rest()));
        for start in self.all_starting() {
            end = end.max(Some(start.gives_up?));
        }
        end
    }
}

impl Start<'_> {
    fn is_late(&self, now: Time) -> bool {
        self.gives_up.is_some_and(|at| at <= now)
    }
}

/// Whether a terminated task counts as a failure of its spec.
pub(super) fn is_failure(view: &View, task: &Task, policy: &UpdatePolicy) -> bool {
    let by_managers = fate(task) == Fate::Moved || is_thrown_out(task);
    if (by_managers && view.compat() == Compat::Skep) || is_finished(view, task) {
        return false;
    }
    // The times of a late report say nothing about how long the task ran.
    if let Some(verdict) = task.status.verdict {
        return verdict != Verdict::Confirmed;
    }
    task.status.started_at.is_none_or(|started| {
        !policy.watch.is_zero() && task.status.at.since(started) <= policy.watch
    })
}

/// The earliest time at which a new task could have started: when its predecessors stopped, or the
/// wait for them timed out.
fn begin(view: &View, task: &Task) -> Time {
    let made = task.meta.created_at;
    let latest = made.after(STOP_WAIT_MAX);
    if task.desired == TaskState::Ready {
        return latest;
    }
    let others = view.tasks_in(task.service, task.slot).filter(|other| other.id != task.id);
    let stopped = others.filter(|other| other.status.state.is_terminal());
    stopped.map(|other| other.status.at).max().map_or(made, |last| last.clamp(made, latest))
}

/// When the volumes of a task arrived, unless its slot has run since.
fn moved_at(view: &View, task: &Task) -> Option<Time> {
    let home = Mounts::of(view, task)?.home().filter(|home| home.is_binding)?;
    Some(Time::from_nanos(home.since_ns))
}

/// When a new task last made progress on its node. A download on a slow link can take hours.
fn progressed(task: &Task) -> Time {
    match task.status.state {
        // Each progress message is a write to the task.
        TaskState::Preparing => task.meta.updated_at,
        TaskState::Ready | TaskState::Starting => task.status.at,
        _ => Time::ZERO,
    }
}

fn before(now: Time, by: Duration) -> Time {
    let by = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
    Time::from_nanos(now.as_nanos().saturating_sub(by))
}
