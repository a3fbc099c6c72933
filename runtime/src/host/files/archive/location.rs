//! Blocking file operations on one path in a mount, on disk or in memory.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use cap_std::fs::{Dir, DirBuilder, DirBuilderExt, MetadataExt, OpenOptions, OpenOptionsExt};
use rustix::fs::{AtFlags, OFlags};
use skep_storage::Space;
use skep_storage::archive::{Kind, Stat};
use tokio::runtime::Handle;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, OpenFlags, PathFlags};

use crate::host::files::copy::{in_memory, write_memory};
use crate::host::files::memory::Open;
use crate::host::files::mounted_file::MountedFile;
use crate::host::files::overlay::Overlay;
use crate::host::files::tree::{MountPath, MountSource, Tree};

const COPY_BUFFER_BYTES: usize = 64 << 10;
/// The smallest hole in a file.
const EMPTY_BLOCK: &[u8] = &[0; 4096];
/// Read, write and execute bits. Setuid, setgid and sticky bits are never transferred.
const PERMISSION_BITS: u32 = 0o777;

pub(super) enum Location {
    /// cap-std resolves `path` beneath `root`, so no symbolic link leads outside the mount.
    Host {
        root: Dir,
        path: PathBuf,
        space: Arc<Space>,
        /// Set if `root` is only one of an overlay's two directories.
        overlay: Option<Arc<Overlay>>,
    },
    /// A path that is about to change in a writable layer. That ends with its task, so it is never synced.
    Layer {
        overlay: Arc<Overlay>,
        path: String,
    },
    Memory {
        root: Arc<Open>,
        path: Vec<String>,
    },
}

/// What happens to a new file's blocks of zeros.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Zeros {
    Write,
    Skip,
}

pub(super) fn stat_of_mounted(file: &MountedFile) -> io::Result<Stat> {
    let found = file.space.reopen(OFlags::PATH)?.metadata()?;
    let mode = found.permissions().mode() & PERMISSION_BITS;
    Ok(Stat { mode, ..Stat::file(found.len(), found.modified()?) })
}

impl Location {
    pub(super) fn new(tree: &Tree, place: MountPath) -> io::Result<Self> {
        Ok(match &tree.mounts()[place.mount].source {
            MountSource::Host(_, space) => {
                let path = Path::new(".").join(place.path.join("/"));
                Self::Host { root: space.directory()?, path, space: space.clone(), overlay: None }
            }
            MountSource::Overlay(overlay) => Self::visible(overlay, &place.path.join("/"))?,
            MountSource::Memory(fs) => Self::Memory { root: fs.root(), path: place.path },
        })
    }

    /// Like [`Self::new`], but no change reaches an image.
    pub(super) fn to_change(tree: &Tree, place: MountPath) -> io::Result<Self> {
        let MountSource::Overlay(overlay) = &tree.mounts()[place.mount].source else {
            return Self::new(tree, place);
        };
        Ok(Self::Layer { overlay: overlay.clone(), path: format!("./{}", place.path.join("/")) })
    }

    /// The entry that the task sees, for reading.
    pub(super) fn visible(overlay: &Arc<Overlay>, path: &str) -> io::Result<Self> {
        let (root, path) = overlay.locate(path, PathFlags::empty())?;
        let space = overlay.layer.space.clone();
        Ok(Self::Host { root, path: path.into(), space, overlay: Some(overlay.clone()) })
    }

    pub(super) fn stat(&self) -> io::Result<Stat> {
        match self {
            Self::Layer { overlay, path } => Self::visible(overlay, path)?.stat(),
            Self::Host { root, path, .. } => {
                let found = root.symlink_metadata(path)?;
                let (kind, size) = match found.file_type() {
                    kind if kind.is_dir() => (Kind::Directory, 0),
                    kind if kind.is_file() => (Kind::File, found.len()),
                    kind if kind.is_symlink() => (Kind::Symlink(root.read_link_contents(path)?), 0),
                    _ => (Kind::Special, 0),
                };
                let modified = found.modified()?.into_std();
                let is_linked = kind == Kind::File && found.nlink() > 1;
                let inode = is_linked.then(|| (found.dev(), found.ino()));
                Ok(Stat { kind, size, mode: found.mode() & PERMISSION_BITS, modified, inode })
            }
            Self::Memory { root, path } => {
                let found = root.stat(path).map_err(in_memory)?;
                Ok(match found.kind {
                    DescriptorType::Directory => {
                        Stat { mode: found.mode, ..Stat::directory(found.modified) }
                    }
                    DescriptorType::SymbolicLink => {
                        let target = root.read_link(path).map_err(in_memory)?;
                        Stat { kind: Kind::Symlink(target.into()), ..Stat::file(0, found.modified) }
                    }
                    _ => Stat { mode: found.mode, ..Stat::file(found.size, found.modified) },
                })
            }
        }
    }

