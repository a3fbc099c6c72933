//! Extracts a tar archive in two phases.
//!
//! Each file and link is first staged under a temporary name beside its destination. Once the whole
//! archive has been read, the staged entries are renamed into place. An error before that removes
//! them and the directories created for them. The disk is synced before the renames, so that a power
//! loss replaces no file with an empty one, and again before the import is reported as complete.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::time::{Duration, UNIX_EPOCH};

use skep_api::Error;
use skep_storage::PATH_MAX;
use skep_storage::archive::{Kind, PathBudget, Stat, failed};
use tar::{Archive, Entry, EntryType};
use tokio::runtime::Handle;

use super::journals::Journals;
use super::location::{Location, Zeros};
use super::{normalize, split};
use crate::host::files::tree::{Found, MountSource, Tree};

/// Bytes of headers per entry. The tar crate holds long names and PAX records in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// The longest file name that Linux and in-memory mounts accept.
const NAME_BYTES_MAX: usize = 255;
/// The entries that are synced one by one. Beyond that, syncing the whole file system is faster.
const SYNCED_SINGLY_MAX: usize = 256;

/// How entries reach their destination.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// In two phases.
    Staged,
    /// At once. No entry is tracked, so the caller syncs and cleans up. Hard links, holes, and the
    /// modes and times of directories are kept.
    InPlace,
}

pub(super) fn run(
    tree: &Tree,
    root: &str,
    source: &mut dyn Read,
    method: Method,
    tokio: &Handle,
) -> Result<(), Error> {
    let mut import = Import {
        tree,
        root,
        method,
        tokio,
        nonce: RandomState::new().hash_one(root),
        next_number: 0,
        staged: BTreeMap::new(),
        created: Vec::new(),
        entered: None,
        stated: Vec::new(),
        budget: PathBudget::default(),
    };
    import.create_directories(root, 0o755).map_err(|error| failed("create", root, &error))?;
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let mut archive = Archive::new(Bounded { source, allowance: &allowance });
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        allowance.set(u64::MAX);
        import.stage(&mut entry).map_err(|error| {
            let name = entry.path_bytes();
            failed(
                "import",
                &String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]),
                &error,
            )
        })?;
        allowance.set(HEADER_BYTES_MAX);
    }
    // A sender can still fail after the end marker, for example on a gzip checksum.
    io::copy(source, &mut io::sink()).map_err(unreadable)?;
    import.leave().map_err(|error| failed("write", root, &error))?;
    import.commit()
}

struct Import<'a> {
    tree: &'a Tree,
    root: &'a str,
    method: Method,
    tokio: &'a Handle,
    nonce: u64,
    next_number: u64,
    /// Destinations, each with the number in its temporary name.
    staged: BTreeMap<String, u64>,
    /// New directories, parents first.
    created: Vec<String>,
    /// Those of them that have an entry, by their index.
    stated: Vec<(usize, Stat)>,
    /// The directory that is getting entries in place, as it was before.
    entered: Option<(String, Stat)>,
    budget: PathBudget,
}

