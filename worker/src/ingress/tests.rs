//! Real sockets on the loopback, fake tasks behind them.

use std::future::poll_fn;

use skep_api::{Assignment, Balance, Grant, Id, RoutedTask, Service, TaskState, TaskStatus, Time};
use skep_runtime::Network as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::fabric::TaskNetwork;
use crate::telemetry::traffic::Traffic;
use crate::testing::{FakeMesh, FakeRun, free_port};

const TARGET: u16 = 8080;
pub(super) const NODE: u128 = 1;
/// Tasks from this number on run elsewhere.
pub(super) const FAR: u128 = 100;

pub(super) struct World {
    pub(super) mesh: Arc<FakeMesh>,
    pub(super) fabric: Arc<Fabric>,
    pub(super) publisher: Publisher,
}

pub(super) fn world() -> World {
    let mesh = Arc::new(FakeMesh::default());
    let fabric = Fabric::new(Id::from_u128(NODE), mesh.clone());
    let publisher = Publisher::new(IpAddr::from([127, 0, 0, 1]), fabric.clone(), None);
    World { mesh, fabric, publisher }
}

impl World {
    pub(super) fn traffic(&self) -> Traffic {
        self.publisher.meters().read().values().copied().next().unwrap_or_default()
    }

    pub(super) fn join(&self, task: u128) -> TaskNetwork {
        self.fabric.join(&Assignment {
            task: Id::from_u128(task),
            service: Id::<Service>::from_u128(1),
            name: String::new(),
            desired: TaskState::Running,
            status: TaskStatus::default(),
            grant: Grant::default(),
            ports: vec![PortConfig { target: TARGET, ..PortConfig::default() }],
            registry_auth: None,
            restart: None,
            kill: None,
            created_at: Time::ZERO,
        })
    }
}

pub(super) fn route(published: u16, tasks: &[u128]) -> PortRoute {
    let node = |task: u128| Id::from_u128(if task < FAR { NODE } else { task });
    let routed = |task: &u128| RoutedTask { task: Id::from_u128(*task), node: node(*task) };
    PortRoute {
        published,
        protocol: Protocol::Tcp,
        target: TARGET,
        service: Id::from_u128(1),
        name: "web".to_owned(),
        kind: None,
        balance: Balance::LeastLoaded,
        wait: Duration::ZERO,
        proxy_protocol: false,
        sleeps: None,
        tasks: tasks.iter().map(routed).collect(),
    }
}

/// Nothing here takes so long, unless it is broken.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

pub(super) async fn wait_for(mut is_there: impl FnMut() -> bool) {
    let waiting = async {
        while !is_there() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(LIMIT, waiting).await.expect("it comes to be");
}

async fn ask(port: u16, text: &str) -> std::io::Result<String> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
    socket.write_all(text.as_bytes()).await?;
    socket.shutdown().await?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test]
async fn a_port_is_open_exactly_while_it_is_published() {
    let mut world = world();
    let task = world.join(1);
    task.member().serve_http(FakeRun::echo());
    let (first, second) = (free_port(), free_port());
    world.publisher.set([route(first, &[1]), route(second, &[1])].into_iter()).await;
    assert_eq!(ask(first, "one").await.expect("answered"), "one");
    assert_eq!(ask(second, "two").await.expect("answered"), "two");

    world.publisher.set([route(second, &[1])].into_iter()).await;
    let refused = ask(first, "one").await.expect_err("closed");
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    assert_eq!(ask(second, "two").await.expect("answered"), "two");

    // Opened, closed and opened again at once: nothing of the old listener is in the way.
    for _ in 0..5 {
        let troubles = world.publisher.set([route(first, &[1])].into_iter()).await;
        assert_eq!(troubles, Troubles::Same);
        assert_eq!(ask(first, "again").await.expect("answered"), "again");
        world.publisher.set(std::iter::empty()).await;
    }
    assert!(ask(first, "one").await.is_err());
}

#[tokio::test]
async fn connections_go_to_the_running_tasks_in_turn() {
    let mut world = world();
    let port = free_port();
    let tasks = [1, 2].map(|task| world.join(task));
    let names = ["one", "two"];
    for (task, name) in tasks.iter().zip(names) {
        task.member().serve_http(FakeRun::says(name));
    }
    // Task 3 is not running here: it is skipped.
    world.publisher.set([route(port, &[1, 2, 3])].into_iter()).await;
    let mut answers = Vec::new();
    for _ in 0..4 {
        answers.push(ask(port, "").await.expect("answered"));
    }
    answers.sort();
    assert_eq!(answers, ["one", "one", "two", "two"]);

    world.fabric.leave(Id::from_u128(1));
    assert_eq!(ask(port, "").await.expect("answered"), "two");
    world.fabric.leave(Id::from_u128(2));
    ask(port, "").await.expect_err("an orderly close would look like an empty answer");
}

