//! An update completes only once its version has run.

use crate::tests::{Cluster, cluster};
use crate::{Change, explain_service, rollout_status};

const UPDATE: &str = "update web image=web@2\ndecide";
const STAYS: &str = "label=skep.stay_on_disconnect:true";

fn deployed(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    swarm.run(&format!("svc web image=web@1 update.action=rollback {settings}\nrun\nwait 60\nrun"));
    swarm
}

/// The state of the update after `script`, as a new leader sees it.
fn state(swarm: &mut Cluster, script: &str) -> &'static str {
    swarm.run(&format!("{script}\ndecide\nlead\ndecide"));
    let view = swarm.view();
    rollout_status(&view, view.service_named("web").unwrap(), swarm.now).state
}

/// After `script`, the update waits. After `resume`, its task in `slot` decides how it ends.
#[track_caller]
fn check_wait(settings: &str, script: &str, resume: &str, slot: &str) {
    let fail = format!("state {slot} failed");
    for (event, expected) in
        [("", ("completed", "web@2")), (&fail, ("rollback_completed", "web@1"))]
    {
        let mut swarm = deployed(settings);
        let waiting = state(&mut swarm, &format!("{script}\ndecide\nwait 300"));
        assert!(["updating", "blocked"].contains(&waiting), "{settings}: {script}: {waiting}");
        assert_eq!(state(&mut swarm, &format!("{resume}\nrun\nwait 4")), "updating", "{script}");
        let end = state(&mut swarm, &format!("{event}\nrun\nwait 6\nrun\nwait 6"));
        let view = swarm.view();
        let image = view.spec_of(&swarm.find(slot)).unwrap().task.component.image.as_str();
        assert_eq!((end, image), expected, "{settings}: {script}");
    }
}

#[test]
fn a_task_that_is_lost_with_its_node_proves_nothing() {
    for (mode, slot) in [("replicas=1", "web.1"), ("mode=global", "web.n1")] {
        for more in ["", STAYS, "update.order=start-first"] {
            let settings = format!("{mode} {more}");
            for (loss, back) in [("down", "ready"), ("drain", "active"), ("gone", "")] {
                let (loss, back) = (format!("node n1 {loss}"), format!("node n1 {back}"));
                check_wait(&settings, &format!("{UPDATE}\n{loss}"), &back, slot);
            }
            check_wait(&settings, &format!("node n1 down\nrun\n{UPDATE}"), "node n1 ready", slot);
        }
        check_wait(mode, &format!("{UPDATE}\nrun\nwait 1\nnode n1 down"), "node n1 ready", slot);
    }
}

#[test]
fn a_service_without_tasks_is_judged_when_it_gets_one() {
    check_wait("label=skep.scale_to_zero:idle=10s", UPDATE, "", "web.1");
    check_wait(
        "",
        &format!("{UPDATE}\nupdate web replicas=0\nrun"),
        "update web replicas=1",
        "web.1",
    );
}

#[test]
fn a_write_during_an_update_keeps_its_failure_action() {
    let script = format!("{UPDATE}\nstate web.1 preparing\nupdate web label=x");
    check_wait("", &script, "", "web.1");
    let mut swarm = deployed("");
    assert_eq!(state(&mut swarm, &format!("{UPDATE}\nrun\nupdate web label=x")), "updating");
    assert_eq!(state(&mut swarm, "state web.1 failed"), "rollback_started");
}

#[test]
fn a_node_reports_to_a_new_leader_before_its_task_counts() {
    for (failures, expected) in [(0, "completed"), (1, "rollback_started")] {
        let mut swarm = deployed("");
        assert_eq!(
            state(&mut swarm, &format!("{UPDATE}\nrun\nnode n1 unknown\nwait 9")),
            "blocked"
        );
        assert_eq!(state(&mut swarm, "node n1 ready"), "updating");
        let mut task = swarm.find("web.1");
        task.status.failures = failures;
        swarm.apply(vec![Change::TaskStatus { task: task.id, status: task.status }]);
        assert_eq!(state(&mut swarm, "wait 6"), expected);
    }
}

#[test]
fn a_rollback_waits_for_its_task_and_says_so() {
    let mut swarm = deployed("mode=global");
    swarm.run(&format!("{UPDATE}\nrun\nstate web.n1 failed\ndecide"));
    assert_eq!(state(&mut swarm, "node n1 down\ndecide\nwait 9999"), "blocked");
    let view = swarm.view();
    assert_eq!(
        explain_service(&view, view.service_named("web").unwrap(), swarm.now).update,
        ["waits for its version to run: no node that is online has a task of it"]
    );
    assert_eq!(state(&mut swarm, "node n1 ready\nrun\nwait 6"), "rollback_completed");
}

