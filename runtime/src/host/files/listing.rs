//! Listings of folders.
//!
//! They are read as the guest asks, some names at a time: a volume may hold more names than a node
//! has memory for, and a guest may open many listings.

use std::collections::{BTreeSet, VecDeque};
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, DirectoryEntry, ErrorCode};

use super::memory::Open;
use super::open_files::ListingPermit;

/// How many names of a folder are read at once.
const BATCH: usize = 256;
/// The same for a tmpfs, where reading is cheap and buffered names are not charged.
const MEMORY_BATCH: usize = 1;

/// The names in a folder that are still to be told.
pub(super) struct Listing {
    next: VecDeque<DirectoryEntry>,
    /// Where more comes from; none after the last.
    more: Option<More>,
    /// Names of the upper layer, which hide those beneath.
    upper: BTreeSet<String>,
}

/// The rest of a folder.
enum More {
    Host(Dir, ListingPermit),
    /// A folder in memory, behind this name.
    Memory(Arc<Open>, Vec<String>, Option<String>),
}

impl Listing {
    /// These names and no others.
    pub(super) fn of(names: Vec<(String, DescriptorType)>) -> Self {
        let next = names.into_iter().map(|(name, type_)| DirectoryEntry { type_, name }).collect();
        Self { next, more: None, upper: BTreeSet::new() }
    }

    /// These names, and those beneath which are others, of a folder in memory.
    pub(super) fn over_memory(
        names: Vec<(String, DescriptorType)>,
        folder: Arc<Open>,
        path: Vec<String>,
    ) -> Self {
        let upper = names.iter().map(|(name, _)| name.clone()).collect();
        Self { more: Some(More::Memory(folder, path, None)), upper, ..Self::of(names) }
    }

    /// The same with a folder of the host.
    pub(super) fn over_host(
        names: Vec<(String, DescriptorType)>,
        folder: impl AsFd,
        permit: ListingPermit,
    ) -> FsResult<Self> {
        let upper = names.iter().map(|(name, _)| name.clone()).collect();
        // A descriptor of its own: listings of one folder do not share their place in it.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = rustix::fs::openat(folder, ".", flags, Mode::empty())
            .and_then(Dir::new)
            .map_err(std::io::Error::from)?;
        Ok(Self { more: Some(More::Host(folder, permit)), upper, ..Self::of(names) })
    }

    pub(super) async fn next(&mut self) -> FsResult<Option<DirectoryEntry>> {
        loop {
            if let Some(entry) = self.next.pop_front() {
                return Ok(Some(entry));
            }
            let entries = match self.more.take() {
                None => return Ok(None),
                Some(More::Host(folder, permit)) => {
                    let lease = permit.0.threads.lease();
                    // The permit stays with the operation, which a cancelled call leaves queued.
                    let work = move || (read(folder), permit);
                    let batch = lease.enter(|| tokio::task::spawn_blocking(work)).await;
                    let ((folder, entries), permit) = batch.map_err(|_| ErrorCode::Io)?;
                    let entries = entries.map_err(std::io::Error::from)?;
                    if !entries.is_empty() {
                        self.more = Some(More::Host(folder, permit));
                    }
                    entries
                }
                Some(More::Memory(folder, path, after)) => {
                    let names = folder.list(&path, after.as_deref(), MEMORY_BATCH)?;
                    if let Some((last, _)) = names.last() {
                        self.more = Some(More::Memory(folder, path, Some(last.clone())));
                    }
                    let entry = |(name, type_)| Some(DirectoryEntry { type_, name });
                    names.into_iter().map(entry).collect()
                }
            };
            let shown = |entry: &DirectoryEntry| !self.upper.contains(&entry.name);
            let entries: Vec<_> = entries.into_iter().flatten().filter(shown).collect();
            self.next.extend(entries);
        }
    }
}

type Batch = Result<Vec<Option<DirectoryEntry>>, rustix::io::Errno>;

/// The next names; empty at the end. A name that is no text can't be told to the guest, and is none.
fn read(mut folder: Dir) -> (Dir, Batch) {
    let mut entries = Vec::new();
    while entries.len() < BATCH {
        let entry = match folder.next() {
            None => break,
            Some(Ok(entry)) => entry,
            Some(Err(error)) => return (folder, Err(error)),
        };
        let Ok(name) = entry.file_name().to_str() else {
            entries.push(None);
            continue;
        };
        if name == "." || name == ".." {
            continue;
        }
        let kind = match entry.file_type() {
            // Some file systems do not say it in the listing.
            FileType::Unknown => folder
                .fd()
                .and_then(|fd| rustix::fs::statat(fd, name, AtFlags::SYMLINK_NOFOLLOW))
                .map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode)),
            kind => kind,
        };
        entries.push(Some(DirectoryEntry { type_: for_guest(kind), name: name.to_owned() }));
    }
    (folder, Ok(entries))
}

fn for_guest(kind: FileType) -> DescriptorType {
    match kind {
        FileType::RegularFile => DescriptorType::RegularFile,
        FileType::Directory => DescriptorType::Directory,
        FileType::Symlink => DescriptorType::SymbolicLink,
        FileType::Fifo => DescriptorType::Fifo,
        FileType::Socket => DescriptorType::Socket,
        FileType::CharacterDevice => DescriptorType::CharacterDevice,
        FileType::BlockDevice => DescriptorType::BlockDevice,
        FileType::Unknown => DescriptorType::Unknown,
    }
}
