//! The generations of one store.

use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, Id, Result, StoreRecord, Time};
use skep_backup::lineage::{Origin, Point, point};
use skep_wal::{ObjectHeader, encode_commit_time};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::client::{StoreProgress, Upload};
use super::lineage::{StoreReceipt, declare_store, on_disk};
use super::position::{Position, boot_id, commit_time};
use super::snapshot::Snapshot;
use super::{Shared, logs};
use crate::call::failed;
use crate::capture::Follower;
use crate::sqlite::database::blocking;
use crate::store::captured::CLOSED;

/// The delay after a first failure. It doubles with each further one.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(8);
/// A generation that ends sooner delays the next one, up to this long.
const GENERATION_TIME_MIN: Duration = Duration::from_secs(60);
/// Reading a damaged store again takes at most the time divided by this.
const RECHECK_SHARE: u32 = 50;

pub(super) struct Uploader {
    pub(super) shared: Arc<Shared>,
    pub(super) id: Id<StoreRecord>,
    set: String,
    progress: Mutex<StoreProgress>,
    receipt: Arc<StoreReceipt>,
    /// Why no snapshot can be uploaded.
    damage: Mutex<Option<String>>,
}

/// A generation whose snapshot is uploaded, and the changes that follow it.
pub(super) struct Chain {
    pub(super) position: Position,
    pub(super) follower: Follower,
    /// Whether the position's file is on the disk.
    pub(super) is_saved: bool,
    /// When the follower began. Later writes may be missing from the snapshot.
    pub(super) began: Instant,
}

/// Dates moments by the leader's clock, so that this node's may be wrong.
#[derive(Clone, Copy)]
pub(super) struct LeaderClock {
    date: Time,
    read_at: std::time::Instant,
}

/// The delays between the attempts at one upload.
pub(super) struct Retry(Duration);

impl Uploader {
    pub(super) fn new(shared: Arc<Shared>, id: Id<StoreRecord>, set: String) -> Self {
        let receipt = Arc::new(StoreReceipt::new(shared.home.directory(id)));
        let (progress, damage) = Default::default();
        let uploader = Self { shared, id, set, progress, receipt, damage };
        uploader.report(|progress| progress.pending_since = Some(Instant::now()));
        uploader
    }

    pub(super) async fn run(self) {
        let mut chain = Box::pin(self.resume()).await;
        let mut delay = Duration::ZERO;
        loop {
            let snapshot_due = Notify::new();
            let current = chain.take();
            let continue_generation = async {
                if let Some(current) = current {
                    self.continue_generation(current, &snapshot_due, &mut delay).await;
                }
                snapshot_due.notify_one();
                pending().await
            };
            let begin_generation = async {
                snapshot_due.notified().await;
                Box::pin(self.begin_generation()).await
            };
            chain = tokio::select! {
                never = continue_generation => never,
                next = begin_generation => Some(next),
            };
        }
    }

    /// Updates what the leader is told about this store.
    pub(super) fn report(&self, change: impl FnOnce(&mut StoreProgress)) {
        let mut progress = self.progress.lock();
        change(&mut progress);
        // Logs can succeed although snapshots fail.
        progress.error = self.damage.lock().clone().or(progress.error.take());
        self.shared.client.set_progress(self.id, progress.clone());
    }

    /// Reports a failed upload, and waits until the next attempt.
    pub(super) async fn back_off(&self, retry: &mut Retry, error: &Error) {
        if self.progress.lock().error.as_ref() != Some(&error.message) {
            tracing::debug!(store = %self.id, %error, "a store's backup was not uploaded");
        }
        self.report(|progress| progress.error = Some(error.message.clone()));
        // An administrator who asks for a backup has probably repaired something.
        let mut plan = self.shared.client.plan();
        let _ = timeout(retry.0, plan.changed()).await;
        retry.0 = RETRY_DELAY_MAX.min(retry.0 * 2);
    }

