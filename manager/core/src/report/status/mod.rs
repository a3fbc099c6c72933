//! A service's task counts, as `service ls` shows them (semantics part 14, line 101).

pub(crate) mod rollout;
pub(crate) mod routes;

use skep_api::{Compat, Mode, Service, Task, TaskState};

use crate::query::targets::state::{DeviceProgress, device_states, runs};
use crate::state::View;
use crate::write::decide::job::ended_by_itself;

/// The numbers of a service: `running/desired`, and `completed` for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServiceStatus {
    /// Tasks observed RUNNING, whatever their desired state: `4/2` while two are stopping. Tasks on
    /// down or removed nodes do not count, nor do those that their node is starting again. For a
    /// global service, the nodes on which a task serves.
    pub running: u64,
    /// The desired count: replicas (zero when scaled to zero); a job's concurrency (not its
    /// remainder); for a global service, the nodes that should run it; for a global job, the nodes
    /// on which it has failed or has yet to complete.
    pub desired: u64,
    /// Tasks that completed; for a job, those of its current iteration.
    pub completed: u64,
}

/// Counts a service's tasks; for a job, only those of the current iteration.
pub fn service_status(view: &View, service: &Service) -> ServiceStatus {
    let iteration = service.job.map(|job| job.iteration);
    let counts = |task: &&Task| iteration.is_none_or(|current| task.job_iteration == current);
    let mut status = ServiceStatus::default();
    let mut to_run = 0;
    let mut to_complete = 0;
    for task in view.tasks_of(service.id).filter(counts) {
        let (seen, desired) = (task.status.state, task.desired);
        status.running += u64::from(runs(view, task));
        status.completed += u64::from(seen == TaskState::Complete);
        to_run += u64::from(desired == TaskState::Running);
        to_complete += u64::from(desired == TaskState::Complete && seen != TaskState::Complete);
    }
    status.desired = match service.spec.mode {
        Mode::Replicated { replicas } => service.replicas().unwrap_or(replicas),
        Mode::ReplicatedJob { .. } if view.service_settings(service).is_scheduled => {
            view.at_work(service.id)
        }
        Mode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        Mode::Global if counts_nodes(view) => {
            let mut devices = device_states(view, service);
            devices.retain(|device| device.progress != DeviceProgress::Finished);
            status.running =
                devices.iter().filter(|device| device.serving.is_some()).count() as u64;
            devices.len() as u64
        }
        Mode::GlobalJob if counts_nodes(view) && !view.service_settings(service).is_scheduled => {
            let tasks = Vec::from_iter(view.tasks_of(service.id).filter(counts));
            let is_owed = |slot: &&[&Task]| {
                slot.iter().all(|task| task.status.state != TaskState::Complete)
                    && slot.iter().any(|task| task.is_wanted() || ended_by_itself(task))
                    && slot[0].slot.node().is_some_and(|node| view.node(node).is_some())
            };
            tasks.chunk_by(|a, b| a.slot == b.slot).filter(is_owed).count() as u64
        }
        Mode::Global => to_run,
        Mode::GlobalJob => {
            let on_nodes = crate::query::standing::running(view, service);
            status.running += on_nodes;
            to_complete + on_nodes
        }
    };
    status
}

/// Swarm counts the tasks that are told to run, so a node drops out while its task fails.
fn counts_nodes(view: &View) -> bool {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::FailingDeviceUncounted) {
        return false;
    }
    view.compat() == Compat::Skep
}

#[cfg(test)]
mod tests {
    use skep_api::{JobStatus, ServiceSpec, Slot};

    use super::*;
    use crate::tests::{Cluster, cluster};
    use crate::{Change, Object};

    /// A service of that mode with tasks in these states: seen, desired, iteration.
    fn count(mode: Mode, tasks: &[(TaskState, TaskState, u64)]) -> (Cluster, Service) {
        let mut cluster = cluster("compat swarm\nnode n1");
        let spec = ServiceSpec { name: "web".to_owned(), mode, ..ServiceSpec::default() };
        let mut service = Service::new(cluster.ids.next(), spec);
        if let Some(job) = &mut service.job {
            *job = JobStatus { iteration: 2, ..*job };
        }
        let mut changes = vec![Change::Create(Object::Service(service.clone()))];
        for (slot, (seen, desired, job_iteration)) in tasks.iter().enumerate() {
            let slot = Slot::Number(slot as u64);
            let mut task = Task::new(cluster.ids.next(), &service, slot);
            (task.status.state, task.desired) = (*seen, *desired);
            task.job_iteration = *job_iteration;
            changes.push(Change::Create(Object::Task(task)));
        }
        cluster.apply(changes);
        (cluster, service)
    }

    fn status(mode: Mode, tasks: &[(TaskState, TaskState, u64)]) -> (u64, u64, u64) {
        let (cluster, service) = count(mode, tasks);
        let status = service_status(&cluster.view(), &service);
        (status.running, status.desired, status.completed)
    }

    #[test]
    fn tasks_on_a_node_that_is_down_do_not_count_as_running() {
        let view =
            cluster("node n1\nnode n2\nsvc web replicas=2\nrun\nnode n2 down\ndecide").view();
        let status = service_status(&view, view.service_named("web").expect("web"));
        assert_eq!((status.running, status.desired), (1, 2));
    }

    #[test]
    fn behaviour_101_the_numbers_of_a_service_are_counted_by_its_mode() {
        use TaskState::{Complete, Failed, Pending, Remove, Running, Shutdown};
        let replicated = Mode::Replicated { replicas: 2 };
        let over_full = [(Running, Running, 0), (Running, Running, 0), (Running, Remove, 0)];
        assert_eq!(status(replicated, &over_full), (3, 2, 0), "whatever runs, runs");
        let ended = [(Pending, Running, 0), (Failed, Shutdown, 0), (Complete, Shutdown, 0)];
        assert_eq!(status(replicated, &ended), (0, 2, 1));
        assert_eq!(status(Mode::Global, &over_full), (3, 2, 0), "as many as are to run");
        let job = [
            (Complete, Complete, 2),
            (Running, Complete, 2),
            (Failed, Shutdown, 2),
            (Complete, Complete, 1),
            (Running, Remove, 1),
        ];
        let replicated_job = Mode::ReplicatedJob { max_concurrent: 3, total_completions: 9 };
        assert_eq!(status(replicated_job, &job), (1, 3, 1), "of the current iteration");
        assert_eq!(status(Mode::GlobalJob, &job), (1, 1, 1), "those not completed yet");
    }
}
