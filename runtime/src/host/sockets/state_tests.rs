//! The state machines of sockets under calls in any order: each answers what WASI says, whatever the
//! guest did before, and none ever comes to a state that it can't be in.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use proptest::prelude::*;
use skep_api::{Grant, Limits, NanoCpus};
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

use super::tcp::{Family, State, TcpSocket};
use super::udp::{self, UdpSocket};
use crate::host::lifecycle::Stops;
use crate::host::network::listener::listener;
use crate::host::task::Task;
use crate::limits::executor::{Executor, Share};
use crate::limits::memory::MemoryBudget;
use crate::limits::ticker::Ticker;
use crate::{
    Connection, Inbox, InboxHandle, Listener, ListenerHandle, Network, NetworkError, Output,
    OutputStream, Pipe, Plan, inbox,
};

/// A network where port 1 refuses, port 2 is taken, and everybody else answers.
#[derive(Default)]
struct Anything(Mutex<(Vec<ListenerHandle>, Vec<InboxHandle>, Vec<Pipe>)>);

#[async_trait]
impl Network for Anything {
    async fn resolve(&self, _: &str) -> Result<Vec<IpAddr>, NetworkError> {
        Err(NetworkError::NameUnknown)
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        if to.port() == 1 {
            return Err(NetworkError::ConnectionRefused);
        }
        let (near, far) = Pipe::pair();
        self.0.lock().unwrap().2.push(far);
        Ok(Connection { pipe: near, local: addr(9), peer: to })
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        if at.port() == 2 {
            return Err(NetworkError::AddressInUse);
        }
        let (handle, listener) = listener(at, 1);
        self.0.lock().unwrap().0.push(handle);
        Ok(listener)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        if at.port() == 2 {
            return Err(NetworkError::AddressInUse);
        }
        let (handle, inbox) = inbox(at);
        self.0.lock().unwrap().1.push(handle);
        Ok(inbox)
    }

    fn send(&self, _: SocketAddr, to: SocketAddr, _: Bytes) -> Result<(), NetworkError> {
        if to.port() == 1 { Err(NetworkError::AccessDenied) } else { Ok(()) }
    }
}

