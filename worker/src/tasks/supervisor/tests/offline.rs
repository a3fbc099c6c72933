//! A worker that starts while no manager is reachable.

use std::sync::atomic::AtomicU64;

use super::*;
use crate::storage::assignment_cache::AssignmentCache;

/// The test node's clock, in seconds.
type Hour = Arc<AtomicU64>;

/// Starts a node whose managers are unreachable.
fn start_alone(root: tempfile::TempDir, hour: &Hour) -> Swarm {
    let hour = hour.clone();
    let clock = Clock::new(move || Time::from_secs(hour.load(Ordering::SeqCst)));
    Swarm::start_with(root, clock, |managers| managers.away.store(true, Ordering::SeqCst))
}

/// A task that reads secret 5, which may be cached for `lent` seconds.
fn reads(id: u128, lent: Option<u64>) -> AssignmentItem {
    let mut task = assignment(id, TaskState::Running);
    let source = FileSource::Secret(Id::from_u128(5));
    task.grant.files = vec![FileGrant { path: "/run/secrets/pw".to_owned(), mode: 0o400, source }];
    task.grant.offline_secrets = lent.map(Duration::from_secs);
    item(task)
}

fn all() -> Vec<AssignmentItem> {
    let secret = AssignmentItem::Secret(Id::from_u128(5), SecretBytes::new(b"hunter2".to_vec()));
    vec![wanted(1), reads(2, None), reads(3, Some(1000)), secret]
}

