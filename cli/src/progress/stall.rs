//! Tells a slow service from one that cannot converge. Pure: the caller passes the time in.
//!
//! | situation | the wait ends |
//! |---|---|
//! | a pull, a compilation, a volume's move, a health check, an update or restart delay | never: this is progress |
//! | a task ended, and its restart policy creates no other | at once |
//! | no node accepts a task, nodes reject it, or a global service has no node | after [`BLOCKED_MAX`] |
//! | the update is over and left failed tasks (failure action `continue`) | after [`BLOCKED_MAX`] |
//! | a slot keeps failing | at its first failure after [`FAILING_MAX`] |
//! | a slot is already backing off for longer than [`BACKOFF_MAX`] | at once |
//! | a replica stays on a node that is down | after [`BLOCKED_MAX`] |
//! | `depends_on` names a service that makes no progress | after [`DEPENDENCY_MAX`] |
//!
//! Failures and a lack of resources are tolerated while another service of the same command is
//! starting: applications often crash until their database is up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skep_api::{Id, Mode, Origin, Service, Slot, Task, TaskCause, TaskState, UpdateState};

use super::current::{by_slot, has_converged, is_updating};

/// A stopping task keeps what it holds for ten seconds by default; then the obstacle may be gone.
const BLOCKED_MAX: Duration = Duration::from_secs(15);
/// Four attempts with the default back-off.
const FAILING_MAX: Duration = Duration::from_secs(25);
/// A longer back-off follows at least five failures in a row.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Longer than the others, so that the dependency's own failure is the one reported.
const DEPENDENCY_MAX: Duration = Duration::from_secs(40);
/// Managers may write the end of a task and its successor in two entries.
const NO_SUCCESSOR_MAX: Duration = Duration::from_secs(1);

/// What keeps a service from converging.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    NotRestarted,
    NoNode,
    NoEligibleNode,
    Rejected,
    UpdateOver,
    Failing,
    Dependency,
    Disconnected,
}

/// What other services mean for this one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Surroundings {
    /// Another service of the same command is on its first attempt to start.
    pub(super) others_start: bool,
    /// It waits for other services, none of which makes progress.
    pub(super) dependencies_stall: bool,
    /// Some of its tasks stay on nodes that are down.
    pub(super) is_disconnected: bool,
    /// Its volumes are being copied to another node.
    pub(super) is_moving: bool,
}

/// Watches one service.
#[derive(Debug, Default)]
pub(super) struct Stall {
    last_look: Option<Instant>,
    /// The most slots that had converged at once.
    best: usize,
    /// How long each obstacle was present since `best` last rose.
    blocked: BTreeMap<Obstacle, Duration>,
    slots: BTreeMap<Slot, Attempts>,
}

#[derive(Debug, Default)]
struct Attempts {
    current: Option<Id<Task>>,
    has_failed: bool,
    /// The first failure, or the start of a first task that never became healthy.
    since: Option<Instant>,
}

impl Stall {
    /// Looks at the up-to-date `tasks`. Returns the obstacle that has lasted too long, if any.
    pub(super) fn look(
        &mut self,
        service: &Service,
        tasks: &[Task],
        around: Surroundings,
        now: Instant,
    ) -> Option<Obstacle> {
        let elapsed = now - self.last_look.replace(now).unwrap_or(now);
        let slots = by_slot(service, tasks);
        let converged = slots.values().filter(|task| has_converged(service, task)).count();
        if converged > self.best {
            self.best = converged;
            self.blocked.clear();
        }
        let mut is_failing = false;
        for (slot, task) in &slots {
            is_failing |= !self.slots.contains_key(slot)
                && service.spec.backs_off()
                && task.desired == TaskState::Ready
                && restart_delay(service, task) > BACKOFF_MAX;
            is_failing |= self.slots.entry(*slot).or_default().look(task, around, now);
        }
        let mut present = obstacles(service, &slots, around);
        let lasting = present.find(|(obstacle, limit)| {
            let lasted = self.blocked.entry(*obstacle).and_modify(|time| *time += elapsed);
            *lasted.or_default() >= *limit
        });
        lasting.map(|(obstacle, _)| obstacle).or(is_failing.then_some(Obstacle::Failing))
    }
}

