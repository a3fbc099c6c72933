//! Compares a copy's pages with their checksums.
//!
//! | when | pages |
//! |---|---|
//! | the leader opens a store that is small, or whose files another program has changed | all |
//! | it opens a store of moderate size for the first time, or a tenant's | all |
//! | SQLite reports damage, or the store is exported | all |
//! | SQLite reads pages | those, in its VFS |
//! | pages go to a member, a backup or another home | those |
//! | in the background | all, slowly |
//!
//! After a crash the files can be ahead of their checksums, so a check needs a replayed log.

use std::fs::File;
use std::io;

use skep_wal::StoreFile;

use super::StoreId;
use super::checksums::{BATCH_BYTES, Shape, UNKNOWN, checksum};
use super::copy::{StoreCopy, Trust};
use super::machine::{Copies, Machine};

/// Checking this much delays a store's first call by a few milliseconds.
const SMALL_BYTES_MAX: u64 = 8 << 20;
/// Checking this much delays a failover by a fraction of a second.
const MODERATE_BYTES_MAX: u64 = 128 << 20;

/// The outcome of a check. It omits the pages that the file need not hold.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) intact: Vec<(u32, Vec<u8>)>,
    pub(super) damaged: Vec<u32>,
}

impl StoreCopy {
    pub(super) fn shapes(&self) -> [Shape; 2] {
        self.sums.each_ref().map(|sums| sums.shape)
    }

    /// Reads pages from the file. One without a checksum gets that of its content. Blocks.
    pub(super) fn check_pages(&mut self, file: StoreFile, pages: &[u32]) -> io::Result<Checked> {
        if self.state.is_torn() {
            return Err(damaged());
        }
        self.ensure_file(file)?;
        let database = File::open(self.directory.join(file.name()))?;
        let sums = &mut self.sums[file.index()];
        let unsaved = sums.unsaved.len();
        let mut checked = Checked::default();
        for (&page, expected) in pages.iter().zip(sums.get(pages)?) {
            if !sums.is_in_file(page) {
                continue;
            }
            match sums.shape.read(&database, page) {
                Ok(data) if expected == UNKNOWN => {
                    sums.unsaved.insert(page, checksum(&data));
                    checked.intact.push((page, data));
                }
                Ok(data) if checksum(&data) == expected => checked.intact.push((page, data)),
                _ => checked.damaged.push(page),
            }
        }
        let is_due = sums.is_save_due() || pages.last() == Some(&sums.shape.pages);
        if is_due && sums.unsaved.len() > unsaved {
            // A full disk must not fail a read. The next sync tries again.
            let _ = sums.save(self.state.version);
        }
        Ok(checked)
    }

    /// The checksums of `pages`, after computing the unknown ones. Blocks.
    pub(super) fn known_sums(&mut self, file: StoreFile, pages: &[u32]) -> io::Result<Vec<u64>> {
        let sums = pages.iter().zip(self.sums[file.index()].get(pages)?);
        let unknown =
            Vec::from_iter(sums.filter(|(_, sum)| *sum == UNKNOWN).map(|(page, _)| *page));
        if !self.check_pages(file, &unknown)?.damaged.is_empty() {
            self.trust = Trust::Suspect;
            return Err(damaged());
        }
        self.sums[file.index()].get(pages)
    }

    /// Suspects the copy if its files have changed since the last call, and not by Skep. Blocks.
    pub(super) fn watch_files(&mut self) -> io::Result<()> {
        if self.is_gone {
            return Ok(());
        }
        for file in StoreFile::ALL {
            let (n, found) = (file.index(), self.ensure_file(file)?);
            if self.sums[n].has_changed() {
                self.trust = Trust::Suspect;
            }
            if self.holder.is_some() && self.state.journal_bytes[n] > 0 {
                // SQLite may run a checkpoint.
                continue;
            }
            let modified = found.modified()?;
            let is_suspect = match self.modified[n].replace(modified) {
                Some(known) => known != modified,
                None => {
                    self.state.journal_bytes[n] == 0 && found.len() < self.sums[n].shape.bytes()
                }
            };
            if is_suspect {
                self.trust = Trust::Suspect;
            }
        }
        Ok(())
    }

    /// Whether the leader checks all pages before it opens the store.
    pub(super) fn needs_check(&self) -> bool {
        let bytes: u64 = self.shapes().into_iter().map(Shape::bytes).sum();
        match self.trust {
            Trust::Suspect => true,
            Trust::Unchecked => bytes <= MODERATE_BYTES_MAX,
            Trust::Checked => bytes <= SMALL_BYTES_MAX,
        }
    }
}

impl Copies {
    pub(super) fn is_damaged(&self, id: StoreId) -> bool {
        self.damaged_stores.borrow().contains(&id)
    }
}

impl Machine {
    /// Runs `work` on a store thread, with the store's locked copy.
    pub(super) async fn with_copy<T: Send + 'static>(
        &self,
        id: StoreId,
        work: impl FnOnce(&mut StoreCopy, &Copies) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let done = self.run(move |copies| {
            let copy = copies.get(id);
            let copy = copy.as_ref().map(|it| it.lock()).filter(|it| !it.is_gone);
            let mut copy = copy.ok_or_else(|| io::Error::other("the store was removed"))?;
            copies.check(work(&mut copy, copies))
        });
        done.await
    }

    /// Checks some pages, and notes any damage.
    pub(super) async fn check_pages(
        &self,
        id: StoreId,
        file: StoreFile,
        pages: Vec<u32>,
    ) -> io::Result<Checked> {
        let checked = self.with_copy(id, move |copy, _| {
            let checked = copy.check_pages(file, &pages)?;
            if !checked.damaged.is_empty() {
                copy.note_damage();
            }
            Ok(checked)
        });
        checked.await
    }

    /// Those of `pages` that the file must hold. Fails if any part of the copy is known to be damaged.
    pub(super) async fn read_intact(
        &self,
        id: StoreId,
        file: StoreFile,
        pages: Vec<u32>,
    ) -> io::Result<Vec<(u32, Vec<u8>)>> {
        let checked = self.check_pages(id, file, pages).await?;
        let is_intact = checked.damaged.is_empty() && !self.0.is_damaged(id);
        is_intact.then_some(checked.intact).ok_or_else(damaged)
    }

    pub(super) async fn shape(&self, id: StoreId, file: StoreFile) -> io::Result<Shape> {
        self.with_copy(id, move |copy, _| Ok(copy.shapes()[file.index()])).await
    }

    /// Whether all pages of a store are intact.
    pub(super) async fn verify(&self, id: StoreId) -> io::Result<bool> {
        for file in StoreFile::ALL {
            let shape = self.shape(id, file).await?;
            for pages in shape.runs(BATCH_BYTES) {
                if !self.check_pages(id, file, pages).await?.damaged.is_empty() {
                    return Ok(false);
                }
            }
        }
        let trusted = self.with_copy(id, |copy, _| {
            copy.trust = Trust::Checked;
            Ok(true)
        });
        trusted.await
    }
}

pub(super) fn damaged() -> io::Error {
    io::Error::other(
        "this copy of the replicated store is damaged, and is repaired once a node with an intact \
         copy is up; if there is none, use `skep store restore` or `skep store import --force`",
    )
}
