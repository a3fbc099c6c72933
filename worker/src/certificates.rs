//! The certificates of routes and their pending ACME challenges, as the managers sent them.
//!
//! Like secrets, they are held in memory only, unless a service has [`offline`] secrets. A key is parsed
//! at its first handshake.

pub(crate) mod offline;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use skep_api::{CertificateSource, RouteCertificate};
use skep_worker_core::WantedSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a handshake waits for the managers after the node's start: several elections.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);
/// The same for a plain HTTP request to a host of which the cache says nothing.
const REDIRECT_WAIT_MAX: Duration = Duration::from_secs(10);
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The certificates of all routes. Hosts are in lower case and have no port.
#[derive(Debug, Clone)]
pub(crate) struct Certificates {
    shards: Arc<[RwLock<Shard>]>,
    loaded: CancellationToken,
    started: Instant,
}

#[derive(Debug, Default)]
struct Shard {
    assigned: Option<Arc<[RouteCertificate]>>,
    hosts: HashMap<String, Arc<Entry>>,
}

#[derive(Debug)]
struct Entry {
    /// The entry's shard and its position there. Sharing the list avoids another copy of the key.
    shard: Arc<[RouteCertificate]>,
    index: usize,
    key: OnceLock<Option<Arc<CertifiedKey>>>,
}

impl Default for Certificates {
    fn default() -> Self {
        let shards = (0..RouteCertificate::SHARDS).map(|_| RwLock::default()).collect();
        Self { shards, loaded: CancellationToken::new(), started: Instant::now() }
    }
}

impl Certificates {
    /// Indexes the shards that changed.
    pub(crate) fn update(&self, wanted: &WantedSet) {
        for (index, shard) in self.shards.iter().enumerate() {
            let assigned = wanted.certificates(index);
            let mut shard = shard.write();
            if shard.assigned.as_ref().map(|list| list.as_ptr())
                != assigned.map(|list| list.as_ptr())
            {
                shard.assigned = assigned.cloned();
                shard.hosts = assigned.map(Entry::by_host).unwrap_or_default();
            }
        }
        if !wanted.is_recalled() {
            self.loaded.cancel();
        }
    }

    /// Waits until the managers have sent the certificates, unless the key of `host` was cached. Routes
    /// can be known earlier, from the cached assignments.
    pub(crate) async fn loaded(&self, host: &str) {
        // After the timeout, the handshake fails for lack of a certificate.
        if !self.loaded.is_cancelled() && !self.find(host).is_some_and(|entry| entry.has_key()) {
            self.loaded_within(LOAD_WAIT_MAX).await;
        }
    }

    /// The same for a plain HTTP request, whose redirect depends on the certificate's source.
    pub(crate) async fn redirects_known(&self, host: &str) {
        if self.redirects(host).is_none() {
            self.loaded_within(REDIRECT_WAIT_MAX).await;
        }
    }

    /// The limit counts from the node's start, so a node that stays offline delays no later client.
    async fn loaded_within(&self, limit: Duration) {
        let _ = tokio::time::timeout_at(self.started + limit, self.loaded.cancelled()).await;
    }

    /// The chain and key to present for `host`.
    pub(crate) fn key(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let entry = self.find(host).filter(|entry| entry.has_key())?;
        let key = entry.key.get_or_init(|| {
            parse(entry.certificate().pem.0.as_bytes())
                .inspect_err(|error| tracing::error!(host, %error, "invalid route certificate"))
                .ok()
        });
        key.clone()
    }

    /// Whether clients can be expected to trust the certificate of `host`; `None` if only the
    /// managers can tell.
    pub(crate) fn redirects(&self, host: &str) -> Option<bool> {
        let known = self.find(host).map(|it| it.certificate().source != CertificateSource::Local);
        known.or_else(|| self.loaded.is_cancelled().then_some(false))
    }

    /// The response body, if `path` asks for the pending challenge of `host`.
    pub(crate) fn challenge(&self, host: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix(CHALLENGE_PATH)?;
        let response = self.exact(host)?.certificate().challenge.clone()?;
        (response.split_once('.')?.0 == token).then_some(response)
    }

    fn find(&self, host: &str) -> Option<Arc<Entry>> {
        self.exact(host).or_else(|| self.exact(&format!("*.{}", host.split_once('.')?.1)))
    }

    fn exact(&self, host: &str) -> Option<Arc<Entry>> {
        let shard = self.shards[RouteCertificate::shard(host)].read();
        shard.hosts.get(host).cloned()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.key(hello.server_name()?.trim_end_matches('.'))
    }
}

impl Entry {
    fn by_host(shard: &Arc<[RouteCertificate]>) -> HashMap<String, Arc<Self>> {
        let entry = |index| Arc::new(Self { shard: shard.clone(), index, key: OnceLock::new() });
        shard.iter().enumerate().map(|(index, one)| (one.host.clone(), entry(index))).collect()
    }

    /// The cache has only the source of most certificates.
    fn has_key(&self) -> bool {
        !self.certificate().pem.0.is_empty()
    }

    fn certificate(&self) -> &RouteCertificate {
        &self.shard[self.index]
    }
}

fn parse(pem: &[u8]) -> Result<Arc<CertifiedKey>, Box<dyn std::error::Error>> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?;
    let provider = skep_tls::provider();
    Ok(Arc::new(CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(pem)?, &provider)?))
}

#[cfg(test)]
mod tests {
    use skep_api::{AssignmentItem, Assignments, AssignmentsKind};

    use super::*;

    #[test]
    fn certificates_and_challenges_follow_the_assignments() {
        let item = |host: &str, source| {
            let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
            let mut certificate = RouteCertificate::default();
            (certificate.host, certificate.source) = (host.to_owned(), source);
            certificate.pem.0 = made.cert.pem() + &made.signing_key.serialize_pem();
            certificate.challenge = Some("token.thumbprint".to_owned());
            AssignmentItem::certificates([certificate]).remove(0)
        };
        let (certificates, mut wanted) = (Certificates::default(), WantedSet::default());
        let mut assign = |set| {
            wanted.apply(Assignments { kind: AssignmentsKind::Complete, set, remove: Vec::new() });
            certificates.update(&wanted);
        };
        let acme = CertificateSource::Acme(String::new());
        assign(vec![item("a.x.test", acme.clone()), item("*.x.test", CertificateSource::Local)]);
        let chain = |host| certificates.key(host).map(|key| key.cert.clone());
        let first = chain("a.x.test").unwrap();
        assert_ne!(chain("b.x.test").unwrap(), first);
        assert_eq!(chain("x.test"), None);
        assert_eq!(
            ["a.x.test", "b.x.test"].map(|it| certificates.redirects(it)),
            [Some(true), Some(false)]
        );
        let challenge =
            |host, token| certificates.challenge(host, &format!("{CHALLENGE_PATH}{token}"));
        assert_eq!(challenge("a.x.test", "token").unwrap(), "token.thumbprint");
        assert_eq!([challenge("a.x.test", "tok"), challenge("b.x.test", "token")], [None, None]);

        assign(vec![item("a.x.test", acme)]);
        assert_ne!(chain("a.x.test").unwrap(), first);
        assert_eq!(chain("b.x.test"), None);
    }
}
