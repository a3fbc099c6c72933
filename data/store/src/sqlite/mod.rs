//! SQLite's files and connections.
//!
//! | module | job |
//! |---|---|
//! | `database` | one file, its size limit, and the threads that wait for it |
//! | `connections`, `descriptors` | its connections, and their share of the file descriptors |
//! | `checkpoints` | whether SQLite or a capture runs them |
//! | `confine`, `pragmas` | what a guest's SQL may do |
//! | `script`, `dump` | the statements of a script, and of the `sqlite3` shell's `.dump` |
//! | `checksums`, `structure` | whether a file is damaged |

pub(crate) mod checkpoints;
pub(crate) mod checksums;
pub(crate) mod confine;
pub(crate) mod connections;
pub(crate) mod database;
pub(crate) mod descriptors;
pub(crate) mod dump;
pub(crate) mod pragmas;
pub(crate) mod script;
pub(crate) mod structure;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_storage::{DiskReserve, StoreResult};
use skep_wal::{StoreFile, StoreFiles};
use tokio_util::task::TaskTracker;

use self::checkpoints::{Checkpoints, Hold};
use crate::call::failed;

pub(crate) const KEY_VALUE_FILE: &str = StoreFile::KeyValue.name();
pub(crate) const SQL_FILE: &str = StoreFile::Sql.name();
/// The key-value table, also in an export. Its name is reserved in a guest's database.
pub(crate) const TABLE: &str = "skep_key_value";

/// Whether a store's files are its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Durability {
    /// A commit is synced.
    Durable,
    /// They are a working copy of a replicated store: nothing is synced, or checkpointed unasked.
    Disposable,
}

/// What all users of a store share, also across a reopening.
pub(crate) struct StoreContext {
    pub(crate) directory: PathBuf,
    pub(crate) reserve: DiskReserve,
    pub(crate) durability: Durability,
    /// The size limit, which follows the services' declarations.
    pub(crate) size_bytes: AtomicU64,
    /// In a tenant's process, what its disk quota leaves.
    pub(crate) quota_bytes: AtomicU64,
    pub(crate) checkpoints: Arc<Checkpoints>,
    /// Writers queue for these locks, one per database, instead of SQLite's.
    pub(crate) writing: [Arc<tokio::sync::Mutex<()>>; 2],
    /// Counts the connections, and whatever else may change the files.
    pub(crate) users: TaskTracker,
    files: Mutex<Weak<StoreFiles>>,
    _disposable: Option<Hold>,
}

impl StoreContext {
    pub(crate) fn new(
        directory: PathBuf,
        reserve: DiskReserve,
        durability: Durability,
    ) -> Arc<Self> {
        let checkpoints = Checkpoints::new();
        let users = TaskTracker::new();
        // A closed tracker still counts, and can be waited for.
        users.close();
        Arc::new(StoreContext {
            directory,
            reserve,
            durability,
            size_bytes: AtomicU64::new(0),
            quota_bytes: AtomicU64::new(u64::MAX),
            _disposable: (durability == Durability::Disposable).then(|| checkpoints.hold()),
            checkpoints,
            writing: Default::default(),
            users,
            files: Mutex::default(),
        })
    }

    /// The files, for reading them directly. Connections keep this value, and so its descriptors.
    pub(crate) fn files(&self) -> Arc<StoreFiles> {
        let mut shared = self.files.lock();
        shared.upgrade().unwrap_or_else(|| {
            let files = Arc::new(StoreFiles::new(&self.directory));
            *shared = Arc::downgrade(&files);
            files
        })
    }

    /// The length of a database's write-ahead log.
    pub(crate) fn log_bytes(&self, file: StoreFile) -> u64 {
        self.directory.join(file.log_name()).metadata().map_or(0, |log| log.len())
    }
}

/// Whether a store's directory lacks one of its files.
pub(crate) fn is_incomplete(directory: &Path) -> bool {
    [KEY_VALUE_FILE, SQL_FILE].iter().any(|file| existing(directory, file).is_err())
}

/// The path of a store's file. SQLite would take a file of length zero for a new database.
pub(crate) fn existing(directory: &Path, file: &str) -> StoreResult<PathBuf> {
    let path = Some(directory.join(file));
    path.filter(|path| path.metadata().is_ok_and(|file| file.len() > 0)).ok_or_else(|| {
        failed(format!(
            "the store's file {file} is missing on its home node; \
             restore it with `skep store restore` or `skep store import --force` on a manager"
        ))
    })
}
