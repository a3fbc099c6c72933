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
    match task.status.cause() {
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
        for (error, expected) in [
            ("task: trapped: out of bounds memory access", "correct the cause"),
            ("task: trapped: in resize_image, bind, unhealthy: x; hint: y", "correct the cause"),
            ("task: non-zero exit (3)", "correct the cause"),
            ("task: out of memory (limit 8 MiB)", "raise the service's memory limit"),
            ("task: out of memory (limit 1 GiB for all tasks of this node together)", "reserve"),
            ("task: unhealthy: GET /image: status 500: no memory", "correct the health check"),
            ("task: non-zero exit (1): unhealthy: cannot bind", "correct the health check"),
            ("No such image: bind-memory:1; hint: load it", "check the image name"),
            ("invalid mount: `/images`; hint: use a volume", "use a volume"),
            ("the volume `image-memory` is in use", "correct the cause"),
        ] {
            task.status.err = error.to_owned();
            assert!(fix(&task).starts_with(expected), "{error}: {}", fix(&task));
        }
    }
}
