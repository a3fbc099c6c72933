//! Log compaction: take a snapshot, purge the entries that it covers, and shrink the file.
//!
//! | situation | action |
//! |---|---|
//! | the swarm's snapshot interval has passed | compact, and keep a tail for slow followers |
//! | the log exceeds both its byte budget and the snapshot | the same |
//! | a write lacks space | compact, and keep nothing |
//! | the snapshot itself would not fit | wait for space |

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use openraft::{AnyError, LogIdOptionExt};
use prost::Message;
use tokio::sync::{Notify, watch};

use super::Group;
use crate::FEATURE_LEVEL;
use crate::encode::snapshot_to_pb;
use crate::storage::{DB_FILE, Db, Raft, blocking};

/// The log's budget on a large disk: about 10,000 ordinary entries, the default interval.
const LOG_BYTES_MAX: u64 = 16 << 20;
/// The smallest budget. Less would cost a snapshot for every large entry.
const LOG_BYTES_MIN: u64 = 1 << 20;
/// The log's share of a small disk's free space. An entry can occupy twice its size.
const FREE_DIVISOR: u64 = 16;
/// The share of the budget that is kept behind a snapshot.
const KEPT_DIVISOR: u64 = 4;
/// Unused space that the file may keep for reuse, besides room for its snapshots.
const SLACK_BYTES_MAX: u64 = 4 << 20;
/// Space for the tree pages that a compaction rewrites.
const OVERHEAD_BYTES: u64 = 128 << 10;
/// How long a proposal waits for a compaction, and a compaction for Raft to purge.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The interval at which a full disk is checked again.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Lets writers that lack space request a compaction.
#[derive(Debug, Default)]
pub(super) struct Requests {
    requested: Notify,
    served: watch::Sender<()>,
}

impl Requests {
    pub(super) fn request(&self) {
        self.requested.notify_one();
    }

    pub(super) async fn request_and_wait(&self) {
        let mut served = self.served.subscribe();
        self.request();
        // The caller checks the disk again either way.
        let _ = tokio::time::timeout(WAIT_MAX, served.changed()).await;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Routine,
    Urgent,
}

/// A manager's compaction loop.
pub(super) struct Compactor {
    group: Arc<Group>,
    raft: Raft,
    db: Arc<Db>,
    /// The applied index at the last urgent compaction. Repeating it would free nothing.
    reclaimed_at: Option<u64>,
    /// An applied index and the size of its snapshot, which is costly to measure.
    measured: Option<(u64, u64)>,
    was_full: bool,
}

impl Compactor {
    pub(super) fn new(group: Arc<Group>, raft: Raft, db: Arc<Db>) -> Self {
        Self { group, raft, db, reclaimed_at: None, measured: None, was_full: false }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let (mut moved, mut requested) = (self.group.reader.watch(), false);
        loop {
            let index = moved.borrow_and_update().index;
            let is_full = self.check_disk().await;
            let mode = if (requested || is_full) && self.reclaimed_at != Some(index) {
                Some(Mode::Urgent)
            } else {
                self.is_due(index).then_some(Mode::Routine)
            };
            if let Some(mode) = mode
                && self.is_upgraded()
                && let Err(error) = self.compact(index, mode).await
            {
                tracing::warn!(%error, "the Raft log was not compacted");
            }
            if requested {
                self.group.compaction.served.send_replace(());
            }
            requested = tokio::select! {
                () = self.group.compaction.requested.notified() => true,
                _ = moved.changed() => false,
                () = tokio::time::sleep(RETRY_AFTER), if is_full => false,
            };
        }
    }

    /// Whether this release has had a majority. A snapshot has the current form, which the previous
    /// release would refuse.
    fn is_upgraded(&self) -> bool {
        self.group.reader.view().level() >= FEATURE_LEVEL || self.group.is_alone()
    }

