//! Uploads to the leader, which authorises each one, names its object and writes it to the target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_api::{BackupPlan, Error, ErrorKind, Id, Result, StoreRecord, Time};
use skep_backup::volume::Flaws;
use skep_backup::{Encryptor, PublicKey};
use skep_wire::pb::broker_client::BrokerClient;
use skep_wire::{from_status, pb};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

/// The snapshots that a node uploads at once. Each reads a whole store or volume.
const SNAPSHOTS_MAX: usize = 2;
/// The logs that it uploads at once. They have their own slots, so no snapshot delays them.
const LOGS_MAX: usize = 6;
/// The plaintext in one message: small enough not to delay heartbeats on a slow link.
const PIECE_BYTES: usize = 64 << 10;
/// The time for the leader to accept an upload, which includes an election.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(20);
/// The time for the leader to accept a message, which may wait for a part to reach the target.
const STALL_MAX: Duration = Duration::from_secs(360);

/// A node's access to backups. Clones share it.
#[derive(Clone)]
pub(crate) struct BackupClient(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) leader: BrokerClient<Channel>,
    pub(super) coverage: BrokerClient<Channel>,
    pub(super) lineage: BrokerClient<Channel>,
    pub(super) plan: watch::Sender<Option<BackupPlan>>,
    pub(super) void: watch::Sender<BTreeSet<Generation>>,
    pub(super) progress: Mutex<BTreeMap<Id<StoreRecord>, StoreProgress>>,
    /// `progress` has every store that the node served at this request for a backup.
    pub(super) listed: Mutex<Time>,
    /// Notified when the leader should not have to wait for the next regular report.
    pub(super) changed: Notify,
    /// The last recipient, parsed.
    key: Mutex<Option<(String, PublicKey)>>,
    snapshots: Arc<Semaphore>,
    logs: Arc<Semaphore>,
    /// See [`BackupClient::volume_lock`].
    volumes: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// A snapshot and the logs that follow it, as the leader named them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Generation(pub(super) String);

/// How far a store's backup is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct StoreProgress {
    /// The generation that is being continued.
    pub(crate) generation: Option<Generation>,
    /// The sequence number of its last uploaded log.
    pub(crate) position: u64,
    /// The time of the oldest commit that is not uploaded.
    pub(crate) pending_since: Option<Instant>,
    /// Why the last upload failed.
    pub(crate) error: Option<String>,
    /// The generation has every write that returned before this request for a backup.
    pub(crate) covered: Time,
    /// The same for the snapshot that is being uploaded, if there is one.
    pub(crate) successor_covers: Option<Time>,
}

/// An object that is being uploaded. Dropping it stores nothing.
pub(crate) struct Upload {
    encryptor: Box<Encryptor>,
    call: Box<Call>,
    generation: String,
    time: Time,
}

struct Call {
    messages: mpsc::Sender<pb::BackupUpload>,
    /// The lock only makes it `Sync`.
    responses: Mutex<Streaming<pb::BackupUploaded>>,
    _slot: OwnedSemaphorePermit,
}

impl BackupClient {
    pub(crate) fn new(managers: &Channel) -> Self {
        Self(Arc::new(Shared {
            leader: BrokerClient::new(managers.clone()),
            coverage: BrokerClient::new(managers.clone()),
            lineage: BrokerClient::new(managers.clone()),
            plan: watch::Sender::new(None),
            void: watch::Sender::new(BTreeSet::new()),
            progress: Mutex::default(),
            listed: Mutex::default(),
            changed: Notify::new(),
            key: Mutex::default(),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            logs: Arc::new(Semaphore::new(LOGS_MAX)),
            volumes: Mutex::default(),
        }))
    }

    /// The plan; `None` while backups are disabled.
    pub(crate) fn plan(&self) -> watch::Receiver<Option<BackupPlan>> {
        self.0.plan.subscribe()
    }

    /// Identifies the last request for a backup of everything.
    pub(crate) fn last_request(&self) -> Time {
        self.0.plan.borrow().as_ref().map_or(Time::ZERO, |plan| plan.requested)
    }

    /// The generations that the leader no longer accepts. Their stores need a new snapshot.
    pub(crate) fn void(&self) -> watch::Receiver<BTreeSet<Generation>> {
        self.0.void.subscribe()
    }

