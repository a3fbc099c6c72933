use std::collections::BTreeSet;

use expect_test::expect;
use skep_api::{
    Availability, ErrorKind, Node, NodeRole, NodeSpec, NodeState, NodeStatus, RaftSeat, Task,
    TaskState,
};

use crate::tests::{Cluster, check, cluster};
use crate::*;

fn n1(cluster: &Cluster) -> Node {
    cluster.view().find_node("n1").expect("n1").clone()
}

/// An update while only these Raft members are reachable.
fn update_node(
    cluster: &Cluster,
    node: &Node,
    version: u64,
    spec: NodeSpec,
    reachable: &[u64],
) -> skep_api::Result<Vec<Change>> {
    let reachable: BTreeSet<u64> = reachable.iter().copied().collect();
    admit_update_node(&cluster.view(), node.id, version, spec, &reachable)
}

fn drained() -> NodeSpec {
    NodeSpec { availability: Availability::Drain, ..NodeSpec::default() }
}

#[test]
fn behaviour_106_setting_labels_and_availability_needs_the_current_version() {
    let mut cluster = cluster("node n1\nnode n1 label.a=1");
    let (view, node) = (cluster.view(), n1(&cluster));
    let none = BTreeSet::new();
    let update = |version, spec| admit_update_node(&view, node.id, version, spec, &none);
    let stale = |version| update(version, drained()).map_err(|e| (e.kind, e.message));
    let refused = Err((ErrorKind::OutOfSequence, "update out of sequence".to_owned()));
    for version in [0, node.meta.version - 1, node.meta.version + 1] {
        assert_eq!(stale(version), refused, "{version} of {}", node.meta.version);
    }
    assert_eq!(update(node.meta.version, node.spec.clone()), Ok(Vec::new()));
    let unknown = admit_update_node(&view, skep_api::Id::from_u128(9), 1, drained(), &none);
    assert_eq!(unknown.map_err(|error| error.kind), Err(ErrorKind::NotFound));
    let changes = update(node.meta.version, drained()).expect("read last");
    cluster.apply(changes);
    assert_eq!(n1(&cluster).spec, drained());
}

#[test]
fn node_status_changes_do_not_conflict_with_user_updates() {
    let mut cluster = cluster("node n1");
    let read = n1(&cluster).meta.version;
    cluster.run("node n1 down\nnode n1 ready\nnode n1 memory=1g");
    assert!(n1(&cluster).meta.version > read);
    let update =
        |cluster: &Cluster, version| update_node(cluster, &n1(cluster), version, drained(), &[]);
    let changes = update(&cluster, read).expect("the spec is the one that was read");
    cluster.apply(changes);
    cluster.run("node n1 down");
    let again = n1(&cluster).meta.version;
    let late = update_node(&cluster, &n1(&cluster), read, NodeSpec::default(), &[]);
    assert_eq!(late.map_err(|error| error.kind), Err(ErrorKind::OutOfSequence));
    assert_eq!(update(&cluster, again), Ok(Vec::new()));
}

#[test]
fn the_store_itself_remembers_when_a_nodes_spec_was_written() {
    let mut cluster = cluster("node n1");
    let made = n1(&cluster);
    let forgetful = Node { spec: drained(), status: NodeStatus::default(), ..made.clone() };
    cluster.apply(vec![Change::Update(Object::Node(forgetful))]);
    let written = n1(&cluster);
    assert_eq!(written.status.spec_version.0, made.meta.version);
    let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
    cluster.apply(vec![Change::Update(Object::Node(Node { status, ..written }))]);
    assert_eq!(n1(&cluster).status.spec_version.0, made.meta.version);
}

/// A cluster of managers m1, m2, ... with the raft ids 1, 2, ..., and of one worker.
fn managers(count: u64) -> Cluster {
    let mut cluster = cluster("node w");
    for number in 1..=count {
        cluster.run(&format!("node m{number} manager"));
        let node = named(&cluster, &format!("m{number}"));
        let seat = Some(RaftSeat { raft_id: number, addr: format!("10.0.0.{number}:2377") });
        cluster.apply(vec![Change::Update(Object::Node(Node { seat, ..node }))]);
    }
    cluster
}

fn named(cluster: &Cluster, name: &str) -> Node {
    cluster.view().find_node(name).expect(name).clone()
}

/// Requests that a node switch roles.
fn other_role(cluster: &Cluster, name: &str, reachable: &[u64]) -> skep_api::Result<Vec<Change>> {
    let node = named(cluster, name);
    let role = match node.spec.role {
        NodeRole::Worker => NodeRole::Manager,
        NodeRole::Manager => NodeRole::Worker,
    };
    let spec = NodeSpec { role, ..node.spec.clone() };
    update_node(cluster, &node, node.meta.version, spec, reachable)
}

