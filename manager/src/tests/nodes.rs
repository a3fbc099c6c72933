//! Node sessions and state changes.

use skep_api::{Meta, NodeSpec, NodeStatus};
use skep_manager_core::{Change, Object};

use super::*;

/// A worker that the first manager does not know initially.
const OTHER: Id<Node> = Id::from_u128(8);

/// Lets one node go without heartbeats for hours, or returns it to the swarm's period.
async fn set_long_period(world: &World, id: Id<Node>, is_long: bool) {
    let mut node = world.manager.view().node(id).expect("known").clone();
    node.spec.labels =
        is_long.then(|| ("skep.heartbeat".to_owned(), "1h".to_owned())).into_iter().collect();
    world.manager.group.propose(vec![Change::Update(Object::Node(node))]).await.expect("set");
}

/// Adds a node as a join does.
async fn join(world: &World) {
    let joined = Node {
        id: OTHER,
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: description(),
        status: NodeStatus::default(),
        role: NodeRole::Worker,
        seat: None,
    };
    let change = Change::Create(Object::Node(joined));
    world.manager.group.propose(vec![change]).await.expect("joined");
}

fn state(view: &View, node: Id<Node>) -> Option<(NodeState, &str)> {
    view.node(node).map(|node| (node.status.state, node.status.message.as_str()))
}

#[tokio::test]
async fn a_second_session_ends_the_first_and_a_report_of_an_unknown_task_is_ignored() {
    let world = World::new().await;
    let (first, mut messages) = world.session().await.expect("a session");
    let (second, _second) = world.session().await.expect("a session");
    let end = messages.message().await.expect_err("ended");
    assert_eq!(end.message(), "session invalid");
    let beat = |session: &str| pb::HeartbeatRequest {
        session_id: session.to_owned(),
        ..Default::default()
    };
    let late = world.dispatcher().heartbeat(beat(&first)).await.expect_err("invalid");
    assert_eq!((late.code(), late.message()), (Code::InvalidArgument, "session invalid"));
    let period = world.dispatcher().heartbeat(beat(&second)).await.expect("alive").into_inner();
    assert!((3240..=3960).contains(&Duration::from_nanos(period.period_ns).as_secs()));
    assert_eq!(skep_api::ClusterSpec::default().heartbeat_period, Duration::from_secs(1));

    create(&world, &spec("web", 1)).await;
    world.wait_for("task", |view| view.tasks().count() == 1).await;
    let report = |task: String| pb::UpdateTaskStatusRequest {
        session_id: second.clone(),
        reports: vec![pb::TaskReport {
            task,
            status: Some((&TaskStatus { state: TaskState::Running, ..Default::default() }).into()),
            seen_at: 0,
        }],
    };
    let unknown = Id::<skep_api::Task>::from_u128(99).to_string();
    world.dispatcher().update_task_status(report(unknown)).await.expect("ignored");
    world.manager.shutdown().await;
}

#[tokio::test]
async fn behaviour_119_and_126_assignments_are_sent_in_full_then_as_batches_of_changes() {
    const TASKS: usize = 100;
    let world = World::new().await;
    let (session, _messages) = world.session().await.expect("a session");
    let ask = |session: &str| pb::AssignRequest {
        session_id: session.to_owned(),
        secrets_key: SecretOpener::new().1,
    };
    let refused = world.dispatcher().assign(ask("strange")).await.expect_err("no such session");
    assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, "session invalid"));
    let stream = world.dispatcher().assign(ask(&session)).await.expect("assignments");
    let mut stream = stream.into_inner();
    let first = stream.message().await.expect("a message").expect("all of it");
    let items = Vec::from_iter(first.set.iter().map(|it| &it.item));
    assert!(matches!(items[..], [Some(pb::assignment_item::Item::Node(_))]), "{first:?}");
    assert!(first.complete);

    create(&world, &spec("web", TASKS as u64)).await;
    let (mut last, mut messages) = (first.results_in, 0);
    let mut tasks = std::collections::BTreeSet::new();
    while tasks.len() < TASKS {
        let next = stream.message().await.expect("a message").expect("more to run");
        assert!(!next.complete && next.applies_to == last, "{next:?} after {last}");
        tasks.extend(next.set.into_iter().filter_map(|item| match item.item {
            Some(pb::assignment_item::Item::Task(task)) => Some(task.task),
            _ => None,
        }));
        (last, messages) = (next.results_in, messages + 1);
    }
    assert!(messages <= TASKS / 5, "{messages} messages for {TASKS} tasks");
    world.manager.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_beating_is_down_and_comes_back() {
    let world = World::with(with_heartbeat(Duration::from_millis(50))).await;
    let state = |view: &View| view.node(node()).map(|n| n.status.state);
    let (session, _messages) = world.session().await.expect("a session");
    world.wait_for("down node", |view| state(view) == Some(NodeState::Down)).await;
    let beat = pb::HeartbeatRequest { session_id: session, ..Default::default() };
    let late = world.dispatcher().heartbeat(beat).await.expect_err("down");
    assert_eq!(late.message(), "node not registered");
    set_long_period(&world, node(), true).await;
    let (_session, _messages) = world.session().await.expect("a session");
    assert_eq!(state(&world.manager.view()), Some(NodeState::Ready));
    world.manager.shutdown().await;
}

