//! Property tests of the socket state machines. For calls in any order, each returns what WASI
//! specifies and never reaches an invalid state.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;
use skep_api::{Grant, Limits, NanoCpus};
use skep_executor::{Executor, Share, Ticker};
use skep_runtime_base::{MemoryBudget, Pipe};
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

use super::tcp::{Family, State, TcpSocket};
use super::udp::{self, UdpSocket};
use crate::host::lifecycle::StopSignals;
use crate::host::network::listener::listener;
use crate::host::task::Task;
use crate::{
    Connection, Inbox, InboxHandle, Listener, ListenerHandle, Network, NetworkError, Output,
    OutputStream, Plan, inbox,
};

/// An address that the task does not have.
const FOREIGN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// The network's choice for port 0.
const CHOSEN_PORT: u16 = 50_000;

/// A network where port 1 refuses, port 2 is in use, and every other port accepts.
#[derive(Default)]
struct FakeNetwork(Mutex<(Vec<ListenerHandle>, Vec<InboxHandle>, Vec<Pipe>)>);

#[async_trait]
impl Network for FakeNetwork {
    async fn resolve(&self, _: &str) -> Result<Vec<IpAddr>, NetworkError> {
        Err(NetworkError::NameUnknown)
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        if to.port() == 1 {
            return Err(NetworkError::ConnectionRefused);
        }
        let (near, far) = Pipe::pair();
        self.0.lock().2.push(far);
        Ok(Connection { pipe: near, local: addr(9), peer: to })
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        if at.port() == 2 {
            return Err(NetworkError::AddressInUse);
        }
        if at.ip() == FOREIGN {
            return Err(NetworkError::AddressNotBindable);
        }
        let port = if at.port() == 0 { CHOSEN_PORT } else { at.port() };
        let (handle, listener) = listener(SocketAddr::new(at.ip(), port), 1);
        self.0.lock().0.push(handle);
        Ok(listener)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        if at.port() == 2 {
            return Err(NetworkError::AddressInUse);
        }
        let (handle, inbox) = inbox(at);
        self.0.lock().1.push(handle);
        Ok(inbox)
    }

    fn send(&self, _: SocketAddr, to: SocketAddr, _: Bytes) -> Result<(), NetworkError> {
        if to.port() == 1 { Err(NetworkError::AccessDenied) } else { Ok(()) }
    }
}

impl Output for FakeNetwork {
    fn line(&self, _: OutputStream, _: &[u8]) {}
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

pub(crate) fn task() -> Arc<Task> {
    let grant = Grant { limits: Limits { sockets: 4, ..Limits::default() }, ..Grant::default() };
    let plan = Plan::new(grant, Arc::<FakeNetwork>::default(), Arc::<FakeNetwork>::default());
    let executor = Executor::new(1, Ticker::default()).unwrap();
    let account = executor.account(Share::new(NanoCpus(0), NanoCpus(0)));
    let memory = MemoryBudget::standalone(skep_api::Bytes(u64::MAX));
    Arc::new(Task::new(plan, account, memory, StopSignals::default()).ok().unwrap())
}

#[derive(Debug, Clone, Copy)]
enum Call {
    StartBind(u16),
    FinishBind,
    StartListen,
    FinishListen,
    StartConnect(u16),
    FinishConnect,
    Accept,
    /// `stream` of a UDP socket, with a peer or without.
    Stream(Option<u16>),
}

/// The specification's states of TCP and UDP sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SpecState {
    New,
    Binding,
    Bound,
    StartingToListen,
    Listening,
    Connecting,
    Open,
    Dead,
}

fn call() -> impl Strategy<Value = Call> {
    prop_oneof![
        (0..4_u16).prop_map(Call::StartBind),
        Just(Call::FinishBind),
        Just(Call::StartListen),
        Just(Call::FinishListen),
        (0..4_u16).prop_map(Call::StartConnect),
        Just(Call::FinishConnect),
        Just(Call::Accept),
        proptest::option::of(0..4_u16).prop_map(Call::Stream),
    ]
}

/// The error for a call in the wrong state, which depends on whether an operation is in progress.
fn refusal(is: SpecState) -> ErrorCode {
    match is {
        SpecState::Binding | SpecState::StartingToListen | SpecState::Connecting => {
            ErrorCode::ConcurrencyConflict
        }
        _ => ErrorCode::InvalidState,
    }
}