#[tokio::test]
async fn a_command_is_reached_where_it_listens_and_sees_the_clients_address() {
    let mut world = world();
    let port = free_port();
    let task = world.join(1);
    world.publisher.set([route(port, &[1])].into_iter()).await;
    assert_eq!(ask(port, "").await.unwrap_or_default(), "", "it does not listen yet");

    let mut listener = task.listen(SocketAddr::from(([0, 0, 0, 0], TARGET))).expect("listens");
    let client = tokio::spawn(async move {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
        let addr = socket.local_addr().expect("an address");
        socket.write_all(b"ping").await.expect("written");
        let mut answer = [0; 4];
        socket.read_exact(&mut answer).await.expect("read");
        (addr, answer)
    });
    let mut connection = poll_fn(|cx| listener.poll_accept(cx)).await.expect("a connection");
    let mut got = [0; 4];
    connection.pipe.read_exact(&mut got).await.expect("read");
    connection.pipe.write_all(b"pong").await.expect("written");
    let (client, answer) = client.await.expect("ends");
    assert_eq!((connection.peer, &got, &answer), (client, b"ping", b"pong"));
}

#[tokio::test]
async fn whatever_breaks_a_connection_its_ends_are_reset() {
    for broken in ["task", "client", "node"] {
        let (mut world, port) = (world(), free_port());
        let task = world.join(1);
        let mut listener = task.listen(SocketAddr::from(([0, 0, 0, 0], TARGET))).expect("listens");
        world.publisher.set([route(port, &[1])].into_iter()).await;
        let mut client = TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
        let mut server = poll_fn(|cx| listener.poll_accept(cx)).await.expect("a connection").pipe;
        server.write_all(b"part").await.expect("written");
        client.peek(&mut [0]).await.expect("it came");
        let rest = &mut Vec::new();
        let reads = match broken {
            "task" => {
                server.reset();
                vec![client.read_to_end(rest).await]
            }
            "client" => {
                // Closing with unread bytes resets a connection.
                drop(client);
                vec![server.read_to_end(rest).await]
            }
            _ => {
                world.publisher.entrance.cut.cancel();
                vec![client.read_to_end(rest).await, server.read_to_end(rest).await]
            }
        };
        for read in reads {
            assert_eq!(read.expect_err(broken).kind(), io::ErrorKind::ConnectionReset, "{broken}");
        }
    }
}

