//! The raft log on the database.
//!
//! An append is answered when it is on the disk for good; raft's core waits for that before it
//! counts the entry, so what was acknowledged is there after a power cut.

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, OptionalSend, RaftLogReader, StorageIOError};
use parking_lot::{Mutex, MutexGuard};
use skep_wire::pb;

use super::db::{Db, DbError, record};
use super::raft_pb::{
    log_entry_from_pb, log_entry_to_pb, log_id_from_pb, log_id_to_pb, vote_from_pb, vote_to_pb,
};
use super::{LogId, RaftEntry, StorageError, Types, Vote, blocking};

/// What one append to another manager carries at most, unless a single entry is larger: small
/// enough for tonic's limit on messages (4 MiB) and for a slow link's patience.
pub(crate) const APPEND_BYTES_MAX: usize = 1 << 20;

/// The log, as raft's core and its readers hold it.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    db: Arc<Db>,
    memory: Arc<Mutex<Memory>>,
    purges_after_snapshot: bool,
}

/// What is known without asking the disk.
#[derive(Debug, Default)]
struct Memory {
    /// The entries of the last append: raft reads them back to apply them at once.
    appended: Vec<RaftEntry>,
    /// The last committed log id. It is written with the next append, never by itself: after a
    /// restart raft finds it out anyway, knowing it only lets the start be quicker.
    committed: Option<LogId>,
    /// What is on the disk.
    vote: Vote,
    last: Option<LogId>,
    /// What is to be remembered of the other managers, if it is not on the disk yet. It goes there
    /// with the next append.
    remembered: Option<pb::RememberedAll>,
}

/// What is known of a log without asking the disk.
#[derive(Debug, Clone)]
pub(crate) struct Known(Arc<Mutex<Memory>>);

impl Known {
    /// The vote and the last log id that are on the disk for good.
    pub(crate) fn durable(&self) -> (Vote, Option<LogId>) {
        let memory = self.0.lock();
        (memory.vote, memory.last)
    }
}

impl LogStore {
    /// The log in `db`.
    pub(crate) fn open(db: Arc<Db>) -> Result<Self, DbError> {
        let committed = db.get::<pb::LogId>(record::COMMITTED)?.as_ref().map(log_id_from_pb);
        let vote = db.get::<pb::Vote>(record::VOTE)?.as_ref().map(vote_from_pb);
        let purged = db.get::<pb::LogId>(record::PURGED)?.as_ref().map(log_id_from_pb);
        let last = db.last_entry()?.and_then(|entry| entry.log_id).as_ref().map(log_id_from_pb);
        let memory = Memory {
            appended: Vec::new(),
            committed,
            vote: vote.unwrap_or_default(),
            last: last.or(purged),
            remembered: None,
        };
        Ok(Self { db, memory: Arc::new(Mutex::new(memory)), purges_after_snapshot: false })
    }

    /// Makes a purge wait until a snapshot on disk covers it. openraft purges while the state
    /// machine is still saving the leader's snapshot, and a crash in between would lose both. This
    /// is optional because openraft's storage test suite purges without snapshots.
    pub(crate) fn purging_after_snapshot(self) -> Self {
        Self { purges_after_snapshot: true, ..self }
    }

    /// What is known of the log without the disk, also when the database is closed.
    pub(crate) fn known(&self) -> Known {
        Known(self.memory.clone())
    }

    /// What was remembered of the other managers when this one stopped.
    pub(crate) fn remembered(&self) -> Result<pb::RememberedAll, DbError> {
        Ok(self.db.get(record::REMEMBERED)?.unwrap_or_default())
    }

    /// Has that of the other managers written with the next append.
    pub(crate) fn remember(&self, all: pb::RememberedAll) {
        self.memory().remembered = Some(all);
    }

    /// Writes what waits to be remembered, if no append has.
    pub(crate) async fn write_remembered(&self) -> Result<(), AnyError> {
        let Some(all) = self.memory().remembered.take() else { return Ok(()) };
        self.with_db(move |db| db.write(|batch| batch.put(record::REMEMBERED, &all))).await
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock()
    }

    fn purged(&self) -> Result<Option<LogId>, DbError> {
        Ok(self.db.get::<pb::LogId>(record::PURGED)?.as_ref().map(log_id_from_pb))
    }

    /// Does something with the database where it may block.
    async fn with_db<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Db) -> Result<T, DbError> + Send + 'static,
    ) -> Result<T, AnyError> {
        let db = self.db.clone();
        blocking(move || act(&db).map_err(|e| AnyError::new(&e))).await
    }
}

