//! TLS for `tcp://`: who shows a certificate of the given CA may do everything, who shows another may do
//! what managers know of it, and who shows none needs a token.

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
use skep_api::{Caller, Error, Result};
use skep_manager::proof_of;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::TlsFiles;

type Verified<T> = std::result::Result<T, rustls::Error>;

/// The daemon's side, and whose certificates it knows.
#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    authority: Option<Arc<dyn ClientCertVerifier>>,
}

impl Tls {
    /// Asks clients for certificates, those of `files.ca` and those that managers know.
    pub(crate) fn for_clients(files: &TlsFiles) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&files.ca)? {
            roots.add(certificate).map_err(|error| unusable(&files.ca, &error))?;
        }
        let provider = provider();
        let authority =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                .build()
                .map_err(|error| unusable(&files.ca, &error))?;
        let config = builder(files, provider)?
            .with_client_cert_verifier(Arc::new(Anybody(authority.clone())))
            .with_single_cert(certificates(&files.cert)?, key(files)?)
            .map_err(|error| unusable(&files.cert, &error))?;
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(config)), authority: Some(authority) })
    }

    /// Lets in anybody: browsers have no certificates of their own.
    pub(crate) fn for_browsers(files: &TlsFiles) -> Result<Self> {
        let config = builder(files, provider())?
            .with_no_client_auth()
            .with_single_cert(certificates(&files.cert)?, key(files)?)
            .map_err(|error| unusable(&files.cert, &error))?;
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(config)), authority: None })
    }

    /// Shakes hands. Tells who it is, and the name in a certificate of the CA, to stand before an address:
    /// `CN=ann, `.
    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<(TlsStream<S>, Caller, String)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = self.acceptor.accept(stream).await?;
        let (caller, name) = match stream.get_ref().1.peer_certificates() {
            Some([shown, above @ ..]) if self.is_authorized(shown, above) => {
                let name = x509_parser::parse_x509_certificate(shown)
                    .map_or_else(|_| String::new(), |(_, shown)| format!("{}, ", shown.subject()));
                (Caller::Local, name)
            }
            Some([shown, ..]) => (Caller::User(proof_of(shown)), String::new()),
            _ => (Caller::Stranger, String::new()),
        };
        Ok((stream, caller, name))
    }

    fn is_authorized(&self, shown: &CertificateDer<'_>, above: &[CertificateDer<'_>]) -> bool {
        let verify = |authority: &Arc<dyn ClientCertVerifier>| {
            authority.verify_client_cert(shown, above, UnixTime::now()).is_ok()
        };
        self.authority.as_ref().is_some_and(verify)
    }
}

/// Believes that clients have the keys to what they show. What that is worth is for others to say.
#[derive(Debug)]
struct Anybody(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for Anybody {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Go's clients show no certificate but of an authority that is named, if any is.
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

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

fn provider() -> Arc<CryptoProvider> {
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
