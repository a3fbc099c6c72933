//! Removes the journal and the log of a database that is being replaced. SQLite finds them by name,
//! and would write their pages into the new database.

use std::io::{self, Read};

use skep_storage::SQLITE_MAGIC;
use skep_storage::archive::Kind;

use super::location::Location;
use super::split;
use crate::host::files::tree::{Found, Tree};

/// SQLite's files beside one database, and their directory.
pub(in crate::host::files) struct Journals(Vec<Location>, Location);

impl Journals {
    /// Those beside `path`, if there are any.
    pub(super) fn find(tree: &Tree, path: &str) -> Option<Self> {
        let locate = |path: &str| match tree.find(&split(path)) {
            Found::MountPath(place) | Found::Directory(_, Some(place)) => {
                Location::to_change(tree, place).ok()
            }
            _ => None,
        };
        let file =
            |path: &str| locate(path).filter(|it| it.stat().is_ok_and(|it| it.kind == Kind::File));
        let ends = ["-journal", "-wal", "-shm"].into_iter();
        let files = Vec::from_iter(ends.filter_map(|end| file(&format!("{path}{end}"))));
        let (parent, _) = path.rsplit_once('/').filter(|_| !files.is_empty())?;
        Some(Self(files, locate(parent)?))
    }

    /// Removes them if the `staged` replacement is a database.
    pub(super) fn remove_for(self, staged: &Location) -> io::Result<()> {
        let mut start = Vec::<u8>::new();
        if staged.stat()?.kind == Kind::File {
            staged.open()?.take(SQLITE_MAGIC.len() as u64).read_to_end(&mut start)?;
        }
        if start == SQLITE_MAGIC { self.remove() } else { Ok(()) }
    }

    /// No power loss brings them back afterwards.
    pub(in crate::host::files) fn remove(self) -> io::Result<()> {
        self.0.iter().try_for_each(Location::remove)?;
        self.1.sync().or_else(|_| self.1.sync_file_system())
    }
}
