//! Access to a task's files from outside the sandbox, for `skep cp`.
//!
//! It reaches the task's mounts and writable layer, under the task's own paths and with its
//! rights and limits. It does not reach configs and secrets: no response may contain a secret, and
//! only the managers may change what a task reads.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use cap_std::fs::OpenOptions;
use rustix::fs::OFlags;
use skep_api::Error;
use skep_storage::{SQLITE_MAGIC, Space};
use wasmtime_wasi::p2::bindings::filesystem::types::{ErrorCode, OpenFlags, PathFlags};

use super::archive::{Exchange, Journals, Staged};
use super::memory::Open;
use super::mounted_file::{MountedFile, REPLACEMENT_BYTES_MAX};
use super::tree::{Found, MountPath, MountSource, Tree, components};

/// The size of one read.
const CHUNK_MAX: usize = 64 * 1024;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    /// It is created or replaced.
    Write,
}

/// A file in one of a task's mounts, opened from outside the sandbox.
pub struct TaskFile {
    /// Its path in the task.
    path: String,
    at: u64,
    place: Opened,
    /// Those of the file that it replaces, until its first bytes show whether it is a database.
    pub(super) journals: Option<Journals>,
    staged: Option<Staged>,
}

impl Drop for TaskFile {
    fn drop(&mut self) {
        if let Some(staged) = self.staged.take()
            && let Ok(tokio) = tokio::runtime::Handle::try_current()
        {
            tokio.spawn_blocking(move || drop(staged));
        }
    }
}

pub(super) enum Opened {
    Host(Arc<std::fs::File>, Arc<Space>),
    Memory(Arc<Open>),
    /// The next content of a mounted file.
    Replacement(MountedFile, Vec<u8>),
    /// In a confined process.
    Remote(Exchange),
}

impl Tree {
    pub(super) fn is_layer(&self, place: &MountPath) -> bool {
        matches!(self.mounts()[place.mount].source, MountSource::Overlay(_))
    }

    /// The host's file that is mounted at an absolute path of the task, if any.
    pub(super) fn mounted_file(
        &self,
        path: &str,
        access: Access,
    ) -> Result<Option<MountedFile>, Error> {
        let names = Vec::from_iter(components(path)?.into_iter().map(str::to_owned));
        let Found::File(file) = self.find(&names) else { return Ok(None) };
        if access == Access::Write && file.mounted.as_ref().is_some_and(|it| it.read_only) {
            return Err(Error::invalid(format!("`{path}` is a read-only mount")));
        }
        Ok(file.mounted.clone())
    }

    /// The place of an absolute path of the task, if it allows that access.
    pub(super) fn find_outside(&self, path: &str, access: Access) -> Result<MountPath, Error> {
        let names = components(path)?.into_iter().map(str::to_owned).collect::<Vec<_>>();
        let refused = |why: &str| Error::invalid(format!("`{path}` {why}"));
        let place = match self.find(&names) {
            Found::MountPath(place)
                if access == Access::Read
                    || !self.mounts()[place.mount].is_image
                    || self.is_layer(&place) =>
            {
                place
            }
            Found::File(_) => return Err(refused("is a config or a secret")),
            Found::Directory(..) => return Err(refused("is a directory")),
            Found::MountPath(_) | Found::Missing | Found::NotDirectory => {
                return Err(refused("is not in any of the task's mounts, or in a writable layer")
                    .hint("mount a volume there: `skep service update --mount-add`"));
            }
        };
        let mount = &self.mounts()[place.mount];
        if mount.read_only && !mount.is_image && access == Access::Write {
            return Err(refused("is in a read-only mount"));
        }
        Ok(place)
    }

