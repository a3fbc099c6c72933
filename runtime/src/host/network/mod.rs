//! What a sandbox may ask of the world outside: names, connections, places to listen.
//!
//! The runtime decides nothing here. Which names exist, which addresses a task has and whom it may
//! connect to is known to the [`Network`] that its plan came with.

pub(crate) mod datagram;
pub(crate) mod listener;
pub(crate) mod pipe;

use std::io;
use std::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};

use crate::{HttpBody, Inbox, Listener, Pipe};

/// A task's way out.
#[async_trait]
pub trait Network: Send + Sync {
    /// The addresses behind a name.
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError>;

    /// A connection to an address.
    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError>;

    /// Who a request to an address goes to, over http without encryption.
    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        self.connect(to).await.map(Server::Connection)
    }

    /// A place to listen; for port 0 the network chooses one. The listener knows its address. Asked
    /// when a guest listens, not when it binds: an address is taken as long as its listener lives
    /// (see [`ListenerHandle::is_closed`](crate::ListenerHandle::is_closed)).
    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError>;

    /// A place for datagrams; for port 0 the network chooses one. The inbox knows its address, which
    /// is taken as long as it lives (see [`InboxHandle::is_closed`](crate::InboxHandle::is_closed)).
    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError>;

    /// Sends a datagram from an address that [`Network::receive_at`] gave. Never waits: what nobody
    /// takes, or has no room for, is lost without a word, as with UDP. What the task may not reach
    /// is an error.
    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError>;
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

/// Who answers a request.
pub enum Server {
    /// A handler in this process: the request is handed to it as it is.
    Handler(Box<dyn Answerer>),
    /// Whoever listens at the other end.
    Connection(Connection),
}

/// The right to have one request answered by a handler.
#[async_trait]
pub trait Answerer: Send {
    /// Has it answered. Given up if this is dropped.
    async fn answer(self: Box<Self>, request: Request<HttpBody>) -> Response<HttpBody>;
}

/// Why a network refused.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize,
)]
pub enum NetworkError {
    /// The name means nothing to this task.
    #[error("no such name")]
    NameUnknown,
    /// The name may mean something, but not now.
    #[error("the name can't be resolved now")]
    NameUnavailable,
    /// The task may not go there.
    #[error("access denied")]
    AccessDenied,
    /// Nobody listens there.
    #[error("connection refused")]
    ConnectionRefused,
    /// The other end broke the connection off.
    #[error("connection reset")]
    ConnectionReset,
    /// There is no way there.
    #[error("unreachable")]
    Unreachable,
    /// No answer in time.
    #[error("timed out")]
    TimedOut,
    /// Another socket of the task listens there.
    #[error("address in use")]
    AddressInUse,
    /// The task does not have that address.
    #[error("the address does not belong to the task")]
    AddressNotBindable,
    /// The task holds as many sockets as it may.
    #[error("too many sockets")]
    LimitReached,
    /// This network does not do that.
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
