//! Which nodes fit, and their free capacity.

use expect_test::expect;
use skep_api::{Service, TaskState, TaskStatus, Workload, WorkloadKind};

use crate::tests::{Cluster, check, cluster};
use crate::{Change, Object};

#[test]
fn behaviour_71_a_branch_that_alone_has_room_takes_all() {
    check(
        "node a1 label.az=a label.rack=1 memory=40g
         node b1 label.az=b label.rack=1 memory=1g
         node b2 label.az=b label.rack=2 memory=1g
         svc web replicas=2 spread=node.labels.az spread=node.labels.rack reserve-memory=1g
         run
         update web replicas=6
         run
         show",
        expect![[r#"
            web.1 running a1
            web.2 running b1
            web.3 running b2
            web.4 running a1
            web.5 running a1
            web.6 running a1
            --
        "#]],
    );
}

/// Sets the platform of `web`'s image, as its registry would, and the nodes' platforms.
fn describe_nodes(cluster: &mut Cluster, platform: &str, nodes: &[(&str, &[&str])]) {
    let view = cluster.view();
    let web = view.service_named("web").expect("web").clone();
    let workload = Workload::new(WorkloadKind::Command, platform);
    let mut changes =
        vec![Change::Update(Object::Service(Service { workload: Some(workload), ..web }))];
    for (name, platforms) in nodes {
        let mut node = view.find_node(name).expect(name).clone();
        node.description.advertise(platforms, &["command"], &[]);
        changes.push(Change::Update(Object::Node(node)));
    }
    drop(view);
    cluster.apply(changes);
}

#[test]
fn behaviour_78_a_component_goes_where_its_platform_is_run() {
    let mut cluster = cluster("node old\nnode silent\nsvc web replicas=2");
    describe_nodes(&mut cluster, "wasip2", &[("old", &["wasip1"])]);
    cluster.run("run");
    let waiting = cluster.find("web.1").status;
    assert_eq!(waiting.state, TaskState::Pending);
    assert_eq!(waiting.err, "no suitable node (unsupported platform on 2 nodes)");
    cluster.run("node new");
    describe_nodes(&mut cluster, "wasip2", &[("new", &["wasip1", "wasip2"])]);
    cluster.run("run");
    let new = cluster.view().find_node("new").map(|node| node.id).ok();
    assert_eq!([cluster.find("web.1").node, cluster.find("web.2").node], [new, new]);
}

#[test]
fn behaviour_78_a_component_of_unknown_platform_goes_anywhere() {
    check(
        "node silent\nsvc web\nrun\nshow",
        expect![[r#"
        web.1 running silent
        --
    "#]],
    );
}

#[test]
fn behaviour_79_what_waits_for_a_node_is_forgotten_with_its_service() {
    let mut cluster = cluster("svc web replicas=3\nsvc api\ndecide\nrm web\ndecide\nnode n1\nrun");
    let view = cluster.view();
    assert_eq!((view.tasks_len(), view.unplaced().count()), (1, 0), "the other service's task");
    cluster.run("lead\ndecide");
    assert_eq!(cluster.view().tasks_len(), 1);
}

#[test]
fn behaviour_80_tasks_that_are_meant_for_a_node_come_first_and_are_counted() {
    check(
        "node n1 memory=4g drain
         svc web reserve-memory=3g
         svc each mode=global reserve-memory=3g
         run
         node n1 active
         run
         show",
        expect![[r#"
            each.n1 running n1
            web.1 pending - "no suitable node (insufficient resources on 1 node)"
            --
        "#]],
    );
}

#[test]
fn a_node_gets_no_more_tasks_than_it_can_hold() {
    check(
        "node n1 tasks=2
         node n2 tasks=1
         svc web replicas=4
         run
         show
         node n1 tasks=1
         node n3 tasks=9
         run
         show",
        expect![[r#"
            web.1 running n1
            web.2 running n2
            web.3 running n1
            web.4 pending - "no suitable node (insufficient resources on 2 nodes)"
            --
            web.1 running n1
            web.2 running n2
            web.3 rejected n1 desired=shutdown "assigned node no longer meets constraints"
            web.3 ready n3 desired=ready
            web.4 running n3
            --
        "#]],
    );
}

#[test]
fn behaviour_87_what_a_task_reserved_comes_back_once_and_exactly() {
    let mut cluster = cluster(
        "node n1
         svc web reserve-memory=3g reserve-cpu=1.5 restart=none host-port=80:80
         svc api reserve-memory=1g
         run",
    );
    let load = |cluster: &Cluster| {
        let node = cluster.view().find_node("n1").expect("n1").id;
        let load = cluster.view().load(node);
        (load.tasks, load.cpus.to_string(), load.memory.to_string())
    };
    let loaded = |tasks, cpus: &str, memory: &str| (tasks, cpus.to_owned(), memory.to_owned());
    assert_eq!(load(&cluster), loaded(2, "1.5", "4GiB"));
    let task = cluster.find("web.1").id;
    for state in [TaskState::Failed, TaskState::Failed, TaskState::Running] {
        let status = TaskStatus { state, ..TaskStatus::default() };
        cluster.apply(vec![Change::TaskStatus { task, status }]);
        assert_eq!(load(&cluster), loaded(1, "0", "1GiB"), "{state:?}");
    }
    cluster.apply(vec![Change::TaskDesired { task, desired: TaskState::Shutdown }]);
    cluster.run("rm web.1\nrm web\nrun");
    assert_eq!(load(&cluster), loaded(1, "0", "1GiB"));
    cluster.run("rm api\nrun");
    assert_eq!(load(&cluster), loaded(0, "0", "0B"));
}

#[test]
fn behaviour_49_the_oldest_tasks_of_a_slot_are_forgotten_first() {
    check(
        "history 3
         node n1
         node n2
         svc web replicas=1 restart=none
         task web.1 failed n2 ago=30 desired=shutdown
         task web.1 shutdown n1 ago=60 desired=shutdown
         task web.1 running n1 ago=10
         task web.1 complete n2 ago=40 desired=shutdown
         lead
         decide
         show",
        expect![[r#"
            web.1 complete n2 desired=shutdown
            web.1 failed n2 desired=shutdown
            web.1 running n1
            --
        "#]],
    );
}
