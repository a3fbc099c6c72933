//! A sandbox's access to the network: names, connections and listeners.
//!
//! The [`Network`] of a task's plan knows which names exist, which addresses the task has and where it
//! may connect. The runtime only passes each address that a client names through [`destination`].

pub(crate) mod datagram;
pub(crate) mod listener;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use skep_runtime_base::Pipe;

use crate::{HttpBody, Inbox, Listener};

/// A task's network.
#[async_trait]
pub trait Network: Send + Sync {
    /// Resolves a name.
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError>;

    /// Connects to an address.
    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError>;

    /// The recipient of a plaintext HTTP request to an address.
    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        self.connect(to).await.map(Server::Connection)
    }

    /// Opens a listener; for port 0 the network chooses a port. A guest that only binds opens
    /// one briefly, for port 0. The address is in use as long as the listener lives (see
    /// [`ListenerHandle::is_closed`](crate::ListenerHandle::is_closed)).
    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError>;

    /// Opens an inbox for datagrams; for port 0 the network chooses a port. The address is in use
    /// as long as the inbox lives (see [`InboxHandle::is_closed`](crate::InboxHandle::is_closed)).
    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError>;

    /// Sends a datagram from an address that [`Network::receive_at`] returned. Never waits: as with
    /// UDP, the datagram is dropped silently if there is no receiver or its inbox is full. A
    /// forbidden destination is an error.
    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError>;
}

/// Where a client's address leads. As on Linux, the unspecified one means the loopback, so that a
/// server is reached at the address on which it listens. WASI would refuse it.
pub(crate) fn destination(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        other => other,
    }
}

/// The destinations of a name or an IP address, for the clients that the host runs for a guest.
pub(crate) async fn destinations_of(
    network: &dyn Network,
    host: &str,
) -> Result<Vec<IpAddr>, NetworkError> {
    let ips = match host.parse() {
        Ok(ip) => vec![ip],
        Err(_) => network.resolve(host).await?,
    };
    Ok(ips.into_iter().map(destination).collect())
}

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    /// The bytes.
    pub pipe: Pipe,
    /// The address of this end.
    pub local: SocketAddr,
    /// The address of the other end.
    pub peer: SocketAddr,
}

/// The recipient of a request.
pub enum Server {
    /// A handler in this process, which receives the request directly.
    Handler(Box<dyn Answerer>),
    /// A connection to a server.
    Connection(Connection),
}

/// A permit to send one request to a handler.
#[async_trait]
pub trait Answerer: Send {
    /// Sends the request. Dropping the future cancels it.
    async fn answer(self: Box<Self>, request: Request<HttpBody>) -> Response<HttpBody>;
}

/// Why a network operation failed.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize,
)]
pub enum NetworkError {
    /// The name does not exist for this task.
    #[error("no such name")]
    NameUnknown,
    /// The name cannot be resolved at the moment.
    #[error("the name can't be resolved now")]
    NameUnavailable,
    /// The task may not reach that destination.
    #[error("access denied")]
    AccessDenied,
    /// Nothing listens at that address.
    #[error("connection refused")]
    ConnectionRefused,
    /// The peer reset the connection.
    #[error("connection reset")]
    ConnectionReset,
    /// There is no route to that address.
    #[error("unreachable")]
    Unreachable,
    /// The operation timed out.
    #[error("timed out")]
    TimedOut,
    /// Another socket of the task listens there.
    #[error("address in use")]
    AddressInUse,
    /// The task does not have that address.
    #[error("the address does not belong to the task")]
    AddressNotBindable,
    /// The task has reached its socket limit.
    #[error("too many sockets")]
    LimitReached,
    /// This network does not support the operation.
    #[error("not supported")]
    NotSupported,
}

impl From<NetworkError> for io::Error {
    fn from(error: NetworkError) -> Self {
        let kind = match error {
            NetworkError::NameUnknown | NetworkError::NameUnavailable => io::ErrorKind::NotFound,
            NetworkError::AccessDenied => io::ErrorKind::PermissionDenied,
            NetworkError::ConnectionRefused => io::ErrorKind::ConnectionRefused,
            NetworkError::ConnectionReset => io::ErrorKind::ConnectionReset,
            NetworkError::Unreachable => io::ErrorKind::HostUnreachable,
            NetworkError::TimedOut => io::ErrorKind::TimedOut,
            NetworkError::AddressInUse => io::ErrorKind::AddrInUse,
            NetworkError::AddressNotBindable => io::ErrorKind::AddrNotAvailable,
            NetworkError::LimitReached => io::ErrorKind::QuotaExceeded,
            NetworkError::NotSupported => io::ErrorKind::Unsupported,
        };
        Self::new(kind, error)
    }
}
