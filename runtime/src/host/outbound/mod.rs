//! Connections that the host makes for a task, to databases and brokers.
//!
//! They run wherever the guest runs, over the task's [`Network`]. Swarm names and egress rules
//! therefore apply as if the guest had connected, and a tenant's protocols stay in its confined
//! process. A server is not trusted, since a guest can be its own server: each message is charged
//! to the task before it is buffered.
//!
//! | module | job |
//! |---|---|
//! | `stream` | reads and writes the messages of one connection |
//! | `tls` | encrypts a connection |
//! | `allowance` | limits and charges the memory of a result |
//! | `destinations` | looks up a service's settings for a server |
//! | `pool`, `session` | limit and reuse a task's connections |
//! | `shared` | lets a guest's concurrent calls take turns on one connection |
//!
//! Only the codecs of the database crates are used: `mysql_async` opens its own sockets, and the
//! clients of `tokio-postgres` and `redis` buffer a reply of any size.

#![cfg_attr(
    not(all(
        feature = "postgres",
        feature = "mysql",
        feature = "redis",
        feature = "mqtt",
        feature = "wasi-0-3"
    )),
    allow(dead_code, unused_imports, reason = "each protocol uses only a part of this module")
)]

mod allowance;
pub(crate) mod connector;
mod destinations;
mod pool;
mod session;
mod shared;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod tls;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

pub(crate) use self::allowance::{Allowance, RESULT_BYTES_MAX};
pub(crate) use self::destinations::Destinations;
#[cfg(feature = "mqtt")]
pub(crate) use self::pool::get_or_insert;
pub(crate) use self::pool::{AGE_MAX, CLOSE_TIME_MAX, Lease, Pool, PoolKey, PoolLimits, Pooled};
pub(crate) use self::shared::Shared;
pub(crate) use self::stream::{Frame, Stream};
use crate::host::network::destinations_of;
use crate::host::scope::{Internal, Scope};
use crate::host::sockets::SocketQuota;
use crate::host::task::Task;
use crate::limits::memory::MemoryBudget;
use crate::{Network, NetworkError, Pipe};

/// The time to connect to a server and log in, unless its address sets another.
pub(crate) const OPEN_TIME_MAX: Duration = Duration::from_secs(30);
/// The time to connect to one IP address, so that the next one is tried within [`OPEN_TIME_MAX`].
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// The length of an address. It leaves room for a token as the password.
const ADDRESS_BYTES_MAX: usize = 16 << 10;
/// The length of a DNS name, with its final dot.
const HOST_BYTES_MAX: usize = 254;

/// Why a connection or a call failed. No text contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The address is malformed.
    #[error("{0}")]
    Address(String),
    /// The allowed hosts or the egress rules forbid the destination.
    #[error("{0}")]
    Denied(String),
    /// The task has too many connections.
    #[error("{0}")]
    TooManyConnections(String),
    /// A message or a result exceeds a limit. The connection remains usable.
    #[error("{0}")]
    TooLarge(String),
    /// The server responded with an error. The connection remains usable.
    #[error("{0}")]
    Server(String),
    /// The connection could not be made, or is lost.
    #[error("{0}")]
    Connection(String),
}

/// A server, as a component's allowed hosts name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) scheme: &'static str,
    /// A name in lower case, or an IP address without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Endpoint {
    /// The error does not repeat the host, which can be part of a password that lacks escapes.
    pub(crate) fn new(scheme: &'static str, host: &str, port: u16) -> Result<Self, Error> {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_name = (1..=HOST_BYTES_MAX).contains(&host.len())
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name && host.parse::<IpAddr>().is_err() {
            return Err(Error::Address(format!(
                "the host of the {scheme} address is not a name or an IP address; in a URL, \
                 percent-encode the special characters of the password"
            )));
        }
        Ok(Self { scheme, host: host.to_ascii_lowercase(), port })
    }

    /// Fails if connecting and logging in takes longer than `limit`.
    pub(crate) async fn open_within<T>(
        &self,
        limit: Duration,
        open: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let late = || Error::Connection(format!("{self} did not respond within {limit:?}"));
        timeout(limit, Box::pin(open)).await.unwrap_or_else(|_| Err(late()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, host, port } = self;
        match host.contains(':') {
            true => write!(f, "{scheme}://[{host}]:{port}"),
            false => write!(f, "{scheme}://{host}:{port}"),
        }
    }
}

/// Refuses an address that is too long to parse and keep without a charge.
pub(crate) fn check_address_length(address: &str) -> Result<(), Error> {
    match address.len() {
        ..=ADDRESS_BYTES_MAX => Ok(()),
        len => Err(Error::Address(format!(
            "an address has at most {ADDRESS_BYTES_MAX} bytes, got {len}"
        ))),
    }
}

