//! Scheduled jobs. The clock starts at 00:16:40 UTC.

use skep_api::{Schedule, ScheduleStatus, TaskState};

use crate::tests::{Cluster, cluster, service_spec};
use crate::{Dirty, admit_create_service, decide, schedule_status};

fn create(settings: &[&str], schedule: &str) -> skep_api::Result<Cluster> {
    let mut swarm = cluster("node n1");
    let mut spec = service_spec("job", settings);
    spec.labels.insert(Schedule::LABEL.to_owned(), schedule.to_owned());
    let admitted = admit_create_service(&swarm.view(), spec, &mut swarm.ids)?;
    swarm.apply(admitted.changes);
    swarm.run("run");
    Ok(swarm)
}

/// A job that is first due in 200 s, and then every 600 s. `more` are further JSON fields.
fn scheduled(settings: &[&str], more: &str) -> Cluster {
    create(settings, &format!(r#"{{"cron": "*/10 * * * *"{more}}}"#)).unwrap()
}

/// Runs `script`, and returns the states of the runs and the number of wanted tasks.
fn after(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&format!("{}\nrun", script.replace("; ", "\nrun\n")));
    let view = swarm.view();
    let status = schedule_status(&view, view.service_named("job").unwrap(), swarm.now).unwrap();
    let states: Vec<_> = status.runs.iter().map(|run| run.state.name()).collect();
    format!("[{}] {}", states.join(" "), view.tasks().filter(|task| task.is_wanted()).count())
}

#[test]
fn a_job_runs_when_it_is_due_or_forced_and_at_no_other_time() {
    let mut swarm = scheduled(&["mode=job:1/2"], "");
    for (script, expected) in [
        ("wait 199; update job image=web:2; update job", "[] 0"),
        ("wait 1", "[running] 1"),
        ("update job image=web:3; state job.0 complete", "[running] 1"),
        ("state job.1 complete", "[complete] 0"),
        ("update job mode=job:1/3; rollback job; lead", "[complete] 0"),
        ("wait 600; state job.0 complete; state job.1 complete", "[complete complete] 0"),
        ("update job force=1", "[complete complete running] 1"),
        ("update job force=0; rollback job", "[complete complete running] 1"),
    ] {
        assert_eq!(after(&mut swarm, script), expected, "{script}");
    }
    swarm.run("rm job\nlead\nrun");
    assert_eq!(swarm.view().records::<ScheduleStatus>().count(), 0);
}

#[test]
fn overlapping_and_missed_runs_follow_their_policies() {
    let overlaps = "wait 200; wait 600; wait 600; state job.0 complete";
    for (more, script, expected) in [
        ("", overlaps, "[complete skipped skipped] 0"),
        (r#", "overlap": "queue""#, overlaps, "[complete skipped running] 1"),
        (r#", "overlap": "replace""#, overlaps, "[replaced replaced complete] 0"),
        ("", "wait 86400; state job.0 complete", "[complete] 0"),
        (r#", "missed": "skip""#, "wait 86400", "[missed] 0"),
        (r#", "missed": "skip""#, "wait 250", "[running] 1"),
        (r#", "missed": "skip""#, "wait 850", "[missed running] 1"),
        ("", "update job restart=none; wait 200; state job.0 failed", "[failed] 0"),
        ("", "wait 200; wait 599; state job.0 failed; wait 1", "[failed running] 1"),
        ("", "wait 200; update job constraint=node.hostname==n2", "[running] 1"),
        ("", "update job mode=job:0/0; wait 200", "[skipped] 0"),
    ] {
        let mut swarm = scheduled(&["mode=job:1/1"], more);
        assert_eq!(after(&mut swarm, script), expected, "{more}: {script}");
    }
}

#[test]
fn a_run_starts_once_wherever_its_leader_fails() {
    for written in 0..=2 {
        let mut swarm = scheduled(&["mode=job:1/1"], "");
        swarm.run("wait 200");
        let changes = decide(&swarm.view(), &Dirty::new(), swarm.now, &mut swarm.ids).changes;
        swarm.apply(changes[..written].to_vec());
        assert_eq!(after(&mut swarm, "lead; state job.0 complete; lead"), "[complete] 0");
        assert_eq!(swarm.view().tasks_len(), 1);
    }
}

#[test]
fn past_runs_are_kept_within_bounds() {
    let mut swarm = scheduled(&["mode=job:1/1", "attempts=1"], "");
    let runs = after(&mut swarm, &"wait 600; state job.0 complete; ".repeat(12));
    assert_eq!(runs.matches("complete").count(), ScheduleStatus::RUNS_MAX);
    let states: Vec<_> = swarm.view().tasks().map(|task| task.status.state).collect();
    assert_eq!(states, [TaskState::Complete; 5]);
}

#[test]
fn the_stored_status_keeps_its_format() {
    let json = r#"{"cron":"@daily","timezone":"UTC","next":9,"queued":8,"iteration":2,"runs":[{"due":1,"state":"complete","started":2,"ended":3}]}"#;
    let status: ScheduleStatus = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&status).unwrap(), json);
}

#[test]
fn an_invalid_schedule_is_refused_with_its_cause() {
    for (schedule, cause) in [
        ("* * *", "must be a cron expression"),
        ("é * * * *", "must be a cron expression"),
        ("61 * * * *", "is not a cron expression"),
        ("*/0 * * * *", "is not a cron expression"),
        ("@reboot", "is not a cron expression"),
        ("0 0 30 2 *", "matches no date"),
        ("CRON_TZ=Mars/Base @daily", "not a known time zone"),
        (r#"{"timezone": "UTC"}"#, "`cron` is required"),
        (r#"{"cron": "@daily", "tz": "UTC"}"#, "unknown key `tz`"),
        (r#"{"cron": "@daily", "overlap": "allow"}"#, "`skip`, `queue` or `replace`"),
    ] {
        let error = create(&["mode=global-job"], schedule).err().expect(schedule);
        assert!(error.message.contains(cause), "{schedule}: {error}");
    }
    assert!(create(&[], "@daily").is_err_and(|error| error.message.ends_with("is not a job")));
}

proptest::proptest! {
    #[test]
    fn any_expression_is_refused_or_has_a_future_run(
        field in r"(\*|[0-9]{1,2}|6553[45]|L|MON|\?)([-/,#+LW][0-9]{0,2}|/6553[45]){0,2}",
        position in 0..6_usize,
    ) {
        let mut fields = ["*"; 6];
        fields[position] = &field;
        if let Ok(swarm) = create(&["mode=job:1/1"], &fields.join(" ")) {
            assert!(crate::wake_at(&swarm.view()).is_some_and(|(at, _)| at > swarm.now));
        }
    }
}

#[test]
fn a_node_with_a_standing_task_reports_runs_and_they_go_with_the_job() {
    let mut swarm = scheduled(&["mode=global-job"], "");
    let report = |swarm: &Cluster, json: &str| {
        let view = swarm.view();
        let (node, job) = (view.find_node("n1").unwrap().id, view.service_named("job").unwrap().id);
        crate::admit_node_runs(&view, node, job, json.as_bytes())
    };
    let failed = r#"{"status": {"runs": [{"due": 1, "state": "failed"}]}}"#;
    swarm.run("run");
    assert!(report(&swarm, "{").is_err());
    swarm.apply(Vec::from_iter(report(&swarm, failed).unwrap()));
    assert_eq!(after(&mut swarm, "wait 200"), "[failed] 1");
    swarm.run("rm job\nrun");
    assert_eq!(swarm.view().all::<skep_api::NodeRuns>().count(), 0);
}
