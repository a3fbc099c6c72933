//! A checksum for each committed page of one database, in a file beside it. Numbers are big-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | the version of the store |
//! | 4, 4 | the page size, and the length in pages |
//! | 8 | the checksum of the above |
//! | 8 for each page | its checksum, or [`UNKNOWN`] or [`LOST`] |
//!
//! They are computed from the log's entries, and written only when the copy is synced; a replay
//! restores the later ones. Release 0.3.0 keeps none, so a file of an earlier version than its copy
//! is dropped. Every method that returns a `Result` blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use skep_wal::{Segment, StoreFile};

pub(super) const UNKNOWN: u64 = 0;
/// Stands for an unknown checksum that must not be computed, because its page may be lost.
pub(super) const LOST: u64 = u64::MAX;
const HEADER_BYTES: usize = 24;
/// The pages that are read at once: a segment's worth, which delays no write for long.
pub(super) const BATCH_BYTES: u32 = 256 << 10;
/// The checksums that may wait in memory where no sync follows: about 2 MB.
const UNSAVED_MAX: usize = 1 << 16;

/// The size of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shape {
    pub(super) page_size: u32,
    pub(super) pages: u32,
}

/// A segment without its data.
pub(super) struct Digest {
    pub(super) file: StoreFile,
    pub(super) shape: Shape,
    pub(super) sums: Vec<(u32, u64)>,
}

pub(super) struct Checksums {
    path: PathBuf,
    /// When the file was modified, as of the last look.
    modified: Option<SystemTime>,
    pub(super) shape: Shape,
    /// The file's checksums after this page are obsolete.
    saved_pages: u32,
    pub(super) unsaved: BTreeMap<u32, u64>,
    /// The pages whose committed content is in the journal.
    pub(super) journaled: BTreeSet<u32>,
}

/// XXH3, but never [`UNKNOWN`].
pub(super) fn checksum(page: &[u8]) -> u64 {
    skep_sqlite_limits::PageSums::checksum(page)
}

