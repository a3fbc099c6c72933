//! TLS for `tcp://`: both sides show certificates, or the client has a token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use skep_tls::Verifier;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::args::Connect;
use crate::error::{CliError, CliResult};

/// The client's side; none if no certificate was named, which only a daemon with
/// `--insecure-loopback` accepts.
pub(crate) fn client_config(connect: &Connect) -> CliResult<Option<Arc<ClientConfig>>> {
    let (ca, own) = match (&connect.tlscacert, &connect.tlscert, &connect.tlskey) {
        (None, None, None) => return Ok(None),
        (Some(ca), Some(cert), Some(key)) => (ca, Some((cert, key))),
        (Some(ca), None, None) if connect.access_token.is_some() => (ca, None),
        _ => {
            return Err(CliError::new("--tlscacert, --tlscert and --tlskey must be used together")
                .hint(
                    "pass all three, --tlscacert alone with a token, or none for a Unix socket",
                ));
        }
    };
    let mut verifier = Verifier { pins: certificates(ca)?, ..Verifier::default() };
    for certificate in &verifier.pins {
        verifier.anchors.add(certificate.clone()).map_err(|error| unusable(ca, &error))?;
    }
    let config = verifier.client();
    let config = match own {
        None => config.with_no_client_auth(),
        Some((cert, key)) => {
            let key_der =
                PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, &error))?;
            let config = config.with_client_auth_cert(certificates(cert)?, key_der);
            config.map_err(|error| unusable(cert, &error))?
        }
    };
    Ok(Some(Arc::new(config)))
}

fn certificates(path: &PathBuf) -> CliResult<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_file_iter(path).map_err(|error| unusable(path, &error))?.collect();
    match all.map_err(|error| unusable(path, &error))? {
        none if none.is_empty() => Err(unusable(path, &"the file contains no certificate")),
        some => Ok(some),
    }
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> CliError {
    CliError::new(format!("cannot use `{}` for TLS: {why}", path.display())).hint(
        "use PEM files: a CA certificate, a certificate signed by it, and that \
             certificate's key",
    )
}

/// Performs the TLS handshake with the daemon at `address` over `stream`.
pub(crate) async fn connect(
    config: Arc<ClientConfig>,
    address: &str,
    stream: TcpStream,
) -> std::io::Result<TlsStream<TcpStream>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidInput, error))?;
    TlsConnector::from(config).connect(name, stream).await
}