#[test]
fn one_offline_node_does_not_hold_up_the_others() {
    let mut swarm = deployed(&format!("mode=global update.parallelism=0 {STAYS}"));
    let script = format!("node n2\nrun\n{UPDATE}\nnode n1 down\nrun\nwait 6");
    assert_eq!(state(&mut swarm, &script), "completed");
}

#[test]
fn a_successor_has_a_start_deadline() {
    let mut swarm = deployed("update.action=pause");
    assert_eq!(state(&mut swarm, &format!("{UPDATE}\nnode n1 down\nrun\nwait 700")), "paused");
}

#[test]
fn tolerating_failures_does_not_complete_a_version_that_never_started() {
    for (restart, expected) in [("any", "updating"), ("none", "paused")] {
        let mut swarm = deployed(&format!("update.action=continue restart={restart}"));
        let script = format!("{UPDATE}\nstate web.1 rejected\ndecide\nwait 9999");
        assert_eq!(state(&mut swarm, &script), expected);
    }
}

#[test]
fn scaling_down_during_a_failed_update_keeps_the_slot_that_serves() {
    let mut swarm = deployed("update.action=pause update.order=start-first");
    let old = swarm.find("web.1");
    swarm.run(&format!("{UPDATE}\nstate web.1 failed\ndecide"));
    swarm.run("update web replicas=3\ndecide\nupdate web replicas=1\ndecide");
    assert!(swarm.view().task(old.id).unwrap().is_wanted());
}

#[test]
fn a_resumed_update_stops_no_healthy_task_before_its_version_has_run() {
    for write in ["", "label=x", "replicas=3", "env=A=1"] {
        let mut swarm = deployed("replicas=2 update.action=pause");
        let healthy = swarm.find("web.2");
        assert_eq!(state(&mut swarm, "update web force=1\ndecide\nstate web.1 failed"), "paused");
        let resume = format!("update web {write}\ndecide");
        assert_eq!(state(&mut swarm, &format!("{resume}\nwait 6\nstate web.1 failed")), "paused");
        assert_eq!(swarm.find("web.2"), healthy, "{write}");
        let recover = format!("update web\n{}", "run\nwait 30\n".repeat(4));
        assert_eq!(state(&mut swarm, &recover), "completed", "{write}");
    }
}

#[test]
fn an_update_pauses_if_its_rollback_needs_a_port_that_is_taken() {
    let mut swarm = deployed("port=80:80");
    swarm.run("update web no-port= port=81:80\nrun\nsvc api port=80:80\nrun");
    assert_eq!(state(&mut swarm, "state web.1 failed"), "paused");
}

#[test]
fn a_replica_that_moved_is_watched_although_another_has_run() {
    let mut swarm = deployed("update.parallelism=0");
    swarm.run(&format!("node n2\nupdate web replicas=2\nrun\n{UPDATE}\nrun"));
    assert_eq!(state(&mut swarm, "node n2 down\ndecide\nwait 60"), "updating");
    assert_eq!(state(&mut swarm, "state web.2 failed"), "rollback_started");
}

#[test]
fn an_update_that_begins_and_rolls_back_in_one_pass_leaves_the_service_writable() {
    let mut swarm = deployed("");
    let script = format!("{UPDATE}\nrun\nstate web.1 failed\nupdate web label=x");
    assert_eq!(state(&mut swarm, &script), "rollback_started");
    assert_eq!(state(&mut swarm, "update web image=web@3"), "updating");
}

#[test]
fn an_excluded_node_serves_while_the_version_runs_only_on_a_node_that_is_down() {
    let mut swarm = deployed(&format!("mode=global {STAYS}"));
    swarm.run("node n2\nrun\nwait 60\nrun\nnode n2 down\nrun\nwait 1");
    let excluded = swarm.find("web.n1").id;
    let serves = |swarm: &Cluster| swarm.view().task(excluded).is_some_and(|it| it.is_wanted());
    swarm.run("update web constraint=node.hostname==n2\nrun\nwait 300\nrun");
    assert!(serves(&swarm));
    assert_eq!(state(&mut swarm, "node n2 ready\nrun\nwait 60\nrun\nwait 60"), "completed");
    assert!(!serves(&swarm));
}