    /// Opens the file at an absolute path of the task.
    pub(crate) async fn open_outside(&self, path: &str, access: Access) -> Result<TaskFile, Error> {
        if let Some(MountedFile { space, .. }) = self.mounted_file(path, access)? {
            let flags = match access {
                Access::Read => OFlags::RDONLY,
                Access::Write => OFlags::WRONLY | OFlags::TRUNC,
            };
            let place = blocking(move || Ok(Opened::Host(Arc::new(space.reopen(flags)?), space)));
            return Ok(TaskFile::new(path, place.await.map_err(|it| failed(path, &it))?, None));
        }
        let MountPath { mount, path: names } = self.find_outside(path, access)?;
        let place = match &self.mounts()[mount].source {
            MountSource::Host(_, space) => open_host(names, space.clone(), access).await,
            MountSource::Overlay(overlay) => {
                let overlay = overlay.clone();
                blocking(move || {
                    if access == Access::Write {
                        let path = format!("./{}", names.join("/"));
                        let file = overlay.create_file(&path, OFlags::TRUNC)?;
                        return Ok(Opened::Host(Arc::new(file), overlay.layer.space.clone()));
                    }
                    let (root, path) =
                        overlay.locate(&names.join("/"), PathFlags::SYMLINK_FOLLOW)?;
                    if root.is_dir(&path) {
                        return Err(io::ErrorKind::IsADirectory.into());
                    }
                    let file = Arc::new(root.open(path)?.into_std());
                    Ok(Opened::Host(file, overlay.layer.space.clone()))
                })
                .await
            }
            MountSource::Memory(fs) => {
                let flags = match access {
                    Access::Read => OpenFlags::empty(),
                    Access::Write => OpenFlags::CREATE | OpenFlags::TRUNCATE,
                };
                fs.root().open(&names, flags).map(Opened::Memory).map_err(in_memory)
            }
        };
        let place = place.map_err(|error| failed(path, &error))?;
        Ok(TaskFile::new(path, place, None))
    }
}

async fn open_host(names: Vec<String>, space: Arc<Space>, access: Access) -> io::Result<Opened> {
    if access == Access::Write {
        space.reserve_entry(0).await?;
    }
    let root = space.clone();
    let opened = blocking(move || {
        let (directory, name) = (root.directory()?, names.join("/"));
        // Opening a pipe would wait for its other end.
        if directory.metadata(&name).is_ok_and(|found| !found.is_file()) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let mut options = OpenOptions::new();
        match access {
            Access::Read => options.read(true),
            Access::Write => options.write(true).create(true).truncate(true),
        };
        let file = directory.open_with(&name, &options)?.into_std();
        if access == Access::Write {
            let parent = name.rsplit_once('/').map_or(".", |(parent, _)| parent);
            // Some file systems cannot sync a directory, and syncing the file reports a failing disk.
            let _ = directory.open(parent).and_then(|parent| parent.sync_all());
        }
        Ok(file)
    });
    let opened = Arc::new(opened.await?);
    if access == Access::Write {
        // The previous content was truncated.
        space.removed();
    }
    Ok(Opened::Host(opened, space))
}

impl TaskFile {
    pub(super) fn new(path: &str, place: Opened, staged: Option<Staged>) -> Self {
        Self { path: path.to_owned(), at: 0, place, journals: None, staged }
    }

    /// Waits until the process has opened it.
    pub(super) async fn remote(path: &str, exchange: Exchange) -> Result<Self, Error> {
        exchange.read().await?;
        Ok(Self::new(path, Opened::Remote(exchange), None))
    }

