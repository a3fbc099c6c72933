//! Holds a service's first start until its `depends_on` conditions are met. Swarm ignores them, and
//! so does `--compat=swarm`.
//!
//! | situation | the gate |
//! |---|---|
//! | a task of the service was ever told to run | open: restarts and updates never wait |
//! | `started`: a task of the other service runs, or completed | open |
//! | `healthy`: a task of the other service runs, which implies that its health check passed | open |
//! | `completed_successfully`: a task of the other service completed, or all tasks of a job | open |
//! | the other service is scaled to zero | open, except for `completed_successfully`: the first request wakes it |
//! | there is no service of that name | closed |
//!
//! Tasks behind a closed gate are created, placed and prepared. They are held in desired READY, as
//! during a restart delay, so they start as soon as the gate opens.

use std::collections::BTreeMap;

use skep_api::{Compat, Dependency, DependencyCondition, Id, Mode, Service, TaskState};

use crate::store::View;

/// Caches each service's gate, so that it is evaluated once for all its held tasks.
#[derive(Debug, Default)]
pub(crate) struct Gates(BTreeMap<Id<Service>, bool>);

impl Gates {
    /// Whether a service may not start yet.
    pub(crate) fn is_closed(&mut self, view: &View, service: Id<Service>) -> bool {
        *self.0.entry(service).or_insert_with(|| {
            view.service(service).is_some_and(|service| is_closed(view, service))
        })
    }
}

/// Whether a service may not start yet.
pub(crate) fn is_closed(view: &View, service: &Service) -> bool {
    !waits_for(view, service).is_empty()
}

/// Describes each condition that delays a service's first start. It is empty if the service may
/// start.
pub(crate) fn waits_for(view: &View, service: &Service) -> Vec<String> {
    if view.compat() == Compat::Swarm {
        return Vec::new();
    }
    let settings = view.service_settings(service);
    let unmet: Vec<String> =
        settings.depends_on.iter().filter_map(|need| unmet(view, need)).collect();
    match unmet.is_empty() || has_started(view, service) {
        true => Vec::new(),
        false => unmet,
    }
}

/// The names of the services that keep `service` from its first start.
pub fn unmet_dependencies(view: &View, service: &Service) -> Vec<String> {
    if !is_closed(view, service) {
        return Vec::new();
    }
    let settings = view.service_settings(service);
    let needs = settings.depends_on.iter();
    needs.filter(|need| unmet(view, need).is_some()).map(|need| need.service.clone()).collect()
}

fn has_started(view: &View, service: &Service) -> bool {
    view.tasks_of(service.id).any(|task| {
        matches!(task.desired, TaskState::Running | TaskState::Complete)
            || task.status.started_at.is_some()
    })
}

fn unmet(view: &View, need: &Dependency) -> Option<String> {
    let name = &need.service;
    let Some(service) = view.service_named(name) else {
        return Some(format!("{name}, which does not exist"));
    };
    let is_in = |states: &[TaskState]| {
        view.tasks_of(service.id).any(|task| states.contains(&task.status.state))
    };
    let (met, wanted) = match need.condition {
        DependencyCondition::Started => (
            is_in(&[TaskState::Running, TaskState::Complete]) || view.is_asleep(service),
            "to start",
        ),
        DependencyCondition::Healthy => {
            (is_in(&[TaskState::Running]) || view.is_asleep(service), "to be healthy")
        }
        DependencyCondition::CompletedSuccessfully => (has_completed(view, service), "to complete"),
    };
    (!met).then(|| format!("{name} {wanted}"))
}

fn has_completed(view: &View, service: &Service) -> bool {
    let iteration = service.job.map_or(0, |job| job.iteration);
    let current = || view.tasks_of(service.id).filter(|task| task.job_iteration == iteration);
    let complete = current().filter(|task| task.status.state == TaskState::Complete).count() as u64;
    match service.spec.mode {
        Mode::ReplicatedJob { total_completions, .. } => complete >= total_completions,
        Mode::GlobalJob => {
            let runs = |state: TaskState| !state.is_terminal();
            complete > 0 && !current().any(|task| task.is_wanted() && runs(task.status.state))
        }
        Mode::Replicated { .. } | Mode::Global => complete > 0,
    }
}
