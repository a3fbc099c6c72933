//! Blobs in a volume: a container is a directory, and an object a file beneath it.
//!
//! An upload is a file in [`BLOB_UPLOADS`] that is synced and then renamed. It has a name so that
//! the volume's measurement counts it. Its writer locks it, so one without a lock was left by a crash.
//! `skep_durable` cannot serve here: each path must resolve beneath the volume's descriptor.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use bytes::Bytes;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt, ReadDir};
use futures_util::StreamExt;
use futures_util::stream::try_unfold;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use skep_api::BLOBS_DIRECTORY;
use skep_storage::{BLOB_UPLOADS, Space};

use super::open_files::{FileQuota, Opened};
use super::tree::{Found, MountSource, Tree};
use crate::host::blobs::PIECE_BYTES;
use crate::host::blobs::backend::{
    BlobChange, BlobInfo, BlobKey, BlobResult, BlobStream, BlobWriter, Blobs,
};
use crate::{PlanDir, PlanDirSource};

/// The names that are read at once, as from a bucket.
const PAGE_NAMES_MAX: usize = 1000;
/// How often a step is repeated that another task's clean-up can undo.
const ATTEMPTS_MAX: usize = 8;

#[derive(Clone)]
pub(crate) struct Volume {
    space: Arc<Space>,
    quota: Arc<FileQuota>,
    is_read_only: bool,
}

/// Dropping it deletes the file, unless that was renamed.
struct Partial {
    file: File,
    path: String,
    opened: Arc<Opened>,
}

struct Writer(Volume, Arc<Partial>);

/// The directories that a listing is in, each with the start of its names.
type Walk = Vec<(ReadDir, String, Arc<Opened>)>;

/// Deletes the uploads that a crash has left in a task's volume. Blocks.
pub fn delete_abandoned_blobs(mounts: &[PlanDir]) {
    let mount = mounts.iter().find(|it| it.path == BLOBS_DIRECTORY && !it.read_only);
    let Some(PlanDirSource::HostDir(root, space)) = mount.map(|it| &it.source) else { return };
    for entry in root.read_dir(BLOB_UPLOADS).into_iter().flatten().flatten() {
        if let Ok(file) = entry.open_with(&for_reading())
            && flock(&file, FlockOperation::NonBlockingLockShared).is_ok()
            && entry.remove_file().is_ok()
        {
            space.removed();
        }
    }
}

impl Volume {
    pub(crate) fn of(tree: &Tree) -> BlobResult<Self> {
        let path = Vec::from_iter(BLOBS_DIRECTORY.split('/').skip(1).map(str::to_owned));
        if let Found::MountPath(place) | Found::Directory(_, Some(place)) = tree.find(&path)
            && place.path.is_empty()
            && let MountSource::Host(_, space) = &tree.mounts()[place.mount].source
        {
            let is_read_only = tree.mounts()[place.mount].read_only;
            return Ok(Self {
                space: space.clone(),
                quota: tree.open_files().clone(),
                is_read_only,
            });
        }
        Err(format!(
            "the service has no place for blobs; mount a volume at {BLOBS_DIRECTORY}, or name a \
             bucket in the option `blobs`"
        ))
    }

