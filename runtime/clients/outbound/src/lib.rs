//! Connections that the host makes for a task, to databases and brokers.
//!
//! They run wherever the guest runs, over the task's network. Swarm names and egress rules
//! therefore apply as if the guest had connected, and a tenant's protocols stay in its confined
//! process. A server is not trusted, since a guest can be its own server: each message is charged
//! to the task before it is buffered.
//!
//! | module | job |
//! |---|---|
//! | `stream` | reads and writes the messages of one connection |
//! | `tls` | what an address says about encryption |
//! | `allowance` | limits and charges the memory of a result |
//! | `pool`, `session` | limit and reuse a task's connections |
//! | `shared` | lets a guest's concurrent calls take turns on one connection |
//! | `sql` | what the clients of SQL servers have in common |
//!
//! Only the codecs of the database crates are used: `mysql_async` opens its own sockets, and the
//! clients of `tokio-postgres` and `redis` buffer a reply of any size.

mod allowance;
mod pool;
mod session;
mod shared;
pub mod sql;
mod stream;
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tls;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use skep_runtime_base::Pipe;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

pub use self::allowance::{Allowance, RESULT_BYTES_MAX};
pub use self::pool::{
    AGE_MAX, CLOSE_TIME_MAX, Lease, Pool, PoolKey, PoolLimits, Pooled, get_or_insert,
};
pub use self::shared::Shared;
pub use self::stream::{Frame, Stream};

/// The time to connect to a server and log in, unless its address sets another.
pub const OPEN_TIME_MAX: Duration = Duration::from_secs(30);
/// The length of an address. It leaves room for a token as the password.
const ADDRESS_BYTES_MAX: usize = 16 << 10;
/// The length of a DNS name, with its final dot.
const HOST_BYTES_MAX: usize = 254;

/// Why a connection or a call failed. No text contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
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
pub struct Endpoint {
    pub scheme: &'static str,
    /// A name in lower case, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl Endpoint {
    /// The error does not repeat the host, which can be part of a password that lacks escapes.
    pub fn new(scheme: &'static str, host: &str, port: u16) -> Result<Self, Error> {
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
    pub async fn open_within<T>(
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
pub fn check_address_length(address: &str) -> Result<(), Error> {
    match address.len() {
        ..=ADDRESS_BYTES_MAX => Ok(()),
        len => Err(Error::Address(format!(
            "an address has at most {ADDRESS_BYTES_MAX} bytes, got {len}"
        ))),
    }
}

/// Refuses an `@` in the part of a URL that follows the login. It can end a password that lacks
/// escapes, a part of which would pass for the host and appear in errors.
pub fn check_after_login(rest: &str) -> Result<(), Error> {
    if rest.contains('@') {
        let rule = "the address has an ambiguous `@`; percent-encode the special characters of its \
                    password and options, such as `@` as `%40` and `/` as `%2F`";
        return Err(Error::Address(rule.to_owned()));
    }
    Ok(())
}

/// Makes connections that count against a task's limits.
pub type Dialer = Arc<dyn Dial>;

/// A task's network and its service's settings for servers. The runtime implements it.
#[async_trait::async_trait]
pub trait Dial: Send + Sync {
    /// Refuses and logs a server that the allowed hosts do not list. [`Self::connect`] does so
    /// itself; call this before taking a connection from the pool.
    fn check(&self, to: &Endpoint) -> Result<(), Error>;

    /// The limits of the connections to a server. Without a setting, each address has `size`.
    fn limits(&self, to: &Endpoint, size: usize) -> PoolLimits;

    /// The private certificate authorities of a server.
    fn roots(&self, host: &str, port: u16) -> Result<Vec<CertificateDer<'static>>, String>;

    async fn resolve(&self, to: &Endpoint) -> Result<Vec<IpAddr>, Error>;

    /// Connects to the first of `ips` that responds. The socket limit's error comes before theirs.
    async fn connect_at(
        &self,
        to: &Endpoint,
        ips: Result<Vec<IpAddr>, Error>,
    ) -> Result<Stream, Error>;

    /// Connects without TLS; see [`Stream::encrypt`].
    async fn connect(&self, to: &Endpoint) -> Result<Stream, Error> {
        self.check(to)?;
        self.connect_at(to, self.resolve(to).await).await
    }

    /// Encrypts a connection, and verifies the server's certificate for `host`.
    async fn encrypt(
        &self,
        pipe: Pipe,
        host: &str,
        options: tls::Options<'_>,
    ) -> Result<TlsStream<Pipe>, String>;
}

/// The machine that a connection reached, among those that have its server's name.
pub struct Origin {
    dialer: Dialer,
    endpoint: Endpoint,
    ip: IpAddr,
}

impl Origin {
    /// Makes another connection to the same machine.
    pub async fn connect(&self) -> Result<Stream, Error> {
        // An egress rule for a name allows the addresses that the task has looked up.
        let _ = self.dialer.resolve(&self.endpoint).await;
        self.dialer.connect_at(&self.endpoint, Ok(vec![self.ip])).await
    }

    /// Whether the server's name now leads to other machines.
    pub async fn is_replaced(&self) -> bool {
        self.dialer.resolve(&self.endpoint).await.is_ok_and(|ips| !ips.contains(&self.ip))
    }
}