/// Reads zeros beyond the end of the file, as SQLite does.
fn read_padded(file: &File, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let (mut data, mut filled) = (vec![0; bytes], 0);
    while filled < bytes {
        match file.read_at(&mut data[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(data)
}

impl Shape {
    pub(super) fn is_valid(self) -> bool {
        self.page_size.is_power_of_two() && (512..=65536).contains(&self.page_size)
    }

    pub(super) fn bytes(self) -> u64 {
        u64::from(self.pages) * u64::from(self.page_size)
    }

    pub(super) fn offset(self, page: u32) -> u64 {
        u64::from(page.saturating_sub(1)) * u64::from(self.page_size)
    }

    pub(super) fn read(self, database: &File, page: u32) -> io::Result<Vec<u8>> {
        read_padded(database, self.offset(page), self.page_size as usize)
    }

    /// All page numbers, in runs of at most `bytes`.
    pub(super) fn runs(self, bytes: u32) -> impl Iterator<Item = Vec<u32>> + Send {
        let count = bytes / self.page_size;
        let run = move |first: u32| (first..=self.pages).take(count as usize).collect::<Vec<u32>>();
        (1..=self.pages).step_by(count as usize).map(run)
    }
}

impl Digest {
    pub(super) fn of(segment: &Segment) -> Self {
        let shape = Shape { page_size: segment.page_size(), pages: segment.file_pages() };
        let sums = segment.pages().map(|(number, page)| (number, checksum(page))).collect();
        Self { file: segment.file(), shape, sums }
    }
}

impl Checksums {
    /// Those of an empty database.
    pub(super) fn new(directory: &Path, file: StoreFile) -> Self {
        let path = directory.join(format!("{}.sums", file.name()));
        let (unsaved, journaled) = Default::default();
        Self {
            path,
            modified: None,
            shape: Shape { page_size: 512, pages: 0 },
            saved_pages: 0,
            unsaved,
            journaled,
        }
    }

    /// Returns whether checksums were saved for `version` or a later one. If not, all are unknown.
    pub(super) fn load(&mut self, version: u64) -> io::Result<bool> {
        if let Ok(header) = File::open(&self.path).and_then(|it| read_padded(&it, 0, HEADER_BYTES))
        {
            let mut fields = &header[..];
            let saved = fields.get_u64();
            let shape = Shape { page_size: fields.get_u32(), pages: fields.get_u32() };
            if saved >= version && header == encode_header(saved, shape) {
                (self.shape, self.saved_pages) = (shape, shape.pages);
                self.has_changed();
                return Ok(true);
            }
            fs::remove_file(&self.path)?;
        }
        let database = File::open(self.path.with_extension(""))?;
        let page_size = match read_padded(&database, 16, 2)?.as_slice().get_u16() {
            1 => 65536,
            size => u32::from(size).next_power_of_two().max(512),
        };
        let pages = database.metadata()?.len().div_ceil(page_size.into()) as u32;
        self.shape = Shape { page_size, pages };
        Ok(false)
    }

    /// Enters a committed segment.
    pub(super) fn record(&mut self, digest: &Digest) {
        let kept =
            if digest.shape.page_size == self.shape.page_size { digest.shape.pages } else { 0 };
        if kept < self.shape.pages {
            self.unsaved.retain(|page, _| *page <= kept);
            self.saved_pages = self.saved_pages.min(kept);
        }
        self.shape = digest.shape;
        self.unsaved.extend(digest.sums.iter().copied());
    }

    /// Whether the database file must hold the committed content of `page`.
    pub(super) fn is_in_file(&self, page: u32) -> bool {
        (1..=self.shape.pages).contains(&page) && !self.journaled.contains(&page)
    }

    /// The checksums of `pages`.
    pub(super) fn get(&self, pages: &[u32]) -> io::Result<Vec<u64>> {
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let mut sums = Vec::with_capacity(pages.len());
        for run in pages.chunk_by(|a, b| a.checked_add(1) == Some(*b)) {
            // Unreadable checksums are computed again.
            let saved =
                file.as_ref().and_then(|it| read_padded(it, slot(run[0]), 8 * run.len()).ok());
            let mut saved = saved.as_deref().unwrap_or_default();
            for page in run {
                let sum = saved.try_get_u64().ok().filter(|_| *page <= self.saved_pages);
                sums.push(self.unsaved.get(page).copied().or(sum).unwrap_or(UNKNOWN));
            }
        }
        Ok(sums)
    }

    pub(super) fn all(&self) -> io::Result<Vec<u64>> {
        self.get(&Vec::from_iter(1..=self.shape.pages))
    }

    /// Whether the file has changed since it was loaded, saved or last looked at. Blocks.
    pub(super) fn has_changed(&mut self) -> bool {
        let modified = self.path.metadata().and_then(|it| it.modified()).ok();
        std::mem::replace(&mut self.modified, modified) != modified
    }

    pub(super) fn is_save_due(&self) -> bool {
        self.unsaved.len() >= UNSAVED_MAX
    }

    pub(super) fn save(&mut self, version: u64) -> io::Result<()> {
        let file = super::index::create_file(&self.path)?;
        file.set_len(slot(self.saved_pages + 1))?;
        let unsaved = Vec::from_iter(self.unsaved.iter().map(|(page, sum)| (*page, *sum)));
        for run in unsaved.chunk_by(|a, b| a.0 + 1 == b.0) {
            let bytes = Vec::from_iter(run.iter().flat_map(|(_, sum)| sum.to_be_bytes()));
            file.write_all_at(&bytes, slot(run[0].0))?;
        }
        file.write_all_at(&encode_header(version, self.shape), 0)?;
        file.sync_data()?;
        self.has_changed();
        self.unsaved.clear();
        self.saved_pages = self.shape.pages;
        Ok(())
    }
}

fn slot(page: u32) -> u64 {
    HEADER_BYTES as u64 + 8 * u64::from(page.saturating_sub(1))
}

fn encode_header(version: u64, shape: Shape) -> Vec<u8> {
    let mut header = Vec::with_capacity(HEADER_BYTES);
    header.put_u64(version);
    header.put_u32(shape.page_size);
    header.put_u32(shape.pages);
    let sum = checksum(&header);
    header.put_u64(sum);
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_keep_their_format() {
        assert_eq!(checksum(b""), 0x2d06_8005_38d3_94c2);
        let directory = tempfile::tempdir().unwrap();
        let mut sums = Checksums::new(directory.path(), StoreFile::Sql);
        let shape = Shape { page_size: 512, pages: 2 };
        sums.record(&Digest { file: StoreFile::Sql, shape, sums: vec![(2, 7)] });
        sums.save(3).unwrap();
        let header = b"\0\0\0\0\0\0\0\x03\0\0\x02\0\0\0\0\x02";
        let rest = [checksum(header), 0, 7].map(u64::to_be_bytes).concat();
        let stored = fs::read(directory.path().join("sqlite.db.sums")).unwrap();
        assert_eq!(stored, [&header[..], &rest[..]].concat());
        assert_eq!(sums.get(&[1, 2, 3]).unwrap(), [UNKNOWN, 7, UNKNOWN]);
    }
}
