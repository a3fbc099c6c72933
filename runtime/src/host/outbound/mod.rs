//! Gives the clients of databases and brokers a task's network, settings and TLS.

pub(crate) mod connector;
mod destinations;
pub(crate) mod tls;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use skep_outbound::tls::Options;
use skep_outbound::{Dial, Dialer, Endpoint, Error, PoolLimits, Stream};
use skep_runtime_base::{MemoryBudget, Pipe};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

pub(crate) use self::destinations::Destinations;
use crate::host::network::destinations_of;
use crate::host::scope::{Internal, Scope};
use crate::host::sockets::SocketQuota;
use crate::host::task::Task;
use crate::{Network, NetworkError};

/// The time to connect to one IP address, so that the next one is tried within the time to log in.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct TaskDialer {
    network: Arc<dyn Network>,
    sockets: Arc<SocketQuota>,
    memory: Arc<MemoryBudget>,
    destinations: Arc<Destinations>,
    /// The component whose allowed hosts apply.
    scope: Option<Arc<Scope>>,
}

impl TaskDialer {
    /// For an address that the guest chose: its component's allowed hosts apply too.
    #[cfg(any(feature = "postgres", feature = "mysql", feature = "redis", feature = "mqtt"))]
    pub(crate) fn for_guest(task: &Task) -> Dialer {
        Self::with_scope(task, task.scope.clone())
    }

    /// For the address of a trigger or a store: only the service's egress rules apply.
    pub(crate) fn for_host(task: &Task) -> Dialer {
        Self::with_scope(task, None)
    }

    fn with_scope(task: &Task, scope: Option<Arc<Scope>>) -> Dialer {
        let network = task.scope.as_ref().map_or(&task.network, |scope| &scope.egress.network);
        Arc::new(Self {
            network: network.clone(),
            sockets: task.sockets.clone(),
            memory: task.memory.clone(),
            destinations: task.destinations.clone(),
            scope,
        })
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

#[async_trait::async_trait]
impl Dial for TaskDialer {
    fn check(&self, to: &Endpoint) -> Result<(), Error> {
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

    fn limits(&self, to: &Endpoint, size: usize) -> PoolLimits {
        self.destinations.limits(to, size)
    }

    fn roots(&self, host: &str, port: u16) -> Result<Vec<CertificateDer<'static>>, String> {
        self.destinations.roots(host, port)
    }

    async fn resolve(&self, to: &Endpoint) -> Result<Vec<IpAddr>, Error> {
        destinations_of(&*self.network, &to.host).await.map_err(|error| failed(to, error))
    }

    async fn connect_at(
        &self,
        to: &Endpoint,
        ips: Result<Vec<IpAddr>, Error>,
    ) -> Result<Stream, Error> {
        let permit = self.sockets.acquire().map_err(|error| failed(to, error))?;
        let (pipe, ip) = self.connect_to_any(ips?, to.port).await.map_err(|it| failed(to, it))?;
        let stream = Stream::new(pipe, to.clone(), self.memory.clone(), Box::new(permit));
        Ok(stream.with_origin(Arc::new(self.clone()), ip))
    }

    async fn encrypt(
        &self,
        pipe: Pipe,
        host: &str,
        options: Options<'_>,
    ) -> Result<TlsStream<Pipe>, String> {
        tls::encrypt(pipe, host, options).await.map_err(|error| error.with_hint())
    }
}

fn failed(to: &Endpoint, error: NetworkError) -> Error {
    match error {
        NetworkError::AccessDenied => Error::Denied(format!(
            "cannot connect to {to}: access denied by the egress rules of the service or the node"
        )),
        NetworkError::LimitReached => Error::TooManyConnections(format!(
            "too many connections: the task has no socket left for {to}"
        )),
        error => Error::Connection(format!("cannot connect to {to}: {error}")),
    }
}