/// Refuses an `@` in the part of a URL that follows the login. It can end a password that lacks
/// escapes, a part of which would pass for the host and appear in errors.
pub(crate) fn check_after_login(rest: &str) -> Result<(), Error> {
    if rest.contains('@') {
        let rule = "the address has an ambiguous `@`; percent-encode the special characters of its \
                    password and options, such as `@` as `%40` and `/` as `%2F`";
        return Err(Error::Address(rule.to_owned()));
    }
    Ok(())
}

/// Makes connections that count against a task's limits.
#[derive(Clone)]
pub(crate) struct Dialer {
    network: Arc<dyn Network>,
    sockets: Arc<SocketQuota>,
    memory: Arc<MemoryBudget>,
    destinations: Arc<Destinations>,
    /// The component whose allowed hosts apply.
    scope: Option<Arc<Scope>>,
}

impl Dialer {
    /// For an address that the guest chose: its component's allowed hosts apply too.
    pub(crate) fn for_guest(task: &Task) -> Self {
        Self { scope: task.scope.clone(), ..Self::for_host(task) }
    }

    /// For the address of a trigger or a store: only the service's egress rules apply.
    pub(crate) fn for_host(task: &Task) -> Self {
        let network = task.scope.as_ref().map_or(&task.network, |scope| &scope.egress.network);
        Self {
            network: network.clone(),
            sockets: task.sockets.clone(),
            memory: task.memory.clone(),
            destinations: task.destinations.clone(),
            scope: None,
        }
    }

    /// Refuses and logs a server that the allowed hosts do not list. [`Self::connect`] does so
    /// itself; call this before taking a connection from the pool.
    pub(crate) fn check(&self, to: &Endpoint) -> Result<(), Error> {
        let Some(scope) = &self.scope else { return Ok(()) };
        // The app's internal names lead only to its HTTP handlers.
        if Internal::of(&to.host).is_none()
            && scope.egress.check(to.scheme, &to.host, to.port).is_ok()
        {
            return Ok(());
        }
        Err(Error::Denied(format!(
            "address {to} is not permitted; add it to the component's `allowed_outbound_hosts`"
        )))
    }

    /// The limits of the connections to a server. Without a setting, each address has `size`.
    pub(crate) fn limits(&self, to: &Endpoint, size: usize) -> PoolLimits {
        self.destinations.limits(to, size)
    }

    /// Connects without TLS; see [`Stream::encrypt`].
    pub(crate) async fn connect(&self, to: &Endpoint) -> Result<Stream, Error> {
        self.check(to)?;
        self.connect_at(to, self.resolve(to).await).await
    }

    async fn connect_at(
        &self,
        to: &Endpoint,
        ips: Result<Vec<IpAddr>, NetworkError>,
    ) -> Result<Stream, Error> {
        let failed = |error| match error {
            NetworkError::AccessDenied => Error::Denied(format!(
                "cannot connect to {to}: access denied by the egress rules of the service or the node"
            )),
            NetworkError::LimitReached => Error::TooManyConnections(format!(
                "too many connections: the task has no socket left for {to}"
            )),
            error => Error::Connection(format!("cannot connect to {to}: {error}")),
        };
        let permit = self.sockets.acquire().map_err(failed)?;
        let (pipe, ip) =
            self.connect_to_any(ips.map_err(failed)?, to.port).await.map_err(failed)?;
        let mut stream = Stream::new(pipe, to.clone(), self.memory.clone(), permit);
        stream.origin = Some(Arc::new(Origin { dialer: self.clone(), endpoint: to.clone(), ip }));
        Ok(stream)
    }

    async fn resolve(&self, to: &Endpoint) -> Result<Vec<IpAddr>, NetworkError> {
        destinations_of(&*self.network, &to.host).await
    }

    async fn connect_to_any(
        &self,
        ips: Vec<IpAddr>,
        port: u16,
    ) -> Result<(Pipe, IpAddr), NetworkError> {
        let mut last = NetworkError::NameUnknown;
        for ip in ips {
            let connect = self.network.connect(SocketAddr::new(ip, port));
            match timeout(CONNECT_TIME_MAX, connect).await {
                Ok(Ok(connection)) => return Ok((connection.pipe, ip)),
                Ok(Err(error)) => last = error,
                Err(_) => last = NetworkError::TimedOut,
            }
        }
        Err(last)
    }
}

/// The machine that a connection reached, among those that have its server's name.
pub(crate) struct Origin {
    dialer: Dialer,
    endpoint: Endpoint,
    ip: IpAddr,
}

impl Origin {
    /// Makes another connection to the same machine.
    pub(crate) async fn connect(&self) -> Result<Stream, Error> {
        // An egress rule for a name allows the addresses that the task has looked up.
        let _ = self.dialer.resolve(&self.endpoint).await;
        self.dialer.connect_at(&self.endpoint, Ok(vec![self.ip])).await
    }

    /// Whether the server's name now leads to other machines.
    pub(crate) async fn is_replaced(&self) -> bool {
        self.dialer.resolve(&self.endpoint).await.is_ok_and(|ips| !ips.contains(&self.ip))
    }
}
