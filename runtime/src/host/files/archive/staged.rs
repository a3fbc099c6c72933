//! Replaces a single file. Its new content is written beside it, and is renamed once it is complete.
//! Every call blocks, and so does dropping.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::fchown;
use std::sync::Arc;

use cap_std::fs::{MetadataExt, OpenOptions, OpenOptionsExt};
use rustix::fs::{OFlags, XattrFlags};
use rustix::io::Errno;
use skep_storage::BYTES_PER_NAME;
use skep_storage::archive::{Kind, Stat};
use tokio::runtime::Handle;
use wasmtime_wasi::p2::bindings::filesystem::types::OpenFlags;

use super::journals::Journals;
use super::location::{Location, set_mode};
use super::stat::LINKS_MAX;
use crate::host::files::copy::{Opened, in_memory};
use crate::host::files::tree::{MountPath, Tree};

/// A file under a temporary name, which is removed unless it is committed.
pub(in crate::host::files) struct Staged {
    tree: Arc<Tree>,
    /// The destination as the task names it.
    path: String,
    directory: Location,
    temporary: Location,
    /// The destination in `directory`.
    name: String,
    /// Counts the old file against the mount's limit again.
    end_discount: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Staged {
    /// Starts to replace the file at `place`, or the one that it links to.
    pub(super) fn create(
        tree: Arc<Tree>,
        path: String,
        place: MountPath,
        tokio: &Handle,
    ) -> io::Result<(Self, Opened)> {
        let (MountPath { mount, path: mut parents }, old) = follow_links(&tree, place)?;
        let name = parents.pop().ok_or(io::ErrorKind::IsADirectory)?;
        let locate = |name: Option<String>| {
            let path = parents.iter().cloned().chain(name).collect();
            Location::to_change(&tree, MountPath { mount, path })
        };
        let nonce = RandomState::new().hash_one(&path);
        let temporary = locate(Some(format!(".skep-import-{nonce:x}")))?;
        let (directory, destination) = (locate(None)?, locate(Some(name.clone()))?);
        let end_discount = old.as_ref().and_then(|old| discount(&destination, old));
        let staged = Self { tree, path, directory, temporary, name, end_discount };
        staged.temporary.reserve(tokio)?;
        let opened = staged.open(old.map(|old| old.mode))?;
        Ok((staged, opened))
    }

    /// Creates the temporary file, with the mode and owner of the old one.
    fn open(&self, mode: Option<u32>) -> io::Result<Opened> {
        let (file, space) = match &self.temporary {
            Location::Memory { root, path } => {
                let flags = OpenFlags::CREATE | OpenFlags::EXCLUSIVE;
                let file = root.open(path, flags).map_err(in_memory)?;
                mode.map(|mode| file.set_mode(&[], mode)).transpose().map_err(in_memory)?;
                return Ok(Opened::Memory(file));
            }
            Location::Layer { overlay, path } => {
                let (file, space) =
                    (overlay.create_file(path, OFlags::EXCL)?, &overlay.layer.space);
                mode.map(|mode| set_mode(space, &file, mode | 0o600)).transpose()?;
                (file, space)
            }
            Location::Host { root, path, space, .. } => {
                let mut options = OpenOptions::new();
                options.write(true).create_new(true).mode(mode.unwrap_or(0o666));
                let file = root.open_with(path, &options)?.into_std();
                if let Some(mode) = mode.filter(|_| !space.is_leased()) {
                    // Only root may give a file away, and some file systems have no owners or modes.
                    let old = root.metadata(path.with_file_name(&self.name))?;
                    let _ = fchown(&file, None, Some(old.gid()));
                    let _ = set_mode(space, &file, mode);
                    let _ = copy_acl(root, &path.with_file_name(&self.name), &file);
                    let _ = fchown(&file, Some(old.uid()), None);
                }
                (file, space)
            }
        };
        Ok(Opened::Host(Arc::new(file), space.clone()))
    }

    /// Puts the file in place. Its content must be synced.
    pub(in crate::host::files) fn commit(self) -> io::Result<()> {
        if let Some(stale) = Journals::find(&self.tree, &self.path) {
            stale.remove_for(&self.temporary)?;
        }
        self.temporary.rename(&self.name)?;
        self.directory.sync().or_else(|_| self.directory.sync_file_system())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // It may have been renamed, or never been created.
        let _ = self.temporary.remove();
        if let Some(end) = self.end_discount.take() {
            end();
        }
    }
}

/// Without the old file's ACL, its mode would give the ACL's mask to the owning group.
fn copy_acl(root: &cap_std::fs::Dir, old: &std::path::Path, new: &std::fs::File) -> io::Result<()> {
    const NAME: &str = "system.posix_acl_access";
    /// Linux's limit for an extended attribute.
    const BYTES_MAX: usize = 64 << 10;
    let mut value = vec![0_u8; BYTES_MAX];
    Ok(match rustix::fs::fgetxattr(root.open(old)?, NAME, &mut value[..]) {
        Ok(length) => rustix::fs::fsetxattr(new, NAME, &value[..length], XattrFlags::empty()),
        // The new file may have inherited one from its directory.
        Err(_) => rustix::fs::fremovexattr(new, NAME),
    }?)
}

/// The place that `place` leads to within its mount, and the file there.
fn follow_links(tree: &Tree, place: MountPath) -> io::Result<(MountPath, Option<Stat>)> {
    let MountPath { mount, mut path } = place;
    for _ in 0..LINKS_MAX {
        match Location::to_change(tree, MountPath { mount, path: path.clone() })?.stat() {
            Ok(Stat { kind: Kind::Symlink(target), .. }) => {
                let target = target.to_str().filter(|it| !it.starts_with('/'));
                let target = target.ok_or_else(|| io::Error::other("it links out of its mount"))?;
                path.pop();
                path.extend(target.split('/').map(str::to_owned));
            }
            Ok(stat) if stat.kind != Kind::File => return Err(io::ErrorKind::IsADirectory.into()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            old => return Ok((MountPath { mount, path }, old.ok())),
        }
    }
    Err(Errno::LOOP.into())
}

/// Lets the new file use the room that the `old` one will free.
fn discount(destination: &Location, old: &Stat) -> Option<Box<dyn FnOnce() + Send + Sync>> {
    // A file with another name frees nothing, and one with holes less than its size.
    let freed = |found: cap_std::fs::Metadata| {
        (found.nlink() == 1).then(|| found.blocks() * 512 + BYTES_PER_NAME)
    };
    Some(match destination {
        Location::Host { root, path, space, .. } => {
            space.discount(freed(root.metadata(path).ok()?)?)
        }
        Location::Layer { overlay, path } if overlay.is_in_layer(path) => {
            return discount(&Location::visible(overlay, path).ok()?, old);
        }
        Location::Layer { .. } => return None,
        Location::Memory { root, .. } => root.fs.discount(old.size + crate::MEMORY_ENTRY_COST),
    })
}
