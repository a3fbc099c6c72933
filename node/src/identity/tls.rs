//! TLS between nodes: 1.3 only, both sides by the swarm's roots, no sessions that are resumed.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme, version,
};
use skep_api::{Cluster, Error, Id, Result, Time};
use skep_worker::MESH_ALPN;

use super::certificate::{Validity, not_a_nodes, read_peer, validity_of};
use super::clock::JudgedClock;
use super::key::NodeKey;

/// What is spoken with managers: HTTP/2.
const ALPN: &[u8] = b"h2";
/// Roots that are trusted at once: one, and one that follows it.
const ROOTS_MAX: usize = 4;

type Certificate = CertificateDer<'static>;
type Verified<T> = std::result::Result<T, rustls::Error>;

fn provider() -> Arc<CryptoProvider> {
    Arc::new(skep_tls::provider())
}

/// The roots, as both sides of a connection use them.
pub(super) struct Trusted {
    servers: Arc<Managers>,
    clients: Arc<Nodes>,
    members: Arc<Nodes>,
}

impl Trusted {
    /// Trusts these roots; and of what they signed, once it is known, this swarm's alone.
    pub(super) fn new(roots: &[Certificate], cluster: Option<Id<Cluster>>) -> Result<Self> {
        let unusable =
            |why: &dyn std::fmt::Display| Error::invalid(format!("a root can't be used: {why}"));
        if roots.len() > ROOTS_MAX {
            return Err(unusable(&format!("there are {}, the limit is {ROOTS_MAX}", roots.len())));
        }
        let mut store = RootCertStore::empty();
        for root in roots {
            store.add(root.clone()).map_err(|e| unusable(&e))?;
        }
        let store = Arc::new(store);
        let servers = WebPkiServerVerifier::builder_with_provider(store.clone(), provider());
        let servers = servers.build().map_err(|e| unusable(&e))?;
        let clients = || {
            let store = store.clone();
            WebPkiClientVerifier::builder_with_provider(store, provider())
                .clear_root_hint_subjects()
        };
        let members = clients().build().map_err(|e| unusable(&e))?;
        let clients = clients().allow_unauthenticated().build().map_err(|e| unusable(&e))?;
        Ok(Self {
            servers: Arc::new(Managers { inner: servers, cluster }),
            clients: Arc::new(Nodes { inner: clients }),
            members: Arc::new(Nodes { inner: members }),
        })
    }

    /// Refuses a certificate of our own that others, who trust the same, would not believe.
    pub(super) fn check_own(&self, chain: &[Certificate], validity: Validity) -> Result<()> {
        let (leaf, above) = chain.split_first().ok_or_else(|| Error::internal("no certificate"))?;
        // Whether it ran out is another question.
        let at = UnixTime::since_unix_epoch(validity.from.since(Time::ZERO));
        let checked = self.clients.verify_client_cert(leaf, above, at).map(drop);
        checked.map_err(|error| {
            Error::invalid(format!(
                "the node's certificate does not chain to a trusted root: {error}"
            ))
        })
    }
}

#[cfg(any(test, not(feature = "compiler")))]
impl Trusted {
    /// Refuses certificates that are no manager's of this swarm, or were none when they were issued.
    pub(super) fn check_manager(&self, chain: &[Certificate]) -> Result<()> {
        let nobody = || Error::invalid("no certificate was presented");
        let (leaf, above) = chain.split_first().ok_or_else(nobody)?;
        let name = skep_manager::role_name(skep_api::NodeRole::Manager);
        let name = ServerName::try_from(name).map_err(|e| Error::internal(e.to_string()))?;
        let issued = UnixTime::since_unix_epoch(Duration::ZERO);
        let checked = self.servers.verify_server_cert(leaf, above, &name, &[], issued);
        checked
            .map(drop)
            .map_err(|e| Error::invalid(format!("it is not a manager's certificate: {e}")))
    }
}

/// How others are let in by a manager: strangers may ask how to become a node.
pub(super) fn server_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<JudgedClock>,
) -> Result<Arc<ServerConfig>> {
    server(trusted.clients.clone(), ALPN, chain, key, clock)
}

/// How other nodes are let in for their tasks.
pub(super) fn mesh_server_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<JudgedClock>,
) -> Result<Arc<ServerConfig>> {
    server(trusted.members.clone(), MESH_ALPN, chain, key, clock)
}

