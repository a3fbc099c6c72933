//! Keeps the lock of an interpreter's SQLite database from outliving its holder.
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

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor as HostEntry;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};

use super::FilesView;
use super::descriptor::Fd;
use super::resolve::{HostTarget, Target};

/// How a database begins, unless it is still empty.
pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
const READ_LOCK: &str = ".skep-read";

impl FilesView<'_> {
    /// The file whose shared lock the directory `path` stands for.
    pub(super) fn read_locked_file<'a>(&self, path: &'a str) -> Option<&'a str> {
        path.strip_suffix(READ_LOCK).filter(|_| self.files.guards_databases)
    }

    pub(super) async fn take_read_lock(&mut self, fd: &Fd, path: &str) -> FsResult<()> {
        let tree = self.files.tree.clone();
        let target = match self.resolve(fd, path)? {
            Target::Host(it) if !it.mount.is_some_and(|at| tree.mounts()[at].is_image) => it,
            Target::Host(_) | Target::File(_) => return Err(ErrorCode::Unsupported.into()),
            _ => return Err(ErrorCode::NoEntry.into()),
        };
        let key = (target.base.rep(), target.path.clone());
        let (follow, read) = (PathFlags::SYMLINK_FOLLOW, DescriptorFlags::READ);
        let file = self.open_host(target, follow, OpenFlags::empty(), read).await?;
        let locked = match self.wasi.table.get(&file)? {
            HostEntry::File(it) => flock(&*it.file, FlockOperation::NonBlockingLockShared),
            HostEntry::Dir(_) => Err(Errno::ISDIR),
        };
        let Err(error) = locked else {
            self.files.read_locks.entry(key).or_default().push(file);
            return Ok(());
        };
        self.close_host(file).map_err(FsError::trap)?;
        Err(if error == Errno::WOULDBLOCK { ErrorCode::Exist } else { ErrorCode::NoLock }.into())
    }

    pub(super) fn release_read_lock(&mut self, fd: &Fd, path: &str) -> FsResult<()> {
        let Target::Host(target) = self.resolve(fd, path)? else {
            return Err(ErrorCode::NoEntry.into());
        };
        let key = (target.base.rep(), target.path);
        let mut held = self.files.read_locks.remove(&key).unwrap_or_default();
        let file = held.pop().ok_or(ErrorCode::NoEntry)?;
        if !held.is_empty() {
            self.files.read_locks.insert(key, held);
        }
        self.close_host(file).map_err(FsError::trap)
    }

    pub(super) async fn create_host_directory(&mut self, target: HostTarget) -> FsResult<()> {
        let key = (target.base.rep(), target.path.clone());
        if target.path.ends_with(".lock") {
            self.wait_for_backup(&target.base).await;
        }
        let database = self.lock_database(&target).await?;
        let created =
            self.thread().run(self.wasi.create_directory_at(target.base, target.path)).await;
        let Some(database) = database else { return created };
        match created {
            Err(error) if !matches!(error.downcast_ref(), Some(ErrorCode::Exist)) => {
                self.close_host(database).map_err(FsError::trap)?;
                Err(error)
            }
            _ => {
                self.files.database_locks.insert(key, database);
                Ok(())
            }
        }
    }

    pub(super) async fn remove_host_directory(&mut self, target: HostTarget) -> FsResult<()> {
        let key = (target.base.rep(), target.path.clone());
        let removed =
            self.thread().run(self.wasi.remove_directory_at(target.base, target.path)).await;
        if let Some(database) = self.files.database_locks.remove(&key) {
            self.close_host(database).map_err(FsError::trap)?;
        }
        removed
    }

    /// SQLite locks or syncs before it changes a database. A task waits there while that is copied.
    pub(super) async fn wait_for_backup(&mut self, fd: &Fd) {
        if let Some(space) = self.files.opened.get(&fd.rep()).map(|opened| opened.space.clone()) {
            space.wait_for_backup().await;
        }
    }

    /// Opens and locks the database that `lock` belongs to, if there is one.
    async fn lock_database(&mut self, lock: &HostTarget) -> FsResult<Option<Fd>> {
        let path = lock.path.strip_suffix(".lock").filter(|_| self.files.guards_databases);
        let Some(path) = path.map(str::to_owned) else { return Ok(None) };
        let (base, follow) = (lock.base.rep(), PathFlags::SYMLINK_FOLLOW);
        let stat = self
            .thread()
            .run(self.wasi.stat_at(Resource::new_borrow(base), follow, path.clone()))
            .await;
        if !stat.is_ok_and(|stat| stat.type_ == DescriptorType::RegularFile) {
            return Ok(None);
        }
        let target = HostTarget { base: Resource::new_borrow(base), path, ..*lock };
        let fd = self.open_host(target, follow, OpenFlags::empty(), DescriptorFlags::READ).await?;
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
        let (start, _) = self.thread().run(self.wasi.read(fd(), MAGIC.len() as u64, 0)).await?;
        let HostEntry::File(file) = self.wasi.table.get(&fd())? else { return Ok(false) };
        // The first transaction may write later pages before the header.
        if start != MAGIC && start.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        match flock(&*file.file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => Err(ErrorCode::Exist.into()),
            locked => Ok(locked.is_ok()),
        }
    }
}
