//! Crash-loop back-off, staying on a disconnected node, and fetching before stopping.

use skep_api::TaskState::{Ready, Running, Shutdown};
use skep_api::{ExitInfo, TaskState, TaskStatus, UpdateState};

use crate::tests::{Cluster, cluster};
use crate::{Change, is_up_to_date};

const STAYS: &str = "label=skep.stay_on_disconnect:true";

fn running(script: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    swarm.run(&format!("{script}\nrun"));
    swarm
}

/// The seconds until `web.1` may start.
fn delay(swarm: &Cluster) -> u64 {
    swarm.find("web.1").start_after.unwrap().since(swarm.now).as_secs_f64().round() as u64
}

/// Lets `web.1` fail after `seconds`, and waits for its successor. Returns the delay.
fn crash(swarm: &mut Cluster, seconds: u64) -> u64 {
    swarm.run(&format!("wait {seconds}\nstate web.1 failed\nlead\nrun"));
    let delay = delay(swarm);
    swarm.run(&format!("wait {delay}.1\nrun"));
    delay
}

/// The desired states of the first and the newest task of a slot after `script`.
fn desired(swarm: &mut Cluster, slot: &str, script: &str) -> [TaskState; 2] {
    swarm.run(&format!("{script}\ndecide"));
    [swarm.find(&format!("{slot}/a")).desired, swarm.find(slot).desired]
}

#[track_caller]
fn assert_updated(swarm: &mut Cluster) {
    swarm.run("run\nwait 10\nrun");
    let view = swarm.view();
    let web = view.service_named("web").unwrap();
    assert_eq!(web.update_status.as_ref().unwrap().state, UpdateState::Completed);
    for task in view.tasks_of(web.id).filter(|task| task.is_wanted()) {
        assert!(is_up_to_date(&view, web, task) && task.status.state == Running, "{task:?}");
    }
}

#[test]
fn a_crash_loop_backs_off_until_a_long_run_or_an_update() {
    let mut swarm = running("history 0\nsvc web");
    assert_eq!([0; 9].map(|ran| crash(&mut swarm, ran)), [5, 10, 20, 40, 80, 160, 320, 600, 600]);
    assert_eq!([100, 600, 0].map(|ran| crash(&mut swarm, ran)), [500, 5, 10]);
    swarm.run("state web.1 failed\nrun\nupdate web force=1\nrun");
    assert_eq!(swarm.find("web.1").status.state, Running);
    assert_eq!(crash(&mut swarm, 0), 5);
}

#[test]
fn a_server_that_traps_returns_at_once_unless_it_keeps_failing_at_its_start() {
    for (service, has_served, expected) in [
        ("port=80:8080", false, [0, 5, 10, 0, 0]),
        ("port=80:8080", true, [0; 5]),
        ("port=80:8080 delay=3", true, [3; 5]),
        ("port=80:8080 label=io.skep.fixed-restart-delay:true", true, [5; 5]),
        ("", false, [5, 10, 20, 40, 80]),
        ("", true, [0; 5]),
    ] {
        let mut swarm = running(&format!("svc web {service}"));
        let delays = [1, 1, 9, 10, 10].map(|ran| {
            swarm.run(&format!("wait {ran}"));
            let (task, exit) = (swarm.find("web.1").id, Some(ExitInfo { code: 134 }));
            let status =
                TaskStatus { state: TaskState::Failed, exit, has_served, ..TaskStatus::default() };
            swarm.apply(vec![Change::TaskStatus { task, status }]);
            swarm.run("lead\nrun");
            let waits = swarm.find("web.1").status.state != Running;
            let delay = if waits { delay(&swarm) } else { 0 };
            swarm.run(&format!("wait {delay}.1\nrun"));
            delay
        });
        assert_eq!(delays, expected, "{service}");
    }
}

#[test]
fn a_stated_delay_and_swarm_compatibility_do_not_back_off() {
    for (script, delay) in [
        ("svc web delay=3", 3),
        ("svc web label=io.skep.fixed-restart-delay:true", 5),
        ("compat swarm\nsvc web", 5),
    ] {
        let mut swarm = running(script);
        assert_eq!([0; 3].map(|ran| crash(&mut swarm, ran)), [delay; 3], "{script}");
    }
}

#[test]
fn rejections_back_off_until_a_task_is_prepared() {
    let mut swarm = cluster("node n1\nsvc web\ndecide");
    swarm.run(&"state web.1 rejected\nwait 100\ndecide\n".repeat(4));
    assert_eq!(delay(&swarm), 40);
    swarm.run("run");
    assert_eq!(delay(&swarm), 5);
}

#[test]
fn a_task_stays_on_a_node_that_is_down_and_is_adopted() {
    for (mode, slot) in [("replicas=1", "web.1"), ("mode=global", "web.n1")] {
        let mut swarm = running(&format!("svc web {mode} {STAYS}"));
        let before = swarm.find(slot);
        swarm.run("node n2\nnode n1 down\nrun\nwait 999999\nlead\nrun\nnode n1 ready\nrun");
        assert_eq!(swarm.find(slot), before);
    }
}