impl Memory {
    /// The entries of the range, if the last append wrote all of them.
    fn recent(&self, range: &impl RangeBounds<u64>) -> Option<Vec<RaftEntry>> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => return None,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => return None,
        };
        let (first, last) = (self.appended.first()?, self.appended.last()?);
        let all = first.log_id.index <= start && end <= last.log_id.index + 1 && start < end;
        all.then(|| {
            let wanted = self.appended.iter().filter(|entry| range.contains(&entry.log_id.index));
            wanted.cloned().collect()
        })
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        self.read(range, usize::MAX).await
    }

    /// What a follower is sent: never more than one append can carry.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        self.read(start..end, APPEND_BYTES_MAX).await
    }
}

impl LogStore {
    /// The entries of the range; of those on the disk only the first `bytes_max`, and at least one.
    async fn read<RB: RangeBounds<u64>>(
        &self,
        range: RB,
        bytes_max: usize,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        if let Some(recent) = self.memory().recent(&range) {
            return Ok(recent);
        }
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        let stored = self.with_db(move |db| db.entries_up_to(bounds, bytes_max)).await;
        let stored = stored.map_err(StorageIOError::read_logs)?;
        let entries = stored.into_iter().map(log_entry_from_pb).collect::<Result<_, _>>();
        Ok(entries.map_err(|e| StorageIOError::read_logs(AnyError::new(&e)))?)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let read = |e: DbError| StorageIOError::read_logs(AnyError::new(&e));
        let purged = self.purged().map_err(read)?;
        let last = self.db.last_entry().map_err(read)?;
        let last = last.and_then(|entry| entry.log_id).as_ref().map(log_id_from_pb);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let row = vote_to_pb(vote);
        let saved = self.with_db(move |db| db.write(|batch| batch.put(record::VOTE, &row))).await;
        saved.map_err(StorageIOError::write_vote)?;
        self.memory().vote = *vote;
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let vote = self.with_db(|db| db.get::<pb::Vote>(record::VOTE)).await;
        Ok(vote.map_err(StorageIOError::read_vote)?.as_ref().map(vote_from_pb))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.memory().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.memory().committed)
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
        let beside = {
            let mut memory = self.memory();
            let committed = memory.committed.as_ref().map(log_id_to_pb);
            Beside { committed, remembered: memory.remembered.take() }
        };
        let (entries, written) = {
            let db = self.db.clone();
            blocking(move || {
                let written = append(&db, &entries, &beside);
                (entries, written)
            })
            .await
        };
        written.map_err(|e| StorageIOError::write_logs(AnyError::new(&e)))?;
        {
            let mut memory = self.memory();
            memory.last = entries.last().map(|entry| entry.log_id).or(memory.last);
            memory.appended = entries;
        }
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        self.memory().appended.clear();
        let cut = self.with_db(move |db| {
            db.write(|batch| batch.remove(since.index..))?;
            db.last_entry()
        });
        let last = cut.await.map_err(StorageIOError::write_logs)?;
        let last = last.and_then(|entry| entry.log_id).as_ref().map(log_id_from_pb);
        let purged = self.purged().map_err(|e| StorageIOError::read_logs(AnyError::new(&e)))?;
        self.memory().last = last.or(purged);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        if self.purges_after_snapshot && !self.db.wait_for_snapshot(upto.index).await {
            let error = AnyError::error("the snapshot that replaces these entries was not saved");
            return Err(StorageIOError::write_logs(error).into());
        }
        let purged = self.with_db(move |db| {
            db.write(|batch| {
                batch.put(record::PURGED, &log_id_to_pb(&upto))?;
                batch.remove(..=upto.index)
            })
        });
        purged.await.map_err(StorageIOError::write_logs)?;
        let mut memory = self.memory();
        memory.last = memory.last.max(Some(upto));
        Ok(())
    }
}

/// What is written together with entries.
struct Beside {
    committed: Option<pb::LogId>,
    remembered: Option<pb::RememberedAll>,
}

/// One durable write, however many entries: what gathered while the last one was written goes
/// together.
fn append(db: &Db, entries: &[RaftEntry], beside: &Beside) -> Result<(), DbError> {
    let rows: Vec<_> =
        entries.iter().map(|entry| (entry.log_id.index, log_entry_to_pb(entry))).collect();
    db.write(|batch| {
        batch.append(&rows)?;
        if let Some(id) = &beside.committed {
            batch.put(record::COMMITTED, id)?;
        }
        beside.remembered.as_ref().map_or(Ok(()), |all| batch.put(record::REMEMBERED, all))
    })
}
