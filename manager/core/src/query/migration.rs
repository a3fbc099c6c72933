//! Migrations: the services that another one waits for with `completed_successfully`.
//!
//! [`super::depends_on`] keeps the waiting service's new spec from running until they have completed.
//!
//! | the migration's current run | the waiting service |
//! |---|---|
//! | is in progress | keeps its tasks, and replaces a lost one from that task's own spec |
//! | completed | is updated |
//! | failed, and its restart policy allows no further attempt | returns to its previous spec |
//! | is retried without limit, and fails again after [`RETRIES_MAX`] | the same |
//! | was rolled back automatically, or waits for a migration that failed | the same |
//!
//! All of this follows from the stored services and tasks, so a new leader continues it.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{
    Compat, DependencyCondition, Mode, Origin, Service, ServiceSpec, Task, TaskState, Time,
};

use super::outdated::Outdated;
use crate::query::tasks::is_restarted;
use crate::query::updates::has_rolled_back;
use crate::query::{faults, standing};
use crate::state::View;

/// How long a migration without `max_attempts` may keep failing, for example until its database is
/// up. A waiting client gives up after the same time.
const RETRIES_MAX: Duration = Duration::from_secs(25);

/// The existing migrations that `service` waits for. A scheduled job is not one, because its runs
/// have nothing to do with a deploy, and a service without replicas is switched off.
pub(crate) fn of<'a>(view: &'a View, service: &Service) -> Vec<&'a Service> {
    if view.compat() == Compat::Swarm {
        return Vec::new();
    }
    let settings = view.service_settings(service);
    let needs = settings.options.depends_on.iter();
    needs
        .filter(|need| need.condition == DependencyCondition::CompletedSuccessfully)
        .filter_map(|need| view.service_named(&need.service))
        .filter(|found| found.id != service.id && !view.service_settings(found).is_scheduled)
        .filter(|found| found.spec.mode != Mode::Replicated { replicas: 0 })
        .collect()
}

/// Whether going from `old` to `new` needs the migrations. A restart, a move and new secrets do not,
/// so that they remain possible while a migration is broken.
pub(crate) fn is_release(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut same = old.task.clone();
    same.force_update = new.task.force_update;
    same.placement.clone_from(&new.task.placement);
    same.component.secrets.clone_from(&new.task.component.secrets);
    same.component.registry_auth.clone_from(&new.task.component.registry_auth);
    same != new.task || old.endpoint != new.endpoint
}

/// Whether the current run of `service` has completed.
pub(crate) fn has_completed(view: &View, service: &Service) -> bool {
    let run = current_run(view, service);
    let complete = run.iter().filter(|task| task.status.state == TaskState::Complete).count();
    match service.spec.mode {
        Mode::ReplicatedJob { total_completions, .. } => complete as u64 >= total_completions,
        Mode::GlobalJob if standing::covers_all_nodes(view, service) => {
            standing::has_completed(view, service)
        }
        Mode::GlobalJob => {
            let runs = |task: &&Task| task.is_wanted() && !task.status.state.is_terminal();
            complete > 0 && !run.iter().any(runs) && !has_given_up(view, service)
        }
        // After an automatic rollback, the tasks that completed belong to the spec before.
        Mode::Replicated { .. } | Mode::Global => complete > 0 && !has_rolled_back(service),
    }
}

/// Whether the current run of `service` ended without completing.
pub(crate) fn has_failed(view: &View, service: &Service) -> bool {
    has_rolled_back(service) || (has_given_up(view, service) && !has_completed(view, service))
}

/// The migration whose failure ends the update of `service` that began at `since`.
pub(crate) fn failed<'a>(view: &'a View, service: &Service, since: Time) -> Option<&'a Service> {
    let mut queue = of(view, service);
    let mut seen = BTreeSet::from([service.id]);
    while let Some(migration) = queue.pop() {
        if !seen.insert(migration.id) || has_completed(view, migration) {
            continue;
        }
        if has_failed(view, migration) || keeps_failing(view, migration, since) {
            return Some(migration);
        }
        queue.extend(of(view, migration));
    }
    None
}

/// The tasks of a job's current iteration, or those of another service's newest spec unless an
/// update has yet to replace them.
pub(crate) fn current_run<'a>(view: &'a View, service: &Service) -> Vec<&'a Task> {
    let tasks = view.tasks_of(service.id);
    if service.job.is_some() {
        return tasks.filter(|task| crate::query::tasks::is_current(service, task)).collect();
    }
    let tasks: Vec<_> = tasks.collect();
    let outdated = Outdated::new(view, service);
    let newest = tasks.iter().max_by_key(|task| (task.meta.created_at, task.id));
    let version = newest.filter(|task| !outdated.is_outdated(task)).map(|task| task.spec_version);
    tasks.into_iter().filter(|task| Some(task.spec_version) == version).collect()
}

fn has_given_up(view: &View, service: &Service) -> bool {
    current_run(view, service).into_iter().any(|task| {
        faults::has_failed(task)
            && view.newest_in(service.id, task.slot).is_some_and(|newest| newest.id == task.id)
            && !is_restarted(view, task, view.time())
    })
}

fn keeps_failing(view: &View, service: &Service, since: Time) -> bool {
    let is_unlimited = service.spec.task.restart.max_attempts == 0;
    current_run(view, service).into_iter().any(|task| {
        faults::has_failed(task)
            && matches!(task.origin, Origin::Restart | Origin::Move)
            // A rejection does not count as an attempt.
            && (is_unlimited || task.status.state == TaskState::Rejected)
            && task.status.at >= since.after(RETRIES_MAX)
    })
}
