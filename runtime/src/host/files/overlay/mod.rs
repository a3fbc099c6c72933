//! An image's directory, as one task has changed it.
//!
//! The image is the *lower* directory, and never changes. The *upper* one, in the task's
//! [`WritableLayer`], has each new or changed entry at the same path, and wins. A set in memory
//! hides the lower entries that were removed. If both have a visible entry, they are of one kind.
//! A layer that outlives its task also has a [journal](kept).
//!
//! A link in one directory may lead into the other, so [`Overlay::walk`] follows links itself. The
//! kernel gets only paths whose parents were found to be directories, under the lock that every
//! change takes, and it never follows the last name. All functions here block.

mod calls;
mod changes;
mod kept;
mod metadata;
mod moves;
mod open;
mod outside;
#[cfg(test)]
mod tests;
pub(super) mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, RwLock};
use rustix::fs::{Dir, FileType, Mode, OFlags, openat, readlinkat};
use rustix::io::Errno;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;
use xxhash_rust::xxh3::xxh3_128;

pub(super) use self::calls::{OverlayDirectory, OverlayTarget};
use self::kept::{Journal, Mark};
use self::metadata::{Identity, Metadata};
pub(super) use self::open::OpenFile;
use super::WritableLayer;
use super::listing::{self, Reader};

/// How many links one path may lead through, as on Linux.
const LINKS_MAX: usize = 40;
/// The names that one path and its links may have. Each costs a system call.
const STEPS_MAX: usize = 512;

/// An image's directory with a task's changes.
pub(crate) struct Overlay {
    pub(super) layer: Arc<WritableLayer>,
    /// Its path in the task; empty for the root.
    mounted_at: String,
    lower: Option<Arc<File>>,
    /// The paths that the task's tree has above it, parents first.
    covered: Vec<(String, Cover)>,
    /// The name of its upper directory, if the layer outlives the task.
    kept_as: Option<String>,
    /// Set once the changes of earlier tasks apply to this one's image.
    resumed: OnceLock<()>,
    state: Arc<RwLock<State>>,
    /// Locked after `state`.
    open: Mutex<BTreeMap<Identity, Weak<OpenFile>>>,
}

/// What the task's tree has at a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cover {
    /// A virtual directory, in which the task can write although the image may lack it.
    Directory,
    /// A mount or a virtual file. Only a link leads beneath it, and a write there would be lost.
    Mount,
}

#[derive(Default)]
pub(super) struct State {
    upper: Option<OwnedFd>,
    /// The hashes of the removed lower paths. The image's size bounds them.
    hidden: BTreeSet<u128>,
    /// The original of each copy, whose identity it keeps.
    origins: BTreeMap<Identity, Identity>,
    journal: Journal,
}

/// A path without links, such as `./app/x`, and its visible entries.
struct Place {
    path: String,
    upper: Option<Metadata>,
    lower: Option<Metadata>,
}

/// A place, which need not exist, and the directories that lead to it.
struct Walk {
    parents: Vec<Place>,
    last: Place,
}

impl Place {
    fn found(&self) -> io::Result<Metadata> {
        Ok(self.upper.or(self.lower).ok_or(Errno::NOENT)?)
    }

    fn kind(&self) -> Option<FileType> {
        let of_root = (self.path == ".").then_some(FileType::Directory);
        self.upper.or(self.lower).map(|found| found.kind).or(of_root)
    }

    fn require_directory(&self) -> io::Result<()> {
        match self.kind() {
            Some(FileType::Directory) => Ok(()),
            Some(_) => Err(Errno::NOTDIR.into()),
            None => Err(Errno::NOENT.into()),
        }
    }
}

impl State {
    fn upper(&self) -> io::Result<BorrowedFd<'_>> {
        Ok(self.upper.as_ref().ok_or(Errno::NOENT)?.as_fd())
    }

    fn is_hidden(&self, path: &str) -> bool {
        self.hidden.contains(&xxh3_128(path.as_bytes()))
    }

    fn identity(&self, found: &Metadata) -> Identity {
        *self.origins.get(&found.identity).unwrap_or(&found.identity)
    }
}

impl Overlay {
    /// `component` is the one of an app that has this overlay to itself, or empty.
    pub(super) fn new(
        layer: Arc<WritableLayer>,
        (component, mounted_at): (&str, String),
        lower: Option<Arc<File>>,
        covered: Vec<(String, Cover)>,
    ) -> Arc<Self> {
        let name = || format!("{:032x}", xxh3_128(format!("{component}{mounted_at}").as_bytes()));
        let kept_as = layer.is_kept().then(name);
        let state = kept_as.as_ref().map(|name| layer.shared_state(name)).unwrap_or_default();
        let (resumed, open) = Default::default();
        Arc::new(Self { layer, mounted_at, lower, covered, kept_as, resumed, state, open })
    }

    fn hide(&self, state: &mut State, place: &Place) -> io::Result<()> {
        self.record(state, Mark::Removed, place)?;
        state.hidden.extend(place.lower.map(|_| xxh3_128(place.path.as_bytes())));
        Ok(())
    }

    /// The directory that has the entry at `path`, and its path there.
    pub(super) fn locate(
        &self,
        path: &str,
        links: PathFlags,
    ) -> io::Result<(cap_std::fs::Dir, String)> {
        let state = self.read()?;
        let place = self.walk(&state, path, links)?.last;
        Ok((cap_std::fs::Dir::reopen_dir(&self.side(&state, &place)?)?, place.path))
    }

