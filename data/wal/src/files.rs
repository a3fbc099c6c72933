//! A store's files. A tenant's process can write their directory, so each is checked when opened.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::invalid;

/// One of the two databases of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StoreFile {
    /// The key-value data.
    KeyValue,
    /// The guest's SQL database.
    Sql,
}

/// A store's directory, and the descriptors of the databases that were read.
///
/// Closing any descriptor of a file releases all POSIX locks that the process has on it, including
/// SQLite's. So keep this value for as long as the process has a connection to the store.
#[derive(Debug)]
pub struct StoreFiles {
    directory: PathBuf,
    databases: [OnceLock<File>; 2],
}

/// Changes whenever a database file is written or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) inode: u64,
    pub(crate) bytes: u64,
    modified: (i64, i64),
}

impl StoreFile {
    /// Both files, in the order of [`Self::index`].
    pub const ALL: [Self; 2] = [Self::KeyValue, Self::Sql];

    /// Its place in [`Self::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }

    /// The name of the database file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyValue => "key-value.db",
            Self::Sql => "sqlite.db",
        }
    }

    /// The name of its write-ahead log.
    pub const fn log_name(self) -> &'static str {
        match self {
            Self::KeyValue => "key-value.db-wal",
            Self::Sql => "sqlite.db-wal",
        }
    }
}

impl StoreFiles {
    /// Opens nothing yet.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), databases: Default::default() }
    }

    pub(crate) fn path(&self, file: StoreFile) -> PathBuf {
        self.directory.join(file.name())
    }

    pub(crate) fn stamp(&self, file: StoreFile) -> io::Result<Stamp> {
        let found = self.directory.join(file.name()).symlink_metadata();
        found.map(|found| Stamp::of(&found)).map_err(|error| explain(file, error))
    }

    /// The database file, which must still be the one with this inode.
    pub(crate) fn database(&self, file: StoreFile, inode: u64) -> io::Result<&File> {
        let slot = &self.databases[file.index()];
        let database = match slot.get() {
            Some(database) => database,
            None => {
                let opened = open(&self.directory.join(file.name()), OFlags::RDONLY);
                let opened = opened.map_err(|error| explain(file, error))?;
                slot.get_or_init(|| opened)
            }
        };
        if database.metadata()?.ino() != inode {
            return Err(invalid(format!("the store's file {} was replaced", file.name())));
        }
        Ok(database)
    }

    /// The write-ahead log, if it exists. SQLite holds no lock on it.
    pub(crate) fn log(&self, file: StoreFile) -> io::Result<Option<File>> {
        self.open_existing(file.log_name())
    }

    /// The file with the log's seal, if it has one.
    pub(crate) fn sums(&self, file: StoreFile) -> io::Result<Option<File>> {
        self.open_existing(&format!("{}-sums", file.name()))
    }

    fn open_existing(&self, name: &str) -> io::Result<Option<File>> {
        match open(&self.directory.join(name), OFlags::RDONLY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }
}

impl Stamp {
    fn of(file: &Metadata) -> Self {
        Self { inode: file.ino(), bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()) }
    }
}

/// Opens a regular file, without following a symbolic link or waiting for a pipe.
pub(crate) fn open(path: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR)?);
    if !file.metadata()?.is_file() {
        return Err(invalid("a file of the store is not a regular file"));
    }
    Ok(file)
}

/// Fills `buffer` from `offset`. Returns `false` if the file ends earlier; the rest is then zero.
pub(crate) fn read_at(file: &File, mut buffer: &mut [u8], mut offset: u64) -> io::Result<bool> {
    while !buffer.is_empty() {
        match file.read_at(buffer, offset) {
            Ok(0) => {
                buffer.fill(0);
                return Ok(false);
            }
            Ok(count) => {
                buffer = &mut buffer[count..];
                offset += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

pub(crate) fn missing(file: StoreFile) -> io::Error {
    let message = format!("the store's file {} is missing on its home node", file.name());
    io::Error::new(io::ErrorKind::NotFound, message)
}

fn explain(file: StoreFile, error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::NotFound => missing(file),
        kind => io::Error::new(kind, format!("cannot open the store's {}: {error}", file.name())),
    }
}
