//! Writes tar archives: of a whole volume, and for the runtime, of any of a task's paths.

mod backup;
mod digest;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use skep_api::{Error, ErrorKind};
use tar::{Builder, EntryType, Header};

/// Memory for the paths that one transfer tracks: about half a million typical entries.
const PATH_MEMORY_MAX: usize = 64 << 20;
/// Bookkeeping per tracked path, in addition to its text.
const PATH_OVERHEAD: usize = 64;

#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    Directory,
    File,
    Symlink(PathBuf),
    /// A device, socket or named pipe.
    Special,
}

pub struct Stat {
    pub kind: Kind,
    pub size: u64,
    pub mode: u32,
    pub modified: SystemTime,
    /// The device and inode of a file that has several names.
    pub inode: Option<(u64, u64)>,
}

/// Writes the entries of an archive.
pub struct Writer<'a> {
    root: &'a str,
    /// The name of the root's entry. Without one, only a whole volume has that entry, as `.`.
    root_name: Option<&'a str>,
    /// Dropping a builder writes the end marker, which would make a failed export look complete.
    archive: ManuallyDrop<Builder<&'a mut dyn Write>>,
    warn: &'a mut dyn FnMut(String),
    links: Option<Links>,
    /// Whether it is for a move, which keeps absolute links and has no use for sockets or pipes.
    is_for_move: bool,
}

/// The first name of each file that has several. Beyond the budget, each name gets a copy.
#[derive(Default)]
struct Links {
    /// The time tells a reused inode apart.
    names: BTreeMap<((u64, u64), SystemTime), String>,
    budget: PathBudget,
}

impl Stat {
    pub fn directory(modified: SystemTime) -> Self {
        Self { kind: Kind::Directory, size: 0, mode: 0o755, modified, inode: None }
    }

    pub fn file(size: u64, modified: SystemTime) -> Self {
        Self { kind: Kind::File, size, mode: 0o644, modified, inode: None }
    }
}

impl<'a> Writer<'a> {
    /// For a whole volume. It stores a file with several names only once.
    fn of_volume(archive: &'a mut dyn Write, warn: &'a mut dyn FnMut(String)) -> Self {
        let archive = ManuallyDrop::new(Builder::new(archive));
        Self {
            root: "",
            root_name: None,
            archive,
            warn,
            links: Some(Links::default()),
            is_for_move: false,
        }
    }

    /// For the entries at and below `root`.
    pub fn of_path(
        root: &'a str,
        root_name: Option<&'a str>,
        archive: &'a mut dyn Write,
        warn: &'a mut dyn FnMut(String),
    ) -> Self {
        Self { root, root_name, links: None, ..Self::of_volume(archive, warn) }
    }

    pub fn warn(&mut self, warning: String) {
        (self.warn)(warning);
    }

    pub fn finish(&mut self) -> io::Result<()> {
        self.archive.finish()
    }

    /// The name for the header of `path`, unless it has no entry.
    fn begin_entry(&mut self, path: &str) -> io::Result<Option<String>> {
        let below = &path[self.root.len()..];
        let name = match self.root_name {
            None if below.is_empty() && self.links.is_some() => ".".to_owned(),
            None => return Ok(below.get(1..).map(str::to_owned)),
            Some("/") if !below.is_empty() => below.to_owned(),
            Some(name) => format!("{name}{below}"),
        };
        // Docker's client renames entries by these prefixes, which the tar crate does not write.
        if name.starts_with('/') || name.starts_with("./") {
            self.archive.append_pax_extensions([("path", name.as_bytes())])?;
            return Ok(Some("entry".to_owned()));
        }
        Ok(Some(name))
    }

    pub fn append(&mut self, path: &str, stat: &Stat, data: &mut dyn Read) -> io::Result<()> {
        let skipped = match &stat.kind {
            Kind::Special if self.is_for_move => return Ok(()),
            // No task can follow it, and an import would reject the whole archive.
            Kind::Symlink(target) if target.is_absolute() && !self.is_for_move => {
                Some(format!("it links to the absolute path {target:?}"))
            }
            Kind::Special => Some("it is a device, socket or named pipe".to_owned()),
            _ => None,
        };
        if let Some(reason) = skipped {
            if path == self.root {
                return Err(io::Error::other(reason));
            }
            (self.warn)(format!("skipped {path:?}: {reason}"));
            return Ok(());
        }
        let name = self.begin_entry(path)?;
        let Some(name) = name.as_deref() else { return Ok(()) };
        let mut header = Header::new_gnu();
        header.set_size(stat.size);
        header.set_mode(stat.mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(stat.modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        if let (Some(links), Some(inode)) = (&mut self.links, stat.inode) {
            let file = (inode, stat.modified);
            if let Some(first) = links.names.get(&file) {
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                return self.archive.append_link(&mut header, name, first);
            }
            if links.budget.charge(name).is_ok() {
                links.names.insert(file, name.to_owned());
            }
        }
        match &stat.kind {
            Kind::Directory => header.set_entry_type(EntryType::Directory),
            Kind::Symlink(target) => {
                header.set_entry_type(EntryType::Symlink);
                return self.archive.append_link(&mut header, name, target);
            }
            _ => header.set_entry_type(EntryType::Regular),
        }
        let mut data = data.take(stat.size);
        self.archive.append_data(&mut header, name, &mut data)?;
        match data.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("the file shrank during the export; try again")),
        }
    }
}

/// Counts tracked paths against [`PATH_MEMORY_MAX`].
#[derive(Default)]
pub struct PathBudget(usize);

impl PathBudget {
    pub fn charge(&mut self, path: &str) -> io::Result<()> {
        self.0 += path.len() + PATH_OVERHEAD;
        match self.0 > PATH_MEMORY_MAX {
            true => Err(io::Error::other("too many entries for one transfer; copy them in parts")),
            false => Ok(()),
        }
    }

    pub fn refund(&mut self, path: &str) {
        self.0 = self.0.saturating_sub(path.len() + PATH_OVERHEAD);
    }
}

pub fn failed(action: &str, path: &str, error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            let message = format!("{path:?} does not fit: the mount or the disk is full");
            Error::new(ErrorKind::FailedPrecondition, message)
                .hint("`skep system df` shows disk usage")
        }
        _ => Error::invalid(format!("cannot {action} {path:?}: {error}")),
    }
}
