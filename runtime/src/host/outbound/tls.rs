//! TLS for the connections of a task. The guest names the server, and the host encrypts the
//! connection.
//!
//! As for any program, servers are verified against the machine's certificate authorities, or the
//! file that `SSL_CERT_FILE` names.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use skep_outbound::tls::{CA_HINT, Options};
use skep_runtime_base::Pipe;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::host::tls::{
    Authorities, CertificateSet, Failure, NameCheck, Verification, Verifier, parse_certificate,
    provider,
};

/// How often the machine's certificates are read again, because system updates change them.
pub(crate) const ROOTS_AGE_MAX: Duration = Duration::from_secs(3600);

/// The machine's certificate authorities, and when they were read.
static ROOTS: Mutex<Option<(Instant, Arc<CertificateSet>)>> = Mutex::new(None);

/// Returns the machine's root certificates. May block.
type RootSource = fn() -> Option<Vec<CertificateDer<'static>>>;

static ROOT_SOURCE: OnceLock<RootSource> = OnceLock::new();

/// Why a connection cannot be encrypted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the host is not a valid server name")]
    Name,
    #[error("the node has no certificate authorities")]
    NoRoots,
    #[error("{0}")]
    Handshake(Failure),
    #[error("{0}")]
    Connection(io::Error),
    #[error("the address names a file of certificate authorities; {}", CA_HINT)]
    NoPrivateRoots,
}

impl Error {
    pub(crate) fn with_hint(&self) -> String {
        match self {
            Self::Handshake(failure) if failure.lacks_authority() => format!("{self}; {CA_HINT}"),
            _ => self.to_string(),
        }
    }
}

/// Parses the certificates of one or more authorities.
pub(crate) fn parse_roots(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let roots = roots.unwrap_or_default();
    if roots.is_empty() || roots.iter().any(|der| parse_certificate(der).is_err()) {
        return Err("expected one or more certificates in PEM format");
    }
    Ok(roots)
}

/// Sets where a process that cannot read the machine's root certificates gets them.
pub(crate) fn use_roots_from(source: RootSource) {
    ROOT_SOURCE.get_or_init(|| source);
}

/// Encrypts a connection, and verifies the server's certificate for `host`.
pub(crate) async fn encrypt(
    pipe: Pipe,
    host: &str,
    options: Options<'_>,
) -> Result<TlsStream<Pipe>, Error> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::Name)?;
    if options.roots.is_empty() && options.trust.needs_roots {
        return Err(Error::NoPrivateRoots);
    }
    // The machine's authorities issue certificates to anyone, so they count only with the name.
    let (public, name_check) = match options.trust.allows_any_name {
        true => (None, NameCheck::Off),
        false => (tokio::task::spawn_blocking(machine_roots).await.ok(), NameCheck::CommonName),
    };
    if options.roots.is_empty() && public.as_ref().is_none_or(|it| it.is_empty()) {
        return Err(Error::NoRoots);
    }
    let private = CertificateSet::new(options.roots.to_vec());
    let authorities = Authorities { public, private, intermediates: Vec::new() };
    let verifier = Arc::new(Verifier::new(authorities, name_check, Verification::Required));
    let mut settings = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Handshake(Failure::of(&error)))?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_no_client_auth();
    settings.alpn_protocols.extend(options.protocol.map(Vec::from));
    // The settings serve one connection, so there is no session to resume.
    settings.resumption = Resumption::disabled();
    TlsConnector::from(Arc::new(settings)).connect(name, pipe).await.map_err(|error| {
        verifier.explain_io(&error).map_or(Error::Connection(error), Error::Handshake)
    })
}

/// Blocks if the machine's certificates must be read.
pub(crate) fn machine_roots() -> Arc<CertificateSet> {
    let mut known = ROOTS.lock();
    if let Some((since, roots)) = &*known
        && since.elapsed() < ROOTS_AGE_MAX
    {
        return roots.clone();
    }
    let mut found = rustls_native_certs::CertificateResult::default();
    match ROOT_SOURCE.get().and_then(|source| source()) {
        Some(certificates) => found.certs = certificates,
        None => found = rustls_native_certs::load_native_certs(),
    }
    let roots = Arc::new(CertificateSet::new(found.certs));
    if roots.is_empty() {
        tracing::warn!(errors = ?found.errors, "this machine has no certificate authorities, which tasks need for TLS");
    } else {
        *known = Some((Instant::now(), roots.clone()));
    }
    roots
}