    /// The generation from before a restart, if it can be continued.
    async fn resume(&self) -> Option<Box<Chain>> {
        let _turn = self.shared.resuming.acquire().await;
        let directory = self.shared.home.directory(self.id);
        let position = blocking(move || Ok(Position::load(&directory))).await.ok()??;
        let mark = position.mark.filter(|_| position.set == self.set)?;
        let follower = self.shared.home.resume(self.id, mark).await.ok()??;
        Some(Box::new(Chain { position, follower, is_saved: true, began: Instant::now() }))
    }

    /// Uploads logs until the generation cannot go on. `delay` keeps a lasting fault from causing
    /// one snapshot after another.
    async fn continue_generation(&self, chain: Box<Chain>, due: &Notify, delay: &mut Duration) {
        let (began, request) = (Instant::now(), self.shared.client.last_request());
        self.report(|progress| {
            progress.generation = Some(chain.position.generation.clone());
            progress.position = chain.position.header.sequence;
            progress.error = None;
            (progress.covered, progress.successor_covers) = (Time::ZERO, None);
        });
        let reason = Box::pin(logs::upload(self, chain, due)).await;
        tracing::info!(store = %self.id, %reason, "a store's backup needs a new snapshot");
        self.report(|progress| {
            progress.generation = None;
            progress.pending_since.get_or_insert_with(Instant::now);
        });
        if began.elapsed() >= GENERATION_TIME_MIN {
            *delay = Duration::ZERO;
        }
        let next = (*delay * 2).clamp(RETRY_DELAY_MIN, GENERATION_TIME_MIN);
        let (delay, mut plan) = (std::mem::replace(delay, next), self.shared.client.plan());
        // A requested backup does not wait.
        let requested = async {
            while self.shared.client.last_request() == request && plan.changed().await.is_ok() {}
        };
        let _ = timeout(delay, requested).await;
    }

    async fn begin_generation(&self) -> Box<Chain> {
        let mut retry = Retry::new();
        loop {
            let began = Instant::now();
            let is_recheck = self.damage.lock().is_some();
            let error = match Box::pin(self.upload_snapshot()).await {
                Ok(chain) => return chain,
                Err(error) => error,
            };
            let damage = self.damage.lock().clone();
            if damage.is_some() {
                if is_recheck {
                    retry.0 = retry.0.max(began.elapsed() * RECHECK_SHARE);
                } else {
                    tracing::error!(store = %self.id, damage, "a store cannot be backed up");
                }
                // The next attempt tells the leader again.
                let _ =
                    declare_store(&self.shared.client, self.id, Origin::Untracked, damage).await;
            }
            self.back_off(&mut retry, &error).await;
        }
    }

    /// Fails unless a generation from before a restart is still the store's whole history.
    pub(super) async fn confirm_resumed(&self, position: &Position) -> Result<()> {
        let sequence = position.header.sequence;
        // Releases up to 0.4.0 left a position, and no receipt.
        if self.origin().await?.0 == Origin::New {
            self.record_log(position, sequence).await?;
        }
        let ((origin, _), mut retry) = (self.origin().await?, Retry::new());
        loop {
            match declare_store(&self.shared.client, self.id, origin, None).await {
                Ok(verdict) if verdict.branches || verdict.sequence > sequence => {
                    return Err(internal("the store's files do not continue its backup"));
                }
                Ok(_) => break,
                Err(error) => self.back_off(&mut retry, &error).await,
            }
        }
        self.report(|progress| progress.error = None);
        Ok(())
    }

    /// Writes the receipt for a log that is about to be uploaded.
    pub(super) async fn record_log(&self, position: &Position, sequence: u64) -> Result<()> {
        let (receipt, point) = (self.receipt.clone(), point_of(&position.generation.0, sequence)?);
        on_disk(move || {
            receipt.record_log(point);
            Ok(())
        })
        .await
    }

    async fn origin(&self) -> Result<(Origin, u64)> {
        let receipt = self.receipt.clone();
        on_disk(move || receipt.read()).await
    }

    /// Declares the origin of the next snapshot, and returns the store's resets.
    async fn declare(&self) -> Result<u64> {
        let (mut origin, resets) = self.origin().await?;
        if let Origin::After(point) = &mut origin
            && self.progress.lock().generation.is_some()
        {
            // This node's further logs can reach the leader first.
            point.sequence = u64::MAX;
        }
        declare_store(&self.shared.client, self.id, origin, None).await.map(|_| resets)
    }

