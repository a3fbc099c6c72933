//! The capture of one store, which all its followers share. An idle store's tap has no timer.

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_storage::{StoreError, StoreResult};
use skep_wal::{Capture, StoreFile, StoreFiles};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::CheckpointGate;
use crate::call::failed;
use crate::sqlite::checkpoints::{Hold, LOG_BYTES_KEPT};
use crate::sqlite::database::blocking;
use crate::sqlite::{Durability, checksums};
use crate::store::captured::{Activity, CLOSED, Observer};
use crate::store::pause::Pause;
use crate::store::{Store, tenant};

/// The time between two scans of a database that is being written. The log grows only a little
/// beyond its usual length in this time.
const SCAN_PERIOD: Duration = Duration::from_millis(50);
/// The same for a second after a checkpoint. A log that outgrows its file is truncated, and
/// appending to a file syncs more slowly than overwriting it.
const BUSY_SCAN_PERIOD: Duration = Duration::from_millis(10);
const BUSY_TIME: Duration = Duration::from_secs(1);
/// The same while a checkpoint waits for an open transaction.
const BLOCKED_SCAN_PERIOD: Duration = Duration::from_millis(500);
/// Scanning the frames of an open transaction takes at most the time divided by this.
const SCAN_SHARE: u32 = 10;
/// How long a cancelled call may still commit.
const LATE_COMMIT_TIME_MAX: Duration = Duration::from_secs(15);

pub(super) struct Tap {
    store: Arc<Store>,
    capture: Mutex<Capture>,
    /// Changes after new transactions, a checkpoint or the end.
    pub(super) changes: watch::Sender<()>,
    pub(super) gate: Mutex<Option<Weak<dyn CheckpointGate>>>,
    hold: Mutex<Option<Arc<Hold>>>,
    /// The store's resets when the tap was opened, if it has checksums.
    resets: Option<u64>,
    /// The database whose log lacked commits then.
    pub(super) lost_log: Option<StoreFile>,
    /// Why it ended.
    error: OnceLock<StoreError>,
    ended: CancellationToken,
}

/// Ends a tap when its last follower is gone.
pub(super) struct Subscription(pub(super) Arc<Tap>);

/// Why a database's writers must be held back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Checkpoint,
    Confirmation,
}

impl Tap {
    pub(super) async fn open(store: &Arc<Store>) -> StoreResult<Arc<Subscription>> {
        let activity = store.captured.activity.each_ref().map(watch::Sender::subscribe);
        let hold = store.context.checkpoints.hold();
        if let Some(runtime) = store.tenant() {
            tenant::hold_checkpoints(&runtime, &store.context).await;
        }
        let context = store.context.clone();
        let capture = blocking(move || {
            context.checkpoints.wait();
            let resets = checksums::resets(&context.directory).map_err(failed)?;
            let mut capture = Capture::open(&context.files()).map_err(failed)?;
            if resets.is_some() {
                capture.check_pages(checksums::first_damaged);
            }
            Ok((
                Mutex::new(capture),
                resets,
                checksums::lost_log(&context.directory).map_err(failed)?,
            ))
        });
        let (capture, resets, lost_log) = capture.await?;
        let tap = Arc::new(Self {
            store: store.clone(),
            capture,
            changes: watch::Sender::new(()),
            gate: Mutex::default(),
            hold: Mutex::new(Some(Arc::new(hold))),
            resets,
            lost_log,
            error: OnceLock::new(),
            ended: CancellationToken::new(),
        });
        for (file, activity) in StoreFile::ALL.into_iter().zip(activity) {
            let watch = tap.clone().watch(file, activity);
            tokio::spawn(skep_api::boxed(tap.ended.clone().run_until_cancelled_owned(watch)));
        }
        Ok(Arc::new(Subscription(tap)))
    }

    /// Fails all followers, and returns the checkpoints to SQLite.
    pub(super) fn end(&self, error: StoreError) {
        // In this order, so that no read that a checkpoint may have disturbed is delivered.
        self.error.get_or_init(|| error);
        self.ended.cancel();
        drop(self.hold.lock().take());
        self.changes.send_replace(());
    }

    pub(super) fn check(&self) -> StoreResult<()> {
        self.error.get().cloned().map_or(Ok(()), Err)
    }

    /// Starts `work` on a store thread. An error ends the tap.
    pub(super) fn with<T, F>(
        self: Arc<Self>,
        work: F,
    ) -> impl Future<Output = StoreResult<T>> + Send + Sync + 'static
    where
        T: Send + 'static,
        F: FnOnce(&mut Capture, &StoreFiles) -> io::Result<T> + Send + 'static,
    {
        blocking(move || {
            let mut capture = self.capture.lock();
            // Even if the tap ends meanwhile, no checkpoint may write a page that is getting its checksum.
            let _hold = self.hold.lock().clone();
            self.check()?;
            let position = capture.position();
            let outcome = work(&mut capture, &self.store.context.files()).map_err(failed);
            let outcome = self.check_resets().and(outcome);
            match &outcome {
                Err(error) => self.end(error.clone()),
                Ok(_) if capture.position() != position => self.changes.send_replace(()),
                Ok(_) => {}
            }
            self.check().and(outcome)
        })
    }

