//! One case per row of the module's table, and whole task life cycles.

use skep_api::{Grant, Id, Time};

use super::*;

const NOW: Time = Time::from_secs(100);
const GRACE: Duration = Duration::from_secs(7);

fn wanted(desired: TaskState, stored: TaskState) -> Assignment {
    Assignment {
        task: Id::from_u128(1),
        service: Id::from_u128(2),
        name: "web.1.x".to_owned(),
        desired,
        status: TaskStatus { state: stored, ..TaskStatus::default() },
        grant: Grant { stop_grace: GRACE, ..Grant::default() },
        ports: Vec::new(),
        registry_auth: None,
        restart: None,
        kill: None,
        created_at: Time::ZERO,
    }
}

/// A task that reached `state` in this process, after arriving as ASSIGNED.
fn seen(state: TaskState, run: Run) -> Observed {
    let mut seen = Observed::new(&wanted(TaskState::Running, TaskState::Assigned));
    seen.status = TaskStatus { state, message: "before".into(), ..TaskStatus::default() };
    seen.run = run;
    seen
}

/// A task that this process first saw in `state`.
fn resumed(state: TaskState, run: Run) -> Observed {
    Observed { run, ..Observed::new(&wanted(TaskState::Running, state)) }
}

fn refusal(cause: Cause, at: Time) -> Run {
    Run::Refused { why: TaskError::new("No such image: x", None), cause, at }
}

fn ended(how: Ending) -> Run {
    Run::Ended { how, at: NOW }
}

fn broken() -> Run {
    ended(Ending::Broken { code: 134, why: TaskError::new("trap: unreachable", None) })
}

#[test]
fn a_pause_ends_no_task_interrupts_no_job_and_delays_no_shutdown() {
    use TaskState::{Complete, Ready, Running, Shutdown};
    let stopped = || Run::Stopped(Some(ExitInfo { code: 0 }));
    for (desired, state, run, expected) in [
        (Running, Running, Run::Running, "stop 7s"),
        (Running, Running, stopped(), "hold running"),
        (Running, Running, Run::Idle, "wait"),
        (Ready, Ready, Run::Prepared, "hold ready"),
        (Complete, Running, Run::Running, "wait"),
        (Running, Running, broken(), "report failed"),
        (Shutdown, Running, stopped(), "report shutdown"),
    ] {
        let task = wanted(desired, state);
        let (wanted, seen) = (Wanted::Listed(&task), seen(state, run));
        let step = words(&crate::step_paused(wanted, &seen, step(wanted, &seen, NOW)));
        assert!(step.to_lowercase().starts_with(expected), "{step}, not {expected}");
    }
}

/// A step in a few words.
fn words(step: &Step) -> String {
    match step {
        Step::Report(status) => {
            let mut text = format!("report {} `{}`", status.state.name(), status.message);
            if !status.err.is_empty() {
                text += &format!(" err `{}`", status.err);
            }
            if let Some(exit) = status.exit {
                text += &format!(" exit {}", exit.code);
            }
            if status.restarts > 0 {
                text += &format!(" restarts {}", status.restarts);
            }
            if status.failures > 0 {
                text += &format!(" failures {}", status.failures);
            }
            text
        }
        Step::Restart(status) => words(&Step::Report(status.clone())).replace("report", "restart"),
        Step::Hold(status) => words(&Step::Report(status.clone())).replace("report", "hold"),
        Step::Stop { grace } => format!("stop {}s", grace.as_secs()),
        Step::Prepare => "prepare".to_owned(),
        Step::Start => "start".to_owned(),
        Step::Remove => "remove".to_owned(),
        Step::Wait(None) => "wait".to_owned(),
        Step::Wait(Some(until)) => format!("wait {:?}", until.since(NOW)),
    }
}

fn check(rows: &[(TaskState, Observed, &str)]) {
    for (desired, seen, expected) in rows {
        let task = wanted(*desired, TaskState::Assigned);
        let got = words(&step(Wanted::Listed(&task), seen, NOW));
        assert_eq!(got, *expected, "desired {desired:?}, {seen:?}");
    }
}

