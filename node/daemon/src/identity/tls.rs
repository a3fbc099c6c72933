//! TLS between nodes: version 1.3 only, mutual authentication against the swarm's roots, and no
//! session resumption.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme, version,
};
use skep_api::{Cluster, Error, Id, Result, Time};
use skep_worker::MESH_ALPN;

use super::certificate::{Validity, not_a_node, read_peer, validity_of};
use super::clock::ValidationClock;
use super::key::NodeKey;
use crate::tls::{delegate_signature_checks, provider};

/// The protocol for managers: HTTP/2.
const ALPN: &[u8] = b"h2";
/// The roots that are trusted at once. A rotation needs two.
const ROOTS_MAX: usize = 4;

type Certificate = CertificateDer<'static>;
type Verified<T> = std::result::Result<T, rustls::Error>;

/// The verifiers for both sides of a connection.
pub(super) struct Trusted {
    servers: Arc<ServerVerifier>,
    clients: Arc<ClientVerifier>,
    members: Arc<ClientVerifier>,
}

impl Trusted {
    /// Trusts these roots. Once `cluster` is known, servers must also belong to it.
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
            servers: Arc::new(ServerVerifier { inner: servers, cluster }),
            clients: Arc::new(ClientVerifier { inner: clients }),
            members: Arc::new(ClientVerifier { inner: members }),
        })
    }

    /// Rejects the node's own certificate if peers with the same roots would reject it.
    pub(super) fn check_own(&self, chain: &[Certificate], validity: Validity) -> Result<()> {
        let (leaf, intermediates) =
            chain.split_first().ok_or_else(|| Error::internal("no certificate"))?;
        // Expiry is checked elsewhere.
        let at = UnixTime::since_unix_epoch(validity.from.since(Time::ZERO));
        let checked = self.clients.verify_client_cert(leaf, intermediates, at).map(drop);
        checked.map_err(|error| {
            Error::invalid(format!(
                "the node's certificate does not chain to a trusted root: {error}"
            ))
        })
    }

    /// Rejects a chain unless it was valid for a manager of this swarm when it was issued.
    pub(super) fn check_manager(&self, chain: &[Certificate]) -> Result<()> {
        let missing = || Error::invalid("no certificate was presented");
        let (leaf, intermediates) = chain.split_first().ok_or_else(missing)?;
        let name = skep_api::membership::role_name(skep_api::NodeRole::Manager);
        let name = ServerName::try_from(name).map_err(|e| Error::internal(e.to_string()))?;
        let issued = UnixTime::since_unix_epoch(Duration::ZERO);
        let checked = self.servers.verify_server_cert(leaf, intermediates, &name, &[], issued);
        checked
            .map(drop)
            .map_err(|e| Error::invalid(format!("it is not a manager's certificate: {e}")))
    }
}

/// The configuration of a manager's port. Clients without a certificate are accepted, so that they
/// can join.
pub(super) fn server_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<ValidationClock>,
) -> Result<Arc<ServerConfig>> {
    server(trusted.clients.clone(), ALPN, chain, key, clock)
}

/// The server configuration of the mesh.
pub(super) fn mesh_server_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<ValidationClock>,
) -> Result<Arc<ServerConfig>> {
    server(trusted.members.clone(), MESH_ALPN, chain, key, clock)
}

fn server(
    verifier: Arc<ClientVerifier>,
    protocol: &[u8],
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<ValidationClock>,
) -> Result<Arc<ServerConfig>> {
    let mut config = ServerConfig::builder_with_details(provider(), clock.clone())
        .with_protocol_versions(&[&version::TLS13])
        .map_err(|e| unusable(&e))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key.for_tls())
        .map_err(|e| unusable(&e))?;
    config.alpn_protocols = vec![protocol.to_vec()];
    // A returning client must present its certificate again, because it or the roots may have
    // changed.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The client configuration for connections to managers.
pub(super) fn client_config(
    trusted: &Trusted,
    chain: Vec<Certificate>,
    key: &NodeKey,
    clock: &Arc<ValidationClock>,
) -> Result<Arc<ClientConfig>> {
    let config = client(trusted.servers.clone(), clock.clone())?
        .with_client_auth_cert(chain, key.for_tls())
        .map_err(|e| unusable(&e))?;
    Ok(finish(config))
}

/// The client configuration of the mesh.
pub(super) fn mesh_client_config(manager: &Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut config = ClientConfig::clone(manager);
    config.alpn_protocols = vec![MESH_ALPN.to_vec()];
    Arc::new(config)
}

/// The configuration of a client without a certificate that knows the swarm's root.
pub(super) fn anonymous_config(
    trusted: &Trusted,
    clock: &Arc<ValidationClock>,
) -> Result<Arc<ClientConfig>> {
    Ok(finish(client(trusted.servers.clone(), clock.clone())?.with_no_client_auth()))
}

/// The configuration for downloading the root, before anything is trusted. The caller checks the
/// root against a join token.
pub(super) fn unverified_config(clock: &Arc<ValidationClock>) -> Result<Arc<ClientConfig>> {
    Ok(finish(client(Arc::new(AcceptAnyServer), clock.clone())?.with_no_client_auth()))
}

fn client(
    verifier: Arc<dyn ServerCertVerifier>,
    clock: Arc<ValidationClock>,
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

/// The time at which to validate a chain: never before it was issued. A trusted root issues nothing
/// for the future, so "not valid yet" only means that the local clock is behind. Expiry is still
/// checked against the clock.
fn validation_time(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> UnixTime {
    let begins = |der: &CertificateDer<'_>| validity_of(der).map_or(Time::ZERO, |v| v.from);
    let latest = std::iter::once(leaf).chain(intermediates).map(begins).max().unwrap_or_default();
    let latest: Duration = latest.since(Time::ZERO);
    UnixTime::since_unix_epoch(latest.max(Duration::from_secs(now.as_secs())))
}

/// Accepts servers that belong to this swarm.
#[derive(Debug)]
struct ServerVerifier {
    inner: Arc<WebPkiServerVerifier>,
    cluster: Option<Id<Cluster>>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Verified<ServerCertVerified> {
        let at = validation_time(leaf, intermediates, now);
        let verified = self.inner.verify_server_cert(leaf, intermediates, name, ocsp, at)?;
        let peer = read_peer(leaf).map_err(|_| not_a_node())?;
        // Several swarms may share a user's root.
        match self.cluster {
            Some(cluster) if cluster != peer.cluster => Err(not_a_node()),
            _ => Ok(verified),
        }
    }

    delegate_signature_checks!(inner);
}

/// Accepts clients with a node certificate under a trusted root. `inner` decides whether clients
/// without a certificate are accepted.
#[derive(Debug)]
struct ClientVerifier {
    inner: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verified<ClientCertVerified> {
        let verified = self.inner.verify_client_cert(
            leaf,
            intermediates,
            validation_time(leaf, intermediates, now),
        )?;
        read_peer(leaf).map_err(|_| not_a_node())?;
        Ok(verified)
    }

    delegate_signature_checks!(inner);
}

/// Accepts any server that has the key of its certificate.
#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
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