    /// After a reset, SQLite overwrites frames that were scanned. Blocks.
    fn check_resets(&self) -> StoreResult<()> {
        let directory = &self.store.context.directory;
        if self.resets.is_some() && checksums::resets(directory).map_err(failed)? != self.resets {
            return Err(failed("the store has lost writes, or was changed by another program"));
        }
        Ok(())
    }

    /// Scans a database while calls may write it, and runs its checkpoints.
    async fn watch(
        self: Arc<Self>,
        file: StoreFile,
        mut activity: watch::Receiver<Activity>,
    ) -> StoreResult<()> {
        let mut seen = *activity.borrow();
        let mut busy_until = Instant::now();
        loop {
            let may_commit = seen.running > 0
                || seen.cancelled_at.is_some_and(|at| at.elapsed() < LATE_COMMIT_TIME_MAX);
            if !may_commit {
                activity.changed().await.map_err(failed)?;
            }
            sleep(if Instant::now() < busy_until { BUSY_SCAN_PERIOD } else { SCAN_PERIOD }).await;
            seen = *activity.borrow_and_update();
            let Some(need) = self.scan(file).await? else { continue };
            // Boxed, so that an idle store keeps little memory.
            Box::pin(self.maintain(file, need)).await?;
            if need == Need::Checkpoint {
                busy_until = Instant::now() + BUSY_TIME;
            }
        }
    }

    async fn maintain(self: &Arc<Self>, file: StoreFile, need: Need) -> StoreResult<()> {
        let Some(Ok(entry)) = self.store.try_enter() else { return Ok(()) };
        // Closing the store waits for this, and so for the gate.
        let _user = self.store.context.users.token();
        let mut pausing = Box::pin(Pause::begin(&entry, file));
        let mut wait = BLOCKED_SCAN_PERIOD;
        let pause = loop {
            if let Ok(pause) = tokio::time::timeout(wait, &mut pausing).await {
                break pause;
            }
            // Writers that were ahead in the queue may have committed.
            let started = Instant::now();
            self.scan(file).await?;
            wait = BLOCKED_SCAN_PERIOD + started.elapsed() * SCAN_SHARE;
        };
        // It fails if the database has been closed. The next call tries again.
        let Some((pause, frames)) = pause else { return Ok(()) };
        let position = self.clone().with(move |capture, files| {
            capture.scan(files, file)?;
            capture.confirm(file, frames)?;
            Ok(capture.position())
        });
        let position = position.await?;
        match need {
            Need::Checkpoint => self.checkpoint(file, pause, position).await,
            Need::Confirmation => Ok(()),
        }
    }

    async fn scan(self: &Arc<Self>, file: StoreFile) -> StoreResult<Option<Need>> {
        let context = self.store.context.clone();
        let need = self.clone().with(move |capture, files| {
            let position = capture.position();
            capture.scan(files, file)?;
            if capture.needs_checkpoint(file) || context.log_bytes(file) > LOG_BYTES_KEPT {
                return Ok(Some(Need::Checkpoint));
            }
            let is_quiet = capture.position() == position;
            Ok((is_quiet && capture.needs_confirmation(file)).then_some(Need::Confirmation))
        });
        need.await
    }

    async fn checkpoint(
        self: &Arc<Self>,
        file: StoreFile,
        mut pause: Pause,
        position: u64,
    ) -> StoreResult<()> {
        let gate = self.gate.lock().as_ref().and_then(Weak::upgrade);
        let is_allowed = match &gate {
            Some(gate) => gate.before(file, position).await,
            None => self.store.context.durability == Durability::Durable,
        };
        if !is_allowed {
            return Ok(());
        }
        self.clone().with(move |capture, files| capture.begin_checkpoint(files, file)).await?;
        // As with SQLite's own checkpoints, a failed one is repeated after the next commit.
        let copied = pause.checkpoint().await.unwrap_or_default();
        if let Some(gate) = gate.filter(|_| copied.is_complete) {
            gate.after(file).await;
        }
        drop(pause);
        let frames = copied.frames;
        self.clone()
            .with(move |capture, files| capture.end_checkpoint(files, file, frames))
            .await?;
        self.changes.send_replace(());
        Ok(())
    }
}

impl Observer for Subscription {
    fn end(&self, error: StoreError) {
        self.0.end(error);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.end(failed(CLOSED));
    }
}