#[test]
fn behaviour_143_a_wanted_task_continuese_step_at_a_time_to_running() {
    use TaskState::*;
    check(&[
        (Running, seen(Assigned, Run::Idle), "report accepted `accepted`"),
        (Running, seen(Accepted, Run::Idle), "report preparing `preparing`"),
        (Running, seen(Preparing, Run::Idle), "prepare"),
        (Running, seen(Preparing, Run::Preparing), "wait"),
        (Running, seen(Preparing, Run::Prepared), "report ready `prepared`"),
        (Running, seen(Ready, Run::Prepared), "report starting `starting`"),
        (Running, seen(Starting, Run::Prepared), "start"),
        (Running, seen(Starting, Run::Running), "report running `started`"),
        (Running, seen(Running, Run::Running), "wait"),
        (Complete, seen(Ready, Run::Prepared), "report starting `starting`"),
        (Complete, seen(Running, Run::Running), "wait"),
    ]);
}

/// A run whose health is checked.
fn checked(state: TaskState, health: HealthState, run: Run) -> Observed {
    Observed { health: Some(health), health_said: "GET /: 503".to_owned(), ..seen(state, run) }
}

#[test]
fn a_task_whose_health_is_checked_starts_until_it_is_healthy_and_fails_when_it_is_not() {
    use HealthState::*;
    use TaskState::{Running, Shutdown, Starting as Begins};
    check(&[
        (Running, checked(Begins, Starting, Run::Running), "wait"),
        (Running, checked(Begins, Healthy, Run::Running), "report running `started`"),
        (Running, checked(Running, Healthy, Run::Running), "wait"),
        (Running, checked(Begins, Unhealthy, Run::Running), "stop 7s"),
        (Running, checked(Running, Unhealthy, Run::Running), "stop 7s"),
        (Running, checked(Running, Unhealthy, Run::Stopping), "wait"),
        (Shutdown, checked(Begins, Starting, Run::Running), "stop 7s"),
    ]);
    let mut unhealthy = checked(Running, Unhealthy, Run::Stopping);
    unhealthy.stopped(137, NOW);
    let expected =
        "report failed `before` err `task: non-zero exit (137): unhealthy: GET /: 503` exit 137";
    check(&[(Running, unhealthy.clone(), expected), (Shutdown, unhealthy, expected)]);
    let mut unhealthy = checked(Running, Unhealthy, Run::Stopping);
    unhealthy.stopped(0, NOW);
    let expected = "report failed `before` err `task: unhealthy: GET /: 503` exit 0";
    check(&[(Running, unhealthy, expected)]);
    let mut healthy = checked(Running, Healthy, Run::Stopping);
    healthy.stopped(0, NOW);
    check(&[(Shutdown, healthy.clone(), "report shutdown `shutdown` exit 0")]);
    // The next run starts fresh.
    healthy.started(true);
    assert_eq!((healthy.health, healthy.run), (Some(Starting), Run::Running));
}

#[test]
fn a_task_that_ran_before_is_reported_again_once_it_is_healthy() {
    use TaskState::*;
    let again = |health| Observed { health: Some(health), ..resumed(Running, Run::Running) };
    check(&[
        (Running, again(HealthState::Starting), "wait"),
        (Running, again(HealthState::Healthy), "report running `started` restarts 1"),
    ]);
}

#[test]
fn a_held_task_is_prepared_and_pauses_at_ready() {
    use TaskState::*;
    check(&[
        (Ready, seen(Assigned, Run::Idle), "report accepted `accepted`"),
        (Ready, seen(Accepted, Run::Idle), "report preparing `preparing`"),
        (Ready, seen(Preparing, Run::Prepared), "report ready `prepared`"),
        (Ready, seen(Ready, Run::Prepared), "wait"),
        (Accepted, seen(Accepted, Run::Idle), "wait"),
    ]);
}

#[test]
fn an_error_before_starting_rejects_and_one_after_it_fails() {
    use TaskState::*;
    let lasting = || refusal(Cause::Lasting, NOW);
    let passing = || refusal(Cause::Passing, NOW);
    check(&[
        (Running, seen(Preparing, lasting()), "report rejected `before` err `No such image: x`"),
        (Ready, seen(Preparing, lasting()), "report rejected `before` err `No such image: x`"),
        (Running, seen(Preparing, passing()), "report rejected `before` err `No such image: x`"),
        (Running, seen(Starting, lasting()), "report failed `before` err `No such image: x`"),
    ]);
}

