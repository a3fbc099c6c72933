//! Keeps the lock of a guest's SQLite database from outliving its holder.
//!
//! WASI has no file locks, so SQLite creates the directory `NAME.lock`, which a trap or a crash leaves
//! behind. The host therefore holds a `flock` on the database for as long as the instance has the
//! directory. An instance that gets the `flock` takes over a directory that already exists.
//!
//! A reader on a read-only mount can create nothing. It asks for the directory `NAME.skep-read`, and
//! gets a shared `flock` on `NAME` instead, until it removes that directory:
//!
//! | `NAME` | result |
//! |---|---|
//! | is in the image, or is a config or a secret | `Unsupported`, because it never changes |
//! | is locked by a writer | `Exist` |
//! | is missing | `NoEntry` |
//!
//! For a [mounted file](super::mounted_file), these directories are private to the task, so only its
//! [byte ranges](super::range_locks) keep out other tasks.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use skep_storage::SQLITE_MAGIC;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor as HostEntry;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};

use super::FilesView;
use super::descriptor::Fd;
use super::mounted_file::MountedFile;
use super::overlay::OverlayTarget;
use super::range_locks::{Level, Levels};
use super::resolve::{Change, HostTarget, Target};

const READ_LOCK: &str = ".skep-read";
const FOLLOW: PathFlags = PathFlags::SYMLINK_FOLLOW;

/// A file, by where its path starts.
type Key = (Base, String);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Base {
    /// The handle of a directory.
    Host(u32),
    /// The address of an overlay.
    Overlay(usize),
    /// The address of a file system in memory.
    Memory(usize),
    /// The address of a mounted file's space.
    Mounted(usize),
}

/// A database whose byte ranges are locked.
enum Database {
    Beside(Key),
    Mounted(MountedFile),
}

impl Database {
    fn key(&self) -> Key {
        match self {
            Self::Beside(key) => key.clone(),
            Self::Mounted(it) => (Base::Mounted(Arc::as_ptr(&it.space).addr()), String::new()),
        }
    }
}

/// The locks of one instance.
#[derive(Default)]
pub(super) struct Locks {
    exclusive: BTreeMap<Key, Lock>,
    /// Each connection has its own.
    shared: BTreeMap<Key, Vec<Lock>>,
    /// The [byte ranges](super::range_locks) of each database.
    ranges: BTreeMap<Key, (Fd, Levels)>,
    /// Whether the newest reader did not get its range. If its directory were refused, it would try
    /// every other one. It looks for a pending writer next, so it is shown one.
    is_reader_refused: bool,
}

struct Lock {
    /// It has the `flock`.
    file: Option<Fd>,
    range: Option<(Key, Level)>,
}

impl Locks {
    /// For a refused reader, replaces the lock of a pending writer with a directory that exists.
    pub(super) fn path_to_stat<'a>(&self, path: &'a str) -> &'a str {
        path.strip_suffix("/pending.lock").filter(|_| self.is_reader_refused).unwrap_or(path)
    }
}

impl Change {
    /// The file whose lock this directory would stand for.
    pub(super) fn locked_file(&self) -> Option<Key> {
        let (base, path) = match self {
            Self::Host(it) => (Base::Host(it.base.rep()), &it.path),
            Self::Overlay(it) => (Base::Overlay(Arc::as_ptr(&it.overlay).addr()), &it.path),
            Self::Memory(it) => {
                let file = it.path.join("/").strip_suffix(".lock")?.to_owned();
                return Some((Base::Memory(Arc::as_ptr(&it.base.fs).addr()), file));
            }
        };
        Some((base, path.strip_suffix(".lock")?.to_owned()))
    }
}

