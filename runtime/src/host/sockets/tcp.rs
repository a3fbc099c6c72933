//! The state machine of a TCP socket.

use std::future::{Future, poll_fn};
#[cfg(feature = "wasi-0-3")]
use std::net::Ipv6Addr;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use wasmtime_wasi::p2::Pollable;
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

use super::host::positive;
use super::streams::{Receiver, Sender};
use super::{SocketPermit, error_code};
use crate::host::lifecycle::StopSignals;
use crate::host::network::destination;
use crate::host::task::Task;
use crate::{Connection, Listener, NetworkError};

/// The backlog unless the guest sets one. Rust's standard library requests the same.
const BACKLOG_DEFAULT: usize = 128;

/// A guest's socket.
pub(super) struct TcpSocket {
    pub(super) state: State,
    pub(super) family: Family,
    pub(super) options: Options,
    backlog: usize,
    /// The address that the guest has bound, with its port chosen.
    bound: Option<SocketAddr>,
    permit: SocketPermit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    V4,
    V6,
}

/// The options that guests set and read back. Only `send_buffer` has an effect.
#[derive(Clone)]
pub(super) struct Options {
    pub(super) keep_alive: bool,
    pub(super) keep_alive_idle_ns: u64,
    pub(super) keep_alive_interval_ns: u64,
    pub(super) keep_alive_count: u32,
    pub(super) hop_limit: u8,
    pub(super) receive_buffer: u64,
    pub(super) send_buffer: u64,
    /// The signals of the guest that has created it. An accepted socket inherits them with the options.
    owner: Option<StopSignals>,
}

pub(super) enum State {
    New,
    Binding(SocketAddr),
    Bound(SocketAddr),
    /// The listener is open, and the guest has not finished the call.
    StartingToListen(Listener),
    Listening(Listener),
    Connecting(Pin<Box<dyn Future<Output = Result<Connection, NetworkError>> + Send>>),
    /// The result is known, and the guest has not fetched it.
    Connected(Result<Connection, NetworkError>),
    Open {
        receiver: Receiver,
        sender: Sender,
        local: SocketAddr,
        peer: SocketAddr,
    },
    /// It failed, and cannot be used again.
    Dead,
}

impl Default for Options {
    /// Linux's defaults.
    fn default() -> Self {
        const SECOND: u64 = 1_000_000_000;
        Self {
            keep_alive: false,
            keep_alive_idle_ns: 7200 * SECOND,
            keep_alive_interval_ns: 75 * SECOND,
            keep_alive_count: 9,
            hop_limit: 64,
            receive_buffer: skep_runtime_base::PIPE_BUFFER_MAX as u64,
            send_buffer: skep_runtime_base::PIPE_BUFFER_MAX as u64,
            owner: None,
        }
    }
}

impl Family {
    /// Refuses an address of the other family. WASI has no IPv4-mapped addresses.
    pub(super) fn check(self, addr: SocketAddr) -> Result<(), ErrorCode> {
        match (self, addr.ip()) {
            (Self::V4, IpAddr::V4(_)) => Ok(()),
            (Self::V6, IpAddr::V6(ip)) if ip.to_ipv4_mapped().is_none() => Ok(()),
            _ => Err(ErrorCode::InvalidArgument),
        }
    }

    /// The peer that a guest means by an address. Also refuses port 0.
    pub(super) fn peer(self, mut named: SocketAddr) -> Result<SocketAddr, ErrorCode> {
        if named.port() == 0 {
            return Err(ErrorCode::InvalidArgument);
        }
        named.set_ip(destination(named.ip()));
        self.check(named).map(|()| named)
    }

    /// An end of a connection, as a socket of this family reports it. A listener gets clients of both
    /// families, and wasi-libc aborts on an address of the other one.
    pub(super) fn report(self, addr: SocketAddr) -> SocketAddr {
        match (self, addr.ip()) {
            (Self::V6, IpAddr::V4(ip)) => (ip.to_ipv6_mapped(), addr.port()).into(),
            // Unlike a loopback or private address, it earns the client no trust.
            (Self::V4, IpAddr::V6(_)) => (Ipv4Addr::UNSPECIFIED, addr.port()).into(),
            _ => addr,
        }
    }