    /// Reads a store that was found damaged, so that no upload is begun in vain.
    async fn recheck(&self) -> Result<()> {
        if self.damage.lock().is_some() {
            let mut follower = self.shared.home.follow(self.id).await.map_err(internal)?;
            while !follower.next().await.map_err(internal)?.is_commit() {}
            *self.damage.lock() = None;
        }
        Ok(())
    }

    /// Notes it as damage if a plain store's files cannot be opened.
    async fn follow(&self) -> Result<Follower> {
        let Shared { home, replicas, .. } = &*self.shared;
        let followed = Box::pin(replicas.follow_or(home, self.id)).await;
        if followed.as_ref().is_err_and(|error| *error != failed(CLOSED))
            && !replicas.lists(self.id)
        {
            let damage = home.unreadable(self.id).await;
            *self.damage.lock() = damage;
        }
        followed.map_err(internal)
    }

    async fn upload_snapshot(&self) -> Result<Box<Chain>> {
        Box::pin(self.recheck()).await?;
        let resets = Box::pin(self.declare()).await?;
        let mut upload = self.shared.client.snapshot(self.id).await?;
        let (clock, began) = (LeaderClock::of(&upload), Instant::now());
        let request = self.shared.client.last_request();
        self.report(|progress| progress.successor_covers = Some(request));
        let mut follower = Box::pin(self.follow()).await?;
        let header = ObjectHeader::snapshot(self.id, upload.time(), object_id()?);
        upload.write(&header.encode()).await?;
        let mut snapshot_bytes = 0;
        let has_predecessor = self.progress.lock().generation.is_some();
        let mut snapshot = match has_predecessor {
            true => Snapshot::as_of_end(&mut follower),
            false => Snapshot::as_of_start(&mut follower),
        };
        loop {
            let segment = match snapshot.next().await {
                Ok(segment) => segment,
                Err(error) => {
                    *self.damage.lock() = follower.damage().map(str::to_owned);
                    return Err(internal(error));
                }
            };
            upload.write(segment.as_bytes()).await?;
            snapshot_bytes += segment.as_bytes().len() as u64;
            if segment.is_commit() {
                break;
            }
        }
        // A restore looks for a generation that began earlier than the state that it wants.
        let started = commit_time(header.started, Time::ZERO);
        let committed = commit_time(clock.date_of(follower.committed_at()), started);
        upload.write(&encode_commit_time(committed)).await?;
        let (receipt, point) = (self.receipt.clone(), point_of(upload.generation(), 0)?);
        on_disk(move || receipt.record_snapshot(point, resets)).await?;
        let position = Position {
            generation: upload.finish().await?,
            set: self.set.clone(),
            boot: boot_id().to_owned(),
            header,
            committed,
            snapshot_bytes,
            log_bytes: 0,
            mark: follower.mark(),
        };
        Ok(Box::new(Chain { position, follower, is_saved: false, began }))
    }
}

impl LeaderClock {
    /// The clock of the leader that has just accepted `upload`.
    pub(super) fn of(upload: &Upload) -> Self {
        Self { date: upload.time(), read_at: std::time::Instant::now() }
    }

    pub(super) fn date_of(self, moment: std::time::Instant) -> Time {
        let earlier = self.read_at.saturating_duration_since(moment);
        let later = moment.saturating_duration_since(self.read_at);
        Time::ZERO.after(self.date.after(later).since(Time::ZERO.after(earlier)))
    }
}

impl Retry {
    pub(super) fn new() -> Self {
        Self(RETRY_DELAY_MIN)
    }
}

fn point_of(generation: &str, sequence: u64) -> Result<Point> {
    point(generation, sequence).ok_or_else(|| internal(format!("invalid generation {generation}")))
}

pub(super) fn object_id() -> Result<u64> {
    getrandom::u64().map_err(internal)
}

pub(super) fn internal(why: impl Display) -> Error {
    Error::internal(why.to_string())
}