    /// Runs `work` on one of the task's file threads.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &Dir) -> io::Result<T> + Send + 'static,
    ) -> BlobResult<T> {
        let (this, lease) = (self.clone(), self.quota.threads.lease());
        let work = move || work(&this, &this.space.directory()?);
        let done = lease.enter(|| tokio::task::spawn_blocking(work)).await;
        done.map_err(|error| error.to_string())?.map_err(explain)
    }

    /// Reserves the room for new files and directories. A full volume still permits deletions.
    async fn reserve(&self, entries: usize) -> BlobResult<()> {
        if self.is_read_only {
            return Err(explain(Errno::ROFS.into()));
        }
        for _ in 0..entries {
            self.space.reserve_entry(0).await.map_err(explain)?;
        }
        Ok(())
    }

    fn count_file(&self) -> io::Result<Arc<Opened>> {
        Ok(Opened::new(self.space.clone(), &self.quota).ok_or(Errno::MFILE)?)
    }

    fn begin(&self, root: &Dir) -> io::Result<Partial> {
        root.create_dir_all(BLOB_UPLOADS)?;
        for _ in 0..ATTEMPTS_MAX {
            let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
            let (path, opened) = (format!("{BLOB_UPLOADS}/{number:016x}"), self.count_file()?);
            let file = root.open_with(&path, OpenOptions::new().write(true).create_new(true))?;
            let partial = Partial { file: file.into_std(), path, opened };
            let lock = flock(&partial.file, FlockOperation::NonBlockingLockExclusive);
            if lock != Err(Errno::WOULDBLOCK) && partial.file.metadata()?.nlink() > 0 {
                return Ok(partial);
            }
        }
        Err(Errno::BUSY.into())
    }

    fn page(&self, mut walk: Walk) -> io::Result<Option<(Vec<String>, Walk)>> {
        let mut names = Vec::new();
        while names.len() < PAGE_NAMES_MAX {
            let Some((entries, prefix, _)) = walk.last_mut() else { break };
            let Some(entry) = entries.next().transpose()? else {
                walk.pop();
                continue;
            };
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let Some(found) = optional(entry.metadata())? else { continue };
            if found.is_file() {
                names.push(name);
            } else if found.is_dir()
                && let Some(inner) = optional(entry.open_dir().and_then(|it| it.entries()))?
            {
                walk.push((inner, name + "/", self.count_file()?));
            }
        }
        Ok((!names.is_empty()).then_some((names, walk)))
    }
}

#[async_trait]
impl Blobs for Volume {
    async fn info(&self, key: BlobKey) -> BlobResult<Option<BlobInfo>> {
        self.run(move |_, root| {
            let found = optional(root.metadata(key.path()))?;
            let found =
                found.filter(|it| if key.is_container() { it.is_dir() } else { it.is_file() });
            let Some(found) = found else { return Ok(None) };
            // An object is never modified, and a restore keeps only that time.
            let born = found.created().ok().filter(|_| key.is_container());
            let since = born.unwrap_or(found.modified()?).into_std().duration_since(UNIX_EPOCH);
            Ok(Some(BlobInfo {
                size: found.len(),
                created_secs: since.unwrap_or_default().as_secs(),
            }))
        })
        .await
    }

    async fn list(&self, container: BlobKey) -> BlobResult<BlobStream<Vec<String>>> {
        let first = self.run(move |this, root| {
            let entries = required(root.read_dir(container.path()), &container)?;
            Ok(vec![(entries, String::new(), this.count_file()?)])
        });
        let (walk, volume) = (first.await?, self.clone());
        let next = move |walk: Walk| {
            let volume = volume.clone();
            async move { volume.run(move |this, _| this.page(walk)).await }
        };
        Ok(try_unfold(walk, next).boxed())
    }

    async fn read(
        &self,
        key: BlobKey,
        first: u64,
        last: u64,
    ) -> BlobResult<(u64, BlobStream<Bytes>)> {
        let opening = self.run(move |this, root| {
            let file = required(root.open_with(key.path(), &for_reading()), &key)?.into_std();
            match file.metadata()? {
                found if found.is_file() => Ok((found.len(), Arc::new((file, this.count_file()?)))),
                _ => Err(io::Error::other(key.missing())),
            }
        });
        let ((size, open), volume) = (opening.await?, self.clone());
        let end = size.min(last.saturating_add(1));
        let next = move |at: u64| {
            let (volume, open) = (volume.clone(), open.clone());
            async move {
                let count = end.saturating_sub(at).min(PIECE_BYTES as u64);
                if count == 0 {
                    return Ok(None);
                }
                let reading = volume.run(move |_, _| {
                    let mut piece = vec![0; count as usize];
                    open.0.read_exact_at(&mut piece, at)?;
                    Ok(Some((Bytes::from(piece), at + count)))
                });
                reading.await
            }
        };
        Ok((end.saturating_sub(first), try_unfold(first, next).boxed()))
    }

    async fn create(&self, _: Option<BlobKey>) -> BlobResult<Box<dyn BlobWriter>> {
        self.reserve(1).await?;
        Ok(Box::new(Writer(self.clone(), Arc::new(self.run(Self::begin).await?))))
    }

    async fn change(&self, change: BlobChange) -> BlobResult<()> {
        let entries = match &change {
            BlobChange::CreateContainer(_) => 1,
            BlobChange::Move(_, key) => parents(key).count(),
            _ => 0,
        };
        self.reserve(entries).await?;
        self.run(move |this, root| {
            let applied = apply(root, &change);
            this.space.removed();
            applied
        })
        .await
    }
}

