//! The fix for each cause of a task's failure.

use skep_api::{Task, TaskCause, TaskState};

/// The first line of a task's error, and the node's hint in it.
pub(super) fn split(task: &Task) -> (&str, Option<&str>) {
    task.status.error_and_hint().unwrap_or(("the task exited with code 0", None))
}

/// What to do about the way in which `task` ended.
pub(super) fn fix(task: &Task) -> &str {
    if task.status.state == TaskState::Complete {
        return "a service that runs once needs the restart condition `on-failure` or `none`";
    }
    match task.status.cause {
        Some(TaskCause::NoSuchImage) => {
            "check the image name, build it with `skep build` or load it with `skep image load`; \
             Skep runs WebAssembly components, not Linux containers"
        }
        Some(TaskCause::Disk) => {
            "`skep node ls` shows the nodes' conditions and what to do about them"
        }
        Some(TaskCause::NodeOutOfMemory) => {
            "reserve memory for the service, or give it a node with more"
        }
        Some(TaskCause::OutOfMemory) => "raise the service's memory limit",
        Some(TaskCause::Unhealthy) => "correct the health check, or increase its start period",
        _ => split(task).1.unwrap_or("correct the cause and update the service"),
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Id, Service, ServiceSpec, Slot};

    use super::*;

    #[test]
    fn a_fix_follows_from_the_kind_of_failure_and_not_from_its_words() {
        let service = Service::new(Id::from_u128(1), ServiceSpec::default());
        let mut task = Task::new(Id::from_u128(2), &service, Slot::Number(1));
        task.status.err = "No such image: bind-memory:1; hint: load it".to_owned();
        for (cause, hint, expected) in [
            (None, None, "correct the cause"),
            (None, Some("load it"), "load it"),
            (Some(TaskCause::Exited), None, "correct the cause"),
            (Some(TaskCause::OutOfMemory), None, "raise the service's memory limit"),
            (Some(TaskCause::NodeOutOfMemory), None, "reserve"),
            (Some(TaskCause::Unhealthy), None, "correct the health check"),
            (Some(TaskCause::NoSuchImage), Some("load it"), "check the image name"),
        ] {
            (task.status.cause, task.status.hint) = (cause, hint.map(str::to_owned));
            assert!(fix(&task).starts_with(expected), "{cause:?}: {}", fix(&task));
        }
    }
}