/// A job's task has desired state COMPLETE, and takes the same steps as for RUNNING.
#[test]
fn a_jobs_task_is_run_to_its_end() {
    use TaskState::*;
    let exited = |code| ended(Ending::Exited(code));
    check(&[
        (Complete, seen(Assigned, Run::Idle), "report accepted `accepted`"),
        (Complete, seen(Preparing, Run::Idle), "prepare"),
        (Complete, seen(Ready, Run::Prepared), "report starting `starting`"),
        (Complete, seen(Starting, Run::Prepared), "start"),
        (Complete, seen(Starting, Run::Running), "report running `started`"),
        (Complete, seen(Running, Run::Running), "wait"),
        (Complete, seen(Running, exited(0)), "report complete `finished` exit 0"),
        (
            Complete,
            seen(Running, exited(7)),
            "report failed `before` err `task: non-zero exit (7)` exit 7",
        ),
        (Complete, seen(Complete, exited(0)), "wait"),
    ]);
}

#[test]
fn a_run_that_ends_by_itself_is_complete_or_failed() {
    use TaskState::*;
    let exited = |code| ended(Ending::Exited(code));
    check(&[
        (Running, seen(Running, exited(0)), "report complete `finished` exit 0"),
        (
            Running,
            seen(Running, exited(7)),
            "report failed `before` err `task: non-zero exit (7)` exit 7",
        ),
        (
            Running,
            seen(Running, broken()),
            "report failed `before` err `trap: unreachable` exit 134",
        ),
        // It exited before the stop arrived, so its real outcome is reported.
        (Shutdown, seen(Running, exited(0)), "report complete `finished` exit 0"),
        (
            Remove,
            seen(Running, broken()),
            "report failed `before` err `trap: unreachable` exit 134",
        ),
    ]);
}

#[test]
fn a_task_that_is_not_wanted_is_stopped_from_any_live_state() {
    use TaskState::*;
    let exit = Some(ExitInfo { code: 137 });
    for desired in [Shutdown, Remove] {
        check(&[
            (desired, seen(Assigned, Run::Idle), "report shutdown `shutdown`"),
            (desired, seen(Preparing, Run::Preparing), "stop 7s"),
            (desired, seen(Preparing, Run::Stopped(None)), "report shutdown `shutdown`"),
            (desired, seen(Ready, Run::Prepared), "report shutdown `shutdown`"),
            (desired, seen(Running, Run::Running), "stop 7s"),
            (desired, seen(Running, Run::Stopping), "wait"),
            (desired, seen(Running, Run::Stopped(exit)), "report shutdown `shutdown` exit 137"),
            (desired, seen(Shutdown, Run::Stopped(exit)), "wait"),
            (desired, seen(Preparing, refusal(Cause::Lasting, NOW)), "report shutdown `shutdown`"),
        ]);
    }
}

#[test]
fn a_task_that_ended_is_never_started() {
    for state in TaskState::ALL.into_iter().filter(|state| state.is_terminal()) {
        for desired in [TaskState::Ready, TaskState::Running, TaskState::Shutdown] {
            let task = wanted(desired, state);
            let got = step(Wanted::Listed(&task), &Observed::new(&task), NOW);
            assert_eq!(got, Step::Wait(None), "stored {state:?}, desired {desired:?}");
        }
    }
}

#[test]
fn a_run_that_managers_gave_up_is_stopped() {
    let task = wanted(TaskState::Running, TaskState::Orphaned);
    let got = step(Wanted::Listed(&task), &seen(TaskState::Running, Run::Running), NOW);
    assert_eq!(got, Step::Stop { grace: GRACE });
}

#[test]
fn behaviour_144_an_unlisted_task_is_ended_before_it_is_removed() {
    for (run, expected) in [
        (Run::Idle, "remove"),
        (Run::Preparing, "stop 7s"),
        (Run::Prepared, "remove"),
        (Run::Running, "stop 7s"),
        (Run::Stopping, "wait"),
        (Run::Stopped(None), "remove"),
        (ended(Ending::Exited(1)), "remove"),
        (refusal(Cause::Passing, NOW), "remove"),
    ] {
        for state in [TaskState::Running, TaskState::Failed] {
            let seen = seen(state, run.clone());
            // An active run is stopped even if managers consider its task ended.
            assert_eq!(words(&step(Wanted::Unlisted, &seen, NOW)), expected, "{run:?} {state:?}");
        }
    }
}

