//! The read-only files of an image.

use std::any::Any;
use std::io;
use std::path::Path;
use std::sync::Arc;

use skep_storage::{DiskReserve, Space};

use super::tree::Mount;
use crate::{PlanDir, PlanDirSource};

/// A directory with an image's files. A task sees them at `/`, beneath its mounts.
#[derive(Clone)]
pub struct ImageFiles {
    pub(super) mount: Mount,
    _owner: Arc<dyn Any + Send + Sync>,
}

impl ImageFiles {
    /// Opens the directory. `owner` is kept alive for as long as a task uses the files.
    pub fn open(path: &Path, owner: Arc<dyn Any + Send + Sync>) -> io::Result<Self> {
        let directory = cap_std::fs::Dir::open_ambient_dir(path, cap_std::ambient_authority())?;
        Self::of_directory(directory, owner)
    }

    pub(crate) fn of_directory(
        directory: cap_std::fs::Dir,
        owner: Arc<dyn Any + Send + Sync>,
    ) -> io::Result<Self> {
        let space = Space::new(&directory, None, DiskReserve::Bytes(skep_api::Bytes(0)))?;
        let source = PlanDirSource::HostDir(directory, space);
        let mount = Mount::new(PlanDir { path: "/".to_owned(), source, read_only: true });
        Ok(Self { mount: Mount { is_image: true, ..mount }, _owner: owner })
    }
}
