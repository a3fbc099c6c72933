//! TLS for requests to `https://`. The guest names the server, and the host encrypts the
//! connection.
//!
//! As for any program, servers are verified against the machine's certificate authorities, or the
//! file that `SSL_CERT_FILE` names.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wasmtime_wasi_http::Error;

use crate::Pipe;

/// How often the machine's certificates are read again, because system updates change them.
pub(crate) const ROOTS_AGE_MAX: Duration = Duration::from_secs(3600);

/// The current settings, and when they were loaded.
static SETTINGS: Mutex<Option<(Instant, Arc<ClientConfig>)>> = Mutex::new(None);

/// Returns the machine's root certificates. May block.
type RootSource = fn() -> Option<Vec<CertificateDer<'static>>>;

static ROOT_SOURCE: OnceLock<RootSource> = OnceLock::new();

/// Sets where a process that cannot read the machine's root certificates gets them.
pub(crate) fn use_roots_from(source: RootSource) {
    ROOT_SOURCE.get_or_init(|| source);
}

/// Encrypts a connection, and verifies the server's certificate for `host`.
pub(super) async fn encrypt(pipe: Pipe, host: &str) -> Result<TlsStream<Pipe>, Error> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::HttpRequestUriInvalid)?;
    let settings = tokio::task::spawn_blocking(settings).await;
    let settings = settings.map_err(|_| Error::ConfigurationError)??;
    TlsConnector::from(settings).connect(name, pipe).await.map_err(|error| handshake_error(&error))
}

/// The TLS settings. Blocks if the machine's certificates must be read.
fn settings() -> Result<Arc<ClientConfig>, Error> {
    let mut known = SETTINGS.lock();
    if let Some((since, settings)) = &*known
        && since.elapsed() < ROOTS_AGE_MAX
    {
        return Ok(settings.clone());
    }
    let mut found = rustls_native_certs::CertificateResult::default();
    match ROOT_SOURCE.get().and_then(|source| source()) {
        Some(certificates) => found.certs = certificates,
        None => found = rustls_native_certs::load_native_certs(),
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        tracing::warn!(errors = ?found.errors, "this machine has no certificate authorities: tasks can't use https");
        return Err(Error::ConfigurationError);
    }
    let provider = Arc::new(skep_tls::provider());
    let versions =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let versions = versions.map_err(|_| Error::ConfigurationError)?;
    let mut settings = versions.with_root_certificates(roots).with_no_client_auth();
    settings.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Tasks share the settings, so a resumed session would let a server link one task to another.
    settings.resumption = Resumption::disabled();
    let settings = Arc::new(settings);
    *known = Some((Instant::now(), settings.clone()));
    Ok(settings)
}

/// The guest's error for a failed handshake.
fn handshake_error(error: &io::Error) -> Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
            Error::TlsCertificateError
        }
        Some(rustls::Error::AlertReceived(alert)) => Error::TlsAlertReceived {
            alert_id: Some(u8::from(*alert)),
            alert_message: Some(alert_name(*alert)),
        },
        Some(_) => Error::TlsProtocolError,
        None => Error::ConnectionTerminated,
    }
}

fn alert_name(alert: AlertDescription) -> String {
    format!("{alert:?}")
}
