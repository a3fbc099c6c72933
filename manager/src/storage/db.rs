//! The database file: tables of sealed protobuf records, written in durable batches.
//!
//! Knows records and indexes, not what they mean. A batch is on the disk for good when `write`
//! returns. A file that is damaged, foreign, of another format or under another key is refused
//! before a byte of it is changed.

mod compaction;

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};
use prost::Message;
use redb::backends::FileBackend;
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    StorageBackend, TableDefinition, TableError, WriteTransaction,
};
use skep_wire::pb;
use tokio::sync::{oneshot, watch};
use zeroize::Zeroizing;

use self::compaction::SavedSnapshot;
use super::deferred_writes::Held;
use super::space::{Space, is_full};
use crate::crypt::{Place, Sealer, Unsealable};
use crate::keys::KeyError;
use crate::level::of_snapshot;

/// The database's file in the manager's folder.
pub(crate) const DB_FILE: &str = "raft.redb";
/// The form of what is in the file. Raised when older Skeps could not read it.
const FORMAT: u64 = 1;
/// How a file of redb begins.
const REDB_MAGIC: &[u8] = b"redb\x1A\x0A\xA9\x0D\x0A";
/// Where redb's file format says how the file was left, behind the magic number.
const STATE_BYTE: u64 = REDB_MAGIC.len() as u64;
/// The bit for: in use, or cut off.
const STATE_CUT_OFF: u8 = 2;
/// The bit for: what is free was written down at the end and need not be found out.
const STATE_HAS_ALLOCATOR: u8 = 4;
/// How far redb says that a repair is when the checksums of the last root do not hold.
const ROOT_BROKEN: f64 = 0.3;
/// redb takes a gigabyte unless told otherwise. The state is in memory anyway: pages are read once
/// at the start, and the few that an append touches fit in here.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// A snapshot is sealed in pieces of this size: sealing and opening need a whole piece at once.
/// redb rounds each value up to a power of two, so a piece leaves room for its overhead.
const CHUNK_BYTES_MAX: usize = (64 << 10) - 256;

const FORMATS: TableDefinition<'_, (), u64> = TableDefinition::new("format");
pub(super) const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
pub(super) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
pub(super) const SNAPSHOT: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("snapshot");

/// The single records, by the name they have in the file and are sealed to.
pub(crate) mod record {
    /// Which member of the raft group this is (`pb::Member`). There from the first moment on.
    pub(crate) const SELF: &str = "self";
    /// The vote (`pb::Vote`).
    pub(crate) const VOTE: &str = "vote";
    /// The last log id known to be committed (`pb::LogId`).
    pub(crate) const COMMITTED: &str = "committed";
    /// The last log id that was removed (`pb::LogId`).
    pub(crate) const PURGED: &str = "purged";
    /// How far the other managers were seen to be (`pb::RememberedAll`).
    pub(crate) const REMEMBERED: &str = "remembered";
    /// What the snapshot is (`pb::SnapshotMeta`).
    pub(crate) const SNAPSHOT: &str = "snapshot";
    /// All of them.
    pub(crate) const ALL: [&str; 6] = [SELF, VOTE, COMMITTED, PURGED, REMEMBERED, SNAPSHOT];
}

/// The database can't be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DbError {
    /// There is no database.
    #[error("`{0}` is missing: the directory has no manager data")]
    Missing(PathBuf),
    /// There is one where a new one was to be made.
    #[error("`{0}` already exists: the directory has manager data")]
    Exists(PathBuf),
    /// Another process has it.
    #[error("`{0}` is in use by another process")]
    InUse(PathBuf),
    /// It is something else.
    #[error("`{0}` is not a manager's database")]
    Foreign(PathBuf),
    /// Another Skep wrote it.
    #[error("`{path}` has format {found}, this Skep reads format {FORMAT}")]
    Format {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
    },
    /// It lost something.
    #[error("`{path}` is damaged: {what}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The key can't be used.
    #[error(transparent)]
    Key(KeyError),
    /// A record does not open.
    #[error(transparent)]
    Sealed(Unsealable),
    /// A record opens, and is not what it should be.
    #[error("{0} can't be read: {1}")]
    Content(Place, String),
    /// The snapshot opens, and is not what it should be.
    #[error("the snapshot can't be read: {0}")]
    Snapshot(String),
    /// The file can't be read or written.
    #[error("can't read or write `{path}`")]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The database failed while it was in use.
    #[error("the manager's database failed")]
    Redb(#[source] redb::Error),
}

