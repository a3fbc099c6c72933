//! Tar export and import of a task's directories or of a volume.
//!
//! Both work with a task's own rights: paths resolve beneath a mount, writes count against its size
//! limit, and configs and secrets can be neither read nor replaced. Every call blocks.

#[cfg(test)]
mod backup_tests;
mod export;
mod import;
mod journals;
mod location;
mod remote;
mod staged;
mod stat;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use skep_api::{Bytes, Digest, Error, ErrorKind};
use skep_storage::archive::{Kind, failed};
use skep_storage::{DiskReserve, Space};
use tokio::runtime::Handle;

use self::import::Method;
pub(super) use self::journals::Journals;
use self::location::Location;
use self::remote::Remote;
pub(crate) use self::remote::{Exchange, Transfer};
pub(super) use self::staged::Staged;
pub use self::stat::PathStat;
use super::copy::{self, blocking};
use super::tree::{Found, MountSource, Tree, components};
use super::{Access, TaskFile};
use crate::{PlanDir, PlanDirSource};

/// The files of a task or a volume, accessed from outside the sandbox.
pub struct FileTree(pub(crate) Arc<Tree>, pub(crate) Option<Remote>);

impl FileTree {
    /// A host directory, mounted at `/`.
    pub fn of_directory(directory: cap_std::fs::Dir, space: Arc<Space>) -> Result<Self, Error> {
        let source = PlanDirSource::HostDir(directory, space);
        let root = PlanDir { path: "/".to_owned(), source, read_only: false };
        Ok(Self(Arc::new(Tree::new(Vec::new(), vec![root], "/")?), None))
    }

    /// Like [`Self::of_directory`], without a size limit.
    pub fn of_path(path: &Path) -> Result<Self, Error> {
        let unusable = |error: io::Error| failed("open", &path.to_string_lossy(), &error);
        let directory = cap_std::fs::Dir::open_ambient_dir(path, cap_std::ambient_authority())
            .map_err(unusable)?;
        let space = Space::new(&directory, None, DiskReserve::Bytes(Bytes(0))).map_err(unusable)?;
        Self::of_directory(directory, space)
    }

    /// Opens a file for reading. Does not block.
    pub async fn open_file(&self, path: &str) -> Result<TaskFile, Error> {
        if let Some(exchange) = self.delegate(Transfer::Read, path)? {
            return TaskFile::remote(path, exchange).await;
        }
        self.0.open_outside(path, Access::Read).await
    }

    /// Creates a file, or empties it at once. Does not block.
    pub async fn create_file(&self, path: &str) -> Result<TaskFile, Error> {
        if let Some(exchange) = self.delegate(Transfer::Write, path)? {
            return TaskFile::remote(path, exchange).await;
        }
        let (tree, old) = (self.0.clone(), normalize(path)?);
        let mut file = self.0.open_outside(path, Access::Write).await?;
        let journals = blocking(move || Ok(Journals::find(&tree, &old))).await;
        file.journals = journals.map_err(|error| failed("replace", path, &error))?;
        Ok(file)
    }

