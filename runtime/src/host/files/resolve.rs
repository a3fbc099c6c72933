//! Resolves a descriptor and a path to the target of a call.

use std::sync::Arc;

use skep_storage::PATH_MAX;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor as HostEntry;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, ErrorCode, PathFlags};
use wasmtime_wasi::p2::{FsError, FsResult};

use super::FilesView;
use super::descriptor::{Descriptor, Fd};
use super::devices::{self, Device};
use super::memory::Open;
use super::open_files::Opened;
use super::overlay::OverlayTarget;
use super::tree::{Found, MountPath, MountSource, VirtualFile};

/// The target of a call on a path.
pub(super) enum Target {
    /// A virtual file.
    File(Arc<VirtualFile>),
    /// A virtual directory, and the target in the mount beneath it.
    Directory(Vec<String>, Option<Box<Target>>),
    /// A path in a file system in memory.
    Memory(MemoryTarget),
    /// A path beneath a directory of the host.
    Host(HostTarget),
    /// A path in the image or the writable layer.
    Overlay(OverlayTarget),
    Device(Device),
    /// A path that does not exist and cannot be created.
    Missing,
}

pub(super) struct MemoryTarget {
    pub(super) base: Arc<Open>,
    pub(super) path: Vec<String>,
    pub(super) read_only: bool,
    /// Whether the path ended with a slash.
    pub(super) wants_directory: bool,
}

pub(super) struct HostTarget {
    pub(super) base: Fd,
    pub(super) path: String,
    /// Whether the mount is read-only.
    pub(super) read_only: bool,
    /// The mount, if the path came from the tree.
    pub(super) mount: Option<usize>,
}

/// A target whose name can be changed.
pub(super) enum Change {
    Memory(MemoryTarget),
    Host(HostTarget),
    Overlay(OverlayTarget),
}