impl Import<'_> {
    fn stage(&mut self, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let kind = entry.header().entry_type();
        if kind == EntryType::XGlobalHeader {
            return Ok(());
        }
        let path = self.destination(&entry.path_bytes())?;
        let mode = entry.header().mode().unwrap_or(0o644);
        let age = Duration::from_secs(entry.header().mtime().unwrap_or(0));
        let stat = Stat {
            mode,
            ..Stat::file(entry.size(), UNIX_EPOCH.checked_add(age).unwrap_or(UNIX_EPOCH))
        };
        let mut records = entry.pax_extensions()?.into_iter().flatten().flatten();
        if records.any(|record| record.key_bytes().starts_with(b"GNU.sparse.")) {
            return Err(io::Error::other("PAX sparse files are not supported; use GNU tar format"));
        }
        if self.method == Method::InPlace {
            self.enter(parent_and_name(&path).0)?;
        }
        match kind {
            EntryType::Directory if self.method == Method::InPlace => {
                self.create_directories(&path, mode)?;
                // The root is its own parent.
                self.entered.take_if(|entered| entered.0 == path);
                self.writable(&path)?.set_directory(mode, stat.modified)
            }
            EntryType::Directory => {
                self.create_directories(&path, mode)?;
                let is_new = self.created.last() == Some(&path);
                let index = self.created.len().saturating_sub(1);
                if is_new && self.stated.last().is_none_or(|last| last.0 != index) {
                    self.stated.push((index, stat));
                }
                Ok(())
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.stage_file(&path, &stat, entry)
            }
            EntryType::Link if self.method == Method::InPlace => {
                let target = self.destination(&entry.link_name_bytes().unwrap_or_default())?;
                self.prepare(&path)?.create_hard_link(&self.writable(&target)?)
            }
            // A hard link becomes a copy, because its target may be in another mount.
            EntryType::Link => {
                let target = self.destination(&entry.link_name_bytes().unwrap_or_default())?;
                let Some(number) = self.staged.get(&target) else {
                    return Err(io::Error::other("the hard link's target is not in the archive"));
                };
                let original = self.temporary(&target, *number)?;
                if original.stat()?.kind != Kind::File {
                    return Err(io::Error::other("the hard link's target is not a regular file"));
                }
                self.stage_file(&path, &stat, &mut original.open()?)
            }
            EntryType::Symlink => {
                let target = entry.link_name()?.unwrap_or_default();
                // A move carries them. No task can follow one.
                if target.is_absolute() && self.method != Method::InPlace {
                    return Err(io::Error::other("symbolic links must have relative targets"));
                }
                self.prepare(&path)?.create_symlink(&target)
            }
            _ => Err(io::Error::other("only files, directories and links are supported")),
        }
    }

    /// Gives the directory that was getting entries its mode and time back.
    fn leave(&mut self) -> io::Result<()> {
        let Some((path, stat)) = self.entered.take() else { return Ok(()) };
        self.writable(&path)?.set_directory(stat.mode, stat.modified)
    }

    /// Makes `directory` writable, and leaves the previous one. Entries may come in any order.
    fn enter(&mut self, directory: &str) -> io::Result<()> {
        if self.entered.as_ref().is_some_and(|entered| entered.0 == directory) {
            return Ok(());
        }
        self.leave()?;
        let location = self.writable(directory)?;
        if let Some(stat) = location.stat().ok().filter(|stat| stat.kind == Kind::Directory) {
            if stat.mode & 0o200 == 0 {
                location.set_directory(stat.mode | 0o200, stat.modified)?;
            }
            self.entered = Some((directory.to_owned(), stat));
        }
        Ok(())
    }

    fn stage_file(&mut self, path: &str, stat: &Stat, data: &mut dyn Read) -> io::Result<()> {
        let temporary = self.prepare(path)?;
        // Holes cost no space, so no limit would end the import of a user's huge sparse file.
        let zeros = if self.method == Method::InPlace { Zeros::Skip } else { Zeros::Write };
        temporary.create_file(stat, data, zeros, self.tokio)?;
        if self.is_small() { temporary.sync() } else { Ok(()) }
    }

    /// The path in the tree for a name in the archive.
    fn destination(&self, name: &[u8]) -> io::Result<String> {
        let name =
            str::from_utf8(name).map_err(|_| io::Error::other("the name is not valid UTF-8"))?;
        if name.len() > PATH_MAX || name.split('/').any(|part| part.len() > NAME_BYTES_MAX) {
            return Err(io::Error::other("the name is too long"));
        }
        let path =
            normalize(&format!("{}/{name}", self.root)).ok().filter(|_| !name.starts_with('/'));
        path.ok_or_else(|| io::Error::other("paths must be relative and must not contain `..`"))
    }

    /// Checks that `path` can be replaced, and returns where to stage its new content.
    fn prepare(&mut self, path: &str) -> io::Result<Location> {
        self.create_directories(parent_and_name(path).0, 0o755)?;
        if self.writable(path)?.stat().is_ok_and(|stat| stat.kind == Kind::Directory) {
            return Err(io::Error::other("a directory with that name exists"));
        }
        if self.method == Method::InPlace {
            let location = self.writable(path)?;
            location.reserve(self.tokio)?;
            return Ok(location);
        }
        self.budget.charge(path)?;
        self.next_number += 1;
        // As with tar, the last entry with a name wins.
        if let Some(earlier) = self.staged.insert(path.to_owned(), self.next_number) {
            self.temporary(path, earlier)?.remove()?;
        }
        let temporary = self.temporary(path, self.next_number)?;
        temporary.reserve(self.tokio)?;
        Ok(temporary)
    }

    fn create_directories(&mut self, path: &str, mode: u32) -> io::Result<()> {
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        for prefix in ends.map(|end| &path[..end]) {
            let existing = match self.tree.find(&split(prefix)) {
                Found::Directory(_, Some(place)) if self.tree.mounts()[place.mount].read_only => {
                    continue;
                }
                Found::Directory(_, None) => continue,
                Found::Directory(_, Some(place)) | Found::MountPath(place) => {
                    Location::new(self.tree, place).and_then(|it| it.stat()).ok()
                }
                _ => None,
            };
            match existing {
                Some(stat) if stat.kind == Kind::Directory => {}
                None if !self.staged.contains_key(prefix) => {
                    let location = self.writable(prefix)?;
                    location.reserve(self.tokio)?;
                    location.create_directory(if prefix == path { mode } else { 0o755 })?;
                    if self.method == Method::Staged {
                        self.created.push(prefix.to_owned());
                        self.budget.charge(prefix)?;
                    }
                }
                _ => return Err(io::Error::other(format!("{prefix:?} is not a directory"))),
            }
        }
        Ok(())
    }

    fn writable(&self, path: &str) -> io::Result<Location> {
        let reason = match self.tree.find(&split(path)) {
            Found::MountPath(place) | Found::Directory(_, Some(place))
                if self.tree.is_layer(&place) =>
            {
                return Location::to_change(self.tree, place);
            }
            Found::MountPath(place) | Found::Directory(_, Some(place))
                if !self.tree.mounts()[place.mount].is_image =>
            {
                if !self.tree.mounts()[place.mount].read_only {
                    return Location::new(self.tree, place);
                }
                "the mount is read-only"
            }
            Found::File(file) if file.mounted.is_some() => {
                "it is a mounted file, which only `skep cp FILE TASK:PATH` can overwrite"
            }
            Found::File(_) => "it is a config or a secret",
            _ => "the path is not in a volume or another writable mount",
        };
        Err(io::Error::other(reason))
    }

    fn temporary(&self, path: &str, number: u64) -> io::Result<Location> {
        let parent = parent_and_name(path).0;
        self.writable(&format!("{parent}/.skep-import-{:x}-{number}", self.nonce))
    }

    fn commit(mut self) -> Result<(), Error> {
        if !self.is_small() {
            self.sync_mounts().map_err(|error| failed("write", self.root, &error))?;
        }
        // A database sorts before its journals, so those of the archive are still staged.
        for (path, number) in &self.staged {
            self.temporary(path, *number)
                .and_then(|temporary| {
                    Journals::find(self.tree, path)
                        .map_or(Ok(()), |it| it.remove_for(&temporary))?;
                    temporary.rename(parent_and_name(path).1)
                })
                .map_err(|error| {
                    failed("replace", path, &error).hint("the import is incomplete; repeat it")
                })?;
        }
        for (index, stat) in &self.stated {
            // A running task may have removed it. It stays writable for tasks and later imports.
            let location = self.writable(&self.created[*index]);
            let _ = location.and_then(|it| it.set_directory(stat.mode | 0o700, stat.modified));
        }
        let synced = if self.is_small() { self.sync_directories() } else { self.sync_mounts() };
        self.staged.clear();
        self.created.clear();
        synced.map_err(|error| failed("write", self.root, &error))
    }

    fn is_small(&self) -> bool {
        // A confined process may not sync a file system.
        let mut sources = self.tree.mounts().iter().map(|mount| &mount.source);
        self.method == Method::Staged
            && (self.staged.len() + self.created.len() <= SYNCED_SINGLY_MAX
                || sources.any(|it| matches!(it, MountSource::Host(_, space) if space.is_leased())))
    }

    fn sync_directories(&self) -> io::Result<()> {
        let parents = self.staged.keys().chain(&self.created).map(|path| parent_and_name(path).0);
        let changed = BTreeSet::from_iter(parents.chain(self.created.iter().map(String::as_str)));
        let synced = changed.into_iter().try_for_each(|path| self.writable(path)?.sync());
        // A directory may be unreadable, or on a file system that syncs none.
        synced.or_else(|_| self.sync_mounts())
    }

    fn sync_mounts(&self) -> io::Result<()> {
        let mut mounts = BTreeSet::new();
        for path in self.staged.keys().chain(&self.created) {
            if let Found::MountPath(place) | Found::Directory(_, Some(place)) =
                self.tree.find(&split(path))
                && mounts.insert(place.mount)
            {
                Location::to_change(self.tree, place)?.sync_file_system()?;
            }
        }
        Ok(())
    }
}

