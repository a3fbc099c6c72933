//! Directory listings.
//!
//! They are read on demand, in batches: a volume may hold more names than fit in a node's memory,
//! and a guest may open many listings.

use std::collections::{BTreeSet, VecDeque};
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, DirectoryEntry, ErrorCode};

use super::memory::Open;
use super::open_files::ListingPermit;

/// How many names of a directory are read at once.
const BATCH: usize = 256;
/// The same for a tmpfs, where reading is cheap and buffered names are not charged.
const MEMORY_BATCH: usize = 1;

/// The entries of a directory that the guest has not read yet.
pub(crate) struct Listing {
    next: VecDeque<DirectoryEntry>,
    /// The source of the next batch; `None` after the last.
    more: Option<More>,
    /// Names of the upper layer, which hide those beneath.
    upper: BTreeSet<String>,
}

/// The rest of a directory.
enum More {
    Host(Reader, ListingPermit),
    /// A directory in memory, and the name after which to continue.
    Memory(Arc<Open>, Vec<String>, Option<String>),
}

impl Listing {
    /// A listing of exactly these names.
    pub(super) fn of(names: Vec<(String, DescriptorType)>) -> Self {
        let next = names.into_iter().map(|(name, type_)| DirectoryEntry { type_, name }).collect();
        Self { next, more: None, upper: BTreeSet::new() }
    }

    /// These names, followed by the other entries of a directory in memory.
    pub(super) fn over_memory(
        names: Vec<(String, DescriptorType)>,
        directory: Arc<Open>,
        path: Vec<String>,
    ) -> Self {
        let upper = names.iter().map(|(name, _)| name.clone()).collect();
        Self { more: Some(More::Memory(directory, path, None)), upper, ..Self::of(names) }
    }

    /// The same with a directory of the host.
    pub(super) fn over_host(
        names: Vec<(String, DescriptorType)>,
        directory: impl AsFd,
        permit: ListingPermit,
    ) -> FsResult<Self> {
        // A new descriptor, so that listings of one directory do not share their position.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut directory = rustix::fs::openat(directory, ".", flags, Mode::empty())
            .and_then(Dir::new)
            .map_err(std::io::Error::from)?;
        Ok(Self::over_reader(names, Box::new(move || read(&mut directory)), permit))
    }

    pub(super) fn over_reader(
        names: Vec<(String, DescriptorType)>,
        reader: Reader,
        permit: ListingPermit,
    ) -> Self {
        let upper = names.iter().map(|(name, _)| name.clone()).collect();
        Self { more: Some(More::Host(reader, permit)), upper, ..Self::of(names) }
    }

    pub(crate) async fn next(&mut self) -> FsResult<Option<DirectoryEntry>> {
        loop {
            if let Some(entry) = self.next.pop_front() {
                return Ok(Some(entry));
            }
            let entries = match self.more.take() {
                None => return Ok(None),
                Some(More::Host(mut reader, permit)) => {
                    let lease = permit.0.threads.lease();
                    // The permit stays with the operation, which a cancelled call leaves queued.
                    let work = move || (reader(), reader, permit);
                    let batch = lease.enter(|| tokio::task::spawn_blocking(work)).await;
                    let (entries, reader, permit) = batch.map_err(|_| ErrorCode::Io)?;
                    let entries = entries?;
                    if !entries.is_empty() {
                        self.more = Some(More::Host(reader, permit));
                    }
                    entries
                }
                Some(More::Memory(directory, path, after)) => {
                    let names = directory.list(&path, after.as_deref(), MEMORY_BATCH)?;
                    if let Some((last, _)) = names.last() {
                        self.more = Some(More::Memory(directory, path, Some(last.clone())));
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

type Batch = std::io::Result<Vec<Option<DirectoryEntry>>>;
/// Returns a directory's next batch. Blocks.
pub(super) type Reader = Box<dyn FnMut() -> Batch + Send + Sync>;

/// The next batch; empty at the end. A name that is not UTF-8 cannot be passed to the guest, and is
/// skipped.
pub(super) fn read(directory: &mut Dir) -> Batch {
    let mut entries = Vec::new();
    while entries.len() < BATCH {
        let Some(entry) = directory.next().transpose()? else { break };
        let Ok(name) = entry.file_name().to_str() else {
            entries.push(None);
            continue;
        };
        if name == "." || name == ".." {
            continue;
        }
        let kind = match entry.file_type() {
            // Some file systems do not report the type in a listing.
            FileType::Unknown => directory
                .fd()
                .and_then(|fd| rustix::fs::statat(fd, name, AtFlags::SYMLINK_NOFOLLOW))
                .map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode)),
            kind => kind,
        };
        entries.push(Some(DirectoryEntry { type_: for_guest(kind), name: name.to_owned() }));
    }
    Ok(entries)
}

pub(super) fn for_guest(kind: FileType) -> DescriptorType {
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