    /// Waits for a slot, and starts a new generation of a store.
    pub(crate) async fn snapshot(&self, store: Id<StoreRecord>) -> Result<Upload> {
        let header = pb::BackupUpload { store: store.to_string(), ..Default::default() };
        self.start(&self.0.snapshots, header).await
    }

    /// Waits for a slot, and starts a log of a generation. Sequence numbers count from 1, and a
    /// repeated one must have the same content. [`ErrorKind::NotFound`] means that it is void.
    pub(crate) async fn log(
        &self,
        store: Id<StoreRecord>,
        generation: &Generation,
        sequence: u64,
    ) -> Result<Upload> {
        let (store, generation) = (store.to_string(), generation.0.clone());
        let header = pb::BackupUpload { store, generation, sequence, ..Default::default() };
        self.start(&self.0.logs, header).await
    }

    /// Waits for a slot, and starts a volume's snapshot. Its generation tells whether the leader
    /// has accepted the `base`.
    pub(super) async fn volume(
        &self,
        name: &str,
        base: Option<&str>,
        is_undo: bool,
    ) -> Result<Upload> {
        let (volume, generation) = (name.to_owned(), base.unwrap_or_default().to_owned());
        let header = pb::BackupUpload { volume, generation, is_undo, ..Default::default() };
        self.start(&self.0.snapshots, header).await
    }

    /// Keeps a volume's uploads in the order of its receipts.
    pub(super) fn volume_lock(&self, name: &str) -> Arc<Semaphore> {
        let mut locks = self.0.volumes.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade);
        let lock = lock.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Precedes the end of a volume's upload that has flaws.
    pub(super) async fn report_flaws(
        &self,
        name: &str,
        generation: &str,
        flaws: Flaws,
    ) -> Result<()> {
        let (mut leader, mut report) = (self.0.lineage.clone(), pb::VolumeFlaws::default());
        (report.volume, report.generation) = (name.to_owned(), generation.to_owned());
        (report.count, report.examples) = (flaws.count, flaws.examples);
        let call = tokio::time::timeout(ACCEPT_TIME_MAX, Box::pin(leader.report_flaws(report)));
        call.await.map_err(|_| stalled())?.map(drop).map_err(|status| from_status(&status))
    }

    /// Whether the leader confirms that the volume's newest snapshot has this content.
    pub(super) async fn compare_volume(&self, content: pb::VolumeContent) -> bool {
        let mut leader = self.0.coverage.clone();
        let call = tokio::time::timeout(ACCEPT_TIME_MAX, Box::pin(leader.compare_volume(content)));
        let response = call.await;
        matches!(response, Ok(Ok(response)) if response.get_ref().unchanged)
    }

    /// The shortest time between two logs of a store.
    pub(super) fn upload_period(&self) -> Duration {
        let secs = self.0.plan.borrow().as_ref().and_then(|plan| plan.upload_period_secs);
        Duration::from_secs(secs.unwrap_or(1))
    }

    /// Records how far a store's backup is, for the next report.
    pub(crate) fn set_progress(&self, store: Id<StoreRecord>, progress: StoreProgress) {
        let mut all = self.0.progress.lock();
        let is_known = all.get(&store).is_some_and(|old| {
            old.generation == progress.generation
                && old.error == progress.error
                && old.confirmed() == progress.confirmed()
        });
        all.insert(store, progress);
        if !is_known {
            self.0.changed.notify_one();
        }
    }

    /// Records that each store which the node served at `request` has a progress.
    pub(crate) fn set_listed(&self, request: Time) {
        if std::mem::replace(&mut *self.0.listed.lock(), request) != request {
            self.0.changed.notify_one();
        }
    }

    /// Stops reporting on a store that this node no longer serves.
    pub(crate) fn forget(&self, store: Id<StoreRecord>) {
        self.0.progress.lock().remove(&store);
    }

