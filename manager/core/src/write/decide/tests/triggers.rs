//! MQTT sessions and cron runs. The clock starts at 00:16:40 UTC.

use skep_api::{CronTrigger, Task, Time, TriggerSummary};

use crate::report::problems;
use crate::state::{FailingCron, ServiceTriggers, TriggerStatus};
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::admit::failing_cron::admit_cron_outcomes;
use crate::write::triggers::grant;
use crate::{Change, Object, admit_create_service, note_triggers, wake_at};

const HOURLY: &str = "0 0 * * * *";
const FAILED: &str = "job-failed: the last cron run of component tick (0 0 * * * *) failed";

/// MQTT if `expression` is empty, else that cron trigger.
fn summary(expression: &str) -> TriggerSummary {
    let mut summary = TriggerSummary { mqtt: expression.is_empty(), ..Default::default() };
    summary.cron.extend((!summary.mqtt).then(|| CronTrigger::new("tick", expression)));
    summary
}

fn create(settings: &str, expression: &str) -> skep_api::Result<Cluster> {
    let mut swarm = cluster("node n1\nnode n2");
    let spec = service_spec("app", &Vec::from_iter(settings.split_whitespace()));
    let view = swarm.view();
    let mut changes = admit_create_service(&view, spec, &mut swarm.ids)?.changes;
    note_triggers(&view, &mut changes, |_| Some(summary(expression)))?;
    swarm.apply(changes);
    swarm.run("run");
    Ok(swarm)
}

/// Runs the script. Describes each live task as `SLOT:SESSION`, with `*` and the abandoned sessions
/// for the primary, and `>` for a task that stops and hands over.
fn sessions(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&script.replace("; ", "\n"));
    let view = swarm.view();
    let mut tasks = Vec::from_iter(view.tasks().filter(|task| !task.status.state.is_terminal()));
    tasks.sort_by_key(|task| (task.slot, task.spec_version, task.is_wanted()));
    let describe = |task: &&Task| {
        let grant = grant(&view, task).unwrap();
        let abandoned = String::from_iter(grant.abandoned_sessions);
        let role = match (grant.is_primary, grant.hands_over && !task.is_wanted()) {
            (true, _) => "*",
            (_, true) => ">",
            _ => "",
        };
        format!("{}:{}{role}{abandoned}", task.slot, grant.session.unwrap_or_default())
    };
    Vec::from_iter(tasks.iter().map(describe)).join(" ")
}

/// Runs the script, and returns the due times of the runs that tasks have, in seconds.
fn runs(swarm: &mut Cluster, script: &str) -> Vec<u64> {
    swarm.run(&script.replace("; ", "\n"));
    let view = swarm.view();
    let all = view.tasks().filter_map(|task| grant(&view, task)).flat_map(|grant| grant.cron_runs);
    let mut due = Vec::from_iter(all.map(|run| run.due.since(Time::ZERO).as_secs()));
    due.sort_unstable();
    due
}

/// Reports the outcome of a run from a task's node. Returns whether that changed the state.
fn report(swarm: &mut Cluster, task: &Task, expression: &str, has_failed: bool) -> bool {
    let outcomes = [(CronTrigger::new("tick", expression), has_failed)];
    let change = admit_cron_outcomes(&swarm.view(), task.node.unwrap(), task.id, &outcomes);
    change.map(|change| swarm.apply(vec![change])).is_some()
}

/// Runs the script, and returns the kind and the cause of each problem.
fn listed(swarm: &mut Cluster, script: &str) -> Vec<String> {
    swarm.run(&script.replace("; ", "\n"));
    let all = problems::list(&swarm.view(), &[], swarm.now);
    all.iter().map(|it| format!("{}: {}", it.kind, it.cause)).collect()
}

#[test]
fn a_session_passes_to_the_successor_when_the_old_task_is_told_to_stop() {
    let mut swarm = create("update.order=start-first", "").unwrap();
    assert_eq!(sessions(&mut swarm, "run"), "1:1*");
    assert_eq!(sessions(&mut swarm, "update app env=A=1; decide"), "1:1* 1:");
    assert_eq!(sessions(&mut swarm, "state app.1 running; decide"), "1:> 1:1*");
}

#[test]
fn the_primary_sweeps_the_sessions_of_removed_slots_until_they_expire() {
    let mut swarm = create("replicas=3", "").unwrap();
    assert_eq!(sessions(&mut swarm, "update app replicas=0; run"), "");
    assert_eq!(sessions(&mut swarm, "update app replicas=1; decide"), "1:");
    assert_eq!(sessions(&mut swarm, "run; lead; run"), "1:1*23");
    assert_eq!(sessions(&mut swarm, "update app replicas=2; run"), "1:1*3 2:2");
    assert_eq!(sessions(&mut swarm, "wait 86400; lead; run"), "1:1* 2:2");

    swarm.run("rm app\nrun");
    let view = swarm.view();
    assert_eq!(view.all::<ServiceTriggers>().count() + view.all::<TriggerStatus>().count(), 0);
}

#[test]
fn a_session_whose_node_is_down_is_swept_even_if_its_task_stays() {
    let mut swarm = create("replicas=2 label=skep.stay_on_disconnect:true", "").unwrap();
    let node = swarm.find("app.2").node.unwrap();
    let name = swarm.view().node(node).unwrap().description.hostname.clone();
    assert_eq!(sessions(&mut swarm, &format!("node {name} down; run")), "1:1*2 2:2");
}

