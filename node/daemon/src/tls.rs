//! TLS for `tcp://`. A certificate from the configured CA grants full access. Any other certificate
//! has the rights that managers store for it, and a client without one needs a token.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    ConfigBuilder, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme, WantsVerifier,
};
use skep_api::{Caller, Digest, Error, Result};
use skep_tls::{Anchors, Peer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::TlsFiles;

type Verified<T> = std::result::Result<T, rustls::Error>;

/// The daemon's TLS acceptor, and the CA whose clients have full access.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    authority: Option<Arc<Anchors>>,
}

impl Tls {
    /// Requests client certificates, which may come from `files.ca` or be registered with the
    /// managers.
    pub(crate) fn for_clients(files: &TlsFiles) -> Result<Self> {
        let mut roots = Anchors::default();
        for certificate in certificates(&files.ca)? {
            roots.add(certificate).map_err(|error| unusable(&files.ca, &error))?;
        }
        let verifier = verifier(roots.unchecked()).map_err(|error| unusable(&files.ca, &error))?;
        let config = builder(files, provider())?
            .with_client_cert_verifier(Arc::new(AcceptAnyClient(verifier)))
            .with_single_cert(certificates(&files.cert)?, key(files)?)
            .map_err(|error| unusable(&files.cert, &error))?;
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(config)), authority: Some(Arc::new(roots)) })
    }

    /// Requests no client certificates, because browsers have none.
    pub fn for_browsers(files: &TlsFiles) -> Result<Self> {
        let config = builder(files, provider())?
            .with_no_client_auth()
            .with_single_cert(certificates(&files.cert)?, key(files)?)
            .map_err(|error| unusable(&files.cert, &error))?;
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(config)), authority: None })
    }

    /// Performs the handshake and identifies the caller. For a certificate from the CA, also
    /// returns its subject as a prefix for the client's address, such as `CN=ann, `.
    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<(TlsStream<S>, Caller, String)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = self.acceptor.accept(stream).await?;
        let (caller, name) = match stream.get_ref().1.peer_certificates() {
            Some([leaf, intermediates @ ..]) if self.is_authorized(leaf, intermediates) => {
                let name = x509_parser::parse_x509_certificate(leaf)
                    .map_or_else(|_| String::new(), |(_, leaf)| format!("{}, ", leaf.subject()));
                (Caller::Local, name)
            }
            Some([leaf, ..]) => (Caller::User(Digest::of(leaf)), String::new()),
            _ => (Caller::Stranger, String::new()),
        };
        Ok((stream, caller, name))
    }

    fn is_authorized(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> bool {
        let Some(authority) = &self.authority else { return false };
        let now = UnixTime::now();
        let verified =
            authority.verify((Peer::Client, leaf, intermediates), now, |roots, intermediates| {
                verifier(roots)?.verify_client_cert(leaf, intermediates, now).map(drop)
            });
        if let Err(rustls::Error::General(why)) = &verified {
            tracing::warn!("a client that --tlscacert has certified is refused: {why}");
        }
        verified.is_ok()
    }
}

/// Fails only if there is no root.
fn verifier(roots: RootCertStore) -> Verified<Arc<dyn ClientCertVerifier>> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    builder.build().map_err(|_| rustls::CertificateError::UnknownIssuer.into())
}

/// Implements a verifier's checks of handshake signatures with the verifier in that field.
macro_rules! delegate_signature_checks {
    ($field:tt) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Verified<HandshakeSignatureValid> {
            self.$field.verify_tls12_signature(message, cert, dss)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Verified<HandshakeSignatureValid> {
            self.$field.verify_tls13_signature(message, cert, dss)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$field.supported_verify_schemes()
        }
    };
}
pub(crate) use delegate_signature_checks;

/// Verifies only that a client has the key of its certificate. Authorisation happens later.
#[derive(Debug)]
struct AcceptAnyClient(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AcceptAnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// If any CA is named here, Go's clients present only certificates from that CA.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Verified<ClientCertVerified> {
        Ok(ClientCertVerified::assertion())
    }

    delegate_signature_checks!(0);
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(skep_tls::provider())
}

fn builder(
    files: &TlsFiles,
    provider: Arc<CryptoProvider>,
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>> {
    ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&files.cert, &error))
}

fn key(files: &TlsFiles) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_file(&files.key).map_err(|error| unusable(&files.key, &error))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let all: std::result::Result<Vec<_>, _> =
        CertificateDer::pem_file_iter(path).map_err(|error| unusable(path, &error))?.collect();
    match all.map_err(|error| unusable(path, &error))? {
        none if none.is_empty() => Err(unusable(path, &"it contains no certificate")),
        some => Ok(some),
    }
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> Error {
    Error::invalid(format!("`{}` can't be used for TLS: {why}", path.display())).hint(
        "the files must be PEM: a CA certificate, a certificate signed by it, and that \
         certificate's key",
    )
}
