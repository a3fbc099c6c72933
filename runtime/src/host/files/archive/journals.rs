//! Removes the journal and the log of a database that is being replaced. SQLite finds them by name,
//! and would write their pages into the new database.

use std::io::{self, Read};

use super::location::{Kind, Location};
use super::split;
use crate::host::files::database_locks::MAGIC;
use crate::host::files::tree::{Found, Tree};

/// SQLite's files beside one database, and their directory.
pub(super) struct Journals(Vec<Location>, Location);

impl Journals {
    /// Those beside `path`, if there are any and the file at `content` is a database.
    pub(super) fn find(tree: &Tree, path: &str, content: &str) -> io::Result<Option<Self>> {
        let locate = |path: &str| match tree.find(&split(path)) {
            Found::MountPath(place) | Found::Directory(_, Some(place)) => {
                Location::new(tree, place).ok()
            }
            _ => None,
        };
        let file =
            |path: &str| locate(path).filter(|it| it.stat().is_ok_and(|it| it.kind == Kind::File));
        let ends = ["-journal", "-wal", "-shm"].into_iter();
        let files = Vec::from_iter(ends.filter_map(|end| file(&format!("{path}{end}"))));
        let Some(content) = files.first().and_then(|_| file(content)) else { return Ok(None) };
        let mut start = Vec::new();
        content.open()?.take(MAGIC.len() as u64).read_to_end(&mut start)?;
        let directory = path.rsplit_once('/').and_then(|(parent, _)| locate(parent));
        Ok(directory.filter(|_| start == MAGIC).map(|directory| Self(files, directory)))
    }

    /// No power loss brings them back afterwards.
    pub(super) fn remove(self) -> io::Result<()> {
        self.0.iter().try_for_each(Location::remove)?;
        self.1.sync().or_else(|_| self.1.sync_file_system())
    }
}