/// The next state of a TCP socket and the call's result. `bound` and `to` are the ports of earlier
/// calls.
fn tcp(is: SpecState, call: Call, bound: u16, to: u16) -> (SpecState, Result<(), ErrorCode>) {
    match (call, is) {
        (Call::StartBind(_), SpecState::New) => (SpecState::Binding, Ok(())),
        (Call::StartBind(_) | Call::StartListen | Call::StartConnect(_), _)
            if refusal(is) == ErrorCode::ConcurrencyConflict =>
        {
            (is, Err(ErrorCode::ConcurrencyConflict))
        }
        (Call::FinishBind, SpecState::Binding) => (SpecState::Bound, Ok(())),
        (Call::StartListen, SpecState::Bound) if bound == 2 => (is, Err(ErrorCode::AddressInUse)),
        (Call::StartListen, SpecState::Bound) => (SpecState::StartingToListen, Ok(())),
        (Call::FinishListen, SpecState::StartingToListen) => (SpecState::Listening, Ok(())),
        (Call::StartConnect(0), SpecState::New | SpecState::Bound) => {
            (is, Err(ErrorCode::InvalidArgument))
        }
        (Call::StartConnect(_), SpecState::New | SpecState::Bound) => {
            (SpecState::Connecting, Ok(()))
        }
        (Call::FinishConnect, SpecState::Connecting) if to == 1 => {
            (SpecState::Dead, Err(ErrorCode::ConnectionRefused))
        }
        (Call::FinishConnect, SpecState::Connecting) => (SpecState::Open, Ok(())),
        (Call::FinishBind | Call::FinishListen | Call::FinishConnect, _) => {
            (is, Err(ErrorCode::NotInProgress))
        }
        (Call::Accept, SpecState::Listening) => (is, Err(ErrorCode::WouldBlock)),
        (Call::Stream(_), _) => (is, Ok(())),
        _ => (is, Err(ErrorCode::InvalidState)),
    }
}

fn is_of(state: &State) -> SpecState {
    match state {
        State::New => SpecState::New,
        State::Binding(_) => SpecState::Binding,
        State::Bound(_) => SpecState::Bound,
        State::StartingToListen(_) => SpecState::StartingToListen,
        State::Listening(_) => SpecState::Listening,
        State::Connecting(_) | State::Connected(_) => SpecState::Connecting,
        State::Open { .. } => SpecState::Open,
        State::Dead => SpecState::Dead,
    }
}

/// Addresses that are invalid for these calls, such as another family's or a multicast address.
fn wrong() -> impl Strategy<Value = SocketAddr> {
    const ADDRS: &[&str] = &["[::1]:80", "224.0.0.1:80", "[::ffff:10.0.0.1]:80", "[ff02::1]:80"];
    proptest::sample::select(ADDRS).prop_map(|addr| addr.parse().unwrap())
}