#[async_trait]
impl BlobWriter for Writer {
    async fn write(&mut self, piece: Bytes) -> BlobResult<()> {
        self.0.space.take(piece.len() as u64).await.map_err(|error| explain(error.into()))?;
        let partial = self.1.clone();
        self.0.run(move |_, _| (&partial.file).write_all(&piece)).await
    }

    async fn finish(self: Box<Self>, key: BlobKey) -> BlobResult<()> {
        let Self(volume, partial) = *self;
        volume.reserve(parents(&key).count()).await?;
        // In two steps, so that a write that is cancelled during a long sync cannot replace a later one.
        let partial = volume.run(move |_, _| partial.file.sync_all().map(|()| partial)).await?;
        volume.run(move |_, root| rename(root, &partial.path, &key)).await
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // If this fails, the next task deletes it.
        let _ = self.opened.space.directory().and_then(|root| root.remove_file(&self.path));
        self.opened.space.removed();
    }
}

fn apply(root: &Dir, change: &BlobChange) -> io::Result<()> {
    let changed = match change {
        BlobChange::CreateContainer(key) => root.create_dir_all(key.path()).map(|()| key)?,
        BlobChange::DeleteContainer(key) => {
            optional(root.remove_dir_all(key.path())).map(|_| key)?
        }
        BlobChange::Delete(key) => optional(root.remove_file(key.path())).map(|_| key)?,
        BlobChange::Move(from, to) => rename(root, from.path(), to).map(|()| from)?,
        BlobChange::Clear(key) => {
            let container = required(root.open_dir(key.path()), key)?;
            for entry in container.entries()? {
                let name = entry?.file_name();
                optional(
                    container.remove_file(&name).or_else(|_| container.remove_dir_all(&name)),
                )?;
            }
            return container.open(".")?.sync_all();
        }
    };
    for parent in parents(changed).filter(|parent| parent.contains('/')) {
        // It fails unless the directory is empty.
        let _ = root.remove_dir(parent);
    }
    sync_parents(root, changed)
}

/// Makes a file an object. A deletion may remove an empty directory on its way at any time.
fn rename(root: &Dir, from: &str, to: &BlobKey) -> io::Result<()> {
    let (name, object) = to.path().split_once('/').ok_or(Errno::INVAL)?;
    let container = required(root.open_dir(name), &BlobKey::new(name).map_err(io::Error::other)?)?;
    let attempt = || {
        object.rsplit_once('/').map_or(Ok(()), |(parent, _)| container.create_dir_all(parent))?;
        // A crash can leave an empty directory.
        let _ = container.remove_dir(object);
        root.rename(from, &container, object)
    };
    let renamed = (1..ATTEMPTS_MAX).fold(attempt(), |last, _| last.or_else(|_| attempt()));
    renamed.map_err(|error| match error.kind() {
        ErrorKind::IsADirectory | ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
            io::Error::other(format!(
                "{object:?} conflicts with another object: a volume cannot hold both `a` and `a/b`"
            ))
        }
        _ => error,
    })?;
    sync_parents(root, to)
}

fn sync_parents(root: &Dir, key: &BlobKey) -> io::Result<()> {
    let sync = |parent: &str| root.open_dir(parent)?.open(".")?.sync_all();
    parents(key).chain(["."]).try_for_each(|parent| optional(sync(parent)).map(drop))
}

/// From the innermost to the container.
fn parents(key: &BlobKey) -> impl Iterator<Item = &str> {
    key.path().rmatch_indices('/').map(|(at, _)| &key.path()[..at])
}

/// Opening a pipe in a bind mount must not block.
fn for_reading() -> OpenOptions {
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).clone()
}

/// `None` if nothing of the expected type is at the path.
fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => Ok(None),
        _ => Err(error),
    })
}

fn required<T>(result: io::Result<T>, key: &BlobKey) -> io::Result<T> {
    optional(result)?.ok_or_else(|| io::Error::other(key.missing()))
}

fn explain(error: io::Error) -> String {
    match error.kind() {
        ErrorKind::Other => error.to_string(),
        ErrorKind::StorageFull => format!(
            "no space is left in {BLOBS_DIRECTORY}: the volume's size, the tenant's quota or the \
             node's disk is used up"
        ),
        _ => format!("{BLOBS_DIRECTORY}: {error}"),
    }
}