impl Attempts {
    /// Whether `task` shows a failure too many. Failures are counted by their successors, since
    /// the failed tasks themselves may be reaped at once.
    fn look(&mut self, task: &Task, around: Surroundings, now: Instant) -> bool {
        let before = self.current.replace(task.id);
        let state = task.status.state;
        let follows_failure =
            is_retry(task) && before.map_or(state < TaskState::Running, |before| before != task.id);
        self.has_failed |= follows_failure;
        if around.others_start || (state == TaskState::Running && !self.has_failed) {
            self.since = None;
        } else if follows_failure || state == TaskState::Starting {
            self.since.get_or_insert(now);
        }
        follows_failure && self.since.is_some_and(|since| now - since >= FAILING_MAX)
    }
}

/// The obstacles that are present, each with how long it is tolerated.
fn obstacles(
    service: &Service,
    slots: &BTreeMap<Slot, &Task>,
    around: Surroundings,
) -> impl Iterator<Item = (Obstacle, Duration)> {
    let any = |is: &dyn Fn(&Task) -> bool| {
        slots.values().any(|task| !has_converged(service, task) && is(task))
    };
    // The tasks of a job may wait for each other's resources.
    let may_free = around.others_start
        || (service.job.is_some() && any(&|task| task.is_active() && task.node.is_some()));
    let may_pass = |task: &Task| match task.status.cause {
        Some(TaskCause::Occupied | TaskCause::Quota) => may_free,
        Some(TaskCause::Volume) => around.is_moving,
        _ => false,
    };
    let is_over = service.update_state() == Some(UpdateState::Completed);
    let is_global = matches!(service.spec.mode, Mode::Global | Mode::GlobalJob);
    let all = [
        (
            Obstacle::NotRestarted,
            NO_SUCCESSOR_MAX,
            any(&|t| !t.is_wanted() && t.status.state.is_terminal()),
        ),
        (Obstacle::NoNode, BLOCKED_MAX, any(&|task| has_no_node(task) && !may_pass(task))),
        (
            Obstacle::NoEligibleNode,
            BLOCKED_MAX,
            is_global && slots.is_empty() && !is_updating(service),
        ),
        (Obstacle::Rejected, BLOCKED_MAX, any(&|task| task.status.state == TaskState::Rejected)),
        (
            Obstacle::UpdateOver,
            BLOCKED_MAX,
            is_over && any(&|t| is_retry(t) && t.desired == TaskState::Ready),
        ),
        (
            Obstacle::Disconnected,
            BLOCKED_MAX,
            around.is_disconnected && !is_global && !any(&is_under_way),
        ),
        (Obstacle::Dependency, DEPENDENCY_MAX, around.dependencies_stall),
    ];
    all.into_iter().filter_map(|(obstacle, limit, present)| present.then_some((obstacle, limit)))
}

/// The delay before a retry starts, including any back-off.
pub(super) fn restart_delay(service: &Service, task: &Task) -> Duration {
    let stored = task.start_after.map_or(Duration::ZERO, |at| at.since(task.meta.created_at));
    let stated = service.spec.task.restart.delay;
    if stored > stated { Duration::from_secs_f64(stored.as_secs_f64().ceil()) } else { stated }
}

/// Whether a task follows one that ended.
pub(super) fn is_retry(task: &Task) -> bool {
    matches!(task.origin, Origin::Restart | Origin::Move)
}

/// Whether managers found no address, port or node for a task.
pub(super) fn has_no_node(task: &Task) -> bool {
    task.is_active() && task.node.is_none() && !task.status.err.is_empty()
}

/// Whether a node is working towards the goal of a task.
pub(super) fn is_under_way(task: &Task) -> bool {
    task.is_active() && task.node.is_some() && task.status.state < task.desired
}

#[cfg(test)]
mod tests;
