//! What a service waits for before it starts for the first time: `depends_on`, kept as the label
//! `skep.depends_on`. Swarm ignores it, and so does this with `--compat=swarm`.
//!
//! | situation | the gate |
//! |---|---|
//! | a task of the service was ever told to run | open, whatever becomes of the others: restarts and updates don't wait |
//! | `started`: a task of the other service runs, or completed | open |
//! | `healthy`: a task of the other service runs: one with a health check does not before it is healthy | open |
//! | `completed_successfully`: a task of the other service completed; of a job, as many as it is to have | open |
//! | the other service sleeps until somebody uses it | open, but for `completed_successfully`: who starts will |
//! | there is no service of that name | closed |
//!
//! Tasks behind a closed gate are made, placed and prepared, and held in desired READY, as those that
//! wait for a restart's delay are: once the gate opens, they start at once.

use std::collections::BTreeMap;

use skep_api::{Compat, Dependency, DependencyCondition, Id, Mode, Service, TaskState};

use crate::store::View;

/// Gates that were looked at, so that a service with many held tasks costs one look.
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

/// What a service waits for before it starts for the first time, in words; nothing if it may start.
pub(crate) fn waits_for(view: &View, service: &Service) -> Vec<String> {
    // Most services wait for nothing, and this is asked for each of their tasks.
    if !service.spec.labels.contains_key(Dependency::LABEL) || view.compat() == Compat::Swarm {
        return Vec::new();
    }
    let needs = Dependency::of(&service.spec.labels);
    let unmet: Vec<String> = needs.iter().filter_map(|need| unmet(view, need)).collect();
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
    let needs = Dependency::of(&service.spec.labels).into_iter();
    needs.filter(|need| unmet(view, need).is_some()).map(|need| need.service).collect()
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
        DependencyCondition::Started => {
            (is_in(&[TaskState::Running, TaskState::Complete]) || service.is_asleep(), "to start")
        }
        DependencyCondition::Healthy => {
            (is_in(&[TaskState::Running]) || service.is_asleep(), "to be healthy")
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