impl FilesView<'_> {
    /// The descriptor behind a handle, unless it is the host's.
    pub(super) fn ours(&self, fd: &Fd) -> Option<Descriptor> {
        self.wasi.table.get(&Resource::<Descriptor>::new_borrow(fd.rep())).ok().cloned()
    }

    /// Gives the guest a handle for one of our descriptors.
    pub(super) fn push(&mut self, descriptor: Descriptor) -> FsResult<Fd> {
        let resource = self.wasi.table.push(descriptor)?;
        Ok(Resource::new_own(resource.rep()))
    }

    /// Resolves `path` relative to `fd`.
    pub(super) fn resolve(&mut self, fd: &Fd, path: &str) -> FsResult<Target> {
        check(path)?;
        let base = match self.ours(fd) {
            None => {
                let base = Resource::new_borrow(fd.rep());
                let read_only = matches!(self.wasi.table.get(fd),
                    Ok(HostEntry::Dir(dir)) if dir.perms.write_not_permitted());
                let path = path.to_owned();
                return Ok(Target::Host(HostTarget { base, path, read_only, mount: None }));
            }
            Some(Descriptor::File(_) | Descriptor::Port(_) | Descriptor::Device(_)) => {
                return Err(ErrorCode::NotDirectory.into());
            }
            Some(Descriptor::Directory(base, _)) => base,
            Some(Descriptor::Overlay(directory)) => {
                let names = join(Vec::new(), path)?;
                return Ok(Target::Overlay(directory.target.join(&names, names_directory(path))));
            }
            Some(Descriptor::Memory(memory)) => {
                if !memory.open.is_directory() {
                    return Err(ErrorCode::NotDirectory.into());
                }
                let wants_directory = names_directory(path);
                let path = join(Vec::new(), path)?;
                let (base, read_only) = (memory.open, memory.read_only);
                return MemoryTarget { base, path, read_only, wants_directory }.resolve();
            }
        };
        let wants_directory = names_directory(path);
        let path = join(base, path)?;
        self.resolve_absolute(path, wants_directory)
    }

    pub(super) fn resolve_absolute(
        &mut self,
        path: Vec<String>,
        wants_directory: bool,
    ) -> FsResult<Target> {
        let tree = self.files.tree.clone();
        let found = tree.find(&path);
        // A mount or a file of the task wins over a device, unless it is the mount at `/`.
        let may_be_device = path.first().is_some_and(|name| name == devices::DIRECTORY)
            && match &found {
                Found::MountPath(place) => place.path.len() == path.len(),
                other => matches!(other, Found::Missing),
            };
        if may_be_device && let Some(device) = path.get(1).and_then(|name| Device::named(name)) {
            return match wants_directory || path.len() > 2 {
                true => Err(ErrorCode::NotDirectory.into()),
                false => Ok(Target::Device(device)),
            };
        }
        Ok(match found {
            Found::Missing if may_be_device && path.len() == 1 => Target::Directory(path, None),
            Found::MountPath(place) if may_be_device && path.len() == 1 => {
                Target::Directory(path, self.place(place, true).ok().map(Box::new))
            }
            Found::Missing => Target::Missing,
            Found::NotDirectory => return Err(ErrorCode::NotDirectory.into()),
            Found::File(_) if wants_directory => return Err(ErrorCode::NotDirectory.into()),
            Found::File(file) => Target::File(file.clone()),
            Found::MountPath(place) => self.place(place, wants_directory)?,
            Found::Directory(_, None) => Target::Directory(path, None),
            Found::Directory(_, Some(place)) => {
                // A read-only mount may have no such directory.
                Target::Directory(path, self.place(place, true).ok().map(Box::new))
            }
        })
    }

    /// The same for a call that creates a name. An existing one fails with `Exist`, in any layer.
    pub(super) fn resolve_new(&mut self, fd: &Fd, path: &str) -> FsResult<Change> {
        match self.resolve(fd, path)? {
            Target::File(_) | Target::Device(_) => Err(ErrorCode::Exist.into()),
            target => target.change(ErrorCode::Exist),
        }
    }

    /// The same for a call that removes or renames a directory. As in POSIX, its path cannot end with
    /// `.` or `..`, which fails with `dots`.
    pub(super) fn resolve_entry(
        &mut self,
        fd: &Fd,
        path: &str,
        dots: ErrorCode,
    ) -> FsResult<Change> {
        match self.resolve(fd, path)? {
            // The host checks the paths that reach it unchanged, including their links.
            Target::Host(target) if target.mount.is_none() => Target::Host(target).change(dots),
            _ if ends_with_dots(path) => Err(dots.into()),
            target => target.change(ErrorCode::Busy),
        }
    }

    fn place(&mut self, place: MountPath, wants_directory: bool) -> FsResult<Target> {
        let tree = self.files.tree.clone();
        let mount = &tree.mounts()[place.mount];
        let read_only = mount.read_only;
        Ok(match &mount.source {
            MountSource::Overlay(overlay) => {
                let root = OverlayTarget { overlay: overlay.clone(), path: ".".to_owned() };
                Target::Overlay(root.join(&place.path, wants_directory))
            }
            MountSource::Memory(fs) => {
                MemoryTarget { base: fs.root(), path: place.path, read_only, wants_directory }
                    .resolve()?
            }
            MountSource::Host(dir, space) => {
                let base = match self.files.roots[place.mount] {
                    Some(handle) => handle,
                    None => {
                        let root = self.wasi.table.push(HostEntry::Dir(dir.clone()))?.rep();
                        self.files.opened.insert(root, Opened::root(space.clone()));
                        root
                    }
                };
                self.files.roots[place.mount] = Some(base);
                let mut path = place.path.join("/");
                if path.is_empty() {
                    path.push('.');
                } else if wants_directory {
                    path.push('/');
                }
                let base = Resource::new_borrow(base);
                Target::Host(HostTarget { base, path, read_only, mount: Some(place.mount) })
            }
        })
    }
}

impl Target {
    /// The same, or "no such file or directory".
    pub(super) fn existing(self) -> FsResult<Self> {
        match self {
            Self::Missing => Err(ErrorCode::NoEntry.into()),
            target => Ok(target),
        }
    }

    /// The target of a call that changes its name. Fails with `fixed` for a directory that is a mount
    /// point, or contains one or a virtual file.
    pub(super) fn change(self, fixed: ErrorCode) -> FsResult<Change> {
        match self {
            Self::Directory(..) => Err(fixed.into()),
            Self::File(file) if file.mounted.is_some() => Err(ErrorCode::Busy.into()),
            Self::Memory(target) if target.path.is_empty() => Err(fixed.into()),
            Self::Host(target) if target.is_root() => Err(fixed.into()),
            target => target.writable(),
        }
    }

    /// The target of a call that changes its content or metadata. For a virtual directory, that is
    /// the one beneath it.
    pub(super) fn writable(self) -> FsResult<Change> {
        match self {
            Self::Directory(_, Some(below)) => below.writable(),
            Self::Memory(target) if !target.read_only => Ok(Change::Memory(target)),
            Self::Host(target) if !target.read_only => Ok(Change::Host(target)),
            Self::Overlay(target) => Ok(Change::Overlay(target)),
            _ => Err(ErrorCode::ReadOnly.into()),
        }
    }
}

impl MemoryTarget {
    /// Resolves the links before the last name. A path that ends with a slash cannot be a file.
    fn resolve(mut self) -> FsResult<Target> {
        self.path = self.base.resolve_links(&self.path, PathFlags::empty())?;
        if self.wants_directory
            && let Ok(stat) = self.base.stat(&self.followed(PathFlags::SYMLINK_FOLLOW)?)
            && stat.kind != DescriptorType::Directory
        {
            return Err(ErrorCode::NotDirectory.into());
        }
        Ok(Target::Memory(self))
    }

