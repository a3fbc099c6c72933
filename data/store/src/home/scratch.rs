//! A new store is built in a scratch directory and renamed, so it is complete or absent.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use skep_storage::StoreResult;

use super::Home;
use super::directory::remove_directory;
use crate::call::failed;
use crate::sqlite::database::blocking;

/// A directory that is deleted when it is dropped.
pub(crate) struct Scratch(PathBuf);

impl Home {
    /// A new, empty directory on the disk of the stores.
    pub(crate) async fn scratch(&self, name: impl ToString) -> StoreResult<Scratch> {
        let name = name.to_string();
        let parent = self.root.join("scratch");
        let empty = || blocking(move || remove_directory(&parent).map(|()| parent).map_err(failed));
        let path = self.scratch.get_or_try_init(empty).await?.join(name);
        blocking(move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed)?;
            Ok(Scratch(path))
        })
        .await
    }
}

impl Scratch {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Renames the directory durably. Blocks.
    pub(crate) fn keep(self, to: &Path) -> io::Result<()> {
        File::open(&self.0)?.sync_all()?;
        skep_durable::rename(&self.0, to)?;
        // The directory of all stores, and the worker's, may be new too.
        to.ancestors().skip(1).take(2).try_for_each(skep_durable::sync_parent)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        drop(blocking(move || remove_directory(&path).map_err(failed)));
    }
}