    /// Like [`Self::create_file`], but an existing file stays as it is until [`TaskFile::finish`].
    pub async fn replace_file(&self, path: &str) -> Result<TaskFile, Error> {
        if let Some(exchange) = self.delegate(Transfer::Replace, path)? {
            return TaskFile::remote(path, exchange).await;
        }
        if let Some(file) = self.0.mounted_file(path, Access::Write)? {
            return Ok(TaskFile::new(path, copy::Opened::Replacement(file, Vec::new()), None));
        }
        let place = self.0.find_outside(path, Access::Write)?;
        let (tree, whole, tokio) = (self.0.clone(), normalize(path)?, Handle::current());
        match blocking(move || Staged::create(tree, whole, place, &tokio)).await {
            Ok((staged, opened)) => Ok(TaskFile::new(path, opened, Some(staged))),
            // The daemon may be allowed to write a file, but not its directory.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.create_file(path).await
            }
            Err(error) => Err(copy::failed(path, &error)),
        }
    }

    /// Whether the absolute `path` is a directory. Symbolic links are not followed.
    pub fn is_directory(&self, path: &str) -> Result<bool, Error> {
        if let Some(exchange) = self.delegate(Transfer::Stat, &normalize(path)?)? {
            return match exchange.stat() {
                Err(error) if error.kind == ErrorKind::Unavailable => Err(error),
                stat => Ok(stat.is_ok_and(|it| it.is_directory)),
            };
        }
        Ok(match self.0.find(&split(&normalize(path)?)) {
            Found::Directory(..) => true,
            Found::MountPath(place) => Location::new(&self.0, place)
                .and_then(|location| location.stat())
                .is_ok_and(|stat| stat.kind == Kind::Directory),
            Found::File(_) | Found::Missing | Found::NotDirectory => false,
        })
    }

    /// Writes the contents of the directory `path` as a tar archive. Calls `warn` for each entry
    /// that is left out.
    pub fn export(
        &self,
        path: &str,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        if !self.is_directory(path)? {
            return Err(Error::invalid(format!("{path:?} is not a directory")));
        }
        self.export_entry(path, None, archive, warn)
    }

    /// Describes `path`. Symbolic links are followed, except a last name without a slash after it.
    pub fn stat(&self, path: &str) -> Result<PathStat, Error> {
        if let Some(exchange) = self.delegate(Transfer::Stat, path)? {
            return exchange.stat();
        }
        stat::run(&self.0, path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::not_found(format!("{path:?} does not exist")),
            _ => failed("copy", path, &error),
        })
    }

    /// Like [`Self::export`] for a path of any kind, which itself becomes the entry `name`.
    pub fn export_as(
        &self,
        path: &str,
        name: &str,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        self.export_entry(path, Some(name), archive, warn)
    }

    /// See [`Space::archive_completely`].
    pub fn archive_completely(&self, archive: &mut dyn Write) -> Result<(), Error> {
        self.space().map_err(|error| failed("copy", "/", &error))?.archive_completely(archive)
    }

    /// See [`Space::content_digest`].
    pub fn content_digest(&self) -> Result<Digest, Error> {
        self.space().map_err(|error| failed("copy", "/", &error))?.content_digest()
    }

    /// Extracts a tar archive into the directory `path`, which is created if necessary. An archive
    /// that is invalid, incomplete or too large changes nothing.
    pub fn import(&self, path: &str, archive: &mut dyn Read, tokio: &Handle) -> Result<(), Error> {
        if let Some(exchange) = self.delegate(Transfer::Import, path)? {
            return exchange.import(archive);
        }
        import::run(&self.0, &normalize(path)?, archive, Method::Staged, tokio)
    }

    /// Extracts an archive of [`Space::back_up_live`] into a directory that the caller discards after a
    /// failure. Unlike an import, it needs no memory per entry, and keeps hard links and holes.
    pub fn restore(&self, archive: &mut dyn Read, tokio: &Handle) -> Result<(), Error> {
        import::run(&self.0, "", archive, Method::InPlace, tokio)?;
        let synced = self.root().and_then(|root| Ok(rustix::fs::syncfs(root.open(".")?)?));
        synced.map_err(|error| failed("write", "/", &error))
    }

    fn export_entry(
        &self,
        path: &str,
        name: Option<&str>,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        match self.delegate(Transfer::Export(name.map(str::to_owned)), path)? {
            Some(exchange) => exchange.export(archive, warn),
            None => export::run(&self.0, &normalize(path)?, name, archive, warn),
        }
    }

    /// Starts the transfer in the task's confined process, if it has one and the path is in no volume.
    fn delegate(&self, transfer: Transfer, path: &str) -> Result<Option<Exchange>, Error> {
        let Some(start) = &self.1 else { return Ok(None) };
        match self.0.find(&split(&normalize(path).unwrap_or_default())) {
            Found::Missing | Found::Directory(_, None) => {}
            Found::MountPath(place) | Found::Directory(_, Some(place))
                if matches!(self.0.mounts()[place.mount].source, MountSource::Memory(_)) => {}
            _ => return Ok(None),
        }
        start(transfer, path.to_owned()).map(Some).ok_or_else(remote::interrupted)
    }

    fn root(&self) -> io::Result<cap_std::fs::Dir> {
        self.space()?.directory()
    }

    /// The volume's directory. Fails for any other tree.
    pub fn space(&self) -> io::Result<Arc<Space>> {
        if let Found::MountPath(place) | Found::Directory(_, Some(place)) = self.0.find(&split(""))
            && let Location::Host { space, .. } = Location::new(&self.0, place)?
        {
            return Ok(space);
        }
        Err(io::Error::other("it is not a volume"))
    }
}

/// An absolute path as `/a/b`. The root is the empty string.
fn normalize(path: &str) -> Result<String, Error> {
    Ok(components(path)?.into_iter().flat_map(|name| ["/", name]).collect())
}

/// The names in a normalized path.
fn split(path: &str) -> Vec<String> {
    path.split('/').skip(1).map(str::to_owned).collect()
}