#[tokio::test]
async fn a_loss_that_is_written_after_the_nodes_return_makes_it_return_again() {
    let world = World::new().await;
    let state = |view: &View| view.node(node()).map(|n| n.status.state);
    let (session, _messages) = world.session().await.expect("a session");
    world.manager.dispatcher.lose_late(node()).await;
    assert_eq!(state(&world.manager.view()), Some(NodeState::Down));
    let beat = pb::HeartbeatRequest { session_id: session, ..Default::default() };
    let late = world.dispatcher().heartbeat(beat).await.expect_err("it is to open another");
    assert_eq!(late.message(), "session invalid");
    let (_session, _messages) = world.session().await.expect("another session");
    assert_eq!(state(&world.manager.view()), Some(NodeState::Ready));
    world.manager.shutdown().await;
}

#[tokio::test]
async fn a_node_that_beats_while_it_counts_as_down_is_to_say_again_that_it_is_there() {
    let world = World::new().await;
    let (session, _messages) = world.session().await.expect("a session");
    // A write with an unknown outcome that did commit.
    let mut lost = world.manager.view().node(node()).expect("known").clone();
    lost.status.state = NodeState::Down;
    let change = Change::Update(Object::Node(lost));
    world.manager.group.propose(vec![change]).await.expect("written");
    let beat = pb::HeartbeatRequest { session_id: session, ..Default::default() };
    let refused = world.dispatcher().heartbeat(beat).await.expect_err("it is to open another");
    assert_eq!(refused.message(), "session invalid");
    let (_session, _messages) = world.session().await.expect("another session");
    assert_eq!(state(&world.manager.view(), node()), Some((NodeState::Ready, "")));
    world.manager.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn after_a_change_of_leadership_a_node_is_unknown_until_it_is_back_or_down() {
    let world = World::with(with_heartbeat(Duration::from_millis(300))).await;
    join(&world).await;
    set_long_period(&world, OTHER, true).await;
    let (_, _messages) = world.session_of(OTHER).await.expect("a session");
    assert_eq!(state(&world.manager.view(), OTHER), Some((NodeState::Ready, "")));
    let ready_since = world.manager.view().node(OTHER).map(|node| node.status.since);

    let world = world.again().await;
    let unknown = "Node moved to \"unknown\" state due to leadership change in cluster";
    let is_unknown = |view: &View| state(view, OTHER) == Some((NodeState::Unknown, unknown));
    world.wait_for("unknown node", is_unknown).await;
    assert!(world.manager.view().node(OTHER).map(|node| node.status.since) > ready_since);

    set_long_period(&world, OTHER, false).await;
    let world = world.again().await;
    let is_down = |view: &View| state(view, OTHER).is_some_and(|s| s.0 == NodeState::Down);
    world.wait_for("down node", is_down).await;
    let why = "heartbeat failure for node in \"unknown\" state";
    assert_eq!(state(&world.manager.view(), OTHER), Some((NodeState::Down, why)));

    set_long_period(&world, OTHER, true).await;
    let (_, _messages) = world.session_of(OTHER).await.expect("it may come back");
    assert_eq!(state(&world.manager.view(), OTHER), Some((NodeState::Ready, "")));
    world.manager.shutdown().await;
}

#[tokio::test]
async fn a_node_that_was_removed_has_no_session_and_gets_no_other() {
    let world = World::new().await;
    join(&world).await;
    let (session, mut messages) = world.session_of(OTHER).await.expect("a session");
    let request =
        pb::AssignRequest { session_id: session.clone(), secrets_key: SecretOpener::new().1 };
    let mut other = world.dispatcher_to(OTHER);
    let mut tasks = other.assign(request).await.expect("assigned").into_inner();
    tasks.message().await.expect("all of it").expect("a message");

    let remove = |force| pb::RemoveNodeRequest { id: OTHER.to_string(), force };
    let there = world.control().remove_node(remove(false)).await.expect_err("it is there");
    assert_eq!(there.message(), format!("node {OTHER} is not down and can't be removed"));
    let removed = world.control().remove_node(remove(true)).await.expect("removed").into_inner();
    assert_eq!((removed.id, removed.name), (OTHER.to_string(), "n1".to_owned()));
    for ended in [
        messages.message().await.map(|_| ()).expect_err("no messages"),
        tasks.message().await.map(|_| ()).expect_err("no assignments"),
        world.session_of(OTHER).await.map(|_| ()).expect_err("no session"),
    ] {
        assert_eq!((ended.code(), ended.message()), (Code::NotFound, "node not found"));
    }
    let beat = pb::HeartbeatRequest { session_id: session, ..Default::default() };
    let first = other.heartbeat(beat.clone()).await.expect_err("removed");
    assert_eq!(first.message(), "node not found");
    let second = other.heartbeat(beat).await.expect_err("forgotten");
    assert_eq!(second.message(), "session invalid");
    world.manager.shutdown().await;
}
