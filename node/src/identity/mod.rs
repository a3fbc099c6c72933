//! Who the node is, and how it proves it: its key, its certificates, and TLS with them.
//!
//! A node gets its first certificate from the manager it founds a swarm with, or for a join token; it
//! renews the one it has before that runs out, when its role changes, and when the root does. What is
//! in use can be exchanged at any time: connections made from then on use the new one.
//!
//! Only TLS 1.3 is spoken between nodes. Certificates are judged at the later of the clock and the
//! last time that the node saw others agree to, which it keeps beside its certificates: a device that
//! wakes in 1970 does not believe a certificate that ran out.

mod certificate;
mod clock;
mod credentials;
mod dial;
mod files;
mod join;
mod key;
mod readmission;
mod renewal;
mod signature;
#[cfg(test)]
mod tests;
mod tls;

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use skep_api::{Digest, Error, ErrorKind, NodeRole, Peer, Result, SecretBytes, Time};
use skep_manager::{NodeSeal, parse_unlock_key};
use skep_wire::pb::ca_client::CaClient;
use skep_wire::pb::control_client::ControlClient;
use skep_wire::{from_status, pb};
use tokio::sync::watch;
use tonic::transport::Channel;
use zeroize::Zeroizing;

pub(crate) use self::certificate::Validity;
use self::certificate::{issuer_of, read_peer, validity_of};
use self::clock::JudgedClock;
use self::files::{Files, Stored};
pub(crate) use self::join::{download_root, remote_address, request_certificate};
pub(crate) use self::key::NodeKey;
pub(crate) use self::renewal::{Told, keep_renewed};

/// What the node proves who it is with, at one time.
#[derive(Debug, Clone)]
pub(crate) struct Credentials {
    /// Who it is.
    pub(crate) peer: Peer,
    /// From when to when its certificate is good.
    pub(crate) validity: Validity,
    /// The digest of the root that its certificate comes from, as managers are told.
    pub(crate) issuer: Option<Digest>,
    /// All certificates to trust, X.509 DER; the last one is the newest.
    pub(crate) roots: Vec<Vec<u8>>,
    chain: Vec<Vec<u8>>,
    key: NodeKey,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    mesh_server: Arc<ServerConfig>,
    mesh_client: Arc<ClientConfig>,
}

/// Who the node is. Shared by all that connects or is connected to.
pub(crate) struct Identity {
    files: Files,
    clock: Arc<JudgedClock>,
    current: watch::Sender<Arc<Credentials>>,
    /// Held while files are written.
    stored: Mutex<OnDisk>,
}

/// How the key is on the disk.
struct OnDisk {
    /// What seals it, while managers are autolocked.
    seal: Option<NodeSeal>,
    /// Whether what is current is there. The key of a node that becomes a manager is not, until it is
    /// known what seals it: a start before that finds the worker that it was, which asks again.
    current: bool,
}

impl Identity {
    /// Who the node was, by the files in `dir`; none if there are none. `seals` is what may open the
    /// key if it is sealed.
    pub(crate) fn load(dir: &Path, seals: &[NodeSeal]) -> Result<Option<Self>> {
        let files = Files::new(dir);
        let Some(stored) = files.load(seals)? else { return Ok(None) };
        let clock = Arc::new(JudgedClock::new(files.seen()));
        Self::start(files, clock, stored).map(Some)
    }

    /// Who the node is from now on: what it was issued for its first request. It is on the disk once
    /// [`Self::seal`] was told what seals the key.
    pub(crate) fn found(dir: &Path, key: NodeKey, issued: pb::IssueResponse) -> Result<Self> {
        let files = Files::new(dir);
        let clock = Arc::new(JudgedClock::new(files.seen()));
        let stored = Stored { key, chain: issued.chain, roots: issued.roots, seal: None };
        let mut founded = Self::start(files, clock, stored)?;
        founded.stored = Mutex::new(OnDisk { seal: None, current: false });
        Ok(founded)
    }

    fn start(files: Files, clock: Arc<JudgedClock>, stored: Stored) -> Result<Self> {
        let Stored { key, chain, roots, seal } = stored;
        let first = credentials(key, chain, roots, &clock)?;
        let current = watch::Sender::new(Arc::new(first));
        let stored = Mutex::new(OnDisk { seal, current: true });
        Ok(Self { files, clock, current, stored })
    }

    /// What the node proves who it is with now.
    pub(crate) fn current(&self) -> Arc<Credentials> {
        self.current.borrow().clone()
    }