    pub(super) fn read_link(&self, path: &str) -> io::Result<String> {
        let state = self.read()?;
        self.link_target(&state, &self.walk(&state, path, PathFlags::empty())?.last)
    }

    /// Lists the lower entries first, so that one that is copied meanwhile appears exactly once.
    pub(super) fn list(self: &Arc<Self>, path: &str) -> io::Result<Reader> {
        let state = self.read()?;
        let place = self.walk(&state, path, PathFlags::SYMLINK_FOLLOW)?.last;
        place.require_directory()?;
        let mut lower = place.lower.map(|_| entries(self.lower()?, &place.path)).transpose()?;
        let mut upper = place.upper.map(|_| entries(state.upper()?, &place.path)).transpose()?;
        // Without the lock, the upper path may come to lead elsewhere.
        let (overlay, place) = (self.clone(), Place { upper: None, ..place });
        Ok(Box::new(move || {
            let state = overlay.state.read();
            let mut batch = lower.as_mut().map(listing::read).transpose()?.unwrap_or_default();
            if batch.is_empty() {
                lower = None;
                batch = upper.as_mut().map(listing::read).transpose()?.unwrap_or_default();
            }
            for slot in &mut batch {
                let Some(entry) = slot else { continue };
                let is_skipped = match lower {
                    Some(_) => state.is_hidden(&format!("{}/{}", place.path, entry.name)),
                    None => overlay.child(&state, &place, &entry.name)?.lower.is_some(),
                };
                if is_skipped {
                    *slot = None;
                }
            }
            Ok(batch)
        }))
    }

    fn stat(&self, path: &str, links: PathFlags) -> io::Result<Metadata> {
        let state = self.read()?;
        let found = self.walk(&state, path, links)?.last.found()?;
        Ok(Metadata { identity: state.identity(&found), ..found })
    }

    /// Resolves a path. With a slash at its end, it cannot name a file.
    fn walk(&self, state: &State, path: &str, links: PathFlags) -> io::Result<Walk> {
        let root = |side: io::Result<BorrowedFd<'_>>| side.ok().map(Metadata::of).transpose();
        let (upper, lower) = (root(state.upper())?, root(self.lower())?);
        let (mut parents, mut last) = (Vec::new(), Place { path: ".".to_owned(), upper, lower });
        let mut pending = Vec::from_iter(reversed_names(path));
        let (mut steps, mut followed) = (0, 0);
        while let Some(name) = pending.pop() {
            steps += 1;
            if steps + pending.len() > STEPS_MAX {
                return Err(Errno::NAMETOOLONG.into());
            }
            last.require_directory()?;
            if name == ".." {
                last = parents.pop().ok_or(Errno::PERM)?;
            } else if name != "." {
                let next = self.child(state, &last, &name)?;
                let follows = links.contains(PathFlags::SYMLINK_FOLLOW) || !pending.is_empty();
                if !follows || next.kind() != Some(FileType::Symlink) {
                    parents.push(std::mem::replace(&mut last, next));
                    continue;
                }
                followed += 1;
                match self.link_target(state, &next)? {
                    _ if followed > LINKS_MAX => return Err(Errno::LOOP.into()),
                    target if target.starts_with('/') => return Err(Errno::PERM.into()),
                    target => pending.extend(reversed_names(&target)),
                }
            }
        }
        if path.ends_with('/') && last.kind().is_some() {
            last.require_directory()?;
        }
        Ok(Walk { parents, last })
    }

    fn child(&self, state: &State, parent: &Place, name: &str) -> io::Result<Place> {
        let mut place = Place { path: format!("{}/{name}", parent.path), upper: None, lower: None };
        if parent.upper.is_some() {
            place.upper = Metadata::at(state.upper()?, &place.path)?;
        }
        if parent.lower.is_some() && !state.is_hidden(&place.path) {
            // Their kinds can differ on a disk that ignores case.
            let is_alike = |lower: &Metadata| place.upper.is_none_or(|it| it.kind == lower.kind);
            place.lower = Metadata::at(self.lower()?, &place.path)?.filter(is_alike);
        }
        Ok(place)
    }

    fn link_target(&self, state: &State, place: &Place) -> io::Result<String> {
        let target = readlinkat(self.side(state, place)?, &place.path, Vec::new())?;
        Ok(target.into_string().map_err(|_| Errno::ILSEQ)?)
    }

    /// The directory whose entry the task sees.
    fn side<'a>(&'a self, state: &'a State, place: &Place) -> io::Result<BorrowedFd<'a>> {
        place.found()?;
        if place.upper.is_some() { state.upper() } else { self.lower() }
    }

    fn lower(&self) -> io::Result<BorrowedFd<'_>> {
        Ok(self.lower.as_ref().ok_or(Errno::NOENT)?.as_fd())
    }
}

fn reversed_names(path: &str) -> impl Iterator<Item = String> {
    path.rsplit('/').filter(|name| !name.is_empty()).map(str::to_owned)
}

fn open_file(side: BorrowedFd<'_>, path: &str, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(side, path, flags, Mode::from_raw_mode(0o644))?.into())
}

fn entries(side: BorrowedFd<'_>, path: &str) -> io::Result<Dir> {
    Ok(Dir::new(OwnedFd::from(open_file(side, path, OFlags::DIRECTORY)?))?)
}
