//! Calls to followers.

use skep_wire::pb::dispatcher_client::DispatcherClient;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_forward_calls_and_streams_and_reads_are_linearizable() {
    let swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let (one, two) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let watched = swarm.control(one).watch(pb::WatchRequest {}).await.expect("watched");
    let mut watched = watched.into_inner();
    let first = watched.message().await.expect("a message").expect("at once");
    for n in 0..20 {
        let name = format!("c{n}");
        swarm.write(one, &name).await.expect("written");
        // Through the other follower, right after it was acknowledged.
        let read = swarm.control(two).get_config(pb::ByName { name: name.clone() }).await;
        assert_eq!(read.expect("there").into_inner().spec.map(|spec| spec.name), Some(name));
    }
    let next = watched.message().await.expect("a message").expect("it moved");
    assert!(next.version > first.version);
    let refused = swarm.write(one, "c0").await.expect_err("taken");
    assert_eq!(refused.message, "config c0 already exists", "errors come through");
    let spec = pb::NetworkSpec { name: "a b".to_owned(), ..Default::default() };
    let refused = swarm.control(one).create_network(spec).await.expect_err("an invalid name");
    assert!(skep_wire::from_status(&refused).hint.is_some(), "headers come through");
    let large =
        pb::ConfigSpec { name: "large".to_owned(), data: vec![7; 900_000], ..Default::default() };
    swarm.control(two).create_config(large).await.expect("large messages come through");
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_stream_ends_when_the_leader_changes() {
    let mut swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let watched = swarm.control(leader % 3 + 1).watch(pb::WatchRequest {}).await.expect("watched");
    let mut watched = watched.into_inner();
    watched.message().await.expect("a message").expect("at once");
    swarm.kill(leader).await;
    let ends = async { while let Ok(Some(_)) = watched.message().await {} };
    tokio::time::timeout(LIMIT, ends).await.expect("it ends");
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_forwarded_only_once() {
    let swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let (one, two) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    // As if `one` mistook `two` for the leader.
    let mut wrong = ControlClient::new(swarm.links.channel(one, &addr(two)));
    let mut request = tonic::Request::new(pb::GetClusterRequest {});
    request.metadata_mut().insert("skep-caller", "local".parse().expect("a value"));
    let refused = wrong.get_cluster(request).await.expect_err("not passed on again");
    assert!(refused.message().starts_with("The swarm does not have a leader."), "{refused}");
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_through_a_follower_belongs_to_the_leader() {
    let mut swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let follower = leader % 3 + 1;
    // Node 9 is not a member of the group, and calls as itself.
    swarm.introduce(9).await;
    let session = async |swarm: &Swarm| {
        let mut client = DispatcherClient::new(swarm.links.channel(9, &addr(follower)));
        let request = pb::SessionRequest {
            node_id: node(9).to_string(),
            description: Some((&NodeDescription::default()).into()),
            addr: "192.0.2.9".to_owned(),
            mesh_port: 7946,
            start_id: 0,
        };
        let opened = client.session(request).await?;
        Ok::<_, tonic::Status>(opened.into_inner())
    };
    let mut first = session(&swarm).await.expect("a session");
    first.message().await.expect("a message").expect("the first one");
    let ready = |swarm: &Swarm, n: u8| {
        let view = swarm.one(n).view();
        view.node(node(9)).is_some_and(|node| node.status.state == skep_api::NodeState::Ready)
    };
    wait_for("ready node", || ready(&swarm, follower)).await;

    swarm.kill(leader).await;
    let ends = async { while let Ok(Some(_)) = first.message().await {} };
    tokio::time::timeout(LIMIT, ends).await.expect("it ends");
    let again = async {
        loop {
            match session(&swarm).await {
                Ok(opened) => return opened,
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let mut second = tokio::time::timeout(LIMIT, again).await.expect("another session");
    second.message().await.expect("a message").expect("the first one");
    swarm.stop().await;
}
