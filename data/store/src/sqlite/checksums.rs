//! The page checksums of a plain store, which SQLite's VFS keeps and checks as it does a replica's.
//! Every function blocks.

use std::io;
use std::path::Path;

use skep_sqlite_limits::PageSums;
use skep_wal::StoreFile;

/// The part of a new database whose checksums are computed at once, while a move holds its calls.
/// Any other page gets one when it is first written or captured.
pub(crate) const KNOWN_BYTES_MAX: u64 = 32 << 20;
/// The note of a store that its node has created empty, until its first backup.
pub(crate) const CREATED: [u64; 4] = [0, 0, 1, 0];

/// Gives checksums to a store that is not open. It also works without them, as on a full disk.
pub(crate) fn create(directory: &Path, known_bytes: u64) {
    for file in StoreFile::ALL {
        let path = directory.join(file.name());
        if let Err(error) = PageSums::create_durable(&path, known_bytes) {
            tracing::warn!(?path, %error, "a store's file has no checksums until the next start");
        }
    }
}

/// Those of both databases, if both have them.
pub(crate) fn open(directory: &Path) -> io::Result<Option<[PageSums; 2]>> {
    let [keys, sql] = StoreFile::ALL.map(|file| PageSums::durable(&directory.join(file.name())));
    Ok(keys?.zip(sql?).map(Into::into))
}

/// Changes when SQLite opens a database that has lost commits, or that another program has changed.
pub(crate) fn resets(directory: &Path) -> io::Result<Option<u64>> {
    let Some([keys, sql]) = open(directory)? else { return Ok(None) };
    Ok(Some(keys.resets()?.wrapping_add(sql.resets()?)))
}

/// The database whose log lacks commits, which [`resets`] does not count yet.
pub(crate) fn lost_log(directory: &Path) -> io::Result<Option<StoreFile>> {
    for (file, sums) in StoreFile::ALL.into_iter().zip(open(directory)?.into_iter().flatten()) {
        if sums.has_lost_commits(&directory.join(file.name()))? {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// A `skep_wal::PageCheck`.
pub(crate) fn first_damaged(database: &Path, pages: &[(u32, &[u8])]) -> io::Result<Option<u32>> {
    PageSums::durable(database)?.map_or(Ok(None), |sums| sums.first_damaged(pages))
}