impl Drop for Import<'_> {
    fn drop(&mut self) {
        let files = self.staged.iter().map(|(path, number)| self.temporary(path, *number));
        let directories = self.created.iter().rev().map(|path| self.writable(path));
        for location in files.chain(directories).flatten() {
            // The entry may never have been created, or a task may have written to the directory.
            let _ = location.remove();
        }
    }
}

fn parent_and_name(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or_default()
}

fn unreadable(error: io::Error) -> Error {
    let text = error.to_string();
    // The tar crate quotes raw header bytes when the input is not a tar archive at all.
    let is_readable = text.chars().all(|c| matches!(c, ' '..='~'));
    let reason = if is_readable { &text } else { "a header is corrupt or in another format" };
    Error::invalid(format!("invalid tar archive: {reason}"))
        .hint("nothing was changed; check the archive with `tar -tf`")
}

/// Fails when the allowance is used up, and at the end of the input: the tar crate would accept an
/// archive that is cut off between two entries.
struct Bounded<'a> {
    source: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for Bounded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        if read == 0 && !buffer.is_empty() {
            return Err(io::Error::other("the archive is truncated"));
        }
        let Some(left) = self.allowance.get().checked_sub(read as u64) else {
            return Err(io::Error::other(format!("a header exceeds {HEADER_BYTES_MAX} bytes")));
        };
        self.allowance.set(left);
        Ok(read)
    }
}