#[tokio::test]
async fn a_close_delimited_response_is_reset_when_the_node_stops() {
    let (mut world, port) = (world(), free_port());
    let task = world.join(1);
    let mut listener = task.listen(SocketAddr::from(([0, 0, 0, 0], TARGET))).expect("listens");
    let http = PortRoute { kind: Some(WorkloadKind::Http), ..route(port, &[1]) };
    world.publisher.set([http].into_iter()).await;
    let mut client = TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.expect("written");
    let mut server = poll_fn(|cx| listener.poll_accept(cx)).await.expect("a connection").pipe;
    server.read_u8().await.expect("the request");
    server.write_all(b"HTTP/1.0 200 OK\r\n\r\npart").await.expect("written");
    client.peek(&mut [0]).await.expect("it came");
    world.publisher.entrance.cut.cancel();
    let error = client.read_to_end(&mut Vec::new()).await.expect_err("broken");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_client_waits_for_a_task_that_takes_its_connection() {
    let mut world = world();
    let port = free_port();
    let patient = |tasks: &[u128]| PortRoute { wait: LIMIT, ..route(port, tasks) };
    world.publisher.set([patient(&[])].into_iter()).await;
    let asked = tokio::spawn(ask(port, ""));
    wait_for(|| world.traffic().connections == 1).await;
    // It is starting, and does not listen yet.
    let task = world.join(1);
    world.publisher.set([patient(&[1])].into_iter()).await;
    let early = tokio::spawn(ask(port, ""));
    wait_for(|| world.traffic().connections == 2).await;
    task.member().serve_http(FakeRun::says("here"));
    for asked in [asked, early] {
        assert_eq!(asked.await.expect("ends").expect("answered"), "here");
    }
    assert_eq!(world.traffic().failures, 0);
    // There is no wait if no task is expected.
    world.publisher.set([route(port, &[])].into_iter()).await;
    assert_eq!(ask(port, "").await.unwrap_or_default(), "");
    let Traffic { connections, requests, failures, received, sent, .. } = world.traffic();
    assert_eq!((connections, requests, failures, received, sent), (3, 0, 1, 0, 8));
}

#[tokio::test]
async fn a_command_that_asks_for_it_first_gets_the_clients_address() {
    let mut world = world();
    let port = free_port();
    let task = world.join(1);
    let mut listener = task.listen(SocketAddr::from(([0, 0, 0, 0], TARGET))).expect("listens");
    world
        .publisher
        .set([PortRoute { proxy_protocol: true, ..route(port, &[1]) }].into_iter())
        .await;
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
    socket.write_all(b"ping").await.expect("written");
    let mut connection = poll_fn(|cx| listener.poll_accept(cx)).await.expect("a connection");
    let mut got = [0; 32];
    connection.pipe.read_exact(&mut got).await.expect("read");
    let ends = (socket.local_addr().expect("one"), socket.peer_addr().expect("one"));
    assert_eq!(got[..28], proxy::header(ends.0, ends.1));
    assert_eq!(&got[28..], b"ping");
}

#[tokio::test]
async fn a_port_in_use_is_a_trouble_until_it_is_free() {
    let mut world = world();
    let task = world.join(1);
    task.member().serve_http(FakeRun::echo());
    let other = TcpListener::bind(("127.0.0.1", 0)).await.expect("listens");
    let port = other.local_addr().expect("an address").port();
    let troubles = world.publisher.set([route(port, &[1])].into_iter()).await;
    assert_eq!(troubles, Troubles::Changed);
    assert_eq!(world.publisher.retry().await, Troubles::Same);
    let ports = [PortConfig { published: port, target: TARGET, ..PortConfig::default() }];
    let trouble = format!("port {port} is in use by another process on this node");
    assert_eq!(world.publisher.port_errors(&ports), [(port, trouble)]);
    assert!(world.publisher.wants_retry());

    drop(other);
    assert_eq!(world.publisher.retry().await, Troubles::Changed);
    assert_eq!(world.publisher.port_errors(&ports), []);
    assert!(!world.publisher.wants_retry());
    assert_eq!(ask(port, "hello").await.expect("answered"), "hello");
}

fn udp_route(published: u16, tasks: &[u128]) -> PortRoute {
    PortRoute { protocol: Protocol::Udp, ..route(published, tasks) }
}

/// A client of a published port.
async fn client(port: u16) -> tokio::net::UdpSocket {
    let socket = tokio::net::UdpSocket::bind(("127.0.0.1", 0)).await.expect("binds");
    socket.connect(("127.0.0.1", port)).await.expect("connects");
    socket
}

#[tokio::test]
async fn datagrams_come_in_and_are_answered_through_the_published_port() {
    let mut world = world();
    let tasks = [world.join(1), world.join(2)];
    let port = free_port();
    assert_eq!(world.publisher.set([udp_route(port, &[1, 2])].into_iter()).await, Troubles::Same);
    let at = SocketAddr::from(([0, 0, 0, 0], TARGET));
    let mut inboxes = tasks.each_ref().map(|task| task.receive_at(at).expect("binds"));
    let mut served = Vec::new();
    for text in ["one", "two"] {
        let client = client(port).await;
        for _ in 0..2 {
            client.send(text.as_bytes()).await.expect("sent");
            let [first, second] = &mut inboxes;
            let (which, got) = tokio::select! {
                got = poll_fn(|cx| first.poll_receive(cx)) => (0, got),
                got = poll_fn(|cx| second.poll_receive(cx)) => (1, got),
            };
            let got = got.expect("a datagram");
            assert_eq!(
                (&got.data[..], got.peer),
                (text.as_bytes(), client.local_addr().expect("one"))
            );
            served.push(which);
            // Only its own task can reply.
            let reply = |task: usize| tasks[task].send(at, got.peer, "answer".into());
            assert_eq!(reply(which), Ok(()));
            // To the other one that address is its own loopback.
            assert_eq!(reply(1 - which), Err(skep_runtime::NetworkError::ConnectionRefused));
            let mut buffer = [0; 16];
            let len = client.recv(&mut buffer).await.expect("answered");
            assert_eq!(&buffer[..len], b"answer");
        }
    }
    assert!(served == [0, 0, 1, 1] || served == [1, 1, 0, 0], "each client has a task: {served:?}");
    world.publisher.set(std::iter::empty()).await;
    assert!(std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok(), "it is free again");
}