    /// The unspecified address, with a port that the network chooses.
    #[cfg(feature = "wasi-0-3")]
    pub(super) const fn unspecified(self) -> SocketAddr {
        let ip = match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Self::V6 => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        SocketAddr::new(ip, 0)
    }
}

impl TcpSocket {
    pub(super) fn new(family: Family, permit: SocketPermit) -> Self {
        Self {
            state: State::New,
            family,
            options: Options::default(),
            backlog: BACKLOG_DEFAULT,
            bound: None,
            permit,
        }
    }

    pub(super) fn owned_by(mut self, owner: &StopSignals) -> Self {
        self.options.owner = Some(owner.clone());
        self
    }

    /// The socket of an accepted connection, which inherits its listener's options.
    pub(super) fn accepted(&self, permit: SocketPermit) -> Self {
        Self {
            state: State::New,
            family: self.family,
            options: self.options.clone(),
            backlog: self.backlog,
            bound: None,
            permit,
        }
    }

    pub(super) fn start_bind(&mut self, task: &Task, addr: SocketAddr) -> Result<(), ErrorCode> {
        if !matches!(self.state, State::New) {
            return Err(self.busy_or_invalid());
        }
        self.family.check(addr)?;
        check_unicast(addr.ip())?;
        self.state = State::Binding(local_address(task, addr)?);
        Ok(())
    }

    pub(super) fn finish_bind(&mut self) -> Result<(), ErrorCode> {
        let State::Binding(addr) = self.state else { return Err(ErrorCode::NotInProgress) };
        self.state = State::Bound(addr);
        self.bound = Some(addr);
        Ok(())
    }

    pub(super) fn start_listen(&mut self, task: &Task) -> Result<(), ErrorCode> {
        let State::Bound(addr) = self.state else { return Err(self.busy_or_invalid()) };
        let mut listener = task.network.listen(addr).map_err(error_code)?;
        listener.set_backlog(self.backlog);
        task.add_listener(listener.closer());
        self.state = State::StartingToListen(listener);
        Ok(())
    }

    pub(super) fn finish_listen(&mut self) -> Result<(), ErrorCode> {
        match std::mem::replace(&mut self.state, State::Dead) {
            State::StartingToListen(listener) => {
                self.state = State::Listening(listener);
                Ok(())
            }
            state => {
                self.state = state;
                Err(ErrorCode::NotInProgress)
            }
        }
    }

    /// The next connection. Fails permanently once the listener is closed, which tells the task to
    /// stop.
    pub(super) fn accept(&mut self) -> Result<Connection, ErrorCode> {
        let State::Listening(listener) = &mut self.state else {
            return Err(ErrorCode::InvalidState);
        };
        match listener.poll_accept(&mut no_waker()) {
            Poll::Ready(Some(connection)) => Ok(connection),
            Poll::Ready(None) => Err(ErrorCode::ConnectionAborted),
            Poll::Pending => Err(ErrorCode::WouldBlock),
        }
    }

    pub(super) fn start_connect(
        &mut self,
        task: &Arc<Task>,
        to: SocketAddr,
    ) -> Result<(), ErrorCode> {
        if !matches!(self.state, State::New | State::Bound(_)) {
            return Err(self.busy_or_invalid());
        }
        let to = self.family.peer(to)?;
        check_unicast(to.ip())?;
        let network = task.network.clone();
        self.state = State::Connecting(Box::pin(async move { network.connect(to).await }));
        Ok(())
    }

    /// The connection, once it is established.
    pub(super) fn finish_connect(&mut self) -> Result<Connection, ErrorCode> {
        // A no-op waker is enough: a guest that waits polls again with its own.
        if self.poll_connect(&mut no_waker()).is_pending() {
            return Err(ErrorCode::WouldBlock);
        }
        match std::mem::replace(&mut self.state, State::Dead) {
            State::Connected(result) => result.map_err(error_code),
            state => {
                self.state = state;
                Err(ErrorCode::NotInProgress)
            }
        }
    }

