//! Serial ports: one task has each, and its slot keeps it.

use skep_api::{TaskCause, TaskState};

use crate::tests::{Cluster, cluster, service_spec};
use crate::{Change, Object, device_warnings};

const PORT: &str = "label=skep.devices:/a";

/// Runs a script whose lines may also be `node NAME serial=PATH|PATH,PATH`.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("");
    for line in script.lines() {
        let (line, ports) = line.split_once(" serial=").unwrap_or((line, ""));
        swarm.run(line);
        if let Some(name) = line.strip_prefix("node ").filter(|_| !ports.is_empty()) {
            let mut node = swarm.view().find_node(name).unwrap().clone();
            let ports = ports.split(',').map(|port| port.split('|').map(str::to_owned).collect());
            node.description.devices = ports.collect();
            swarm.apply(vec![Change::Update(Object::Node(node))]);
        }
    }
    swarm
}

/// Each wanted task, with its node or the reason why it has none.
fn wanted(swarm: &Cluster) -> Vec<String> {
    let view = swarm.view();
    let lines = view.tasks().filter(|task| task.is_wanted()).map(|task| {
        let node = task.node.and_then(|node| view.node(node));
        let place = node.map_or(&task.status.err, |node| &node.description.hostname);
        format!("{} {place}", view.service(task.service).unwrap().spec.name)
    });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines
}

fn image(digit: &str) -> String {
    format!("image=app@sha256:{}", digit.repeat(64))
}

#[test]
fn a_port_goes_to_one_task_by_any_of_its_paths() {
    let mut swarm = swarm(&format!(
        "node n1 serial=/a|/alias,/b\nnode n2 serial=/a\nnode n3\nsvc first replicas=3 {PORT}\nrun
         svc second label=skep.devices:/alias\nsvc third label=skep.devices:/b\nrun"
    ));
    let [taken, missing] = ["serial port already in use on", "serial port not offered on"];
    let expected = [
        "first n1",
        "first n2",
        &format!("first no suitable node ({taken} 2 nodes; {missing} 1 node)"),
        &format!("second no suitable node ({missing} 2 nodes; {taken} 1 node)"),
        "third n1",
    ];
    assert_eq!(wanted(&swarm), expected);
    swarm.run("rm first\nrun");
    assert_eq!(wanted(&swarm), ["second n1", "third n1"]);
}

#[test]
fn a_task_that_waits_for_a_bus_device_names_no_serial_port() {
    const SPI: &str = "/dev/spidev0.0";
    for mode in ["replicas=1", "mode=global"] {
        let mut swarm = swarm(&format!("node n1 serial={SPI}"));
        for name in ["first", "second"] {
            swarm.run(&format!("svc {name} {mode} label=skep.devices:{SPI}\nrun"));
        }
        let waits =
            "second no suitable node (insufficient resources on 1 node; device already in use)";
        assert_eq!(wanted(&swarm), ["first n1", waits]);
        assert!(swarm.view().tasks().any(|it| it.status.cause == Some(TaskCause::Occupied)));
    }
}

#[test]
fn a_slot_keeps_its_port_and_never_has_two_running_tasks() {
    // Services are placed in the order of their IDs, so each takes both parts.
    for (holder, waiter, mode) in [
        ("one", "two", "replicas=1"),
        ("two", "one", "replicas=1"),
        ("one", "two", "mode=global"),
        ("two", "one", "mode=global"),
    ] {
        let mut swarm = swarm(&format!(
            "node n1 serial=/a\nsvc one {mode} {0}\nsvc two {mode} {0}\nrun
             update {holder} {PORT} update.order=start-first\nrun\nwait 60\nrun
             update {waiter} {PORT}\nrun\nwait 60\nrun",
            image("1")
        ));
        let slot = if mode == "mode=global" { "n1" } else { "1" };
        let changes = [
            format!("update {holder} {}", image("2")),
            format!("update {holder} label=skep.max_concurrency:3"),
            format!("state {holder}.{slot} failed \"boom\""),
            "node n1 down\ndecide\nnode n1 ready".to_owned(),
        ];
        for change in changes {
            let before = swarm.find(&format!("{holder}.{slot}")).id;
            swarm.run(&format!("{change}\ndecide"));
            let view = swarm.view();
            let may_run = view.tasks().filter(|task| {
                task.node.is_some() && task.is_active() && task.desired == TaskState::Running
            });
            assert!(may_run.count() <= 1, "{change}");
            swarm.run("run\nwait 60\nrun");
            let after = swarm.find(&format!("{holder}.{slot}"));
            assert_ne!(after.id, before, "{change}");
            assert_eq!(after.status.state, TaskState::Running, "{holder} {mode}: {change}");
            assert!(!wanted(&swarm).contains(&format!("{waiter} n1")), "{change}");
        }
    }
}

#[test]
fn a_task_that_stays_on_an_offline_node_keeps_its_port() {
    let swarm = swarm(&format!(
        "node n1 serial=/a\nsvc meter {PORT} label=skep.stay_on_disconnect:true\nrun
         node n1 down\nsvc other {PORT}\nrun\nnode n1 ready\nrun"
    ));
    let waits = "other no suitable node (serial port already in use on 1 node)";
    assert_eq!(wanted(&swarm), ["meter n1", waits]);
}

#[test]
fn a_global_service_runs_where_the_port_is_and_a_wrong_path_stops_one_node() {
    let mut swarm = swarm(&format!(
        "node n1 serial=/a\nnode n2 serial=/a\nnode n3\nsvc meter mode=global {PORT}\nrun"
    ));
    assert_eq!(wanted(&swarm), ["meter n1", "meter n2"]);
    let moved = service_spec("meter", &["mode=global", "label=skep.devices:/typo"]);
    assert!(device_warnings(&swarm.view(), &moved).join("").contains("serial ports (n1, n2)"));
    swarm.run("update meter label=skep.devices:/typo\nrun");
    let tasks = wanted(&swarm);
    assert_eq!(tasks.len(), 2, "{tasks:?}");
    assert_eq!(tasks[1], "meter serial port not offered on 1 node");
    assert!(tasks[0].starts_with("meter n"), "{tasks:?}");
}

#[test]
fn a_request_is_warned_about_what_cannot_apply() {
    let spec = service_spec("meter", &[PORT, "update.order=start-first"]);
    let warnings = device_warnings(&swarm("node n1").view(), &spec);
    assert!(warnings[0].contains("no node offers /a") && warnings[1].contains("`start-first`"));
    assert!(
        device_warnings(&swarm("node n1 serial=/a").view(), &service_spec("meter", &[PORT]))
            .is_empty()
    );
}

#[test]
fn the_first_port_of_a_global_service_names_the_nodes_that_lose_their_tasks() {
    let swarm = swarm("node n1 serial=/a\nnode n2\nsvc meter mode=global\nrun");
    let spec = service_spec("meter", &["mode=global", PORT]);
    let warnings = device_warnings(&swarm.view(), &spec).join("");
    assert!(warnings.contains("will stop") && warnings.contains("(n2)"), "{warnings}");
}