    /// Writes the next bytes.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        let rest = SQLITE_MAGIC.get(self.at as usize..).unwrap_or_default();
        let is_undecided = bytes.len() < rest.len() && rest.starts_with(&bytes);
        if let Some(stale) = self.journals.take_if(|_| !is_undecided)
            && bytes.starts_with(rest)
        {
            blocking(move || stale.remove()).await.map_err(|error| failed(&self.path, &error))?;
        }
        let len = bytes.len() as u64;
        let written = match &mut self.place {
            Opened::Host(file, space) => match space.take(len).await {
                Err(errno) => Err(errno.into()),
                Ok(()) => {
                    let file = file.clone();
                    blocking(move || (&*file).write_all(&bytes)).await
                }
            },
            Opened::Memory(open) => write_memory(open, self.at, &bytes),
            Opened::Replacement(_, all) if all.len() + bytes.len() > REPLACEMENT_BYTES_MAX => {
                let mib = REPLACEMENT_BYTES_MAX >> 20;
                let why = format!("a copy to a mounted file is limited to {mib} MiB");
                Err(io::Error::other(format!("{why}; write it on the node")))
            }
            Opened::Replacement(file, all) => {
                all.extend_from_slice(&bytes);
                file.space.take(len).await.map_err(io::Error::from)
            }
            Opened::Remote(exchange) => {
                exchange.write(bytes).await?;
                return exchange.flush().await;
            }
        };
        written.map_err(|error| failed(&self.path, &error))?;
        self.at += len;
        Ok(())
    }

    /// Makes what was written survive a power loss.
    pub async fn sync(&self) -> Result<(), Error> {
        let Opened::Host(file, _) = &self.place else { return Ok(()) };
        let file = file.clone();
        let synced = blocking(move || file.sync_all());
        synced.await.map_err(|error| failed(&self.path, &error))
    }

    /// Completes a replacement, so that it survives a power loss.
    pub async fn finish(mut self) -> Result<(), Error> {
        if let Opened::Remote(exchange) = &self.place {
            return exchange.finish().await;
        }
        if let Opened::Replacement(file, all) = &mut self.place {
            let (file, all) = (file.clone(), std::mem::take(all));
            let replaced = blocking(move || file.replace(&all)).await;
            return replaced.map_err(|error| failed(&self.path, &error));
        }
        self.sync().await?;
        let Some(staged) = self.staged.take() else { return Ok(()) };
        blocking(move || staged.commit()).await.map_err(|error| failed(&self.path, &error))
    }

    /// Reads the next bytes. Empty at the end of the file.
    pub async fn read(&mut self) -> Result<Vec<u8>, Error> {
        let read = match &self.place {
            Opened::Host(file, _) => {
                let file = file.clone();
                blocking(move || {
                    let mut piece = Vec::new();
                    (&*file).take(CHUNK_MAX as u64).read_to_end(&mut piece)?;
                    Ok(piece)
                })
                .await
            }
            Opened::Memory(open) => open.read(self.at, CHUNK_MAX).map_err(in_memory),
            Opened::Replacement(..) => Err(rustix::io::Errno::BADF.into()),
            Opened::Remote(exchange) => return exchange.read().await,
        };
        let piece = read.map_err(|error| failed(&self.path, &error))?;
        self.at += piece.len() as u64;
        Ok(piece)
    }
}

pub(super) fn write_memory(open: &Open, at: u64, bytes: &[u8]) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        done += open.write(at + done as u64, &bytes[done..]).map_err(in_memory)?;
    }
    Ok(())
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

pub(super) fn in_memory(code: ErrorCode) -> io::Error {
    use io::ErrorKind as Kind;
    let kind = match code {
        ErrorCode::NoEntry => Kind::NotFound,
        ErrorCode::IsDirectory => Kind::IsADirectory,
        ErrorCode::NotDirectory => Kind::NotADirectory,
        ErrorCode::InsufficientSpace => Kind::StorageFull,
        ErrorCode::FileTooLarge => Kind::FileTooLarge,
        _ => Kind::InvalidInput,
    };
    kind.into()
}

pub(super) fn failed(path: &str, error: &io::Error) -> Error {
    use io::ErrorKind as Kind;
    let why = match error.kind() {
        Kind::NotFound => "or its parent directory does not exist",
        Kind::IsADirectory => "is not a regular file",
        Kind::NotADirectory => "has a parent that is not a directory",
        Kind::StorageFull | Kind::QuotaExceeded => {
            return Error::new(
                skep_api::ErrorKind::FailedPrecondition,
                format!("`{path}` does not fit: the mount or the disk is full"),
            )
            .hint("`skep system df` shows disk usage");
        }
        _ => return Error::invalid(format!("`{path}`: {error}")),
    };
    match error.kind() {
        Kind::NotFound => Error::not_found(format!("`{path}` {why}")),
        _ => Error::invalid(format!("`{path}` {why}")),
    }
}