impl Output for Anything {
    fn line(&self, _: OutputStream, _: &[u8]) {}
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn task() -> Arc<Task> {
    let grant = Grant { limits: Limits { sockets: 4, ..Limits::default() }, ..Grant::default() };
    let plan = Plan {
        grant,
        files: Vec::new(),
        dirs: Vec::new(),
        network: Arc::<Anything>::default(),
        output: Arc::<Anything>::default(),
        tracer: None,
    };
    let executor = Executor::new(1, Ticker::default()).unwrap();
    let account = executor.account(Share::new(NanoCpus(0), NanoCpus(0)));
    let memory = MemoryBudget::standalone(skep_api::Bytes(u64::MAX));
    Arc::new(Task::new(plan, Default::default(), account, memory, Stops::default()).ok().unwrap())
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

/// What the specification calls the states, of both kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Is {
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

/// Whether something is under way that must be finished first.
fn refusal(is: Is) -> ErrorCode {
    match is {
        Is::Binding | Is::StartingToListen | Is::Connecting => ErrorCode::ConcurrencyConflict,
        _ => ErrorCode::InvalidState,
    }
}

/// What TCP's state becomes and what is answered. `bound` and `to` are the ports of earlier calls.
fn tcp(is: Is, call: Call, bound: u16, to: u16) -> (Is, Result<(), ErrorCode>) {
    match (call, is) {
        (Call::StartBind(_), Is::New) => (Is::Binding, Ok(())),
        (Call::StartBind(_) | Call::StartListen | Call::StartConnect(_), _)
            if refusal(is) == ErrorCode::ConcurrencyConflict =>
        {
            (is, Err(ErrorCode::ConcurrencyConflict))
        }
        (Call::FinishBind, Is::Binding) => (Is::Bound, Ok(())),
        (Call::StartListen, Is::Bound) if bound == 2 => (is, Err(ErrorCode::AddressInUse)),
        (Call::StartListen, Is::Bound) => (Is::StartingToListen, Ok(())),
        (Call::FinishListen, Is::StartingToListen) => (Is::Listening, Ok(())),
        (Call::StartConnect(0), Is::New | Is::Bound) => (is, Err(ErrorCode::InvalidArgument)),
        (Call::StartConnect(_), Is::New | Is::Bound) => (Is::Connecting, Ok(())),
        (Call::FinishConnect, Is::Connecting) if to == 1 => {
            (Is::Dead, Err(ErrorCode::ConnectionRefused))
        }
        (Call::FinishConnect, Is::Connecting) => (Is::Open, Ok(())),
        (Call::FinishBind | Call::FinishListen | Call::FinishConnect, _) => {
            (is, Err(ErrorCode::NotInProgress))
        }
        (Call::Accept, Is::Listening) => (is, Err(ErrorCode::WouldBlock)),
        (Call::Stream(_), _) => (is, Ok(())),
        _ => (is, Err(ErrorCode::InvalidState)),
    }
}

fn is_of(state: &State) -> Is {
    match state {
        State::New => Is::New,
        State::Binding(_) => Is::Binding,
        State::Bound(_) => Is::Bound,
        State::StartingToListen(_) => Is::StartingToListen,
        State::Listening(_) => Is::Listening,
        State::Connecting(_) | State::Connected(_) => Is::Connecting,
        State::Open { .. } => Is::Open,
        State::Dead => Is::Dead,
    }
}

/// Which address a call is about is wrong in some of them: another family, a group's.
fn wrong() -> impl Strategy<Value = SocketAddr> {
    const ADDRS: &[&str] = &["[::1]:80", "224.0.0.1:80", "[::ffff:10.0.0.1]:80", "[ff02::1]:80"];
    proptest::sample::select(ADDRS).prop_map(|addr| addr.parse().unwrap())
}

proptest! {
    #[test]
    fn tcp_answers_as_specified_in_any_order(calls in proptest::collection::vec(call(), 1..24)) {
        let task = task();
        let mut socket = TcpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        let (mut is, mut bound, mut to) = (Is::New, 0, 0);
        for call in calls {
            let answer = match call {
                Call::StartBind(port) => socket.start_bind(addr(port)),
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
                Call::StartBind(port) if is == Is::New => bound = port,
                Call::StartConnect(port) if next == Is::Connecting && is != next => to = port,
                _ => {}
            }
            let is_known = matches!(next, Is::Bound | Is::StartingToListen | Is::Listening | Is::Open);
            prop_assert_eq!(socket.local().is_some(), is_known);
            is = next;
        }
        drop(socket);
        prop_assert!((0..4).all(|_| task.sockets.acquire().is_ok()), "it is given back");
    }

    #[test]
    fn udp_answers_as_specified_in_any_order(calls in proptest::collection::vec(call(), 1..24)) {
        let task = task();
        let mut socket = UdpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        let (mut is, mut streams) = (Is::New, None);
        for call in calls {
            match (call, is) {
                (Call::StartBind(port), _) => {
                    let expected = match (is, port) {
                        (Is::New, 2) => Err(ErrorCode::AddressInUse),
                        (Is::New, _) => Ok(()),
                        _ => Err(refusal(is)),
                    };
                    prop_assert_eq!(socket.start_bind(&task, addr(port)), expected);
                    if expected.is_ok() {
                        is = Is::Binding;
                    }
                }
                (Call::FinishBind, Is::Binding) => {
                    prop_assert_eq!(socket.finish_bind(), Ok(()));
                    is = Is::Bound;
                }
                (Call::FinishBind, _) => {
                    prop_assert_eq!(socket.finish_bind(), Err(ErrorCode::NotInProgress));
                }
                (Call::Stream(peer), Is::Bound) => {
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
            prop_assert_eq!(socket.local().is_some(), is == Is::Bound);
        }
    }

    #[test]
    fn addresses_that_can_not_be_meant_change_nothing(wrong in wrong()) {
        let task = task();
        let mut tcp = TcpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        prop_assert_eq!(tcp.start_bind(wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(tcp.start_connect(&task, wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(is_of(&tcp.state), Is::New);
        let mut udp = UdpSocket::new(Family::V4, task.sockets.acquire().unwrap());
        prop_assert_eq!(udp.start_bind(&task, wrong), Err(ErrorCode::InvalidArgument));
        prop_assert_eq!(udp.start_bind(&task, addr(5)), Ok(()));
    }
}