/// Waits until the tasks here are in these states, by their ids; returns what they wait for.
async fn here(swarm: &Swarm, expected: [TaskState; 3]) -> Vec<String> {
    let limit = Instant::now() + Duration::from_secs(120);
    loop {
        let mut tasks = swarm.worker.tasks().await;
        tasks.sort_by_key(|here| here.task.task);
        let states: Vec<TaskState> = tasks.iter().map(|here| here.state).collect();
        if states == expected {
            return tasks.into_iter().map(|here| here.status.err).collect();
        }
        assert!(Instant::now() < limit, "{tasks:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_managers_starts_what_it_knew_and_their_word_replaces_it() {
    use TaskState::{Assigned, Running};
    let hour = Hour::new(AtomicU64::new(5000));
    let swarm = Swarm::start();
    swarm.assign(all());
    for id in 1..=3 {
        swarm.reaches(id, Running).await;
    }
    swarm.worker.stop(Parting::Stops).await;

    let swarm = start_alone(swarm.root, &hour);
    let why = here(&swarm, [Running, Assigned, Running]).await;
    assert!(skep_worker_core::RECALL_AFTER < Duration::from_secs(5));
    assert_eq!(why, ["", "waits for a manager: its secrets are kept in memory only", ""]);
    assert_eq!(swarm.runs(), 2);

    // The third is wanted no more; the second has its secret again.
    swarm.managers.away.store(false, Ordering::SeqCst);
    let ran = |item| match item {
        AssignmentItem::Task(task) if task.task == Id::from_u128(3) => None,
        AssignmentItem::Task(mut task) => {
            task.status.state = Running;
            Some(AssignmentItem::Task(task))
        }
        other => Some(other),
    };
    swarm.assign(all().into_iter().filter_map(ran).collect());
    let restarted = |reported: &[TaskReport]| {
        [1, 2].iter().all(|id| {
            reported.iter().any(|r| r.task == Id::from_u128(*id) && r.status.restarts == 1)
        })
    };
    swarm.managers.reported("both run again", restarted).await;
    assert_eq!((swarm.runs(), swarm.worker.tasks().await.len()), (3, 2));
}

// Tokio's clock is not paused here, because the supervisor's deadlines follow real time.
#[tokio::test]
async fn secrets_that_were_lent_are_of_no_use_when_their_time_is_over() {
    use TaskState::{Assigned, Running};
    let hour = Hour::new(AtomicU64::new(5000));
    let swarm = start_alone(tempfile::tempdir().expect("a directory"), &hour);
    swarm.managers.away.store(false, Ordering::SeqCst);
    swarm.assign(all());
    swarm.reaches(3, Running).await;
    swarm.worker.stop(Parting::Silent).await;
    let cached = swarm.root.path().join("kept");
    let secrets = || {
        let names =
            std::fs::read_dir(&cached).expect("a directory").map(|entry| entry.expect("one"));
        names.filter(|entry| entry.file_name().to_string_lossy().starts_with("secret-")).count()
    };
    assert_eq!(secrets(), 1);

    // The calendar is frozen but time passes: the third runs for the remaining period.
    hour.store(5985, Ordering::SeqCst);
    let swarm = start_alone(swarm.root, &hour);
    let limit = Instant::now() + Duration::from_secs(120);
    while swarm.runs() < 2 {
        assert!(Instant::now() < limit, "it did not start");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let why = here(&swarm, [Running, Assigned, Assigned]).await;
    assert_eq!(why[2], "waits for a manager: its secrets may be used offline only for 16m40s");
    swarm.worker.stop(Parting::Silent).await;
    assert_eq!(secrets(), 0, "it is erased");

    // Setting the clock back does not revive it.
    hour.store(0, Ordering::SeqCst);
    let swarm = start_alone(swarm.root, &hour);
    here(&swarm, [Running, Assigned, Assigned]).await;
}

/// Starts a second node from a copy of the first one's cache, as after a power cut at this moment.
fn after_power_cut(swarm: &Swarm) -> tempfile::TempDir {
    let root = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(root.path().join("kept")).expect("created");
    let cache = "kept/assignments";
    std::fs::copy(swarm.root.path().join(cache), root.path().join(cache)).expect("cached");
    root
}

async fn wait_until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let limit = Instant::now() + Duration::from_secs(60);
    while !is_done().await {
        assert!(Instant::now() < limit, "{what} did not happen");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_was_reported_complete_does_not_run_again() {
    let jobs =
        || vec![item(assignment(1, TaskState::Complete)), item(assignment(2, TaskState::Complete))];
    let swarm = Swarm::start();
    swarm.assign(jobs()[..1].to_vec());
    swarm.reaches(1, TaskState::Running).await;
    swarm.assign(jobs());
    swarm.reaches(2, TaskState::Running).await;
    swarm.run(0).end(Outcome::Exited(0));
    swarm.reaches(1, TaskState::Complete).await;
    let [offline, online] = [(); 2].map(|()| after_power_cut(&swarm));

    let swarm = start_alone(offline, &Hour::default());
    wait_until("the unfinished job's start", async || swarm.worker.running() == 1).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(swarm.runs(), 1);

    // Nor does it if the managers lost the report.
    let swarm = Swarm::start_in(online);
    swarm.assign(jobs());
    swarm.reaches(1, TaskState::Complete).await;
    swarm.reaches(2, TaskState::Running).await;
    assert_eq!(swarm.runs(), 1);
}

/// A job, a standalone task and a standalone server that must not restart, as managers list them.
fn once(state: TaskState) -> Vec<AssignmentItem> {
    let condition = skep_api::RestartCondition::None;
    let tasks = [TaskState::Complete, TaskState::Running, TaskState::Running].into_iter().zip(1..);
    Vec::from_iter(tasks.map(|(desired, id)| {
        let mut task = assignment(id, desired);
        (task.restart, task.status.state) =
            (Some(RestartPolicy { condition, ..Default::default() }), state);
        task.grant.labels.insert(skep_api::standalone::LABEL.into(), "keep".into());
        task.ports.extend((id == 3).then(|| PortConfig { target: 80, ..PortConfig::default() }));
        item(task)
    }))
}

#[tokio::test(start_paused = true)]
async fn a_task_that_must_not_restart_executes_once_and_only_a_server_outlasts_an_orderly_stop() {
    use TaskState::{Assigned, Failed, Running};
    let swarm = Swarm::start();
    swarm.assign(once(Assigned));
    for id in 1..=3 {
        swarm.reaches(id, Running).await;
    }
    let [crashed, earlier_release] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let mut copy = std::process::Command::new("cp");
    copy.arg("-R").arg(swarm.root.path().join("started")).arg(crashed.path());
    assert!(copy.status().expect("it runs").success());
    swarm.worker.stop(Parting::Stops).await;

    // Managers that know no start have lost the reports.
    for (root, known, server) in [
        (swarm.root, Assigned, Running),
        (crashed, Assigned, Failed),
        (earlier_release, Running, Running),
    ] {
        let swarm = Swarm::start_in(root);
        swarm.assign(once(known));
        for id in 1..=2 {
            assert_eq!(swarm.reaches(id, Failed).await.exit, Some(ExitInfo { code: 255 }));
        }
        swarm.reaches(3, server).await;
        assert_eq!(swarm.runs(), usize::from(server == Running));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_start_does_not_count_as_the_only_execution() {
    let swarm = Swarm::start();
    let mut task = assignment(1, TaskState::Running);
    let condition = skep_api::RestartCondition::None;
    task.restart = Some(RestartPolicy { condition, ..Default::default() });
    let (source, target) = ("/dev/unoffered".to_owned(), "/dev/meter".to_owned());
    task.grant.devices.push(skep_api::Device { source, target, readable: true, writable: true });
    swarm.assign(vec![item(task)]);
    assert!(swarm.reaches(1, TaskState::Failed).await.err.contains("does not offer"));
    assert_eq!(std::fs::read_dir(swarm.root.path().join("started")).expect("it exists").count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_cannot_record_the_end_of_a_job_loses_only_that_job() {
    let swarm = Swarm::start();
    swarm.assign(vec![item(assignment(1, TaskState::Complete))]);
    swarm.reaches(1, TaskState::Running).await;
    swarm.assign([1, 2].map(|job| item(assignment(job, TaskState::Complete))).into());
    swarm.reaches(2, TaskState::Running).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let cache = swarm.root.path().join("kept/assignments");
    assert!(cache.exists());
    std::fs::create_dir(cache.with_extension("new")).expect("it blocks the next write");
    swarm.run(0).end(Outcome::Exited(0));
    swarm.reaches(1, TaskState::Complete).await;

    let key = SealKey::new(Zeroizing::new([7; SealKey::LEN]));
    let cached =
        AssignmentCache::new(swarm.root.path().join("kept"), key).read().expect("it is readable");
    let keys = Vec::from_iter(cached.items.iter().map(AssignmentItem::key));
    assert_eq!(keys, [item(assignment(2, TaskState::Complete)).key()]);
}

#[tokio::test]
async fn a_client_wakes_a_standby_task_only_while_no_manager_is_reachable() {
    let port = free_port();
    let standby = || {
        let [AssignmentItem::Task(mut task), AssignmentItem::Port(mut route)] = published(1, port)
        else {
            panic!("a task and its port")
        };
        task.desired = TaskState::Accepted;
        task.status.state = TaskState::Accepted;
        route.tasks.clear();
        route.wait = Duration::from_secs(60);
        route.sleeps = Some(skep_api::Sleeps { idle: route.wait, wait: route.wait });
        vec![AssignmentItem::Task(task), AssignmentItem::Port(route)]
    };
    let connect = async || TcpStream::connect(("127.0.0.1", port)).await;
    let swarm = Swarm::start();
    swarm.assign(standby());
    wait_until("the port's opening", async || connect().await.is_ok()).await;
    let mut used = swarm.managers.used.subscribe();
    used.wait_for(|used| !used.is_empty()).await.expect("managers are told");
    assert_eq!((swarm.runs(), swarm.worker.tasks().await.len()), (0, 0));

    // Twice: managers that return put it back on standby.
    for runs in [1, 2] {
        let _client = connect().await.expect("connected");
        swarm.managers.away.store(true, Ordering::SeqCst);
        swarm.managers.hang_up();
        wait_until("its start", async || swarm.worker.running() == 1).await;
        assert_eq!((swarm.runs(), swarm.worker.tasks().await.len()), (runs, 1));
        swarm.managers.away.store(false, Ordering::SeqCst);
        wait_until("its stop", async || swarm.worker.running() == 0).await;
    }

    swarm.worker.stop(Parting::Silent).await;
    let swarm = start_alone(swarm.root, &Hour::default());
    wait_until("the port's opening", async || connect().await.is_ok()).await;
    wait_until("its start after a reboot", async || swarm.worker.running() == 1).await;
}

/// A task in an owned slot, which restarts at once.
fn owned(monitor: Option<Duration>) -> Vec<AssignmentItem> {
    let mut task = assignment(1, TaskState::Running);
    task.restart = Some(RestartPolicy { delay: Duration::ZERO, ..RestartPolicy::default() });
    task.grant.slot.get_or_insert_default().monitor = monitor;
    vec![item(task)]
}

#[tokio::test(start_paused = true)]
async fn a_node_restarts_its_task_while_managers_store_no_report() {
    let swarm = Swarm::start();
    swarm.assign(owned(None));
    swarm.reaches(1, TaskState::Running).await;
    swarm.managers.refuses_reports.store(true, Ordering::SeqCst);
    swarm.run(0).end(Outcome::Exited(1));
    wait_until("the restart", async || swarm.runs() == 2).await;
    assert!(swarm.worker.is_managed());
    swarm.managers.refuses_reports.store(false, Ordering::SeqCst);
    swarm.reaches(1, TaskState::Failed).await;
}

#[tokio::test]
async fn a_version_is_rolled_back_after_three_resets_in_a_row() {
    let start = |root| {
        let swarm = Swarm::start_in(root);
        swarm.assign(owned(Some(Duration::from_secs(3600))));
        swarm
    };
    let mut swarm = start(tempfile::tempdir().expect("a directory"));
    for is_reset in [true, true, false, true, true, true] {
        swarm.reaches(1, TaskState::Running).await;
        if !is_reset {
            swarm.worker.stop(Parting::Returns).await;
        }
        // The next node starts from the counts that are on the disk at this moment.
        let root = tempfile::tempdir().expect("a directory");
        std::fs::rename(swarm.root.path().join("trials"), root.path().join("trials"))
            .expect("moved");
        swarm = start(root);
    }
    let status = swarm.reaches(1, TaskState::Failed).await;
    assert_eq!((status.verdict, swarm.runs()), (Some(skep_api::Verdict::RolledBack), 0));
    assert!(status.err.contains("reset 3 times"), "{}", status.err);
}
