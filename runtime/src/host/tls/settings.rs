//! A guest's settings for one session, and their form for rustls.

use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use skep_runtime_base::{Charge, MemoryBudget};
use wasmtime::component::{ComponentType, Lift, Lower};

use super::chain::{CertificateSet, is_self_signed};
use super::failure::{Failure, Kind, check_size};
use super::verifier::{Authorities, Verifier};
use super::{certificate, ciphers, signatures};
use crate::host::outbound::Destinations;
use crate::host::outbound::tls::{machine_roots, parse_roots};
use crate::host::task::Task;

/// Four times a bundle of all public authorities.
const AUTHORITIES_BYTES_MAX: usize = 1 << 20;
/// A handshake message, which holds the chain, has at most 64 KiB.
const IDENTITY_BYTES_MAX: usize = 64 << 10;
/// All protocol names together, which must fit into the first message.
const PROTOCOLS_BYTES_MAX: usize = 4 << 10;
/// The longest name in DNS.
pub(super) const NAME_BYTES_MAX: usize = 254;
/// The first line of `authorities` if only self-signed ones end a chain. A field would change a
/// WIT record that images import, whereas PEM allows this line as explanatory text.
pub(super) const ROOTS_ONLY: &str = "Trust: self-signed\n";

type Certificates = Vec<CertificateDer<'static>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub(super) enum Version {
    #[component(name = "tls12")]
    Tls12,
    #[component(name = "tls13")]
    Tls13,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum Verification {
    #[component(name = "required")]
    Required,
    #[component(name = "reported")]
    #[cfg_attr(not(test), expect(dead_code, reason = "wasmtime creates it from its discriminant"))]
    Reported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum NameCheck {
    #[component(name = "off")]
    Off,
    #[component(name = "alternative-names")]
    #[cfg_attr(not(test), expect(dead_code, reason = "wasmtime creates it from its discriminant"))]
    AlternativeNames,
    #[component(name = "common-name")]
    CommonName,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Identity {
    pub(super) chain: Vec<u8>,
    pub(super) key: Vec<u8>,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Settings {
    #[component(name = "server-name")]
    pub(super) server_name: Option<String>,
    #[component(name = "node-authorities")]
    pub(super) node_authorities: bool,
    pub(super) authorities: Option<Vec<u8>>,
    pub(super) verification: Verification,
    #[component(name = "name-check")]
    pub(super) name_check: NameCheck,
    pub(super) identity: Option<Identity>,
    pub(super) protocols: Vec<Vec<u8>>,
    #[component(name = "minimum-version")]
    pub(super) minimum_version: Version,
    #[component(name = "maximum-version")]
    pub(super) maximum_version: Version,
    pub(super) ciphers: Option<String>,
}

/// What a session needs of its task.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) memory: Arc<MemoryBudget>,
    pub(super) destinations: Arc<Destinations>,
}

/// All that a handshake starts from.
pub(super) struct Prepared {
    pub(super) config: Arc<ClientConfig>,
    pub(super) name: ServerName<'static>,
    pub(super) verifier: Arc<Verifier>,
    pub(super) charge: Charge,
}

impl Surroundings {
    pub(super) fn of(task: &Task) -> Self {
        Self { memory: task.memory.clone(), destinations: task.destinations.clone() }
    }

    fn charge(&self, bytes: usize) -> Result<Charge, Failure> {
        self.memory.charge(bytes as u64).map_err(|_| {
            let limit = self.memory.limit();
            let message = format!(
                "a TLS session needs {bytes} bytes, which exceed the task's memory limit of {limit}"
            );
            Failure::new(Kind::OutOfMemory, message)
        })
    }
}

impl Settings {
    /// Those of `wasi:tls`, where the guest names only the server.
    pub(super) fn standard(server_name: String) -> Self {
        Self {
            server_name: Some(server_name),
            node_authorities: true,
            authorities: None,
            verification: Verification::Required,
            name_check: NameCheck::CommonName,
            identity: None,
            protocols: Vec::new(),
            minimum_version: Version::Tls12,
            maximum_version: Version::Tls13,
            ciphers: None,
        }
    }

    /// Charges the task for the settings and for `buffer_bytes`.
    pub(super) async fn prepare(
        self,
        task: &Surroundings,
        buffer_bytes: usize,
    ) -> Result<Prepared, Failure> {
        let name = self.name()?;
        let own_bytes = self.check_sizes()?;
        let (mut private, intermediates) = self.own_authorities()?;
        let mut public = None;
        if self.node_authorities {
            // The port is unknown, and only the settings for all ports apply to port 0.
            private.extend(task.destinations.roots(&name.to_str(), 0).map_err(Failure::invalid)?);
            public = tokio::task::spawn_blocking(machine_roots).await.ok();
        }
        // The verifier keeps each certificate, and a part of it again.
        let root_bytes =
            private.iter().chain(&intermediates).map(|der| 2 * der.len()).sum::<usize>();
        let charge = task.charge(buffer_bytes + own_bytes + root_bytes)?;
        let authorities =
            Authorities { public, private: CertificateSet::new(private), intermediates };
        let verifier = Arc::new(Verifier::new(authorities, self.name_check, self.verification));
        Ok(Prepared { config: Arc::new(self.config(verifier.clone())?), name, verifier, charge })
    }

    /// Those that can end a chain, and the others.
    fn own_authorities(&self) -> Result<(Certificates, Certificates), Failure> {
        let Some(pem) = &self.authorities else { return Ok(Default::default()) };
        let all = parse_roots(pem)
            .map_err(|why| Failure::invalid(format!("invalid certificate authorities: {why}")))?;
        let trusts_any = !pem.starts_with(ROOTS_ONLY.as_bytes());
        Ok(all.into_iter().partition(|der| {
            trusts_any || certificate::parse(der).is_ok_and(|it| is_self_signed(&it))
        }))
    }

    fn name(&self) -> Result<ServerName<'static>, Failure> {
        let Some(name) = &self.server_name else {
            if self.name_check != NameCheck::Off {
                return Err(Failure::invalid("a check of the server's name needs that name"));
            }
            // An address is not sent with SNI.
            return Ok(Ipv4Addr::UNSPECIFIED.into());
        };
        check_size("a server's name", name.len(), NAME_BYTES_MAX)?;
        ServerName::try_from(name.clone()).map_err(|_| {
            Failure::invalid(format!(
                "the server's name {name:?} is not a host name or an IP address"
            ))
        })
    }

    /// Returns the size of what the session keeps, except the authorities.
    fn check_sizes(&self) -> Result<usize, Failure> {
        let authorities = self.authorities.as_ref().map_or(0, Vec::len);
        check_size("the certificate authorities", authorities, AUTHORITIES_BYTES_MAX)?;
        let identity = self.identity.as_ref().map_or(0, |it| it.chain.len() + it.key.len());
        check_size("a client certificate with its key", identity, IDENTITY_BYTES_MAX)?;
        if let Some(name) = self.protocols.iter().find(|name| !(1..=255).contains(&name.len())) {
            let rule = "an ALPN protocol must have 1 to 255 bytes";
            return Err(Failure::invalid(format!("{rule}, got {}", name.len())));
        }
        let protocols = self.protocols.iter().map(|name| name.len() + 1).sum();
        check_size("the ALPN protocols", protocols, PROTOCOLS_BYTES_MAX)?;
        // rustls copies the list of protocols into its messages.
        Ok(identity + protocols + 4 * size_of_val(&self.protocols[..]))
    }

    fn config(self, verifier: Arc<Verifier>) -> Result<ClientConfig, Failure> {
        let mut provider = signatures::provider();
        if let Some(list) = &self.ciphers {
            let allowed = ciphers::select(list)?;
            provider.cipher_suites.retain(|suite| allowed.contains(&suite.suite()));
        }
        let identity = self.identity.map(|identity| identity.load(&provider)).transpose()?;
        let wanted = self.minimum_version..=self.maximum_version;
        let versions = [(Version::Tls12, &TLS12), (Version::Tls13, &TLS13)].into_iter();
        let versions = versions.filter(|(version, known)| {
            wanted.contains(version)
                && provider.cipher_suites.iter().any(|it| it.version() == *known)
        });
        let versions = Vec::from_iter(versions.map(|(_, known)| known));
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)
            .map_err(|_| Failure::invalid("the settings allow no cipher of TLS 1.2 or 1.3"))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match identity {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = self.protocols;
        // The settings serve one connection, so there is no session to resume.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl Identity {
    /// The check of rustls is not used, because it refuses certificates of X.509 version 1.
    fn load(self, provider: &CryptoProvider) -> Result<CertifiedKey, Failure> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.chain).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain =
            chain.ok_or_else(|| Failure::invalid("the client certificate is not in PEM format"))?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|_| {
            Failure::invalid(
                "the client's private key must be unencrypted and in PEM format; convert it with \
                 `openssl pkey`, and keep it in a secret",
            )
        })?;
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            Failure::invalid(
                "the client's private key must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
            )
        })?;
        let certificate = certificate::parse(&chain[0])?;
        if key.public_key().is_some_and(|public| public[..] != *certificate.public_key().raw) {
            return Err(Failure::invalid("the private key does not match the client certificate"));
        }
        Ok(CertifiedKey::new(chain, key))
    }
}