    pub(super) fn list(&self, mut each: impl FnMut(OsString) -> io::Result<()>) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => Self::visible(overlay, path)?.list(each),
            Self::Host { path, overlay: Some(overlay), .. } => {
                let mut read = overlay.list(&path.to_string_lossy())?;
                while let Some(batch) = Some(read()?).filter(|batch| !batch.is_empty()) {
                    batch.into_iter().flatten().try_for_each(|entry| each(entry.name.into()))?;
                }
                Ok(())
            }
            Self::Host { root, path, .. } => {
                root.read_dir(path)?.try_for_each(|entry| each(entry?.file_name()))
            }
            Self::Memory { root, path } => {
                // The mount's size bounds the listing.
                let names = root.list(path, None, usize::MAX).map_err(in_memory)?;
                names.into_iter().try_for_each(|(name, _)| each(name.into()))
            }
        }
    }

    pub(super) fn open(&self) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Layer { overlay, path } => Self::visible(overlay, path)?.open()?,
            Self::Host { root, path, .. } => Box::new(root.open(path)?),
            Self::Memory { root, path } => {
                let file = root.open(path, OpenFlags::empty()).map_err(in_memory)?;
                Box::new(MemoryReader { file, offset: 0 })
            }
        })
    }

    /// Charges a new entry to the mount. Memory mounts and layers charge as they are written.
    pub(super) fn reserve(&self, tokio: &Handle) -> io::Result<()> {
        if let Self::Host { space, .. } = self {
            tokio.block_on(space.reserve_entry(0))?;
        }
        Ok(())
    }

    pub(super) fn create_directory(&self, mode: u32) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => overlay.create_directory(path),
            Self::Host { root, path, .. } => {
                root.create_dir_with(path, DirBuilder::new().mode(mode & PERMISSION_BITS | 0o700))
            }
            Self::Memory { root, path } => root.create_directory(path).map_err(in_memory),
        }
    }

    /// Sets a directory's mode and time. The daemon must remain able to list it.
    pub(super) fn set_directory(&self, mode: u32, modified: SystemTime) -> io::Result<()> {
        let Self::Host { root, path, space, .. } = self else { return Ok(()) };
        let directory = root.open_dir(path)?.open(".")?.into_std();
        set_mode(space, &directory, mode & PERMISSION_BITS | 0o500)?;
        directory.set_modified(modified)
    }

    pub(super) fn create_file(
        &self,
        stat: &Stat,
        data: &mut dyn Read,
        zeros: Zeros,
        tokio: &Handle,
    ) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => {
                let file = overlay.create_file(path, OFlags::EXCL)?;
                copy(data, |offset, bytes| {
                    tokio.block_on(overlay.layer.space.take(bytes.len() as u64))?;
                    file.write_all_at(bytes, offset)
                })?;
                let mode = stat.mode & PERMISSION_BITS | 0o600;
                set_mode(&overlay.layer.space, &file, mode)?;
                file.set_modified(stat.modified)
            }
            Self::Host { root, path, space, .. } => {
                let mut options = OpenOptions::new();
                options.write(true).create_new(true).mode(0o600);
                let file = root.open_with(path, &options)?.into_std();
                let is_hole = |block: &[u8]| zeros == Zeros::Skip && EMPTY_BLOCK.starts_with(block);
                copy(data, |offset, bytes| {
                    let mut size = bytes.len();
                    if bytes.chunks(EMPTY_BLOCK.len()).any(is_hole) {
                        file.set_len(offset + size as u64)?;
                        size = EMPTY_BLOCK.len();
                    }
                    for (piece, at) in bytes.chunks(size).zip((offset..).step_by(size)) {
                        if !is_hole(piece) {
                            tokio.block_on(space.take(piece.len() as u64))?;
                            file.write_all_at(piece, at)?;
                        }
                    }
                    Ok(())
                })?;
                let mode = stat.mode & PERMISSION_BITS | 0o400;
                set_mode(space, &file, mode)?;
                file.set_modified(stat.modified)
            }
            Self::Memory { root, path } => {
                let file = root.open(path, OpenFlags::CREATE | OpenFlags::EXCLUSIVE);
                let file = file.map_err(in_memory)?;
                copy(data, |offset, bytes| write_memory(&file, offset, bytes))?;
                file.set_mode(&[], stat.mode).map_err(in_memory)?;
                file.set_times(&[], None, Some(stat.modified)).map_err(in_memory)
            }
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        match self {
            Self::Host { root, path, .. } => root.open(path)?.sync_all(),
            Self::Layer { .. } | Self::Memory { .. } => Ok(()),
        }
    }

    pub(super) fn sync_file_system(&self) -> io::Result<()> {
        match self {
            // The mount's own handle may be one that cannot be synced.
            Self::Host { root, .. } => Ok(rustix::fs::syncfs(root.open(".")?)?),
            Self::Layer { .. } | Self::Memory { .. } => Ok(()),
        }
    }

    pub(super) fn create_symlink(&self, target: &Path) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => overlay.symlink(&target.to_string_lossy(), path),
            Self::Host { root, path, .. } => root.symlink_contents(target, path),
            Self::Memory { root, path } => {
                root.symlink(path, target.to_string_lossy().into_owned()).map_err(in_memory)
            }
        }
    }

    pub(super) fn create_hard_link(&self, original: &Self) -> io::Result<()> {
        match (self, original) {
            (Self::Host { root, path, .. }, Self::Host { root: base, path: original, .. }) => {
                base.hard_link(original, root, path)
            }
            _ => Err(io::Error::other("hard links are kept only in volumes")),
        }
    }

    /// Renames the entry within its directory.
    pub(super) fn rename(&self, name: &str) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => {
                overlay.rename(path, &Path::new(path).with_file_name(name).to_string_lossy())
            }
            Self::Host { root, path, space, .. } => {
                root.rename(path, root, path.with_file_name(name)).inspect(|()| space.removed())
            }
            Self::Memory { root, path } => {
                let mut renamed = path.clone();
                renamed.pop();
                renamed.push(name.to_owned());
                root.rename(path, root, &renamed).map_err(in_memory)
            }
        }
    }

    /// Removes a file, a link or an empty directory.
    pub(super) fn remove(&self) -> io::Result<()> {
        match self {
            Self::Layer { overlay, path } => overlay
                .remove(path, AtFlags::empty())
                .or_else(|_| overlay.remove(path, AtFlags::REMOVEDIR)),
            Self::Host { root, path, space, .. } => root
                .remove_file(path)
                .or_else(|_| root.remove_dir(path))
                .inspect(|()| space.removed()),
            Self::Memory { root, path } => {
                root.remove_file(path).or_else(|_| root.remove_directory(path)).map_err(in_memory)
            }
        }
    }
}

/// Passes `data` to `write` in aligned chunks, each with its offset.
fn copy(
    data: &mut dyn Read,
    mut write: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (mut buffer, mut offset) = (Vec::with_capacity(COPY_BUFFER_BYTES), 0);
    loop {
        buffer.clear();
        let read = Read::take(&mut *data, COPY_BUFFER_BYTES as u64).read_to_end(&mut buffer)?;
        if read == 0 {
            return Ok(());
        }
        write(offset, &buffer[..read])?;
        offset += read as u64;
    }
}

struct MemoryReader {
    file: Arc<Open>,
    offset: u64,
}

impl Read for MemoryReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.read(self.offset, buffer.len()).map_err(in_memory)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}

pub(super) fn set_mode(space: &Space, file: &std::fs::File, mode: u32) -> io::Result<()> {
    match space.is_leased() {
        true => space.set_mode(file, mode),
        false => file.set_permissions(std::fs::Permissions::from_mode(mode)),
    }
}