#[test]
fn a_task_that_ran_before_the_node_restarted_runs_again_and_counts_it() {
    use TaskState::*;
    let mut again = resumed(Running, Run::Running);
    again.stored.restarts = 2;
    again.status.restarts = 2;
    let mut counted = again.clone();
    counted.status.restarts = 3;
    check(&[
        (Running, resumed(Running, Run::Idle), "prepare"),
        (Running, resumed(Running, Run::Prepared), "start"),
        (Running, resumed(Running, Run::Running), "report running `started` restarts 1"),
        (Running, again, "report running `started` restarts 3"),
        (Running, counted, "wait"),
        // It had not run yet: it resumes, and nothing is counted.
        (Running, resumed(Preparing, Run::Idle), "prepare"),
        (Running, resumed(Ready, Run::Idle), "prepare"),
        (Running, resumed(Ready, Run::Prepared), "report starting `starting`"),
        (Running, resumed(Starting, Run::Idle), "prepare"),
        (Running, resumed(Starting, Run::Prepared), "start"),
        (Running, resumed(Starting, Run::Running), "report running `started`"),
        (Shutdown, resumed(Running, Run::Idle), "report shutdown `shutdown`"),
    ]);
}

#[test]
fn a_transient_error_after_a_restart_is_reported_and_retried() {
    use TaskState::*;
    let stopping = |at| {
        let mut seen = resumed(Running, refusal(Cause::Passing, at));
        seen.status.err = "No such image: x".to_owned();
        seen
    };
    let earlier = Time::from_secs(99);
    check(&[
        (
            Running,
            resumed(Running, refusal(Cause::Passing, NOW)),
            "report running `` err `No such image: x`",
        ),
        (Running, stopping(NOW), "wait 1s"),
        (Running, stopping(earlier), "prepare"),
        (
            Running,
            resumed(Running, refusal(Cause::Lasting, NOW)),
            "report failed `` err `No such image: x`",
        ),
    ]);
}

#[test]
fn trouble_around_a_running_task_is_reported_until_it_is_over() {
    let mut troubled = seen(TaskState::Running, Run::Running);
    troubled.notice = TaskError::new("port 8080 is in use by another process on this node", None);
    let mut stopping = troubled.clone();
    stopping.status.err = stopping.notice.text.clone();
    let mut over = stopping.clone();
    over.notice = TaskError::default();
    check(&[
        (
            TaskState::Running,
            troubled,
            "report running `before` err `port 8080 is in use by another process on this node`",
        ),
        (TaskState::Running, stopping, "wait"),
        (TaskState::Running, over, "report running `before`"),
    ]);
}

#[test]
fn whatever_is_seen_the_steps_end_and_the_state_only_rises() {
    let runs = [
        Run::Idle,
        Run::Preparing,
        Run::Prepared,
        refusal(Cause::Lasting, NOW),
        refusal(Cause::Passing, NOW),
        Run::Running,
        Run::Stopping,
        Run::Stopped(None),
        ended(Ending::Exited(0)),
        broken(),
    ];
    for desired in TaskState::ALL {
        for stored in TaskState::ALL {
            for run in &runs {
                settles(desired, stored, run);
            }
        }
    }
}

/// Applies only reports, which must terminate and never regress.
fn settles(desired: TaskState, stored: TaskState, run: &Run) {
    let task = wanted(desired, stored);
    let mut seen = resumed(stored, run.clone());
    for _ in 0..8 {
        match step(Wanted::Listed(&task), &seen, NOW) {
            Step::Report(status) => {
                assert!(status.state >= seen.status.state, "{seen:?} -> {status:?}");
                assert_ne!(status, seen.status, "a report that says nothing new");
                seen.status = status;
            }
            _ => return,
        }
    }
    panic!("no end of reports: desired {desired:?}, stored {stored:?}, {run:?}");
}

/// A task of that policy whose run failed while no manager could be reached, after `restarted`.
fn on_its_own(policy: RestartPolicy, restarted: &[u64], failures: u64) -> (Assignment, Observed) {
    let mut task = wanted(TaskState::Running, TaskState::Assigned);
    task.restart = Some(policy);
    let mut seen = seen(TaskState::Running, ended(Ending::Exited(7)));
    seen.contact = Contact::CutOff;
    seen.restarted = restarted.iter().map(|secs| Time::from_secs(*secs)).collect();
    seen.status.failures = failures;
    (task, seen)
}

