//! Datagrams.

use skep_api::{Balance, PortRoute, RoutedTask};
use skep_runtime::{DATAGRAM_MAX, Datagram};
use tokio::net::UdpSocket;

use super::*;

async fn receive(inbox: &mut Inbox) -> Datagram {
    let received = in_time("a datagram", poll_fn(|cx| inbox.poll_receive(cx))).await;
    received.expect("the socket is open")
}

#[tokio::test]
async fn a_request_to_a_virtual_address_is_answered_from_there() {
    let world = World::new();
    let (web, api) = world.tasks();
    let mut client = web.receive_at(any(0)).expect("binds");
    let mut server = api.receive_at(any(53)).expect("binds");
    let (from, vip) = (client.addr(), at(FRONT, 20, 53));
    // The first ones wait for the link, long ones go another way.
    for len in [8, 1000, 1500, 20_000, DATAGRAM_MAX] {
        let data = Bytes::from(vec![len as u8; len]);
        web.send(from, vip, data.clone()).expect("sent");
        let question = receive(&mut server).await;
        assert!(question.data == data && question.peer == at(FRONT, 11, from.port()), "{len}");
        api.send(server.addr(), question.peer, data.clone()).expect("sent");
        let answer = receive(&mut client).await;
        assert!(answer.data == data && answer.peer == vip, "{len} from {}", answer.peer);
    }
}

#[tokio::test]
async fn a_published_port_leads_datagrams_to_another_node_and_back() {
    let world = World::new();
    let port = PortConfig {
        published: 5353,
        target: 53,
        protocol: Protocol::Udp,
        ..PortConfig::default()
    };
    let api = world.join(TWO, &Assignment { ports: vec![port], ..assignment(21, &[FRONT]) });
    let mut server = api.receive_at(any(53)).expect("binds");
    let [entrance, client] =
        [0, 1].map(|_| async { UdpSocket::bind(("127.0.0.1", 0)).await.expect("binds") });
    let (entrance, client) = (Arc::new(entrance.await), client.await);
    let addr = client.local_addr().expect("an address");
    let task = RoutedTask { task: api.member().task, node: Id::from_u128(TWO) };
    let route = PortRoute {
        published: 5353,
        protocol: Protocol::Udp,
        target: 53,
        service: Id::from_u128(1),
        name: String::new(),
        kind: None,
        balance: Balance::default(),
        wait: std::time::Duration::ZERO,
        proxy_protocol: false,
        sleeps: None,
        tasks: vec![task],
    };
    let one = &world.sides[&ONE].fabric;
    assert!(one.send_for_client((&route, task), (&entrance, addr), "question".into()));
    let question = receive(&mut server).await;
    assert_eq!((&question.data[..], question.peer), (&b"question"[..], addr));
    api.send(server.addr(), question.peer, "answer".into()).expect("sent");
    let mut buffer = [0; 64];
    let got = in_time("an answer", client.recv_from(&mut buffer)).await.expect("received");
    assert_eq!((&buffer[..got.0], got.1), (&b"answer"[..], entrance.local_addr().expect("bound")));

    // Only the addressed task can reply through the port, and only to its clients.
    let stranger = UdpSocket::bind(("127.0.0.1", 0)).await.expect("binds");
    let other = stranger.local_addr().expect("an address");
    let two = &world.sides[&TWO].links;
    for (task, addr) in [(Id::from_u128(9), addr), (task.task, other)] {
        let packet = Packet { to: To::Client { task, published: 5353, addr }, data: "x".into() };
        two.send(Id::from_u128(ONE), packet).expect("sent");
    }
    api.send(server.addr(), question.peer, "last".into()).expect("sent");
    let got = in_time("the last", client.recv_from(&mut buffer)).await.expect("received");
    assert_eq!(&buffer[..got.0], b"last", "what was forged came before it, or never");
    assert!(stranger.try_recv(&mut buffer).is_err());
}
