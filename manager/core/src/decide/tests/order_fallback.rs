//! Updates of HTTP services whose new task does not fit beside the old one.

use skep_api::{TaskState, UpdateState, Workload, WorkloadKind};

use crate::testing::{Cluster, cluster};
use crate::{Change, Object};

/// Runs the HTTP service `web` of `script`, and lets managers begin its update.
fn updating(script: &str, update: &str) -> Cluster {
    let mut cluster = cluster(script);
    let mut web = cluster.view().service_named("web").expect("web").clone();
    let (platform, needs) = Default::default();
    web.workload = Some(Workload { kind: WorkloadKind::Http, platform, needs });
    cluster.apply(vec![Change::Update(Object::Service(web))]);
    cluster.run(&format!("run\nupdate web image=web:2 {update}\ndecide"));
    cluster
}

#[test]
fn the_old_task_stops_first_when_that_makes_room() {
    for script in [
        "node n1 cpu=4\nsvc web reserve-cpu=3",
        "node n1 tasks=1\nsvc web",
        "node n1 generic=gpu:1\nsvc web generic=gpu",
        "node n1 memory=4g\nsvc web reserve-memory=1g replicas=4 update.parallelism=2",
        "node n1 memory=4g\nnode n2 memory=4g\nsvc web reserve-memory=3g replicas=2",
        "node n1 cpu=4\nnode n2 cpu=8\nsvc web reserve-cpu=3 mode=global update.parallelism=0",
    ] {
        let mut cluster = updating(script, "");
        let is_held = cluster.view().tasks().any(|task| task.desired == TaskState::Ready);
        assert!(is_held, "the new task waits for the old one to stop: {script}");
        cluster.run("run\nwait 10\nrun");
        let view = cluster.view();
        let status = view.service_named("web").and_then(|web| web.update_status.as_ref());
        assert_eq!(status.map(|status| status.state), Some(UpdateState::Completed), "{script}");
    }
}

#[test]
fn the_old_task_keeps_serving_otherwise() {
    for (nodes, update) in [
        ("node n1 cpu=4", "update.order=start-first"),
        ("node n1 cpu=4", "reserve-cpu=5"),
        ("node n1 cpu=4", "constraint=node.labels.a==b"),
        ("node n1 cpu=4\nnode n2 cpu=4", ""),
    ] {
        let cluster = updating(&format!("{nodes}\nsvc web reserve-cpu=3"), update);
        assert_eq!(cluster.find("web.1/a").desired, TaskState::Running, "{nodes}: {update}");
    }
}
