//! Services in virtual time, polled once a second.

use skep_api::ServiceSpec;

use super::*;

const ONE: Mode = Mode::Replicated { replicas: 1 };
const ALONE: Surroundings = Surroundings {
    others_start: false,
    dependencies_stall: false,
    is_disconnected: false,
    is_moving: false,
};

fn service(mode: Mode) -> Service {
    Service::new(Id::from_u128(1), ServiceSpec { mode, ..ServiceSpec::default() })
}

/// The task of slot 1 after `failures`.
fn task(failures: u64, state: TaskState) -> Task {
    let mut task = Task::new(Id::from_u128(failures.into()), &service(ONE), Slot::Number(1));
    task.origin = if failures == 0 { Origin::Fill } else { Origin::Restart };
    (task.node, task.status.state) = (Some(Id::from_u128(1)), state);
    task
}

fn unplaced(cause: Option<TaskCause>) -> Task {
    let mut task = Task { node: None, ..task(0, TaskState::Pending) };
    (task.status.err, task.status.cause) = ("no suitable node".to_owned(), cause);
    task
}

/// The second at which the wait ends within an hour, and why.
fn verdict(
    mode: Mode,
    around: Surroundings,
    tasks: impl Fn(u64) -> Vec<Task>,
) -> Option<(u64, Obstacle)> {
    let (service, mut stall, start) = (service(mode), Stall::default(), Instant::now());
    (0..3600).find_map(|second| {
        let now = start + Duration::from_secs(second);
        Some((second, stall.look(&service, &tasks(second), around, now)?))
    })
}

#[test]
fn slow_starts_and_delays_are_progress() {
    for state in [TaskState::Preparing, TaskState::Ready, TaskState::Starting] {
        for failures in [0, 1] {
            assert_eq!(verdict(ONE, ALONE, |_| vec![task(failures, state)]), None, "{state:?}");
        }
    }
    let one_late_crash = |second| vec![task(u64::from(second > 600), TaskState::Running)];
    assert_eq!(verdict(ONE, ALONE, one_late_crash), None);
}

#[test]
fn lasting_obstacles_end_the_wait_within_a_minute() {
    let given_up = Task { desired: TaskState::Shutdown, ..task(0, TaskState::Failed) };
    for (task, expected) in [
        (given_up, (1, Obstacle::NotRestarted)),
        (unplaced(None), (15, Obstacle::NoNode)),
        (task(1, TaskState::Rejected), (15, Obstacle::Rejected)),
    ] {
        assert_eq!(verdict(ONE, ALONE, |_| vec![task.clone()]), Some(expected));
    }
    assert_eq!(verdict(Mode::Global, ALONE, |_| vec![]), Some((15, Obstacle::NoEligibleNode)));
    let gated = Surroundings { dependencies_stall: true, ..ALONE };
    let held = |_| vec![task(0, TaskState::Ready)];
    assert_eq!(verdict(ONE, gated, held), Some((40, Obstacle::Dependency)));
}

#[test]
fn a_task_may_wait_for_its_volume_while_that_moves() {
    let waiting = |_| vec![unplaced(Some(TaskCause::Volume))];
    assert_eq!(verdict(ONE, Surroundings { is_moving: true, ..ALONE }, waiting), None);
    assert_eq!(verdict(ONE, ALONE, waiting), Some((15, Obstacle::NoNode)));
}

#[test]
fn a_crash_loop_ends_the_wait_unless_another_service_is_starting() {
    let crashing = |second: u64| vec![task(second / 5, TaskState::Running)];
    assert_eq!(verdict(ONE, ALONE, crashing), Some((30, Obstacle::Failing)));
    assert_eq!(verdict(ONE, Surroundings { others_start: true, ..ALONE }, crashing), None);
    let never_healthy = |second: u64| vec![task(second / 90, TaskState::Starting)];
    assert_eq!(verdict(ONE, ALONE, never_healthy), Some((90, Obstacle::Failing)));
}

#[test]
fn the_tasks_of_a_job_may_queue_for_resources() {
    let job = Mode::ReplicatedJob { max_concurrent: 2, total_completions: 2 };
    let queued = unplaced(Some(TaskCause::Occupied));
    let running = Task { slot: Slot::Number(0), ..task(0, TaskState::Running) };
    assert_eq!(verdict(job, ALONE, |_| vec![running.clone(), queued.clone()]), None);
    assert_eq!(verdict(job, ALONE, |_| vec![queued.clone()]), Some((15, Obstacle::NoNode)));
}
