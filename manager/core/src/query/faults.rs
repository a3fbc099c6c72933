//! Why the last deploy of a service failed.

use skep_api::{Id, Service, Task, TaskCause, TaskState, TaskStatus, Time};

use crate::state::{CAUSE_BYTES_MAX, View, one_line};

/// What went wrong with the current spec of one of these services; empty if no task tells.
pub(crate) fn deploy_fault(view: &View, services: impl Iterator<Item = Id<Service>>) -> String {
    let tasks = services.filter_map(|id| view.service(id)).flat_map(|service| {
        let tasks = view.tasks_of(service.id).filter(|it| it.spec_version == service.spec_version);
        tasks.filter(|task| has_failed(task) || is_unplaceable(task)).map(move |it| (service, it))
    });
    let last = tasks.max_by_key(|(_, task)| (has_failed(task), task.status.at, task.id));
    last.map_or_else(String::new, |(service, task)| {
        let how = if has_failed(task) { ending(view, task).0 } else { task.status.err.clone() };
        one_line(&format!("in service {}, {how}", service.spec.name), CAUSE_BYTES_MAX)
    })
}

/// How a task ended. The error of one that has run may quote the guest, and so a secret.
pub(crate) fn ending(view: &View, task: &Task) -> Fault {
    if task.status.state == TaskState::Failed
        && let Some(server) = view.task_settings(task).and_then(|it| it.external.as_ref())
    {
        return (format!("the external server {server} failed its health check"), task.status.at);
    }
    let cause = match (task.status.state, &task.status.exit) {
        (TaskState::Rejected, _) => format!("a task was rejected: {}", rejection(&task.status)),
        (_, Some(exit)) => format!("a task exited with code {}", exit.code),
        (TaskState::Complete, None) => "a task exited".to_owned(),
        _ => "a task failed".to_owned(),
    };
    (cause, task.status.at)
}

pub(crate) fn is_unplaceable(task: &Task) -> bool {
    task.is_wanted() && task.status.state <= TaskState::Pending && !task.status.err.is_empty()
}

pub(crate) fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// The first clause of a node's error. Its details and its hint may quote a login, a registry's
/// response, a credential helper's output or a template.
fn rejection(status: &TaskStatus) -> &str {
    let (error, _) = status.error_and_hint().unwrap_or_default();
    match status.cause {
        Some(TaskCause::NoSuchImage) => error,
        _ => error.split(": ").next().unwrap_or_default(),
    }
}

/// A cause and its start.
pub(crate) type Fault = (String, Time);
