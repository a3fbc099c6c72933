//! Access to a volume's files without a task, for export and import.

use cap_std::ambient_authority;
use cap_std::fs::Dir;
use skep_api::{Bytes, Error, VOLUME_SIZE_LABEL};
use skep_runtime::FileTree;
use skep_storage::Space;

use super::volumes::{VolumeError, Volumes};

impl Volumes {
    /// The files of a volume. Writes respect the disk reserve and the volume's size label.
    pub fn files(&self, name: &str) -> Result<FileTree, Error> {
        let volume = self.inspect(name)?;
        let size = volume.labels.get(VOLUME_SIZE_LABEL).map(|size| size.parse::<Bytes>());
        let size = size.transpose().map_err(|error| {
            Error::invalid(format!("invalid label {VOLUME_SIZE_LABEL} on volume {name}: {error}"))
        })?;
        let failed = |source| VolumeError::Io { act: "open", name: name.to_owned(), source };
        let directory =
            Dir::open_ambient_dir(volume.mountpoint, ambient_authority()).map_err(failed)?;
        let space = Space::new(&directory, size, self.reserve()).map_err(failed)?;
        FileTree::of_directory(directory, space)
    }
}
