//! Creates the tasks of a large service or job only as nodes take them.
//!
//! | situation | result |
//! |---|---|
//! | as many of its tasks wait for an address, a quota or a node as may | its other slots get no task yet |
//! | one of those is placed | the next pass fills more slots |
//! | slots are left, and a task that never had a node is out of date | it is replaced at once, or it would take the room that an update frees |

use skep_api::{Mode, Origin, Service, Task, TaskState};

use super::PASS_CHANGES_MAX;
use crate::query::depends_on;
use crate::query::dirty::Dirty;
use crate::query::outdated::Outdated;
use crate::state::{Change, Rollout, View};

/// How many tasks of a service may wait, at about 2 kB each. A service with more on nodes may have as
/// many again, up to the size of a pass, so that it takes few passes to place.
pub(super) const WAITING_MAX: usize = 1_000;

/// How many more slots of a service may get their first task now.
pub(super) fn room(view: &View, service: &Service) -> usize {
    if !is_large(service) {
        return PASS_CHANGES_MAX;
    }
    let placed: u64 = view.spread_of(service.id).map(|(_, tasks)| tasks).sum();
    let limit = usize::try_from(placed).unwrap_or(usize::MAX).clamp(WAITING_MAX, PASS_CHANGES_MAX);
    limit.saturating_sub(waiting(view, service).count())
}

/// The waiting tasks that give way to the current version, given that slots are left.
pub(super) fn superseded<'a>(view: &'a View, service: &'a Service) -> Vec<&'a Task> {
    if !is_large(service)
        || Rollout::holding(view, service).is_some()
        || depends_on::is_closed(view, service)
    {
        return Vec::new();
    }
    let outdated = Outdated::new(view, service);
    let is_alone = |task: &Task| view.tasks_in(task.service, task.slot).count() == 1;
    waiting(view, service).filter(|task| outdated.is_outdated(task) && is_alone(task)).collect()
}

/// Marks the services that may fill more slots after the scheduler's `changes`.
pub(super) fn mark_relieved(view: &View, changes: &[Change], left: &mut Dirty) {
    let mut marked = None;
    for change in changes {
        if let Change::TaskAssign { task, node: Some(_), .. } = change
            && let Some(task) = view.task(*task).filter(|task| Some(task.service) != marked)
            // A replacement that is placed at once leaves as many waiting as before.
            && (task.origin == Origin::Fill || !task.status.err.is_empty())
            && let Some(service) = view.service(task.service)
        {
            marked = Some(service.id);
            match service.job {
                _ if !is_large(service) => {}
                Some(_) => left.slots.extend([(service.id, task.slot)]),
                None => left.services.extend([service.id]),
            }
        }
    }
}

/// Says how many replicas have no task yet, if any.
pub(crate) fn describe(view: &View, service: &Service) -> Option<String> {
    let tasks =
        Vec::from_iter(view.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove));
    let slots = tasks.chunk_by(|a, b| a.slot == b.slot).count() as u64;
    let left = service.replicas()?.saturating_sub(slots);
    (left > 0 && room(view, service) == 0)
        .then(|| format!("{left} more replicas get a task as the waiting ones are placed"))
}

fn is_large(service: &Service) -> bool {
    let tasks = match service.spec.mode {
        Mode::ReplicatedJob { max_concurrent, .. } => Some(max_concurrent),
        _ => service.replicas(),
    };
    tasks.is_some_and(|tasks| tasks > WAITING_MAX as u64)
}

fn waiting<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    view.unplaced().filter(|task| {
        task.service == service.id
            && task.is_wanted()
            && (service.job.is_none() || crate::query::tasks::is_current(service, task))
    })
}