/// A snapshot as it is stored: what it is, and its bytes.
pub(crate) type StoredSnapshot = (pb::SnapshotMeta, Zeroizing<Vec<u8>>);

/// What redb answers, as ours.
pub(super) fn failed(error: impl Into<redb::Error>) -> DbError {
    DbError::Redb(error.into())
}

/// The open database.
#[derive(Debug)]
pub(crate) struct Db {
    /// Shared by transactions, exclusive while the file is shrunk.
    redb: RwLock<Database>,
    file: Held,
    /// Bytes of log entries that no compaction has covered yet.
    log_bytes: AtomicU64,
    saved: watch::Sender<SavedSnapshot>,
    /// Exchanged when keys change. Looked up after a transaction was begun: it then opens all that the
    /// transaction sees.
    sealer: RwLock<Arc<Sealer>>,
    /// What a manager must know to read all of it, when it was opened.
    level: u32,
    /// Dropped behind the database, so that the other end learns that it is closed.
    closed: Option<oneshot::Sender<()>>,
}

impl Db {
    /// Makes the database of a new member in `file`, which is not there yet.
    pub(crate) fn create(
        file: &Path,
        sealer: Sealer,
        member: &pb::Member,
    ) -> Result<Self, DbError> {
        let new = OpenOptions::new().read(true).write(true).create_new(true).open(file);
        let opened = new.and_then(|new| FileBackend::new(new).map_err(io::Error::other));
        let backend = opened.map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => DbError::Exists(file.to_owned()),
            _ => DbError::Io { path: file.to_owned(), source },
        })?;
        Self::create_in(backend, file, sealer, member)
    }

    /// Makes the database of a new member.
    pub(crate) fn create_in(
        backend: impl StorageBackend,
        file: &Path,
        sealer: Sealer,
        member: &pb::Member,
    ) -> Result<Self, DbError> {
        let held = Held::new(backend, Space::of(file));
        let redb = builder().create_with_backend(held.clone()).map_err(failed)?;
        let db = Self::new(redb, held, sealer);
        db.write(|batch| {
            batch.txn.open_table(LOG).map_err(failed)?;
            batch.txn.open_table(SNAPSHOT).map_err(failed)?;
            batch.put_format(FORMAT)?;
            batch.put(record::SELF, member)
        })?;
        Ok(db)
    }

    /// Opens the database in `file` and reads all of it once. Nothing is written before all of it
    /// was found good.
    pub(crate) fn open(file: &Path, sealer: Sealer) -> Result<Self, DbError> {
        Self::open_in(open_file(file)?, file, sealer)
    }

    /// Opens the database in `backend`, which messages call `file`.
    pub(crate) fn open_in(
        backend: impl StorageBackend,
        file: &Path,
        sealer: Sealer,
    ) -> Result<Self, DbError> {
        let held = Held::new(backend, Space::of(file));
        let io_error = |source| DbError::Io { path: file.to_owned(), source };
        let end = distrust(&held).map_err(io_error)?;
        let redb = builder()
            .set_repair_callback(move |session| {
                // Only then is a root broken. After a crash it may be, and the one before is good.
                if end == End::Clean && session.progress() == ROOT_BROKEN {
                    session.abort();
                }
            })
            .create_with_backend(held.clone())
            .map_err(|error| not_opened(file, error))?;
        let mut db = Self::new(redb, held, sealer);
        db.level = db.check(file).map_err(|error| match error {
            DbError::Redb(e) => DbError::Damaged { path: file.to_owned(), what: e.to_string() },
            other => other,
        })?;
        match db.file.release() {
            Err(error) if !is_full(&error) => Err(io_error(error)),
            _ => Ok(db),
        }
    }

    fn new(redb: Database, file: Held, sealer: Sealer) -> Self {
        Self {
            redb: RwLock::new(redb),
            file,
            log_bytes: AtomicU64::new(0),
            saved: watch::Sender::default(),
            sealer: RwLock::new(Arc::new(sealer)),
            level: 0,
            closed: None,
        }
    }

    /// The guard must outlive the transaction that is begun with it.
    fn redb(&self) -> RwLockReadGuard<'_, Database> {
        self.redb.read()
    }

    /// The disk that holds the file.
    pub(crate) fn space(&self) -> &Arc<Space> {
        self.file.space()
    }

    /// The feature level that a manager must know to read all that was there when it was opened.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// What ends, with an error, when the database is closed.
    pub(crate) fn on_close(&mut self) -> oneshot::Receiver<()> {
        let (open, closed) = oneshot::channel();
        self.closed = Some(open);
        closed
    }

    /// Whether this is a database of ours, under our key, with every record whole. Answers the feature
    /// level that it needs.
    fn check(&self, file: &Path) -> Result<u32, DbError> {
        let redb = self.redb();
        let txn = redb.begin_read().map_err(failed)?;
        let formats = match txn.open_table(FORMATS) {
            Err(TableError::Storage(e)) => return Err(failed(e)),
            Err(_) => return Err(DbError::Foreign(file.to_owned())),
            Ok(formats) => formats,
        };
        match formats.get(()).map_err(failed)?.map(|format| format.value()) {
            Some(FORMAT) => {}
            Some(found) => return Err(DbError::Format { path: file.to_owned(), found }),
            None => return Err(DbError::Foreign(file.to_owned())),
        }
        let damaged = |what: String| DbError::Damaged { path: file.to_owned(), what };
        if self.get::<pb::Member>(record::SELF)?.is_none() {
            return Err(damaged(format!("it has no record `{}`", record::SELF)));
        }
        let (sealer, mut last, mut level) = (self.sealer(), None::<u64>, 0);
        for row in txn.open_table(LOG).map_err(failed)?.iter().map_err(failed)? {
            let (index, sealed) = row.map_err(failed)?;
            let index = index.value();
            if last.is_some_and(|last| last + 1 != index) {
                return Err(damaged(format!("log entries before {index} are missing")));
            }
            let place = Place::Entry(index);
            let clear = sealer.open(place, sealed.value()).map_err(DbError::Sealed)?;
            let needs = pb::LeveledEntry::decode(clear.as_slice());
            let needs = needs.map_err(|e| DbError::Content(place, e.to_string()))?;
            level = level.max(needs.normal.map_or(0, |entry| entry.level));
            last = Some(index);
            self.log_bytes.fetch_add(sealed.value().len() as u64, Ordering::Relaxed);
        }
        if let Some((meta, bytes)) = self.snapshot()? {
            self.note_snapshot(&meta, &bytes);
            level = level.max(of_snapshot(&bytes));
        }
        Ok(level)
    }

    /// The record of that name.
    pub(crate) fn get<M: Message + Default>(
        &self,
        name: &'static str,
    ) -> Result<Option<M>, DbError> {
        let redb = self.redb();
        let txn = redb.begin_read().map_err(failed)?;
        let records = txn.open_table(RECORDS).map_err(failed)?;
        let Some(sealed) = records.get(name).map_err(failed)? else { return Ok(None) };
        self.decode(Place::Named(name), sealed.value()).map(Some)
    }

    /// The log entries of these indexes, as far as there are any.
    #[cfg(test)]
    pub(crate) fn entries(
        &self,
        range: impl RangeBounds<u64>,
    ) -> Result<Vec<pb::LogEntry>, DbError> {
        self.entries_up_to(range, usize::MAX)
    }

    /// The first log entries of these indexes: as many as have `bytes_max` together, and at least
    /// one, if there is any.
    pub(crate) fn entries_up_to(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<pb::LogEntry>, DbError> {
        let redb = self.redb();
        let txn = redb.begin_read().map_err(failed)?;
        let log = txn.open_table(LOG).map_err(failed)?;
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        for row in log.range(range).map_err(failed)? {
            let (index, sealed) = row.map_err(failed)?;
            let sealed = sealed.value();
            bytes = bytes.saturating_add(sealed.len());
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(self.decode(Place::Entry(index.value()), sealed)?);
        }
        Ok(entries)
    }

    /// The last entry of the log.
    pub(crate) fn last_entry(&self) -> Result<Option<pb::LogEntry>, DbError> {
        let redb = self.redb();
        let txn = redb.begin_read().map_err(failed)?;
        let log = txn.open_table(LOG).map_err(failed)?;
        let Some((index, sealed)) = log.last().map_err(failed)? else { return Ok(None) };
        self.decode(Place::Entry(index.value()), sealed.value()).map(Some)
    }

    /// The snapshot, if there is one.
    pub(crate) fn snapshot(&self) -> Result<Option<StoredSnapshot>, DbError> {
        let redb = self.redb();
        let txn = redb.begin_read().map_err(failed)?;
        // One transaction for both: a newer snapshot may be saved at any moment.
        let records = txn.open_table(RECORDS).map_err(failed)?;
        let Some(sealed) = records.get(record::SNAPSHOT).map_err(failed)? else { return Ok(None) };
        let meta: pb::SnapshotMeta = self.decode(Place::Named(record::SNAPSHOT), sealed.value())?;
        let chunks = txn.open_table(SNAPSHOT).map_err(failed)?;
        let parts = u32::try_from(chunks.len().map_err(failed)?).unwrap_or(u32::MAX);
        let (sealer, index) = (self.sealer(), last_index(&meta));
        let mut bytes = Zeroizing::new(Vec::new());
        for row in chunks.iter().map_err(failed)? {
            let (part, sealed) = row.map_err(failed)?;
            let place = Place::Chunk { index, part: part.value(), parts };
            let clear = sealer.open(place, sealed.value()).map_err(DbError::Sealed)?;
            bytes.extend_from_slice(&clear);
        }
        Ok(Some((meta, bytes)))
    }

    /// Does what `fill` asks for, all of it or nothing, and on the disk for good.
    pub(crate) fn write(
        &self,
        fill: impl FnOnce(&Batch<'_>) -> Result<(), DbError>,
    ) -> Result<(), DbError> {
        self.file.release().map_err(|error| failed(redb::Error::Io(error)))?;
        let redb = self.redb();
        let mut txn = redb.begin_write().map_err(failed)?;
        txn.set_durability(Durability::Immediate).map_err(failed)?;
        fill(&Batch { txn: &txn, sealer: &self.sealer(), log_bytes: &self.log_bytes })?;
        txn.commit().map_err(failed)
    }

    /// What opens all that a transaction begun before sees.
    fn sealer(&self) -> Arc<Sealer> {
        self.sealer.read().clone()
    }

    /// Seals with `sealer` from now on, and seals anew what another key sealed, all in one. Until
    /// then `sealer` opens both.
    pub(crate) fn seal_anew(&self, sealer: Sealer) -> Result<(), DbError> {
        *self.sealer.write() = Arc::new(sealer);
        self.write(|batch| batch.seal_anew())
    }

    fn decode<M: Message + Default>(&self, place: Place, sealed: &[u8]) -> Result<M, DbError> {
        let clear = self.sealer().open(place, sealed).map_err(DbError::Sealed)?;
        M::decode(clear.as_slice()).map_err(|e| DbError::Content(place, e.to_string()))
    }
}

/// What is written together.
pub(crate) struct Batch<'a> {
    pub(super) txn: &'a WriteTransaction,
    pub(super) sealer: &'a Sealer,
    log_bytes: &'a AtomicU64,
}