    /// Tells whenever that becomes another.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Credentials>> {
        self.current.subscribe()
    }

    /// What time it is, as certificates are judged.
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Fails if the certificate has expired (behaviour 152).
    pub(crate) fn check_expiry(&self) -> Result<()> {
        if self.now() < self.current().validity.until {
            return Ok(());
        }
        let message = "Swarm certificates have expired. To replace them, leave the swarm and join \
                       again.";
        Err(Error::new(ErrorKind::Unavailable, message).hint(format!(
            "to keep this node's identity, run `skep node readmit {}` on a manager instead; if this \
             machine's clock is ahead, set it", self.current().peer.node)))
    }

    /// Exchanges key and certificates, on the disk first; but those of a worker that becomes a manager
    /// are stored by [`Self::seal`].
    pub(crate) fn replace(&self, key: NodeKey, issued: pb::IssueResponse) -> Result<()> {
        let mut stored = self.stored();
        let next = credentials(key, issued.chain, issued.roots, &self.clock)?;
        if next.peer.node != self.current().peer.node {
            let message = format!("a certificate for another node was issued, {}", next.peer.node);
            return Err(Error::internal(message));
        }
        match (self.current().peer.role, next.peer.role) {
            // Workers are never locked.
            (_, NodeRole::Worker) => *stored = OnDisk { seal: None, current: true },
            (NodeRole::Worker, NodeRole::Manager) => stored.current = false,
            (NodeRole::Manager, NodeRole::Manager) => {}
        }
        self.write(&next, &stored)
    }

    /// Trusts these roots, and no others. Refused if the node's own certificate leads to none of
    /// them: it has to be renewed first.
    pub(crate) fn trust(&self, roots: &[Vec<u8>]) -> Result<()> {
        let stored = self.stored();
        let current = self.current();
        if roots.is_empty() || roots == current.roots {
            return Ok(());
        }
        let (key, chain) = (current.key.clone(), current.chain.clone());
        let next = credentials(key, chain, roots.to_vec(), &self.clock)?;
        self.write(&next, &stored)
    }

    /// Seals the key on the disk with `seal` from now on, or with none.
    pub(crate) fn seal(&self, seal: Option<NodeSeal>) -> Result<()> {
        let mut stored = self.stored();
        if stored.current && stored.seal == seal {
            return Ok(());
        }
        self.files.save(&Stored::of(&self.current(), seal.clone()))?;
        *stored = OnDisk { seal, current: true };
        Ok(())
    }

    /// Has the key on the disk as that of a node that is about to be a manager: under autolock it is
    /// sealed before the node has anything of the swarm's. Answers the unlock key, which a manager tells.
    pub(crate) async fn seal_to_join(&self, manager: Channel) -> Result<Option<SecretBytes>> {
        let mut control = ControlClient::new(manager);
        let told = control.get_unlock_key(pb::GetUnlockKeyRequest {});
        let told = tokio::time::timeout(renewal::ISSUE_TIMEOUT, told).await.map_err(|_| {
            let message = "timed out asking the managers whether the swarm is autolocked";
            Error::new(ErrorKind::Unavailable, message)
        })?;
        let key = Zeroizing::new(told.map_err(|status| from_status(&status))?.into_inner().key);
        let key = if key.is_empty() { None } else { Some(parse_unlock_key(&key)?) };
        self.seal(key.as_ref().and_then(NodeSeal::by_unlock_key))?;
        Ok(key)
    }

    fn stored(&self) -> MutexGuard<'_, OnDisk> {
        self.stored.lock()
    }

    fn write(&self, next: &Credentials, stored: &OnDisk) -> Result<()> {
        if stored.current {
            self.files.save(&Stored::of(next, stored.seal.clone()))?;
        }
        self.current.send_replace(Arc::new(next.clone()));
        Ok(())
    }

    /// Asks a manager for another certificate under another key, and takes it.
    pub(crate) async fn renew(&self, manager: Channel) -> Result<()> {
        let key = NodeKey::generate()?;
        let request = pb::IssueRequest { csr: key.request()?, ..Default::default() };
        let mut client = CaClient::new(manager);
        let answer = tokio::time::timeout(renewal::ISSUE_TIMEOUT, client.issue(request));
        let answer = answer.await.map_err(|_| {
            Error::new(ErrorKind::Unavailable, "no manager responded to the certificate request")
        })?;
        self.replace(key, answer.map_err(|status| from_status(&status))?.into_inner())
    }

    /// Others agreed to the time that it is: it is never earlier again.
    fn confirm_time(&self) {
        if let Some(seen) = self.clock.confirm() {
            let files = self.files.clone();
            // Once an hour. A failure costs nothing that the next one does not make good.
            tokio::task::spawn_blocking(move || files.save_seen(seen));
        }
    }
}

fn credentials(
    key: NodeKey,
    chain: Vec<Vec<u8>>,
    roots: Vec<Vec<u8>>,
    clock: &Arc<JudgedClock>,
) -> Result<Credentials> {
    let leaf = chain.first().ok_or_else(|| Error::internal("a node's certificate is missing"))?;
    let (peer, validity) = (read_peer(leaf)?, validity_of(leaf)?);
    let issuer = issuer_of(leaf, &roots);
    let trusted = tls::Trusted::new(&der(&roots), Some(peer.cluster))?;
    trusted.check_own(&der(&chain), validity)?;
    let server = tls::server_config(&trusted, der(&chain), &key, clock)?;
    let client = tls::client_config(&trusted, der(&chain), &key, clock)?;
    let mesh_server = tls::mesh_server_config(&trusted, der(&chain), &key, clock)?;
    let mesh_client = tls::mesh_client_config(&client);
    Ok(Credentials {
        peer,
        validity,
        issuer,
        roots,
        chain,
        key,
        server,
        client,
        mesh_server,
        mesh_client,
    })
}

fn der(certificates: &[Vec<u8>]) -> Vec<CertificateDer<'static>> {
    certificates.iter().cloned().map(CertificateDer::from).collect()
}