    /// Returns whether the disk is full, and logs when that changes.
    async fn check_disk(&mut self) -> bool {
        let warning = self.group.own_disk_warning();
        match &warning {
            Some(warning) if !self.was_full => tracing::error!("{warning}"),
            None if self.was_full => tracing::info!("the manager's disk has space again"),
            _ => {}
        }
        self.was_full = warning.is_some();
        if !self.was_full {
            let space = self.db.space().clone();
            if let Err(error) = blocking(move || space.reserve()).await {
                tracing::debug!(%error, "no disk space was reserved for elections");
            }
        }
        self.was_full
    }

    fn budget(&self) -> u64 {
        (self.db.space().free() / FREE_DIVISOR).clamp(LOG_BYTES_MIN, LOG_BYTES_MAX)
    }

    /// A large state gets a log as large as itself, which keeps the total work linear.
    fn is_due(&self, index: u64) -> bool {
        index.saturating_sub(self.db.snapshot_index()) >= self.group.reader.snapshot_interval()
            || self.db.log_bytes() > self.budget().max(self.db.snapshot_bytes())
    }

    async fn compact(&mut self, index: u64, mode: Mode) -> Result<(), AnyError> {
        let covered = self.db.log_bytes();
        if index == 0 || self.db.space().free() < OVERHEAD_BYTES {
            return Ok(());
        }
        if self.db.snapshot_index() < index {
            if !self.snapshot_fits(index).await {
                return Ok(());
            }
            self.raft.trigger().snapshot().await.map_err(|e| AnyError::new(&e))?;
            let wait = self.raft.wait(None);
            let saved = wait.metrics(|m| m.snapshot.index() >= Some(index), "save a snapshot");
            saved.await.map_err(|e| AnyError::new(&e))?;
        }
        self.db.note_compacted(covered);
        self.purge(if mode == Mode::Urgent { 0 } else { self.budget() / KEPT_DIVISOR }).await?;
        if mode == Mode::Urgent || self.has_slack() {
            self.shrink().await?;
        }
        if mode == Mode::Urgent {
            self.reclaimed_at = Some(index);
        }
        Ok(())
    }

    async fn snapshot_fits(&mut self, index: u64) -> bool {
        let free = self.db.space().free().saturating_sub(OVERHEAD_BYTES);
        if free / 2 > self.db.snapshot_bytes() + self.db.log_bytes() {
            return true;
        }
        let bytes = match self.measured {
            Some((at, bytes)) if at == index => bytes,
            _ => {
                let view = self.group.reader.view();
                blocking(move || snapshot_to_pb(&view.snapshot()).encoded_len() as u64).await
            }
        };
        self.measured = Some((index, bytes));
        free > bytes + bytes / 100
    }

    async fn purge(&self, kept_bytes: u64) -> Result<(), AnyError> {
        let (db, index) = (self.db.clone(), self.db.snapshot_index());
        let last = blocking(move || db.purge_point(index, kept_bytes)).await;
        let Some(last) = last.map_err(|e| AnyError::new(&e))? else { return Ok(()) };
        self.raft.trigger().purge_log(last).await.map_err(|e| AnyError::new(&e))?;
        let wait = self.raft.wait(Some(WAIT_MAX));
        let purged = wait.metrics(|m| m.purged.index() >= Some(last), "purge the log").await;
        purged.map(drop).map_err(|e| AnyError::new(&e))
    }

    /// Whether the file holds more than it will reuse (two snapshots and a log of twice their
    /// size), or more than is left on the disk.
    fn has_slack(&self) -> bool {
        let used = self.group.dir.join(DB_FILE).metadata().map_or(0, |file| file.blocks() * 512);
        used > (4 * self.db.snapshot_bytes() + SLACK_BYTES_MAX).min(self.db.space().free())
    }

    async fn shrink(&self) -> Result<(), AnyError> {
        let db = self.db.clone();
        blocking(move || db.shrink()).await.map_err(|e| AnyError::new(&e))
    }
}
