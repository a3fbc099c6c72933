//! Merges the pages that a snapshot has staged into the old copy's databases.
//!
//! A *patch* is a sparse file with pages at their usual offsets. Only those count that have the
//! expected checksum. It belongs to the new copy, which the index names before the first old page is
//! overwritten, so a restart completes the merge without any other member. Everything here blocks.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use skep_wal::StoreFile;

use super::checksums::{Checksums, checksum};
use super::copy::StoreCopy;
use super::index::Index;

/// The pages that share a sync. Until then they take room in both files.
const STEP_BYTES: u32 = 2 << 20;

impl StoreCopy {
    pub(super) fn merge_patches(&mut self, index: &Index) -> io::Result<()> {
        if !self.has_patches {
            return Ok(());
        }
        // The old copy shares its files with this one, and must not return after a crash.
        index.save()?;
        for (file, sums) in StoreFile::ALL.into_iter().zip(&self.sums) {
            let path = patch_path(&self.directory, file);
            if path.exists() {
                let (patch, database) = (open(&path)?, open(&self.directory.join(file.name()))?);
                let pages = patch.metadata()?.len() / u64::from(sums.shape.page_size);
                merge(&patch, &database, sums, &Vec::from_iter(1..=pages as u32))?;
                database.set_len(sums.shape.bytes())?;
                database.sync_all()?;
                fs::remove_file(path)?;
            }
        }
        self.has_patches = false;
        Ok(())
    }
}

/// Moves the sorted `pages`, last first, so that the patch shrinks as the database grows.
pub(super) fn merge(
    patch: &File,
    database: &File,
    sums: &Checksums,
    pages: &[u32],
) -> io::Result<()> {
    let (shape, mut unsynced) = (sums.shape, 0);
    for (&page, sum) in pages.iter().zip(sums.get(pages)?).rev() {
        // A page that is left out is found and repaired like any other damage.
        let Some(data) = shape.read(patch, page).ok().filter(|it| checksum(it) == sum) else {
            continue;
        };
        database.write_all_at(&data, shape.offset(page))?;
        unsynced += shape.page_size;
        if unsynced >= STEP_BYTES {
            database.sync_data()?;
            patch.set_len(shape.offset(page))?;
            unsynced = 0;
        }
    }
    database.sync_data()?;
    patch.set_len(0)
}

pub(super) fn patch_path(directory: &Path, file: StoreFile) -> PathBuf {
    directory.join(format!("{}.patch", file.name()))
}

pub(super) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}
