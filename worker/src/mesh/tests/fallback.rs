//! The TCP fallback when UDP is blocked.

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// A path to a node that allows only TCP.
async fn firewall(world: &World, node: u128) -> PeerNode {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("listens");
    let addr = listener.local_addr().expect("an address");
    let behind = world.sides[&node].links.port();
    tokio::spawn(async move {
        while let Ok((mut outside, _)) = listener.accept().await {
            let mut inside = TcpStream::connect(("127.0.0.1", behind)).await.expect("connects");
            tokio::spawn(async move { copy_bidirectional(&mut outside, &mut inside).await });
        }
    });
    PeerNode { node: Id::from_u128(node), place: PeerPlace::At(addr) }
}

#[tokio::test]
async fn where_udp_is_blocked_connections_and_datagrams_go_over_tcp() {
    let world = World::new();
    let (web, api) = world.tasks();
    let mut listener = api.listen(any(80)).expect("listens");
    world.introduce(ONE, &[firewall(&world, TWO).await]);
    let mut pair = async || {
        let near = in_time("connecting", web.connect(at(FRONT, 20, 80))).await.expect("connects");
        (near, accept(&mut listener).await)
    };
    let (mut near, mut far) = pair().await;
    assert!(world.sides[&ONE].links.connection_to(TWO).is_none(), "there is no link");
    assert_eq!(far.peer, near.local);
    near.pipe.write_all(b"question").await.expect("written");
    near.pipe.shutdown().await.expect("ended");
    let mut got = Vec::new();
    in_time("a question", far.pipe.read_to_end(&mut got)).await.expect("read to its end");
    assert_eq!(got, b"question");
    far.pipe.write_all(b"answer").await.expect("written");
    drop(far);
    got.clear();
    in_time("an answer", near.pipe.read_to_end(&mut got)).await.expect("read to its end");
    assert_eq!(got, b"answer");

    let mut client = web.receive_at(any(0)).expect("binds");
    let mut server = api.receive_at(any(53)).expect("binds");
    for len in [8, 20_000] {
        let data = Bytes::from(vec![7; len]);
        web.send(client.addr(), at(FRONT, 20, 53), data.clone()).expect("sent");
        let question = in_time("a datagram", poll_fn(|cx| server.poll_receive(cx))).await;
        let question = question.expect("the socket is open");
        assert_eq!(question.data, data);
        api.send(server.addr(), question.peer, data).expect("sent");
        let answer = in_time("an answer", poll_fn(|cx| client.poll_receive(cx))).await;
        assert_eq!(answer.expect("the socket is open").peer, at(FRONT, 20, 53));
    }

    // Once node two responds over a link, that link is used. Open TCP connections remain, and break
    // like a link when the node is removed.
    let (near, far) = pair().await;
    assert!(world.sides[&ONE].links.connection_to(TWO).is_some());
    drop((near, far));
}

#[tokio::test]
async fn a_node_that_was_removed_is_rejected_over_tcp_too() {
    let world = World::new();
    let (web, api) = world.tasks();
    let mut listener = api.listen(any(80)).expect("listens");
    world.introduce(ONE, &[firewall(&world, TWO).await]);
    let mut near = in_time("connecting", web.connect(at(FRONT, 20, 80))).await.expect("connects");
    let mut far = accept(&mut listener).await;
    world.introduce(TWO, &[PeerNode { node: Id::from_u128(ONE), place: PeerPlace::Removed }]);
    for end in [&mut near, &mut far] {
        let read = in_time("a reset", end.pipe.read_u8()).await;
        assert_eq!(read.expect_err("broken").kind(), std::io::ErrorKind::ConnectionReset);
    }
    let refused = in_time("a refusal", web.connect(at(FRONT, 20, 80))).await;
    assert_eq!(refused.expect_err("removed"), NetworkError::Unreachable);
}

#[tokio::test]
async fn a_node_hears_where_a_manager_is_from_those_that_were_not_removed() {
    let mut world = World::new();
    let [first, second] = [1, 2].map(|last| SocketAddr::from(([192, 0, 2, last], 2377)));
    let others = vec![world.peer(ONE), world.peer(TWO)];
    in_time("telling", world.sides[&ONE].links.announce_manager(others.clone(), first)).await;
    let heard = &mut world.sides.get_mut(&TWO).expect("there").heard;
    assert_eq!(heard.try_recv(), Ok(first), "it was told before the other one went on");
    world.introduce(TWO, &[PeerNode { node: Id::from_u128(ONE), place: PeerPlace::Removed }]);
    in_time("telling", world.sides[&ONE].links.announce_manager(others, second)).await;
    for id in [ONE, TWO] {
        let heard = &mut world.sides.get_mut(&id).expect("there").heard;
        assert!(heard.try_recv().is_err(), "{id}");
    }
}