#[test]
fn a_cron_run_goes_to_one_task_once_and_waits_for_a_running_one() {
    let mut swarm = create("replicas=3", "5/30 * * * * *").unwrap();
    assert_eq!(wake_at(&swarm.view()).unwrap().0, Time::from_secs(1025));
    assert!(runs(&mut swarm, "wait 24; run").is_empty());
    assert_eq!(runs(&mut swarm, "wait 1; run; lead; run; wait 30; run"), [1025, 1055]);

    assert!(runs(&mut swarm, "update app replicas=0; run; wait 300; run").is_empty());
    assert_eq!(wake_at(&swarm.view()), None, "an overdue run must not keep the leader busy");
    assert_eq!(runs(&mut swarm, "update app replicas=1; run"), [1085]);
}

#[test]
fn a_cron_run_wakes_its_service() {
    let mut swarm = create("label=skep.scale_to_zero:idle=60s", "0 0 * * * *").unwrap();
    swarm.run("wait 600\nrun");
    assert_eq!(swarm.view().tasks().count(), 0);
    assert_eq!(wake_at(&swarm.view()).unwrap().0, Time::from_secs(3600));
    assert_eq!(runs(&mut swarm, "wait 2000; run"), [3600]);
}

#[test]
fn a_failed_cron_run_is_a_problem_until_a_run_succeeds() {
    let mut swarm = create("", HOURLY).unwrap();
    assert!(listed(&mut swarm, "wait 2600; run").is_empty());
    let old = swarm.find("app.1");
    assert!(!report(&mut swarm, &old, HOURLY, false));
    assert!(report(&mut swarm, &old, HOURLY, true));
    assert!(!report(&mut swarm, &old, HOURLY, true), "further failures need no write");
    assert_eq!(listed(&mut swarm, "lead; update app env=A=1; run; wait 3600; run"), [FAILED]);

    assert!(!report(&mut swarm, &old, HOURLY, false), "another task has the latest run");
    let new = swarm.find("app.1");
    assert!(report(&mut swarm, &new, HOURLY, false));
    assert!(listed(&mut swarm, "run").is_empty());
}

#[test]
fn a_failed_cron_run_is_listed_while_its_service_sleeps_but_not_once_it_is_stopped() {
    for (settings, script, expected) in [
        ("label=skep.scale_to_zero:idle=60s", "wait 600; run", &[FAILED][..]),
        ("", "update app replicas=0; run", &[][..]),
    ] {
        let mut swarm = create(settings, HOURLY).unwrap();
        swarm.run("wait 600\nrun\nwait 2000\nrun");
        let task = swarm.find("app.1");
        assert!(report(&mut swarm, &task, HOURLY, true));
        assert_eq!(listed(&mut swarm, script), expected, "{script}");
        swarm.run("rm app\nrun");
        assert_eq!(swarm.view().all::<FailingCron>().count(), 0);
    }
}

#[test]
fn only_the_node_and_the_task_of_a_cron_run_can_report_it() {
    let mut swarm = create("replicas=2", HOURLY).unwrap();
    swarm.run("wait 2600\nrun");
    let (runner, other) = (swarm.find("app.1"), swarm.find("app.2"));
    let foreign = Task { node: other.node, ..runner.clone() };
    assert!(!report(&mut swarm, &foreign, HOURLY, true));
    assert!(!report(&mut swarm, &other, HOURLY, true));
    assert!(!report(&mut swarm, &runner, "@daily", true));
    assert!(report(&mut swarm, &runner, HOURLY, true));
}

#[test]
fn a_service_that_cannot_have_its_triggers_is_refused() {
    for (settings, expression, expected) in [
        ("mode=job:1/1", "* * * * * *", "cannot run as a job"),
        ("label=skep.scale_to_zero:idle=60s", "", "cannot scale to zero"),
        ("", "0 0 24 * * * 2030", "the hour must be from 0 to 23, got 24"),
        ("", "0 0 0 30 2 *", "it matches no date"),
    ] {
        let error = create(settings, expression).err().expect(expected);
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn the_records_keep_their_stored_form() {
    let id = skep_api::Id::<Task>::from_u128(7);
    let trigger = r#"{"component":"tick","expression":"@daily"}"#;
    let images =
        format!(r#"{{"images":{{"app:1":{{"mqtt":true,"redis":false,"cron":[{trigger}]}}}}}}"#);
    let parsed: ServiceTriggers = serde_json::from_str(&images).unwrap();
    assert_eq!(serde_json::to_string(&parsed).unwrap(), images);
    let status = format!(
        r#"{{"sessions":{{"1":{{"holder":"{id}","abandoned_at":5}}}},"primary":"{id}","cron":[{{"trigger":{trigger},"schedule":{{"cron":"","timezone":"","next":9,"queued":null,"iteration":0,"runs":[],"followed":[[1,8]]}},"runs":[{{"due":8,"task":"{id}","restarts":1}}]}}]}}"#
    );
    let parsed: TriggerStatus = serde_json::from_str(&status).unwrap();
    let Change::Create(Object::Config(record)) = cluster("").view().put_record("a", "", &parsed)
    else {
        panic!("a new record is created");
    };
    assert_eq!(
        (record.spec.name.as_str(), &record.spec.data[..]),
        ("trigger-status/a", status.as_bytes())
    );
}
