//! Changes modes in a space's directory. Landlock does not restrict that, so a confined process may
//! not do it at all, and asks the daemon.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use cap_std::fs::{OpenOptions, OpenOptionsExt};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::Space;

/// A confined process's request.
#[derive(Serialize, Deserialize)]
pub struct ModeChange {
    /// Within the space's directory.
    path: String,
    /// The file may be renamed meanwhile.
    inode: u64,
    mode: u32,
}

impl Space {
    /// Whether this is a confined process.
    pub fn is_leased(&self) -> bool {
        self.state.lock().lease.is_some()
    }

    /// Sets the mode of one of its open files. Blocks.
    pub fn set_mode(&self, file: &File, mode: u32) -> io::Result<()> {
        let Some(lease) = self.state.lock().lease.clone() else { return apply(file, mode) };
        let path_of = |fd: RawFd| std::fs::read_link(format!("/proc/self/fd/{fd}"));
        let (root, path) = (path_of(self.directory.as_raw_fd())?, path_of(file.as_raw_fd())?);
        let path = format!("./{}", path.strip_prefix(root).map_err(|_| Errno::NOENT)?.display());
        lease.set_mode(ModeChange { path, inode: file.metadata()?.ino(), mode })
    }

    /// Makes the change for a process that may write here. Blocks.
    pub fn change_mode(&self, change: &ModeChange) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY);
        let file = match self.is_file {
            true => self.reopen(rustix::fs::OFlags::RDONLY)?,
            false => self.directory()?.open_with(&change.path, &options)?.into_std(),
        };
        if file.metadata()?.ino() != change.inode {
            return Err(Errno::NOENT.into());
        }
        apply(&file, change.mode)
    }
}

/// The mode that a task gets for `mode`. It has no set-ID or sticky bit. The owner, who is the
/// node, keeps its access, as root does in a container.
pub fn permitted_mode(mode: u32, is_directory: bool) -> u32 {
    (mode & 0o777) | if is_directory { 0o700 } else { 0o600 }
}

/// Gives an open file or directory the permitted part of `mode`. Blocks.
fn apply(file: &File, mode: u32) -> io::Result<()> {
    let found = file.metadata()?;
    if !found.is_file() && !found.is_dir() {
        return Err(Errno::NOTSUP.into());
    }
    file.set_permissions(Permissions::from_mode(permitted_mode(mode, found.is_dir())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::DiskReserve;

    #[test]
    fn a_request_changes_only_the_named_file_within_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join("volume").join(path);
        fs::create_dir(at("")).unwrap();
        fs::write(at("own"), "").and_then(|()| fs::write(at("../outside"), "")).unwrap();
        std::os::unix::fs::symlink("../outside", at("link")).unwrap();
        let space = Space::shared(&at(""), DiskReserve::Percent(0)).unwrap();
        for (path, of, is_changed) in [
            ("../outside", "link", false),
            ("link", "link", false),
            ("own", "link", false),
            ("own", "own", true),
        ] {
            let inode = at(of).metadata().unwrap().ino();
            let result = space.change_mode(&ModeChange { path: path.into(), inode, mode: 0o6111 });
            let mode = at(path).metadata().unwrap().mode() & 0o7777;
            assert_eq!([result.is_ok(), mode == 0o711], [is_changed; 2], "{path}");
        }
    }
}