#[test]
fn a_node_on_its_own_restarts_a_failed_task_as_the_policy_allows() {
    use RestartCondition::*;
    const RESTART: &str = "restart running `before` err `task: non-zero exit (7)` exit 7";
    const FAILED: &str = "report failed `before` err `task: non-zero exit (7)` exit 7";
    let policy = |condition, delay, max_attempts, window| RestartPolicy {
        condition,
        delay: Duration::from_secs(delay),
        max_attempts,
        window: Duration::from_secs(window),
        has_fixed_delay: false,
    };
    for (policy, restarted, failures, expected) in [
        (policy(Any, 0, 0, 0), vec![], 0, format!("{RESTART} restarts 1 failures 1")),
        (policy(OnFailure, 0, 0, 0), vec![], 0, format!("{RESTART} restarts 1 failures 1")),
        (policy(None, 0, 0, 0), vec![], 0, FAILED.to_owned()),
        (policy(Any, 5, 0, 0), vec![], 0, "wait 5s".to_owned()),
        // Only the default delay backs off.
        (policy(Any, 5, 0, 0), vec![70, 80, 100], 3, "wait 40s".to_owned()),
        (policy(Any, 4, 0, 0), vec![70, 80, 100], 3, "wait 4s".to_owned()),
        (policy(Any, 0, 2, 0), vec![], 1, format!("{RESTART} restarts 1 failures 2")),
        (policy(Any, 0, 2, 0), vec![], 2, format!("{FAILED} failures 2")),
        // Only attempts within the window count, however many there were in all.
        (policy(Any, 0, 2, 10), vec![80, 95], 9, format!("{RESTART} restarts 1 failures 10")),
        (policy(Any, 0, 2, 10), vec![91, 95], 2, format!("{FAILED} failures 2")),
    ] {
        let (task, seen) = on_its_own(policy, &restarted, failures);
        let got = words(&step(Wanted::Listed(&task), &seen, NOW));
        assert_eq!(got, expected, "{:?}", task.restart);
    }
}

#[test]
fn a_failed_task_is_the_managers_matter_whenever_they_can_be_reached() {
    let changed = |change: fn(&mut Assignment, &mut Observed)| {
        let (mut task, mut seen) = on_its_own(RestartPolicy::default(), &[], 0);
        change(&mut task, &mut seen);
        words(&step(Wanted::Listed(&task), &seen, NOW))
    };
    assert_eq!(changed(|_, _| {}), "wait 5s");
    let failed = "report failed `before` err `task: non-zero exit (7)` exit 7";
    assert_eq!(changed(|_, seen| seen.contact = Contact::Managed), failed);
    assert_eq!(changed(|task, _| task.desired = TaskState::Shutdown), failed);
    assert_eq!(changed(|task, _| task.restart = None), failed, "as in Swarm");
    assert_eq!(changed(|_, seen| seen.status.state = TaskState::Starting), failed);
    let well = |_: &mut Assignment, seen: &mut Observed| seen.run = ended(Ending::Exited(0));
    assert_eq!(changed(well), "report complete `finished` exit 0");
}

#[test]
fn a_restarted_task_stays_running_and_keeps_its_last_exit() {
    let (task, mut seen) = on_its_own(RestartPolicy::default(), &[], 0);
    let later = NOW.after(Duration::from_secs(5));
    let Step::Restart(status) = step(Wanted::Listed(&task), &seen, later) else {
        panic!("it is started again");
    };
    seen.restart(status);
    let next = |seen: &Observed| words(&step(Wanted::Listed(&task), seen, later));
    assert_eq!((next(&seen), seen.restarted.len()), ("prepare".to_owned(), 1));
    seen.run = Run::Prepared;
    assert_eq!(next(&seen), "start");
    seen.run = Run::Running;
    assert_eq!(next(&seen), "report running `before` exit 7 restarts 1 failures 1");
}