fn server(
    who: Arc<Nodes>,
    protocol: &[u8],
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<JudgedClock>,
) -> Result<Arc<ServerConfig>> {
    let mut config = ServerConfig::builder_with_details(provider(), clock.clone())
        .with_protocol_versions(&[&version::TLS13])
        .map_err(|e| unusable(&e))?
        .with_client_cert_verifier(who)
        .with_single_cert(chain, key.for_tls())
        .map_err(|e| unusable(&e))?;
    config.alpn_protocols = vec![protocol.to_vec()];
    // Who comes back shows its certificate again: it may have been renewed, or the roots be others.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// How the node shows itself to others.
pub(super) fn client_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<JudgedClock>,
) -> Result<Arc<ClientConfig>> {
    let config = client(trusted.servers.clone(), clock.clone())?
        .with_client_auth_cert(chain, key.for_tls())
        .map_err(|e| unusable(&e))?;
    Ok(finish(config))
}

/// How the node shows itself to others for its tasks.
pub(super) fn mesh_client_config(manager: &Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut config = ClientConfig::clone(manager);
    config.alpn_protocols = vec![MESH_ALPN.to_vec()];
    Arc::new(config)
}

/// How a stranger asks a manager whose root it knows.
pub(super) fn stranger_config(
    trusted: &Trusted,
    clock: &Arc<JudgedClock>,
) -> Result<Arc<ClientConfig>> {
    Ok(finish(client(trusted.servers.clone(), clock.clone())?.with_no_client_auth()))
}

/// How the root is asked for, before anything is trusted: what comes is compared with a token.
pub(super) fn unverified_config(clock: &Arc<JudgedClock>) -> Result<Arc<ClientConfig>> {
    Ok(finish(client(Arc::new(Anybody), clock.clone())?.with_no_client_auth()))
}

fn client(
    verifier: Arc<dyn ServerCertVerifier>,
    clock: Arc<JudgedClock>,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>> {
    Ok(ClientConfig::builder_with_details(provider(), clock)
        .with_protocol_versions(&[&version::TLS13])
        .map_err(|e| unusable(&e))?
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}

fn finish(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn unusable(error: &rustls::Error) -> Error {
    Error::invalid(format!("the node's certificate and key can't be used: {error}"))
}

/// When a chain is judged: never before it was issued. A root that we trust never issues for the
/// future, so that one "not valid yet" says that our own clock is behind; whether it ran out is still
/// judged by the clock.
fn judged_at(leaf: &CertificateDer<'_>, above: &[CertificateDer<'_>], now: UnixTime) -> UnixTime {
    let begins = |der: &CertificateDer<'_>| validity_of(der).map_or(Time::ZERO, |v| v.from);
    let latest = std::iter::once(leaf).chain(above).map(begins).max().unwrap_or_default();
    let latest: Duration = latest.since(Time::ZERO);
    UnixTime::since_unix_epoch(latest.max(Duration::from_secs(now.as_secs())))
}

/// Believes servers that are this swarm's.
#[derive(Debug)]
struct Managers {
    inner: Arc<WebPkiServerVerifier>,
    cluster: Option<Id<Cluster>>,
}

impl ServerCertVerifier for Managers {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Verified<ServerCertVerified> {
        let at = judged_at(leaf, above, now);
        let verified = self.inner.verify_server_cert(leaf, above, name, ocsp, at)?;
        let peer = read_peer(leaf).map_err(|_| not_a_nodes())?;
        // Users may give one root to several swarms.
        match self.cluster {
            Some(cluster) if cluster != peer.cluster => Err(not_a_nodes()),
            _ => Ok(verified),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Believes clients that show a certificate of a root, and takes those that show none for strangers.
#[derive(Debug)]
struct Nodes {
    inner: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for Nodes {
    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verified<ClientCertVerified> {
        let verified = self.inner.verify_client_cert(leaf, above, judged_at(leaf, above, now))?;
        read_peer(leaf).map_err(|_| not_a_nodes())?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Believes anybody who has the key to what they show.
#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verified<ServerCertVerified> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        let algorithms = skep_tls::provider().signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, &algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        let algorithms = skep_tls::provider().signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        skep_tls::provider().signature_verification_algorithms.supported_schemes()
    }
}
