//! A project's directory, read once. [`Facts`] is plain data: its methods never use the disk.
//!
//! Reading decides nothing. A file that is invalid or unreadable is recorded as such, and fails only a
//! plan that needs it.

mod disk;
mod git;
mod packages;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

pub use self::disk::{Disk, LocalDisk};
pub(crate) use self::packages::{INCOMPLETE, Installed, RECORD, Workspace};
pub use self::read::is_generated;
pub(crate) use self::read::secret_in;
pub(crate) use self::read::{Purpose, is_environment};
use crate::diagnostics::{Error, Origin, Result};
use crate::formats::dockerignore::Rules;
use crate::formats::package::Package;
use crate::formats::{decode, server};

pub(crate) struct Facts {
    /// The canonical path of the directory.
    pub(crate) root: PathBuf,
    /// By their paths below the root, which pass through no link. The root is the empty path.
    entries: BTreeMap<PathBuf, Entry>,
    /// The directories that links point to.
    link_targets: BTreeSet<PathBuf>,
    pub(crate) dockerignore: Result<Rules>,
    /// Empty if the file is missing or invalid.
    pub(crate) package: Package,
    pub(crate) package_error: Option<Error>,
    /// The text of the files that the build scripts name, also outside the project.
    pub(crate) build_files: BTreeMap<String, String>,
    pub(crate) installed: Installed,
    pub(crate) workspace: Option<Workspace>,
    /// The project's own virtual environment has componentize-py.
    pub(crate) has_componentize: bool,
    /// The canonical paths of nearby compose files, and of their secrets and env files.
    pub(crate) compose_secrets: BTreeMap<PathBuf, Origin>,
    /// Why some of those compose files cannot be read, by absolute path.
    pub(crate) unread_compose_files: BTreeMap<PathBuf, Error>,
    /// Why a `.gitignore` cannot be read, by the absolute path of its directory.
    pub(crate) unread_gitignores: BTreeMap<PathBuf, Error>,
    /// Why git could not be asked about a repository, whose ignore files were read instead.
    pub(crate) git_failure: Option<String>,
}

pub(crate) struct Entry {
    /// For a link, that of its target.
    pub(crate) kind: Kind,
    /// The canonical path of a link's target.
    pub(crate) link: Option<PathBuf>,
    /// The rule by which git ignores it.
    pub(crate) ignored: Option<Origin>,
    /// It is ignored or a database, and git's index has it or a file below it.
    pub(crate) is_tracked: bool,
}

pub(crate) enum Kind {
    File {
        /// Only sources and settings are kept.
        content: Option<Result<Vec<u8>>>,
        /// The kind of key, token or backup in it.
        secret: Option<&'static str>,
    },
    Directory {
        /// Sorted. `None` if the directory was not listed.
        names: Option<Result<Vec<OsString>>>,
        /// It holds installed packages or a cache.
        is_generated: bool,
        /// Git would ignore a new file in it, as with `dist/*`.
        ignores_all: bool,
    },
    /// A device, a pipe or a broken link, with the error for a plan that needs it.
    Other(Error),
}

impl Facts {
    /// The entry at a path that passes through no link.
    pub(crate) fn entry(&self, path: &Path) -> Option<&Entry> {
        self.entries.get(path)
    }

    /// Follows the links that stay within the project.
    pub(crate) fn resolve(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        let mut real = PathBuf::new();
        for component in path.as_ref().components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir => real.pop().then_some(())?,
                other => real.push(other),
            }
            let target = self.entry(&real)?.link.as_ref();
            let inside = target.and_then(|target| target.strip_prefix(&self.root).ok());
            if let Some(inside) = inside.filter(|inside| self.entry(inside).is_some()) {
                inside.clone_into(&mut real);
            }
        }
        Some(real)
    }

    pub(crate) fn has(&self, path: impl AsRef<Path>) -> bool {
        self.has_file(&path) || self.has_directory(&path)
    }

    pub(crate) fn has_file(&self, path: impl AsRef<Path>) -> bool {
        matches!(self.kind(path), Some(Kind::File { .. }))
    }

    pub(crate) fn has_directory(&self, path: impl AsRef<Path>) -> bool {
        matches!(self.kind(path), Some(Kind::Directory { .. }))
    }

    pub(crate) fn is_generated(&self, path: impl AsRef<Path>) -> bool {
        matches!(self.kind(path), Some(Kind::Directory { is_generated: true, .. }))
    }

    pub(crate) fn is_key(&self, path: impl AsRef<Path>) -> bool {
        matches!(self.kind(path), Some(Kind::File { secret: Some(_), .. }))
    }

    /// Whether a link leads to the directory, or to one above it.
    pub(crate) fn is_linked(&self, directory: &Path) -> bool {
        directory.ancestors().any(|part| self.link_targets.contains(part))
    }

    /// A directory's entries, sorted.
    pub(crate) fn names(&self, directory: impl AsRef<Path>) -> Vec<&str> {
        let Some(Kind::Directory { names: Some(Ok(names)), .. }) = self.kind(directory) else {
            return Vec::new();
        };
        names.iter().filter_map(|name| name.to_str()).collect()
    }

    /// All paths that were listed, sorted.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.entries.keys().map(PathBuf::as_path)
    }

    pub(crate) fn bytes(&self, path: impl AsRef<Path>) -> Option<&[u8]> {
        self.content(path)?.ok()
    }

    pub(crate) fn text(&self, path: impl AsRef<Path>) -> Option<String> {
        self.bytes(path).map(decode)
    }

    /// Like [`Self::text`], for a file that must be read if it exists.
    pub(crate) fn required_text(&self, path: impl AsRef<Path>) -> Result<Option<String>> {
        // Docker leaves an empty directory where it has mounted a missing file.
        if self.has_directory(&path) && self.names(&path).is_empty() {
            return Err(read::not_a_file(&self.root.join(path), "a directory"));
        }
        self.content(path).transpose().map(|bytes| bytes.map(decode)).map_err(Error::clone)
    }

    pub(crate) fn is_server_source(&self, path: impl AsRef<Path>) -> bool {
        server::is_server_source(path.as_ref(), self.bytes(&path))
    }

    /// Why a file that exists could not be read.
    pub(crate) fn failure(&self, path: impl AsRef<Path>) -> Option<&Error> {
        self.content(path)?.err()
    }

    fn content(&self, path: impl AsRef<Path>) -> Option<Result<&[u8], &Error>> {
        match self.kind(path)? {
            Kind::File { content, .. } => content.as_ref().map(Result::as_deref),
            Kind::Other(error) => Some(Err(error)),
            Kind::Directory { .. } => None,
        }
    }

    fn kind(&self, path: impl AsRef<Path>) -> Option<&Kind> {
        Some(&self.entry(&self.resolve(path)?)?.kind)
    }
}