#[test]
fn a_task_killed_by_a_user_fails() {
    let task = |grace| Assignment {
        kill: Some(Duration::from_secs(grace)),
        ..wanted(TaskState::Running, TaskState::Assigned)
    };
    let stopping = |grace, seen: &Observed| step(Wanted::Listed(&task(grace)), seen, NOW);
    for run in [Run::Preparing, Run::Running] {
        let seen = seen(TaskState::Running, run);
        assert_eq!(stopping(3, &seen), Step::Stop { grace: Duration::from_secs(3) });
    }
    assert_eq!(stopping(0, &seen(TaskState::Running, Run::Stopping)), Step::Wait(None));
    let failed = "report failed `before` err `task: non-zero exit (137)` exit 137";
    for (state, run) in [
        (TaskState::Running, Run::Stopped(Some(ExitInfo { code: 0 }))),
        (TaskState::Preparing, Run::Stopped(None)),
        (TaskState::Accepted, Run::Idle),
        (TaskState::Ready, Run::Prepared),
    ] {
        assert_eq!(words(&stopping(0, &seen(state, run))), failed, "{state:?}");
    }
    let by_itself = ended(Ending::Exited(0));
    let done = words(&stopping(0, &seen(TaskState::Running, by_itself)));
    assert_eq!(done, "report complete `finished` exit 0");
    let shut = Assignment { desired: TaskState::Shutdown, ..task(0) };
    let stopped = seen(TaskState::Running, Run::Stopped(None));
    let step = step(Wanted::Listed(&shut), &stopped, NOW);
    assert_eq!(words(&step), "report shutdown `shutdown`", "it was to end anyway");
}

#[test]
fn a_task_that_can_not_go_on_without_managers_waits_and_stays_what_it_was() {
    use TaskState::*;
    let task = wanted(Running, Assigned);
    let why = "waits for a manager: its secrets are kept in memory only";
    let next =
        |seen: &Observed| words(&step(Wanted::Withheld(&task, Withheld::InMemory), seen, NOW));
    let hold = format!("hold running `before` err `{why}`");
    let stopped = Run::Stopped(Some(ExitInfo { code: 0 }));
    for (seen, expected) in [
        (seen(Running, Run::Running), "stop 7s"),
        (seen(Running, Run::Stopping), "wait"),
        (seen(Running, stopped), hold.as_str()),
        (seen(Running, Run::Idle), hold.as_str()),
        (seen(Running, Run::Prepared), hold.as_str()),
        (seen(Running, ended(Ending::Exited(0))), "report complete `finished` exit 0"),
        (seen(Complete, Run::Idle), "wait"),
    ] {
        assert_eq!(next(&seen), expected, "{seen:?}");
    }
    let mut held = seen(Running, Run::Idle);
    let Step::Hold(status) = step(Wanted::Withheld(&task, Withheld::InMemory), &held, NOW) else {
        panic!("it is held")
    };
    held.hold(status);
    assert_eq!((next(&held).as_str(), held.state_here()), ("wait", Assigned));
    // With its secrets it resumes.
    check(&[(Running, held, "prepare")]);
}

#[test]
fn offline_state_is_reconciled_with_the_managers() {
    use TaskState::*;
    let known = |state, restarts| TaskStatus { state, restarts, ..TaskStatus::default() };
    let ran = |restarts| {
        let mut seen = resumed(Running, Run::Running);
        seen.status.restarts = restarts;
        seen
    };
    for (mut seen, known, expected) in [
        // It already reported its start, or its state was older than the managers'.
        (ran(1), known(Running, 0), "wait"),
        (ran(1), known(Running, 1), "report running `started` restarts 2"),
        (ran(1), known(Running, 4), "report running `started` restarts 5"),
        (self::seen(Preparing, Run::Prepared), known(Running, 0), "start"),
        (self::seen(Complete, ended(Ending::Exited(0))), known(Running, 0), "wait"),
        (ran(1), known(Failed, 0), "wait"),
    ] {
        seen.meet(&known);
        assert!(seen.status.state >= known.state && seen.status.restarts >= known.restarts);
        check(&[(Running, seen, expected)]);
    }
    // A task orphaned meanwhile is stopped.
    let mut orphan = ran(1);
    orphan.meet(&known(Orphaned, 0));
    let task = Assignment { status: known(Orphaned, 0), ..wanted(Running, Running) };
    assert_eq!(words(&step(Wanted::Listed(&task), &orphan, NOW)), "stop 7s");
}

#[test]
fn an_offline_node_restarts_a_server_at_once_only_if_it_trapped_after_a_request() {
    let mut task = wanted(TaskState::Running, TaskState::Running);
    task.restart = Some(RestartPolicy::default());
    let exited = ended(Ending::Exited(1));
    for (run, has_served, expected) in
        [(broken(), true, true), (broken(), false, false), (exited, true, false)]
    {
        let seen =
            Observed { has_served, contact: Contact::CutOff, ..seen(TaskState::Running, run) };
        assert_eq!(matches!(step(Wanted::Listed(&task), &seen, NOW), Step::Restart(_)), expected);
    }
}