    /// Takes over a connection, and returns its streams.
    pub(super) fn open(&mut self, connection: Connection) -> (Receiver, Sender) {
        let (reader, writer) = connection.pipe.into_split();
        let (receiver, sender) =
            (Receiver::new(reader), Sender::new(writer, self.permit.quota.clone()));
        sender.set_buffer_size(self.options.send_buffer);
        sender.set_owner(self.options.owner.clone());
        // A binding does not change. The peer sees the network's choice, as it would behind NAT.
        let local = match self.bound {
            Some(bound) if bound.ip().is_unspecified() => {
                SocketAddr::new(connection.local.ip(), bound.port())
            }
            Some(bound) => bound,
            None => connection.local,
        };
        self.state = State::Open {
            receiver: receiver.clone(),
            sender: sender.clone(),
            local,
            peer: connection.peer,
        };
        (receiver, sender)
    }

    pub(super) fn local(&self) -> Option<SocketAddr> {
        match &self.state {
            State::Bound(addr) => Some(*addr),
            State::StartingToListen(listener) | State::Listening(listener) => Some(listener.addr()),
            State::Connecting(_) | State::Connected(_) => self.bound,
            State::Open { local, .. } => Some(*local),
            _ => None,
        }
    }

    pub(super) fn set_backlog(&mut self, size: u64) -> Result<(), ErrorCode> {
        let backlog = usize::try_from(positive(size)?).unwrap_or(usize::MAX);
        match &mut self.state {
            State::New | State::Binding(_) | State::Bound(_) => {}
            State::StartingToListen(listener) | State::Listening(listener) => {
                listener.set_backlog(backlog);
            }
            _ => return Err(ErrorCode::InvalidState),
        }
        self.backlog = backlog;
        Ok(())
    }

    pub(super) fn set_send_buffer(&mut self, size: u64) -> Result<(), ErrorCode> {
        self.options.send_buffer = positive(size)?;
        if let State::Open { sender, .. } = &self.state {
            sender.set_buffer_size(size);
        }
        Ok(())
    }

    pub(super) fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let State::Connecting(connecting) = &mut self.state {
            let Poll::Ready(result) = connecting.as_mut().poll(cx) else { return Poll::Pending };
            self.state = State::Connected(result);
        }
        Poll::Ready(())
    }

    fn busy_or_invalid(&self) -> ErrorCode {
        match self.state {
            State::Binding(_) | State::StartingToListen(_) | State::Connecting(_) => {
                ErrorCode::ConcurrencyConflict
            }
            _ => ErrorCode::InvalidState,
        }
    }
}

#[async_trait::async_trait]
impl Pollable for TcpSocket {
    async fn ready(&mut self) {
        poll_fn(|cx| match &mut self.state {
            State::Listening(listener) => listener.poll_ready(cx),
            _ => self.poll_connect(cx),
        })
        .await;
    }
}

/// Checks an address against the task's own and its listeners, and chooses a port for 0.
///
/// As on Linux with `SO_REUSEADDR`, which WASI implies, only a listener occupies its address. The
/// network is therefore not told of a socket that is merely bound.
fn local_address(task: &Task, mut addr: SocketAddr) -> Result<SocketAddr, ErrorCode> {
    let ip = addr.ip();
    if addr.port() == 0 || !(ip.is_unspecified() || ip.is_loopback()) {
        // Not on the requested port, where a client could connect before the guest listens.
        let trial = task.network.listen(SocketAddr::new(ip, 0)).map_err(error_code)?;
        if addr.port() == 0 {
            addr.set_port(trial.addr().port());
        }
    }
    if task.listens_at(addr) { Err(ErrorCode::AddressInUse) } else { Ok(addr) }
}

fn check_unicast(ip: IpAddr) -> Result<(), ErrorCode> {
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    if is_broadcast || ip.is_multicast() { Err(ErrorCode::InvalidArgument) } else { Ok(()) }
}

fn no_waker() -> Context<'static> {
    Context::from_waker(Waker::noop())
}