proptest! {
    #[test]
    fn tcp_follows_the_specification_in_any_order(calls in proptest::collection::vec(call(), 1..24)) {
        let task = task();
        let mut socket = TcpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        let (mut is, mut bound, mut to) = (SpecState::New, 0, 0);
        let mut was_bound = false;
        for call in calls {
            let answer = match call {
                Call::StartBind(port) => socket.start_bind(&task, addr(port)),
                Call::FinishBind => socket.finish_bind(),
                Call::StartListen => socket.start_listen(&task),
                Call::FinishListen => socket.finish_listen(),
                Call::StartConnect(port) => socket.start_connect(&task, addr(port)),
                Call::FinishConnect => socket.finish_connect().map(|connection| {
                    socket.open(connection);
                }),
                Call::Accept => socket.accept().map(drop),
                Call::Stream(_) => Ok(()),
            };
            let (next, expected) = tcp(is, call, bound, to);
            prop_assert_eq!(answer, expected, "{:?} when {:?}", call, is);
            prop_assert_eq!(is_of(&socket.state), next, "after {:?}", call);
            match call {
                Call::StartBind(port) if is == SpecState::New => bound = port,
                Call::StartConnect(port) if next == SpecState::Connecting && is != next => to = port,
                _ => {}
            }
            let is_known = matches!(next, SpecState::Bound | SpecState::StartingToListen | SpecState::Listening | SpecState::Open);
            was_bound |= next == SpecState::Bound;
            prop_assert_eq!(socket.local().is_some(), is_known || (was_bound && next == SpecState::Connecting));
            is = next;
        }
        drop(socket);
        prop_assert!((0..4).all(|_| task.sockets.acquire().is_ok()), "it is given back");
    }

    #[test]
    fn udp_follows_the_specification_in_any_order(calls in proptest::collection::vec(call(), 1..24)) {
        let task = task();
        let mut socket = UdpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        let (mut is, mut streams) = (SpecState::New, None);
        for call in calls {
            match (call, is) {
                (Call::StartBind(port), _) => {
                    let expected = match (is, port) {
                        (SpecState::New, 2) => Err(ErrorCode::AddressInUse),
                        (SpecState::New, _) => Ok(()),
                        _ => Err(refusal(is)),
                    };
                    prop_assert_eq!(socket.start_bind(&task, addr(port)), expected);
                    if expected.is_ok() {
                        is = SpecState::Binding;
                    }
                }
                (Call::FinishBind, SpecState::Binding) => {
                    prop_assert_eq!(socket.finish_bind(), Ok(()));
                    is = SpecState::Bound;
                }
                (Call::FinishBind, _) => {
                    prop_assert_eq!(socket.finish_bind(), Err(ErrorCode::NotInProgress));
                }
                (Call::Stream(peer), SpecState::Bound) => {
                    let before = socket.peer();
                    let made = socket.stream(peer.map(addr));
                    match (streams.is_some(), peer) {
                        (true, _) => prop_assert!(matches!(made, Ok(None))),
                        (false, Some(0)) => {
                            prop_assert!(matches!(made, Err(ErrorCode::InvalidArgument)));
                        }
                        (false, _) => prop_assert!(matches!(made, Ok(Some(_)))),
                    }
                    let changed = matches!(made, Ok(Some(_)));
                    prop_assert_eq!(socket.peer(), if changed { peer.map(addr) } else { before });
                    if let Ok(Some(made)) = made {
                        streams = Some((made, peer));
                    }
                }
                (Call::Stream(_), _) => {
                    prop_assert!(matches!(socket.stream(None), Err(ErrorCode::InvalidState)));
                }
                (Call::StartConnect(port), _) => {
                    let Some(((_, outgoing), peer)) = &streams else { continue };
                    let sent = outgoing.send(&task, vec![0; 3], Some(addr(port)));
                    let expected = match (peer, port) {
                        (Some(peer), _) if *peer != port => Err(ErrorCode::InvalidArgument),
                        (_, 0) => Err(ErrorCode::InvalidArgument),
                        (_, 1) => Err(ErrorCode::AccessDenied),
                        _ => Ok(()),
                    };
                    prop_assert_eq!(sent, expected);
                }
                (Call::FinishConnect, _) => streams = None,
                (Call::Accept, _) => {
                    let Some(((incoming, _), _)) = &mut streams else { continue };
                    prop_assert_eq!(incoming.receive(udp::DATAGRAMS_MAX).map(|got| got.len()), Ok(0));
                }
                (Call::StartListen | Call::FinishListen, _) => {}
            }
            prop_assert_eq!(socket.local().is_some(), is == SpecState::Bound);
        }
    }

    #[test]
    fn invalid_addresses_change_nothing(wrong in wrong()) {
        let task = task();
        let mut tcp = TcpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        prop_assert_eq!(tcp.start_bind(&task, wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(tcp.start_connect(&task, wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(is_of(&tcp.state), SpecState::New);
        let mut udp = UdpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        prop_assert_eq!(udp.start_bind(&task, wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(udp.start_bind(&task, addr(5)), Ok(()));
    }
}

fn bind(task: &Task, addr: &str) -> Result<TcpSocket, ErrorCode> {
    let addr: SocketAddr = addr.parse().unwrap();
    let family = if addr.is_ipv4() { Family::V4 } else { Family::V6 };
    let mut socket = TcpSocket::new(family, task.sockets.acquire().unwrap());
    socket.start_bind(task, addr)?;
    socket.finish_bind().map(|()| socket)
}

#[test]
fn bind_chooses_the_port_and_reports_its_own_errors() {
    let task = task();
    let mut server = bind(&task, "0.0.0.0:80").unwrap();
    server.start_listen(&task).unwrap();
    for (addr, expected) in [
        ("127.0.0.1:0", Ok("127.0.0.1:50000")),
        ("10.0.0.1:81", Ok("10.0.0.1:81")),
        ("[::]:80", Ok("[::]:80")),
        ("0.0.0.0:80", Err(ErrorCode::AddressInUse)),
        ("127.0.0.1:80", Err(ErrorCode::AddressInUse)),
        ("192.0.2.1:81", Err(ErrorCode::AddressNotBindable)),
        ("255.255.255.255:81", Err(ErrorCode::InvalidArgument)),
        ("[::ffff:127.0.0.1]:81", Err(ErrorCode::InvalidArgument)),
    ] {
        let local = bind(&task, addr).map(|socket| socket.local().unwrap());
        assert_eq!(local, expected.map(|addr| addr.parse().unwrap()), "{addr}");
    }
    drop(server);
    assert!(bind(&task, "0.0.0.0:80").is_ok());
}

#[test]
fn a_socket_reports_only_addresses_of_its_own_family() {
    for (family, peer, expected) in [
        (Family::V4, "192.0.2.1:7", "192.0.2.1:7"),
        (Family::V4, "[2001:db8::1]:7", "0.0.0.0:7"),
        (Family::V6, "192.0.2.1:7", "[::ffff:192.0.2.1]:7"),
        (Family::V6, "[2001:db8::1]:7", "[2001:db8::1]:7"),
    ] {
        assert_eq!(family.report(peer.parse().unwrap()).to_string(), expected);
    }
}

#[test]
fn a_client_keeps_its_port_and_has_no_backlog() {
    let task = task();
    let mut client = bind(&task, "0.0.0.0:7000").unwrap();
    let broadcast = SocketAddr::from((Ipv4Addr::BROADCAST, 80));
    assert_eq!(client.start_connect(&task, broadcast), Err(ErrorCode::InvalidArgument));
    assert_eq!(client.set_backlog(5), Ok(()));
    client.start_connect(&task, addr(80)).unwrap();
    let connection = client.finish_connect().unwrap();
    client.open(connection);
    assert_eq!(client.local(), Some(addr(7000)));
    assert_eq!(client.set_backlog(5), Err(ErrorCode::InvalidState));
}

#[test]
fn the_unspecified_address_of_a_peer_means_the_loopback() {
    let (task, parse) = (task(), |addr: &str| addr.parse::<SocketAddr>().unwrap());
    for (family, named, meant) in
        [(Family::V4, "0.0.0.0:7", "127.0.0.1:7"), (Family::V6, "[::]:7", "[::1]:7")]
    {
        let (named, meant) = (parse(named), parse(meant));
        let mut tcp = TcpSocket::new(family, task.sockets.acquire().unwrap());
        tcp.start_connect(&task, named).unwrap();
        assert_eq!(tcp.finish_connect().unwrap().peer, meant);
        let mut udp = UdpSocket::new(family, task.sockets.acquire().unwrap());
        udp.start_bind(&task, named).unwrap();
        udp.finish_bind().unwrap();
        let (_incoming, outgoing) = udp.stream(Some(named)).unwrap().unwrap();
        assert_eq!(udp.peer(), Some(meant));
        assert_eq!(outgoing.send(&task, Vec::new(), Some(named)), Ok(()));
    }
}

#[test]
fn a_udp_socket_that_connects_to_the_loopback_gets_that_address() {
    let task = task();
    let mut socket = UdpSocket::new(Family::V6, task.sockets.acquire().unwrap());
    let parse = |addr: &str| addr.parse::<SocketAddr>().unwrap();
    let mapped = parse("[::ffff:127.0.0.1]:7");
    assert_eq!(socket.start_bind(&task, mapped), Err(ErrorCode::InvalidArgument));
    socket.start_bind(&task, parse("[::]:7")).unwrap();
    socket.finish_bind().unwrap();
    for (peer, local) in [(Some(parse("[::1]:9")), "[::1]:7"), (None, "[::]:7")] {
        socket.stream(peer).unwrap();
        assert_eq!(socket.local(), Some(parse(local)));
    }
}