#[cfg(test)]
mod tests {
    use skep_storage::DiskReserve;

    use super::*;
    use crate::{FileData, PlanDir, PlanDirSource, PlanFile};

    fn tree(directory: &std::path::Path) -> Tree {
        let host = cap_std::fs::Dir::open_ambient_dir(directory, cap_std::ambient_authority());
        let host = host.expect("a directory");
        let reserve = DiskReserve::Bytes(skep_api::Bytes(0));
        let space = Space::new(&host, Some(skep_api::Bytes::kib(64)), reserve).expect("a space");
        let memory = || PlanDirSource::Memory(skep_api::Bytes::kib(16));
        let dir = |path: &str, source, read_only| PlanDir { path: path.into(), source, read_only };
        let dirs = vec![
            dir("/data", PlanDirSource::HostDir(host, space), false),
            dir("/tmp", memory(), false),
            dir("/fixed", memory(), true),
        ];
        let data = FileData::Public(Arc::new(b"x".to_vec()));
        let files = vec![PlanFile { path: "/data/app.conf".into(), mode: 0o444, data }];
        Tree::new(files, dirs, "/").expect("a tree")
    }

    async fn put(tree: &Tree, path: &str, bytes: &[u8]) -> Result<(), Error> {
        let mut file = tree.open_outside(path, Access::Write).await?;
        for piece in bytes.chunks(5000) {
            file.write(Bytes::copy_from_slice(piece)).await?;
        }
        Ok(())
    }

    async fn get(tree: &Tree, path: &str) -> Result<Vec<u8>, Error> {
        let (mut file, mut all) = (tree.open_outside(path, Access::Read).await?, Vec::new());
        loop {
            match file.read().await? {
                piece if piece.is_empty() => return Ok(all),
                piece => all.extend(piece),
            }
        }
    }

    #[tokio::test]
    async fn a_file_copied_into_a_mount_is_read_back() {
        let directory = tempfile::tempdir().expect("a directory");
        let tree = tree(directory.path());
        for path in ["/data/a", "/tmp/a"] {
            for size in [12_000, 0, 1] {
                let bytes = vec![size as u8; size];
                put(&tree, path, &bytes).await.expect("written");
                assert_eq!(get(&tree, path).await.expect("read"), bytes, "{path}");
            }
        }
    }

    #[tokio::test]
    async fn a_copy_cannot_write_where_the_task_cannot() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(directory.path().join("inner")).expect("a directory");
        std::os::unix::fs::symlink("/etc", directory.path().join("out")).expect("a link");
        let tree = tree(directory.path());
        for (path, words) in [
            ("/data/app.conf", "is a config or a secret"),
            ("/fixed/a", "read-only mount"),
            ("/etc/passwd", "not in any of the task's mounts"),
            ("/data", "is a directory"),
            ("/data/inner", "is not a regular file"),
            ("/data/no/file", "does not exist"),
            ("/tmp/no/file", "does not exist"),
            ("/data/out/passwd", "/data/out/passwd"),
            ("/data/../etc/passwd", "is not an absolute path"),
            ("data/a", "is not an absolute path"),
        ] {
            let error = put(&tree, path, b"x").await.expect_err(path);
            assert!(error.message.contains(words), "{path}: {error}");
        }
        for path in ["/data/app.conf", "/data/out/passwd", "/tmp/none"] {
            assert!(get(&tree, path).await.is_err(), "{path}");
        }
        for path in ["/data/large", "/tmp/large"] {
            let error = put(&tree, path, &[0; 100_000]).await.expect_err("too large");
            assert!(error.message.contains("does not fit"), "{path}: {error}");
        }
    }
}