    /// The path, with a link at its end resolved if `flags` or a trailing slash ask for that.
    pub(super) fn followed(&self, flags: PathFlags) -> FsResult<Vec<String>> {
        let flags = if self.wants_directory { PathFlags::SYMLINK_FOLLOW } else { flags };
        Ok(self.base.resolve_links(&self.path, flags)?)
    }

    /// The name for a new link. One with a trailing slash cannot be new.
    pub(super) fn link_name(&self) -> FsResult<&[String]> {
        if self.wants_directory {
            self.base.stat(&self.path)?;
        }
        Ok(&self.path)
    }

    pub(super) fn shares_fs(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.base.fs, &other.base.fs)
    }
}

/// As in POSIX, a path that can only name a directory follows a link at its end. Without that flag,
/// wasmtime-wasi would also ignore the slash after a file's name.
pub(super) fn lookup_flags(path: &str, flags: PathFlags) -> PathFlags {
    if names_directory(path) { PathFlags::SYMLINK_FOLLOW } else { flags }
}

/// Whether the path can only name a directory.
fn names_directory(path: &str) -> bool {
    path.ends_with('/') || ends_with_dots(path)
}

fn ends_with_dots(path: &str) -> bool {
    matches!(path.trim_end_matches('/').rsplit('/').next(), Some("." | ".."))
}

impl HostTarget {
    /// Whether it is the root of a mount.
    fn is_root(&self) -> bool {
        self.mount.is_some() && self.path == "."
    }

    /// Whether the two may be in different mounts.
    pub(super) fn may_be_in_other_mount_than(&self, other: &Self) -> bool {
        matches!((self.mount, other.mount), (Some(this), Some(other)) if this != other)
    }
}

/// Validates a path.
fn check(path: &str) -> Result<(), FsError> {
    if path.len() > PATH_MAX {
        return Err(ErrorCode::NameTooLong.into());
    }
    if path.starts_with('/') {
        // Paths are always relative to a descriptor.
        return Err(ErrorCode::NotPermitted.into());
    }
    if path.is_empty() {
        return Err(ErrorCode::NoEntry.into());
    }
    if path.contains('\0') {
        return Err(ErrorCode::IllegalByteSequence.into());
    }
    Ok(())
}

/// Appends a path to its base, which is all that a descriptor gives access to.
fn join(mut base: Vec<String>, path: &str) -> Result<Vec<String>, FsError> {
    let depth = base.len();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." if base.len() == depth => return Err(ErrorCode::NotPermitted.into()),
            ".." => {
                base.pop();
            }
            name => base.push(name.to_owned()),
        }
    }
    Ok(base)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Paths of ordinary names, special segments and names that resemble those.
    fn path() -> impl Strategy<Value = String> {
        let piece = prop_oneof![
            Just(".."),
            Just("."),
            Just(""),
            Just("a"),
            Just("b"),
            Just("..."),
            Just("..a"),
            Just(" "),
            Just("a\\..\\b"),
            Just("\u{2024}\u{2024}"),
            Just("%2e%2e"),
            Just("\0"),
        ];
        let pieces = proptest::collection::vec(piece, 0..12);
        prop_oneof![9 => pieces.prop_map(|pieces| pieces.join("/")), 1 => any::<String>()]
    }

    /// A reference implementation that follows the path one segment at a time.
    fn reference_join(base: &[String], path: &str) -> Option<Vec<String>> {
        let mut at = Vec::new();
        for piece in path.split('/').filter(|piece| !piece.is_empty() && *piece != ".") {
            if piece == ".." {
                at.pop()?;
            } else {
                at.push(piece.to_owned());
            }
        }
        Some([base, &at].concat())
    }

    proptest! {
        #[test]
        fn no_path_leads_above_its_base(
            path in path(),
            base in proptest::collection::vec("[a-c]{1,2}", 0..4),
        ) {
            let joined = join(base.clone(), &path).ok();
            prop_assert_eq!(&joined, &reference_join(&base, &path));
            for name in joined.into_iter().flatten() {
                let is_name = !name.is_empty() && name != "." && name != "..";
                prop_assert!(is_name && !name.contains('/'), "{name:?}");
            }
        }

        #[test]
        fn an_invalid_path_is_refused(path in path()) {
            let bad = path.is_empty()
                || path.starts_with('/')
                || path.contains('\0')
                || path.len() > PATH_MAX;
            prop_assert_eq!(check(&path).is_err(), bad);
        }
    }
}