impl Batch<'_> {
    /// Says what form the file has.
    pub(super) fn put_format(&self, format: u64) -> Result<(), DbError> {
        let mut formats = self.txn.open_table(FORMATS).map_err(failed)?;
        formats.insert((), format).map_err(failed)?;
        Ok(())
    }

    /// The record of that name, from now on.
    pub(crate) fn put(&self, name: &'static str, message: &impl Message) -> Result<(), DbError> {
        let sealed = self.seal(Place::Named(name), message)?;
        let mut records = self.txn.open_table(RECORDS).map_err(failed)?;
        records.insert(name, sealed.as_slice()).map_err(failed)?;
        Ok(())
    }

    /// Puts entries into the log, each at the index it carries.
    pub(crate) fn append(&self, entries: &[(u64, pb::LogEntry)]) -> Result<(), DbError> {
        let mut log = self.txn.open_table(LOG).map_err(failed)?;
        for (index, entry) in entries {
            let sealed = self.seal(Place::Entry(*index), entry)?;
            self.log_bytes.fetch_add(sealed.len() as u64, Ordering::Relaxed);
            log.insert(index, sealed.as_slice()).map_err(failed)?;
        }
        Ok(())
    }

    /// Takes the entries of these indexes out of the log.
    pub(crate) fn remove(&self, range: impl RangeBounds<u64>) -> Result<(), DbError> {
        let mut log = self.txn.open_table(LOG).map_err(failed)?;
        log.retain_in(range, |_, _| false).map_err(failed)
    }

    /// The snapshot, from now on.
    pub(crate) fn put_snapshot(
        &self,
        meta: &pb::SnapshotMeta,
        bytes: &[u8],
    ) -> Result<(), DbError> {
        self.put(record::SNAPSHOT, meta)?;
        let mut table = self.txn.open_table(SNAPSHOT).map_err(failed)?;
        table.retain(|_, _| false).map_err(failed)?;
        let (index, parts) = (last_index(meta), bytes.chunks(CHUNK_BYTES_MAX).len() as u32);
        for (part, chunk) in (0..parts).zip(bytes.chunks(CHUNK_BYTES_MAX)) {
            let place = Place::Chunk { index, part, parts };
            let sealed = self
                .sealer
                .seal(place, chunk.len(), |out| out.extend_from_slice(chunk))
                .map_err(failed_seal)?;
            table.insert(part, sealed.as_slice()).map_err(failed)?;
        }
        Ok(())
    }

    fn seal(&self, place: Place, message: &impl Message) -> Result<Vec<u8>, DbError> {
        // Encoding into a growing buffer never fails.
        let encode = |out: &mut Vec<u8>| message.encode_raw(out);
        self.sealer.seal(place, message.encoded_len(), encode).map_err(failed_seal)
    }
}

