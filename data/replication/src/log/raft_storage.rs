//! The log as openraft's storage.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, LogIdOptionExt, OptionalSend, RaftLogReader, StorageIOError};
use skep_raft::{LogId, ProgressStore, Vote};
use skep_wire::pb;

use super::Log;
use crate::{RaftEntry, StorageError, Types};

/// The most that one append to a peer carries, unless a single entry is larger. It fits the timeouts
/// of a slow link, and keeps each sync short for others that use the disk.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// The log, shared by Raft's core and its readers.
#[derive(Clone)]
pub(crate) struct LogStore(pub(crate) Arc<Log>);

impl RaftLogReader<Types> for LogStore {
    /// Returns the entries without their batches. openraft uses this for log IDs and memberships, and
    /// for the state machine, which loads the batches itself.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let index = self.0.index.lock();
        Ok(index.range(start..end).map(|slot| slot.entry.clone()).collect())
    }

    /// The entries to replicate, limited to what one append can carry.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        let entries = self.0.load(start..end, APPEND_BYTES_MAX).await;
        Ok(entries.map_err(|error| StorageIOError::read_logs(AnyError::new(&error)))?)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let last_purged_log_id = self.0.state.borrow().purged;
        Ok(LogState { last_purged_log_id, last_log_id: self.0.progress().last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.0.update_state(|state| state.vote = *vote).await.map_err(failed)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(Some(self.0.progress().vote))
    }

    /// Kept in memory only. After a restart, the leader's commit index starts the replay.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.0.committed_end.store(committed.next_index(), Ordering::Relaxed);
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        self.0.append(entries).await.map_err(failed)?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        self.0.truncate(since.index).await.map_err(failed)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        self.0.purge(upto).await.map_err(failed)
    }
}

impl ProgressStore for LogStore {
    fn queue(&self, progress: pb::RememberedAll) {
        *self.0.unsaved_progress.lock() = Some(progress);
    }

    async fn flush(&self) -> Result<(), AnyError> {
        if self.0.unsaved_progress.lock().is_none() {
            return Ok(());
        }
        self.0.update_state(|_| {}).await.map_err(|error| AnyError::new(&error))
    }
}

fn failed(error: io::Error) -> StorageError {
    StorageIOError::write_logs(AnyError::new(&error)).into()
}