#[test]
fn a_staying_task_moves_when_a_user_releases_it() {
    let off = "update web label=skep.stay_on_disconnect:false";
    for release in ["node n1 drain", "node n1 gone", off] {
        let mut swarm = running(&format!("svc web {STAYS}\nrun\nnode n2\nnode n1 down"));
        assert_eq!(desired(&mut swarm, "web.1", release), [Shutdown, Running], "{release}");
    }
}

#[test]
fn an_update_reaches_a_staying_task_when_its_node_returns() {
    for (mode, slot) in [("replicas=1", "web.1"), ("mode=global", "web.n1")] {
        for other in ["node n2", ""] {
            let mut swarm = running(&format!("svc web image=web@1 {mode} {STAYS}\nrun\n{other}"));
            let before = swarm.find(slot);
            swarm.run("node n1 down\nrun\nupdate web image=web@2\nrun\nwait 9999\nrun");
            assert_eq!(swarm.find(slot), before);
            assert_eq!(desired(&mut swarm, slot, "node n1 ready"), [Running, Ready], "{mode}");
            assert_updated(&mut swarm);
        }
    }
}

#[test]
fn an_update_survives_disconnections_during_its_fetch() {
    for (mode, slot) in [("replicas=1", "web.1"), ("mode=global", "web.n1")] {
        let mut swarm = running(&format!("svc web image=web@1 {mode} {STAYS}"));
        swarm.run("update web image=web@2\ndecide");
        for _ in 0..3 {
            let cut = "node n1 down\ndecide\nwait 10\ndecide\nnode n1 ready";
            assert_eq!(desired(&mut swarm, slot, cut), [Running, Ready], "{mode}");
        }
        assert_updated(&mut swarm);
    }
}

#[test]
fn neither_an_interrupted_fetch_nor_rebalancing_displaces_a_staying_task() {
    let mut swarm = running(&format!("svc web image=web@1 {STAYS}\nrun\nnode n2"));
    let cut = "update web image=web@2\ndecide\nnode n1 down\nrun";
    assert_eq!(desired(&mut swarm, "web.1", cut), [Running, Ready]);
    let mut swarm = running(&format!("svc web replicas=4 label=skep.rebalance:true {STAYS}"));
    swarm.run("node n1 down\nnode n2\nwait 999\nrun");
    assert_eq!(swarm.view().tasks_len(), 4);
}

#[test]
fn the_old_task_runs_until_the_new_image_is_prepared_on_its_node() {
    for more in ["", "host-port=80:80", "max-per-node=1"] {
        let mut swarm = running(&format!("node n2\nsvc web image=web@1 {more}"));
        for (script, expected) in [
            ("update web image=web@2", [Running, Ready]),
            ("state web.1 preparing\nwait 300\nlead", [Running, Ready]),
            ("state web.1 ready", [Shutdown, Ready]),
            ("wait 59", [Shutdown, Ready]),
            ("state web.1/a shutdown", [Shutdown, Running]),
        ] {
            assert_eq!(desired(&mut swarm, "web.1", script), expected, "{more}: {script}");
        }
        assert_eq!(swarm.find("web.1").node, swarm.find("web.1/a").node);
        assert_updated(&mut swarm);
    }
}

#[test]
fn an_image_that_cannot_be_fetched_leaves_the_old_task_running() {
    for (action, newest) in [("pause", Ready), ("continue", Ready), ("rollback", Shutdown)] {
        let mut swarm = running(&format!("svc web image=web@1 update.action={action}"));
        let script = "update web image=web@2\ndecide\nstate web.1 rejected\ndecide\nwait 999";
        assert_eq!(desired(&mut swarm, "web.1", script), [Running, newest], "{action}");
    }
}

#[test]
fn the_old_task_stops_at_once_without_room_or_without_a_new_image() {
    for (script, change) in [
        ("svc web image=web@1 reserve-cpu=3", "image=web@2"),
        ("node n2\nsvc web image=web@1 reserve-cpu=3", "image=web@2"),
        ("svc web image=web@1", "env=A=1"),
        ("compat swarm\nsvc web image=web@1", "image=web@2"),
    ] {
        let mut swarm = running(script);
        let update = format!("update web {change}");
        assert_eq!(desired(&mut swarm, "web.1", &update), [Shutdown, Ready], "{script}");
        assert_updated(&mut swarm);
    }
}

#[test]
fn an_update_that_fetches_first_still_spreads_its_tasks() {
    let mut swarm = running("svc web image=web@1 replicas=6\nrun\nnode n2\nnode n3");
    for image in [2, 3] {
        swarm.run(&format!("update web image=web@{image}"));
        assert_updated(&mut swarm);
        assert_eq!(Vec::from_iter(swarm.view().loads().map(|(_, load)| load.tasks)), [2; 3]);
    }
}