#[test]
fn behaviour_107_a_demotion_keeps_the_last_manager_and_the_quorum() {
    const LAST: &str = "attempting to demote the last manager of the swarm";
    const QUORUM: &str = "can't remove member from the raft: this would result in a loss of quorum";
    let cases: &[(u64, &str, &[u64], Option<&str>)] = &[
        (1, "m1", &[1], Some(LAST)),
        // Two: the one that is left is all of the group.
        (2, "m2", &[1, 2], None),
        (2, "m2", &[1], None),
        (2, "m1", &[1], Some(QUORUM)),
        // Three: two are left, and both must respond.
        (3, "m3", &[1, 2, 3], None),
        (3, "m3", &[1, 2], None),
        (3, "m2", &[1, 2], Some(QUORUM)),
        // The leader itself may go.
        (3, "m1", &[1, 2, 3], None),
        // Four: two of the three that are left.
        (4, "m4", &[1, 2, 4], None),
        (4, "m4", &[1, 4], Some(QUORUM)),
        // Five: three of four; the leaving member does not count, reachable or not.
        (5, "m5", &[1, 2, 3], None),
        (5, "m2", &[1, 2, 3], Some(QUORUM)),
        (5, "m5", &[1, 2, 5], Some(QUORUM)),
        // Members that are no longer in the group do not count.
        (3, "m3", &[1, 8, 9], Some(QUORUM)),
    ];
    for (count, name, reachable, refused) in cases {
        let cluster = managers(*count);
        let answer = other_role(&cluster, name, reachable).map_err(|error| {
            assert_eq!(error.kind, ErrorKind::FailedPrecondition);
            assert!(error.hint.is_some(), "{}", error.message);
            error.message
        });
        let message = answer.err();
        assert_eq!(message.as_deref(), *refused, "{name} of {count}, of whom {reachable:?} answer");
    }
}

#[test]
fn behaviour_107_managers_are_demoted_one_after_the_other_down_to_one() {
    let mut cluster = managers(3);
    for (name, left) in [("m1", &[2, 3][..]), ("m3", &[2])] {
        let changes = other_role(&cluster, name, left).expect("the others answer");
        cluster.apply(changes);
        let node = named(&cluster, name);
        assert_eq!(node.spec.role, NodeRole::Worker);
        // The leader removes the member.
        cluster.apply(vec![Change::Update(Object::Node(Node { seat: None, ..node }))]);
    }
    let last = other_role(&cluster, "m2", &[2]).map_err(|error| error.message);
    assert_eq!(last, Err("attempting to demote the last manager of the swarm".to_owned()));
}

#[test]
fn two_demotions_at_once_leave_a_manager() {
    let mut cluster = managers(2);
    let changes = other_role(&cluster, "m1", &[1, 2]).expect("both answer");
    cluster.apply(changes);
    // It is still a Raft member, but no longer a manager.
    let refused = other_role(&cluster, "m2", &[1, 2]).map_err(|error| error.message);
    assert_eq!(refused, Err("attempting to demote the last manager of the swarm".to_owned()));
}

#[test]
fn a_manager_on_its_way_in_is_not_demoted() {
    let mut cluster = managers(1);
    cluster.run("node m2 manager");
    let refused = other_role(&cluster, "m2", &[1]).map_err(|error| (error.kind, error.message));
    let text = "can't find manager in raft memberlist".to_owned();
    assert_eq!(refused, Err((ErrorKind::NotFound, text)));
}

#[test]
fn a_worker_that_is_there_is_promoted_and_no_other() {
    let mut cluster = managers(1);
    let changes = other_role(&cluster, "w", &[1]).expect("it is ready");
    for (state, word) in
        [("down", "down"), ("unknown", "unknown"), ("disconnected", "disconnected")]
    {
        cluster.run(&format!("node w {state}"));
        let refused = other_role(&cluster, "w", &[1]).map_err(|error| (error.kind, error.message));
        let text = format!("node {} is {word} and can't be promoted", named(&cluster, "w").id);
        assert_eq!(refused, Err((ErrorKind::FailedPrecondition, text)));
    }
    cluster.run("node w ready");
    assert_eq!(changes.len(), 1);
    let changes = other_role(&cluster, "w", &[1]).expect("it is ready again");
    cluster.apply(changes);
    assert_eq!(named(&cluster, "w").spec.role, NodeRole::Manager);
}

#[test]
fn a_worker_only_node_is_not_promoted_and_can_be_demoted_outside_raft() {
    let mut cluster = managers(1);
    let mut node = named(&cluster, "w");
    node.description.advertise(&["wasip2"], &[], &[]);
    node.description.capabilities.insert(skep_api::capability::WORKER_ONLY.to_owned());
    let text = format!("node {} runs the worker-only build and can't be promoted", node.id);
    cluster.apply(vec![Change::Update(Object::Node(node))]);
    assert_eq!(other_role(&cluster, "w", &[1]).expect_err("refused").message, text);
    cluster.run("node w manager");
    assert_eq!(other_role(&cluster, "w", &[1]).expect("demoted").len(), 1);
}

#[test]
fn behaviour_102_a_node_that_is_there_is_removed_by_force_only() {
    check(
        "node n1
         node n2
         node n3 down
         node n4 unknown
         node boss manager down
         rm node n1
         rm node n2 force
         rm node n3
         rm node n4
         rm node boss force
         rm node n2",
        expect![[r#"
            FailedPrecondition: node id-of-n1 is not down and can't be removed
            FailedPrecondition: node id-of-boss is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal
            NotFound: node 000000000000000000000002r not found
        "#]],
    );
}

#[test]
fn behaviour_103_the_unfinished_tasks_of_a_removed_node_are_orphaned() {
    let mut cluster = cluster(
        "node n1
         svc web replicas=2 restart=on-failure
         run
         state web.2 complete
         node n2
         svc api
         run",
    );
    let (live, ended) = (cluster.find("web.1"), cluster.find("web.2"));
    let other = cluster.find("api.1");
    cluster.run("node n1 down\nrm node n1\ndecide");
    let view = cluster.view();
    let status = |task: &Task| view.task(task.id).expect("kept as history").status.clone();
    assert_eq!(status(&live).state, TaskState::Orphaned);
    assert_eq!(status(&live).err, "Task belonged to a node that has been deleted");
    assert_eq!(status(&ended).state, TaskState::Complete);
    assert_eq!(status(&other).state, TaskState::Running);
}
