//! Drains and scale-downs fail no request.

use std::time::Duration;

use expect_test::expect;
use skep_api::{Task, TaskState, Workload, WorkloadKind};

use crate::tests::{Cluster, check, cluster};
use crate::{Change, Object, decide_with, grant};

const DRAINED: &str = "node n1
    svc web update.order=start-first
    run
    node n2
    node n1 drain
    decide";

#[test]
fn a_drain_stops_a_start_first_task_once_its_successor_runs() {
    check(
        &format!("{DRAINED}\nshow\nstate web.1 running\ndecide\nshow"),
        expect![[r#"
            web.1 running n1
            web.1 assigned n2
            --
            web.1 running n1 desired=shutdown
            web.1 running n2
            --
        "#]],
    );
}

#[test]
fn a_drained_task_outlasts_failed_successors_until_the_start_deadline() {
    check(
        &format!("{DRAINED}\nstate web.1 failed\ndecide\nshow\nwait 601\ndecide\nshow"),
        expect![[r#"
            web.1 running n1
            web.1 failed n2 desired=shutdown
            web.1 assigned n2 desired=ready
            --
            web.1 running n1 desired=shutdown
            web.1 failed n2 desired=shutdown
            web.1 assigned n2
            --
        "#]],
    );
}

#[test]
fn a_drain_does_not_wait_for_a_successor_that_no_node_can_take() {
    for (script, keeps_serving) in [
        ("", false),
        ("node n2 pause", false),
        ("node n2 unknown", true),
        ("node n2\ncompat swarm", false),
        ("node n2\nupdate web update.order=stop-first", false),
    ] {
        let mut swarm = cluster("node n1\nsvc web update.order=start-first\nrun");
        swarm.run(&format!("{script}\nnode n1 drain\ndecide"));
        assert_eq!(swarm.find("web.1/a").is_wanted(), keeps_serving, "{script}");
        assert!(swarm.find("web.1/b").is_wanted());
    }
}

#[test]
fn a_scale_down_stops_idle_tasks_first() {
    for (busy, compat, kept) in [
        (&[][..], "skep", [1, 2]),
        (&[4], "skep", [1, 4]),
        (&[1, 3], "skep", [1, 3]),
        (&[3, 4], "swarm", [1, 2]),
    ] {
        let mut swarm = cluster("node n1\nnode n2\nsvc web replicas=4\nrun");
        swarm.run(&format!("compat {compat}\nupdate web replicas=2"));
        let is_busy = |task: &Task| busy.contains(&task.slot.number());
        let decision =
            decide_with(&swarm.view(), &swarm.dirty, swarm.now, &mut swarm.ids, &is_busy);
        swarm.apply(decision.changes);
        let view = swarm.view();
        let wanted = view.tasks().filter(|task| task.is_wanted()).map(|task| task.slot.number());
        assert_eq!(Vec::from_iter(wanted), kept, "{busy:?}");
    }
}

/// A running service of this kind.
fn serving(kind: WorkloadKind) -> Cluster {
    let mut swarm = cluster("node n1\nsvc web update.order=start-first\nrun");
    let view = swarm.view();
    let mut service = view.service_named("web").unwrap().clone();
    service.workload = Some(Workload::new(kind, ""));
    let mut node = view.find_node("n1").unwrap().clone();
    node.description.advertise(&["wasip2"], &[], &[]);
    swarm.apply(vec![Change::Update(Object::Service(service)), Change::Update(Object::Node(node))]);
    swarm
}

#[test]
fn a_task_that_a_planned_change_stops_has_time_to_finish() {
    use WorkloadKind::{Command, Http};
    let scale_down = "update web replicas=0\ndecide";
    for (kind, script, seconds) in [
        (Http, scale_down, 300),
        (Command, scale_down, 300),
        (Http, "node n2\nnode n1 drain\ndecide\nstate web.1 running\ndecide", 300),
        (Http, "node n1 drain\ndecide", 10),
        (Http, "update web replicas=0\ndecide\nupdate web env=A=1\ndecide", 10),
        (Http, "update web replicas=0\ndecide\nrm web\ndecide", 10),
    ] {
        let mut swarm = serving(kind);
        let id = swarm.find("web.1").id;
        swarm.run(script);
        let view = swarm.view();
        let task = view.task(id).unwrap();
        assert!(task.desired > TaskState::Complete, "{script}");
        let grace = grant(&view, task).unwrap().stop_grace;
        assert_eq!(grace, Duration::from_secs(seconds), "{kind:?} {script}");
    }
}
