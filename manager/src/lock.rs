//! Autolock: the manager's keys are sealed by the swarm's unlock key while there is one.
//!
//! | the swarm's unlock key | what this manager does |
//! |---|---|
//! | is new, or another | makes a new key, in a file sealed by it, and seals everything anew |
//! | is gone | writes the file in clear |
//! | is the one that seals the file | notes which version of the authority that is |
//!
//! Every manager does so for itself, whoever leads. One that was away when the key changed still
//! wants the one before, and follows once it has caught up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Result, SecretBytes};
use skep_manager_core::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::crypt::NodeSeal;
use crate::keys::{Clear, KeyRing};
use crate::raft::Group;
use crate::storage::{Board, Db, DbError, blocking};

/// How long to wait after a failure, which is the disk's.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How long a manager that is made may take until its keys are sealed.
const SEAL_LIMIT: Duration = Duration::from_secs(60);

/// How far the keys follow the swarm.
#[derive(Debug, Clone, Default)]
pub(crate) struct Followed {
    /// The version of the authority.
    version: u64,
    /// What the key of the manager's node is to be sealed with, if anything.
    pub(crate) seal: Option<NodeSeal>,
}

/// The keys, and the database that is sealed with them.
pub(crate) struct Lock {
    db: Arc<Db>,
    ring: Arc<Mutex<KeyRing>>,
    followed: watch::Sender<Followed>,
}

impl Lock {
    pub(crate) fn new(db: Arc<Db>, ring: KeyRing) -> Self {
        let followed =
            watch::Sender::new(Followed { version: ring.version(), seal: node_seal(&ring) });
        Self { db, ring: Arc::new(Mutex::new(ring)), followed }
    }

    /// Tells how far the keys follow.
    pub(crate) fn watch(&self) -> watch::Receiver<Followed> {
        self.followed.subscribe()
    }

    /// Follows what the swarm says, until `stop`.
    pub(crate) async fn run(self, group: Arc<Group>, stop: CancellationToken) {
        let mut moved = group.board().watch();
        if let Err(error) = self.finish().await {
            tracing::error!(%error, "cannot re-encrypt data under the new key yet");
        }
        loop {
            let wanted = wanted(&moved.borrow_and_update().view);
            let failed = match wanted {
                Some(wanted) if wanted.version > self.followed.borrow().version => {
                    self.follow(wanted).await.err()
                }
                _ => None,
            };
            if let Some(error) = &failed {
                tracing::error!(%error, "cannot apply the swarm's unlock key to this manager's keys");
            }
            let retry = async {
                match failed {
                    Some(_) => tokio::time::sleep(RETRY_AFTER).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                _ = moved.changed() => {}
                () = retry => {}
            }
        }
    }

    /// Goes on with what a crash cut off.
    async fn finish(&self) -> Result<()> {
        let (db, ring) = (self.db.clone(), self.ring.clone());
        let done = blocking(move || {
            let ring = ring.lock();
            if ring.is_changing() { db.seal_anew(ring.sealer()) } else { Ok(()) }
        });
        done.await.map_err(|why| Error::internal(why.to_string()))
    }

    async fn follow(&self, wanted: Wanted) -> Result<()> {
        let (db, ring) = (self.db.clone(), self.ring.clone());
        let done = blocking(move || {
            let mut ring = ring.lock();
            follow(&db, &mut ring, wanted).map(|news| (ring.version(), news, node_seal(&ring)))
        });
        let (version, news, seal) = done.await.map_err(|why| Error::internal(why.to_string()))?;
        self.followed.send_modify(|followed| {
            followed.version = version;
            if news == News::Keys {
                followed.seal = seal;
            }
        });
        Ok(())
    }
}

/// What following changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum News {
    /// The version alone.
    Version,
    /// The keys, or what seals them.
    Keys,
}

/// What the swarm wants of the keys.
struct Wanted {
    version: u64,
    unlock_key: Option<SecretBytes>,
}

fn wanted(view: &View) -> Option<Wanted> {
    let authority = view.authority()?;
    let (version, unlock_key) = (authority.meta.version, authority.unlock_key.clone());
    Some(Wanted { version, unlock_key })
}

fn node_seal(ring: &KeyRing) -> Option<NodeSeal> {
    ring.is_sealed().then(|| ring.node_seals().into_iter().next()).flatten()
}

fn follow(db: &Db, ring: &mut KeyRing, wanted: Wanted) -> std::result::Result<News, DbError> {
    let Wanted { version, unlock_key } = wanted;
    if ring.is_sealed_by(unlock_key.as_ref()) {
        ring.follow(version, Clear::No).map_err(DbError::Key)?;
        return Ok(News::Version);
    }
    let Some(unlock_key) = unlock_key else {
        ring.follow(version, Clear::Yes).map_err(DbError::Key)?;
        return Ok(News::Keys);
    };
    // What a crash left sealed with the key before: the file has room for two.
    db.seal_anew(ring.sealer())?;
    ring.renew(version, unlock_key).map_err(DbError::Key)?;
    db.seal_anew(ring.sealer())?;
    Ok(News::Keys)
}

/// Waits until the keys of a manager that is made follow what it stores.
pub(crate) async fn wait_until_sealed(
    mut followed: watch::Receiver<Followed>,
    board: &Board,
) -> Result<()> {
    let version = wanted(&board.view()).map_or(0, |wanted| wanted.version);
    let sealed = followed.wait_for(|followed| followed.version >= version);
    match tokio::time::timeout(SEAL_LIMIT, sealed).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(Error::new(ErrorKind::Unavailable, "this manager's keys could not be encrypted")
            .hint("see the daemon's log; the disk may be full")),
    }
}