    async fn start(&self, slots: &Arc<Semaphore>, header: pb::BackupUpload) -> Result<Upload> {
        let slot = slots.clone().acquire_owned().await.map_err(unavailable)?;
        let (set, key) = self.destination()?;
        let encryptor = Box::new(key.encryptor()?);
        let (messages, queued) = mpsc::channel(1);
        messages.send(pb::BackupUpload { set, ..header }).await.map_err(unavailable)?;
        let mut leader = self.0.leader.clone();
        let request = Request::new(ReceiverStream::new(queued));
        let accept = async move {
            let responses = leader.upload_backup(request).await;
            let responses = Mutex::new(responses.map_err(|it| from_status(&it))?.into_inner());
            let mut call = Box::new(Call { messages, responses, _slot: slot });
            let pb::BackupUploaded { generation, time_ns } = response(&mut call.responses).await?;
            let time = Time::from_nanos(time_ns);
            Ok(Upload { encryptor, call, generation, time })
        };
        tokio::time::timeout(ACCEPT_TIME_MAX, Box::pin(accept)).await.map_err(|_| stalled())?
    }

    fn destination(&self) -> Result<(String, PublicKey)> {
        let plan = self.0.plan.borrow();
        let plan = plan.as_ref().ok_or_else(|| unavailable("backups are disabled"))?;
        let mut cached = self.0.key.lock();
        let key = match &*cached {
            Some((text, key)) if *text == plan.recipient => key.clone(),
            _ => PublicKey::parse(&plan.recipient)?,
        };
        *cached = Some((plan.recipient.clone(), key.clone()));
        Ok((plan.set.clone(), key))
    }
}

impl StoreProgress {
    /// The last request that stays covered: once a snapshot is stored, restores ignore the logs of
    /// its predecessor.
    pub(super) fn confirmed(&self) -> Time {
        self.successor_covers.map_or(self.covered, |next| next.min(self.covered))
    }
}

impl Upload {
    /// The generation that it begins or continues.
    pub(super) fn generation(&self) -> &str {
        &self.generation
    }

    /// The leader's date for the object.
    pub(crate) fn time(&self) -> Time {
        self.time
    }

    /// Adds plaintext. It waits while the leader is slow.
    pub(crate) async fn write(&mut self, plaintext: &[u8]) -> Result<()> {
        for piece in plaintext.chunks(PIECE_BYTES) {
            let data = self.encryptor.push(piece)?;
            if !data.is_empty() {
                self.call.send(pb::BackupUpload { data, ..Default::default() }).await?;
            }
        }
        Ok(())
    }

    /// Tells the leader that the upload goes on.
    pub(super) async fn keep_alive(&mut self) -> Result<()> {
        self.call.send(pb::BackupUpload::default()).await
    }

    /// Returns once the object is on the target.
    pub(crate) async fn finish(self) -> Result<Generation> {
        let Self { encryptor, mut call, .. } = self;
        let data = encryptor.finish()?;
        call.send(pb::BackupUpload { data, last: true, ..Default::default() }).await?;
        let stored = tokio::time::timeout(STALL_MAX, response(&mut call.responses)).await;
        Ok(Generation(stored.map_err(|_| stalled())??.generation))
    }
}

impl Call {
    async fn send(&mut self, message: pb::BackupUpload) -> Result<()> {
        let Self { messages, responses, .. } = self;
        // Before the last message, a response can only be the reason for a failure.
        let send = async {
            tokio::select! {
                biased;
                Ok(()) = messages.send(message) => Ok(()),
                early = response(responses) => Err(early.err().unwrap_or_else(stalled)),
            }
        };
        tokio::time::timeout(STALL_MAX, Box::pin(send)).await.map_err(|_| stalled())?
    }
}

async fn response(from: &mut Mutex<Streaming<pb::BackupUploaded>>) -> Result<pb::BackupUploaded> {
    from.get_mut().message().await.map_err(|status| from_status(&status))?.ok_or_else(stalled)
}

fn stalled() -> Error {
    unavailable("the leader stopped accepting the upload")
}

pub(super) fn unavailable(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unavailable, why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_began_before_a_request_delays_its_confirmation() {
        let [before, covered, after] = [1, 2, 3].map(Time::from_secs);
        let confirmed = [None, Some(before), Some(after)].map(|successor_covers| {
            StoreProgress { covered, successor_covers, ..Default::default() }.confirmed()
        });
        assert_eq!(confirmed, [covered, before, covered]);
    }
}