impl FilesView<'_> {
    /// The file whose shared lock the directory `path` stands for.
    pub(super) fn read_locked_file<'a>(&self, path: &'a str) -> Option<&'a str> {
        path.strip_suffix(READ_LOCK).filter(|_| self.files.guards_databases)
    }

    /// The mounted file that the lock on `path` belongs to, with the lock's level.
    fn mounted_database(&mut self, fd: &Fd, path: &str) -> Option<(MountedFile, Level)> {
        let (database, level) = Level::of(path).filter(|_| self.files.guards_databases)?;
        let Target::File(file) = self.resolve(fd, database).ok()? else { return None };
        Some((file.mounted.clone()?, level))
    }

    pub(super) async fn take_read_lock(&mut self, fd: &Fd, path: &str) -> FsResult<()> {
        if let Some((mounted, level)) = self.mounted_database(fd, path) {
            // The reader then asks for the file itself.
            if level != Level::Reserved {
                return Err(ErrorCode::NoEntry.into());
            }
            let (database, mut lock) =
                (Database::Mounted(mounted), Lock { file: None, range: None });
            self.take_range(&mut lock, &database, Level::Shared).await?;
            self.files.locks.shared.entry(database.key()).or_default().push(lock);
            return Ok(());
        }
        let tree = self.files.tree.clone();
        let target = match self.resolve(fd, path)? {
            Target::Host(it) if !it.mount.is_some_and(|at| tree.mounts()[at].is_image) => it,
            Target::Host(_) | Target::Overlay(_) | Target::File(_) => {
                return Err(ErrorCode::Unsupported.into());
            }
            _ => return Err(ErrorCode::NoEntry.into()),
        };
        let key = (Base::Host(target.base.rep()), target.path.clone());
        let file =
            self.open_host(target, FOLLOW, OpenFlags::empty(), DescriptorFlags::READ).await?;
        let locked = match self.wasi.table.get(&file)? {
            HostEntry::File(it) => flock(&*it.file, FlockOperation::NonBlockingLockShared),
            HostEntry::Dir(_) => Err(Errno::ISDIR),
        };
        let Err(error) = locked else {
            let mut lock = Lock { file: Some(file), range: None };
            if let Some((database, _)) = Level::of(&key.1) {
                let database = Database::Beside((key.0, database.to_owned()));
                if let Err(error) = self.take_range(&mut lock, &database, Level::Shared).await {
                    return self.unlock(lock).and(Err(error));
                }
            }
            self.files.locks.shared.entry(key).or_default().push(lock);
            return Ok(());
        };
        self.close_host(file).map_err(FsError::trap)?;
        Err(if error == Errno::WOULDBLOCK { ErrorCode::Exist } else { ErrorCode::NoLock }.into())
    }

    pub(super) fn release_read_lock(&mut self, fd: &Fd, path: &str) -> FsResult<()> {
        let key = match (self.mounted_database(fd, path), self.resolve(fd, path)?) {
            (Some((mounted, _)), _) => Database::Mounted(mounted).key(),
            (None, Target::Host(target)) => (Base::Host(target.base.rep()), target.path),
            _ => return Err(ErrorCode::NoEntry.into()),
        };
        let mut held = self.files.locks.shared.remove(&key).unwrap_or_default();
        let lock = held.pop().ok_or(ErrorCode::NoEntry)?;
        if !held.is_empty() {
            self.files.locks.shared.insert(key, held);
        }
        self.unlock(lock)
    }

    pub(super) async fn create_lock_directory(&mut self, fd: &Fd, path: &str) -> FsResult<()> {
        let target = self.resolve_new(fd, path)?;
        if let Change::Host(target) = &target {
            self.wait_for_backup(&target.base).await;
        }
        let Some(key) = target.locked_file().filter(|_| self.files.guards_databases) else {
            return self.create_directory(target).await;
        };
        if self.files.locks.is_reader_refused && key.1.ends_with("-locks/pending") {
            return Err(ErrorCode::Exist.into());
        }
        let mounted = path.strip_suffix(".lock").and_then(|file| self.mounted_database(fd, file));
        let file = match &mounted {
            Some((mounted, Level::Reserved)) => {
                let fd =
                    self.open_mounted(mounted, OpenFlags::empty(), DescriptorFlags::READ).await?;
                self.keep_if_locked(fd).await?
            }
            _ => self.lock_database(&target, &key.1).await?,
        };
        // A file in memory has no `flock`, but the mounted database still has its ranges.
        if file.is_none() && !matches!(mounted, Some((_, Level::Shared | Level::Pending))) {
            return self.create_directory(target).await;
        }
        let range = match mounted {
            Some((mounted, level)) => Some((Database::Mounted(mounted), level)),
            None => {
                Level::of(&key.1).map(|(it, level)| (Database::Beside((key.0, it.into())), level))
            }
        };
        let mut lock = Lock { file, range: None };
        if let Some((database, level)) = range
            && let Err(error) = self.take_range(&mut lock, &database, level).await
        {
            if level != Level::Shared || !is(&error, ErrorCode::Exist) {
                return self.unlock(lock).and(Err(error));
            }
            self.files.locks.is_reader_refused = true;
        }
        match self.create_directory(target).await {
            Err(error) if lock.file.is_none() || !is(&error, ErrorCode::Exist) => {
                self.unlock(lock).and(Err(error))
            }
            _ => {
                let of_replaced_file = self.files.locks.exclusive.insert(key, lock);
                of_replaced_file.map_or(Ok(()), |lock| self.unlock(lock))
            }
        }
    }

    pub(super) fn release_lock(&mut self, file: &Key) -> FsResult<()> {
        self.files.locks.exclusive.remove(file).map_or(Ok(()), |lock| self.unlock(lock))
    }

    /// SQLite locks or syncs before it changes a database. A task waits there while that is copied.
    pub(super) async fn wait_for_backup(&mut self, fd: &Fd) {
        if let Some(space) = self.files.opened.get(&fd.rep()).map(|opened| opened.space.clone()) {
            space.wait_for_backup().await;
        }
    }

    fn unlock(&mut self, lock: Lock) -> FsResult<()> {
        self.files.locks.is_reader_refused = false;
        if let Some((database, level)) = lock.range
            && let Some((fd, mut levels)) = self.files.locks.ranges.remove(&database)
        {
            levels.release(&*self.host_file(&fd)?, level);
            self.keep_ranges(database, fd, levels)?;
        }
        lock.file.map_or(Ok(()), |file| self.close_host(file).map_err(FsError::trap))
    }

    /// Adds its byte range to a lock. Fails with `Exist` if another program is in the way.
    async fn take_range(&mut self, lock: &mut Lock, of: &Database, level: Level) -> FsResult<()> {
        let database = of.key();
        let (fd, mut levels) = match self.files.locks.ranges.remove(&database) {
            Some(held) => held,
            None => match self.open_for_ranges(of).await {
                Err(error) if is(&error, ErrorCode::NoEntry) => return Ok(()),
                opened => (opened?, Levels::new(matches!(of, Database::Mounted(_)))),
            },
        };
        let file = self.host_file(&fd)?;
        let mut is_taken = levels.take(&file, level);
        if !is_taken {
            // A backup that has just begun also holds the ranges.
            self.wait_for_backup(&fd).await;
            is_taken = levels.take(&file, level);
        }
        lock.range = is_taken.then(|| (database.clone(), level));
        self.keep_ranges(database, fd, levels)?;
        if is_taken { Ok(()) } else { Err(ErrorCode::Exist.into()) }
    }

    /// Only a writer's ranges need a writable file.
    async fn open_for_ranges(&mut self, database: &Database) -> FsResult<Fd> {
        match self.open_database(database, DescriptorFlags::READ | DescriptorFlags::WRITE).await {
            Ok(fd) => Ok(fd),
            Err(_) => self.open_database(database, DescriptorFlags::READ).await,
        }
    }

    async fn open_database(&mut self, database: &Database, flags: DescriptorFlags) -> FsResult<Fd> {
        match database {
            Database::Beside((Base::Host(base), path)) => {
                self.open_host(host_target(*base, path), FOLLOW, OpenFlags::empty(), flags).await
            }
            Database::Mounted(file) => self.open_mounted(file, OpenFlags::empty(), flags).await,
            // No other program uses a task's layer.
            Database::Beside(_) => Err(ErrorCode::NoEntry.into()),
        }
    }

    fn keep_ranges(&mut self, database: Key, fd: Fd, levels: Levels) -> FsResult<()> {
        if levels.is_free() {
            return self.close_host(fd).map_err(FsError::trap);
        }
        self.files.locks.ranges.insert(database, (fd, levels));
        Ok(())
    }

    pub(super) fn host_file(&self, fd: &Fd) -> FsResult<Arc<File>> {
        Ok(match self.wasi.table.get(fd)? {
            HostEntry::File(it) => it.file.clone(),
            HostEntry::Dir(it) => it.dir.clone(),
        })
    }

    /// Opens and locks the database at `path`, beside the directory `lock`, if there is one.
    async fn lock_database(&mut self, lock: &Change, path: &str) -> FsResult<Option<Fd>> {
        let target = || match lock {
            Change::Host(it) => Target::Host(host_target(it.base.rep(), path)),
            Change::Overlay(it) => {
                Target::Overlay(OverlayTarget { overlay: it.overlay.clone(), path: path.into() })
            }
            Change::Memory(_) => Target::Missing,
        };
        let stat = self.stat_target(target(), FOLLOW).await;
        if !stat.is_ok_and(|stat| stat.type_ == DescriptorType::RegularFile) {
            return Ok(None);
        }
        let flags = match lock {
            // This copies an image's file, whose lock would reach other tasks.
            Change::Overlay(_) => DescriptorFlags::READ | DescriptorFlags::WRITE,
            _ => DescriptorFlags::READ,
        };
        let fd = self.open_target(target(), FOLLOW, OpenFlags::empty(), flags).await?;
        self.keep_if_locked(fd).await
    }

    async fn keep_if_locked(&mut self, fd: Fd) -> FsResult<Option<Fd>> {
        let locked = self.try_lock(fd.rep()).await;
        if matches!(locked, Ok(true)) {
            return Ok(Some(fd));
        }
        self.close_host(fd).map_err(FsError::trap)?;
        locked.map(|_| None)
    }

    /// `false` if the file is not a database, or its file system has no locks.
    async fn try_lock(&mut self, handle: u32) -> FsResult<bool> {
        let fd = move || Fd::new_borrow(handle);
        let (start, _) =
            self.thread().run(self.wasi.read(fd(), SQLITE_MAGIC.len() as u64, 0)).await?;
        let HostEntry::File(file) = self.wasi.table.get(&fd())? else { return Ok(false) };
        // The first transaction may write later pages before the header.
        if start != SQLITE_MAGIC && start.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        match flock(&*file.file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => Err(ErrorCode::Exist.into()),
            locked => Ok(locked.is_ok()),
        }
    }
}

fn host_target(base: u32, path: &str) -> HostTarget {
    HostTarget {
        base: Resource::new_borrow(base),
        path: path.into(),
        read_only: false,
        mount: None,
    }
}

fn is(error: &FsError, code: ErrorCode) -> bool {
    error.downcast_ref() == Some(&code)
}