pub(super) fn failed_seal(error: io::Error) -> DbError {
    failed(redb::Error::Io(error))
}

pub(super) fn last_index(meta: &pb::SnapshotMeta) -> u64 {
    meta.last_log_id.as_ref().map_or(0, |id| id.index)
}

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES_MAX);
    builder
}

/// Opens the file if it looks like one of redb's; redb would make an empty one into its own.
fn open_file(path: &Path) -> Result<FileBackend, DbError> {
    let io_error = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => DbError::Missing(path.to_owned()),
        _ => DbError::Io { path: path.to_owned(), source },
    };
    let mut start = Vec::with_capacity(REDB_MAGIC.len());
    let file = File::open(path).map_err(io_error)?;
    file.take(REDB_MAGIC.len() as u64).read_to_end(&mut start).map_err(io_error)?;
    if start != REDB_MAGIC {
        return Err(DbError::Foreign(path.to_owned()));
    }
    let file = OpenOptions::new().read(true).write(true).open(path).map_err(io_error)?;
    FileBackend::new(file).map_err(failed)
}

/// How the file was left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// Closed.
    Clean,
    /// Cut off.
    Crash,
}

/// Tells redb, in what is held back, that the file was cut off: only then does it compare all
/// checksums before it believes a page, and a damaged page can make it panic later.
fn distrust(held: &Held) -> io::Result<End> {
    if held.len()? <= STATE_BYTE {
        return Ok(End::Crash);
    }
    let mut state = [0];
    held.read(STATE_BYTE, &mut state)?;
    let [before] = state;
    held.write(STATE_BYTE, &[(before | STATE_CUT_OFF) & !STATE_HAS_ALLOCATOR])?;
    let clean = before & (STATE_CUT_OFF | STATE_HAS_ALLOCATOR) == STATE_HAS_ALLOCATOR;
    Ok(if clean { End::Clean } else { End::Crash })
}

fn not_opened(path: &Path, error: DatabaseError) -> DbError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => DbError::InUse(path.to_owned()),
        other => DbError::Damaged { path: path.to_owned(), what: other.to_string() },
    }
}
