//! Connects to a task's bucket as the task would, with its names, egress rules and authorities.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use skep_api::{Error, ErrorKind, GrantExtension, Result};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use url::Url;

use crate::host::outbound::{Destinations, tls};
use crate::{Network, NetworkError, Pipe, Plan};

#[doc(hidden)]
pub struct BucketConnector {
    network: Arc<dyn Network>,
    destinations: Destinations,
}

impl BucketConnector {
    pub fn new(plan: &Plan, grant: &GrantExtension) -> Self {
        let destinations = Destinations::new(&grant.connections, &plan.files);
        Self { network: plan.network.clone(), destinations }
    }

    /// Connects to the server of `url`. Only an [`ErrorKind::Unavailable`] is worth another attempt.
    pub async fn connect(&self, url: &Url) -> Result<Either<Pipe, TlsStream<Pipe>>> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or_default();
        let failed = |kind: ErrorKind, why: String| {
            Error::new(kind, format!("cannot connect to the bucket at {host}:{port}: {why}"))
        };
        let pipe = self.open(host, port).await.map_err(|error| match error {
            NetworkError::AccessDenied | NetworkError::NameUnknown => {
                failed(ErrorKind::PermissionDenied, error.to_string())
                    .hint("check the `endpoint`, and that the service's `egress` permits it")
            }
            _ => failed(ErrorKind::Unavailable, error.to_string()),
        })?;
        if url.scheme() == "http" {
            return Ok(Either::Left(pipe));
        }
        let roots = self.destinations.roots(host, port).map_err(Error::invalid)?;
        let options =
            tls::Options { protocol: Some("http/1.1"), roots: &roots, ..Default::default() };
        let encrypted = Box::pin(tls::encrypt(pipe, host, options)).await;
        encrypted
            .map(Either::Right)
            .map_err(|error| failed(ErrorKind::Unavailable, error.with_hint()))
    }

    async fn open(&self, host: &str, port: u16) -> std::result::Result<Pipe, NetworkError> {
        let addresses = match host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.network.resolve(host).await?,
        };
        let mut last = NetworkError::NameUnknown;
        for address in addresses {
            match self.network.connect(SocketAddr::new(address, port)).await {
                Ok(connection) => return Ok(connection.pipe),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}
