//! Connects to a bucket or an upstream as its task would, with its names, egress and authorities.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use skep_api::{Error, ErrorKind, Result};
use skep_outbound::tls::Options;
use skep_runtime_base::Pipe;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use url::Url;

use crate::host::network::destinations_of;
use crate::host::outbound::{Destinations, tls};
use crate::{Network, NetworkError, Plan};

pub struct ServerConnector {
    network: Arc<dyn Network>,
    destinations: Destinations,
    /// What errors call the server.
    subject: &'static str,
}

impl ServerConnector {
    pub fn new(plan: &Plan, subject: &'static str) -> Self {
        let destinations = Destinations::new(&plan.grant.connections, &plan.files);
        Self { network: plan.network.clone(), destinations, subject }
    }

    /// Connects to the server of `url`. Only an [`ErrorKind::Unavailable`] is worth another attempt.
    pub async fn connect(&self, url: &Url) -> Result<Either<Pipe, TlsStream<Pipe>>> {
        let (host, port) = (host_of(url), url.port_or_known_default().unwrap_or_default());
        let failed = |kind: ErrorKind, why: String| {
            Error::new(kind, format!("cannot connect to {} at {host}:{port}: {why}", self.subject))
        };
        let pipe = self.open(host, port).await.map_err(|error| match error {
            NetworkError::AccessDenied | NetworkError::NameUnknown => {
                failed(ErrorKind::PermissionDenied, error.to_string())
                    .hint("check the address, and that the service's `egress` permits it")
            }
            _ => failed(ErrorKind::Unavailable, error.to_string()),
        })?;
        if url.scheme() == "http" {
            return Ok(Either::Left(pipe));
        }
        let roots = self.destinations.roots(host, port).map_err(Error::invalid)?;
        let encrypted = encrypt(pipe, host, &roots).await.map(Either::Right);
        encrypted.map_err(|error| failed(ErrorKind::Unavailable, error.with_hint()))
    }

    /// Encrypts a connection to `url` if its scheme says so, and trusts only the machine's authorities.
    pub async fn secure(pipe: Pipe, url: &Url) -> Result<Either<Pipe, TlsStream<Pipe>>> {
        if url.scheme() == "http" {
            return Ok(Either::Left(pipe));
        }
        let encrypted = encrypt(pipe, host_of(url), &[]).await.map(Either::Right);
        encrypted.map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))
    }

    async fn open(&self, host: &str, port: u16) -> std::result::Result<Pipe, NetworkError> {
        let addresses = destinations_of(&*self.network, host).await?;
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

fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

async fn encrypt(
    pipe: Pipe,
    host: &str,
    roots: &[CertificateDer<'static>],
) -> std::result::Result<TlsStream<Pipe>, tls::Error> {
    let options = Options { protocol: Some("http/1.1"), roots, ..Default::default() };
    Box::pin(tls::encrypt(pipe, host, options)).await
}
