//! Removes volumes. Guests can nest directories to any depth, so the deletion of their files never
//! descends more than one level.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cap_std::ambient_authority;
use cap_std::fs::Dir;

use super::{DELETING, State, VolumeError, Volumes, delete};

impl Volumes {
    /// Removes a volume and all its data, unless a task uses it or can start again with it.
    pub async fn remove(&self, name: &str) -> Result<(), VolumeError> {
        self.remove_by(name, |volumes, state, name| match &state.volumes[name].kept {
            Some(kept) => Err(VolumeError::Kept { name: name.to_owned(), remover: kept.remover() }),
            None => volumes.take_away(state, name),
        })
        .await
    }

    /// Removes the volume of a stopped task that is about to be removed too.
    pub async fn remove_kept(&self, name: &str) -> Result<(), VolumeError> {
        self.remove_by(name, Self::take_away).await
    }

    /// Undoes [`Self::create`]. If the volume was missing before, it is missing again.
    pub async fn undo_creation(&self, name: &str) -> Result<(), VolumeError> {
        self.remove_by(name, Self::unlink).await
    }

    async fn remove_by(
        &self,
        name: &str,
        take: fn(&Self, &mut State, &str) -> Result<PathBuf, VolumeError>,
    ) -> Result<(), VolumeError> {
        let doomed = {
            let mut state = self.0.state.lock();
            if !state.volumes.contains_key(name) {
                return Err(VolumeError::NotFound(name.to_owned()));
            }
            if !state.tasks_known {
                return Err(VolumeError::UseUnknown(name.to_owned()));
            }
            let users = self.users_of(name);
            if !users.is_empty() {
                return Err(VolumeError::InUse { name: name.to_owned(), users });
            }
            take(self, &mut state, name)?
        };
        delete(name, doomed).await
    }
}

/// Removes a directory tree of any depth. Nested directories are moved up to the first level, so that
/// neither descriptors nor the stack are exhausted.
pub(super) fn remove_all(path: &Path) -> io::Result<()> {
    let top = match Dir::open_ambient_dir(path, ambient_authority()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let mut moved = 0_u64;
    loop {
        let mut seen = false;
        for entry in top.entries()? {
            let entry = entry?;
            seen = true;
            match entry.file_type()?.is_dir() {
                true => empty(&top, &entry.file_name(), &mut moved)?,
                false => top.remove_file(entry.file_name())?,
            }
        }
        if !seen {
            break;
        }
    }
    fs::remove_dir(path)
}

/// Removes a directory: deletes its files and moves its subdirectories to `top`.
fn empty(top: &Dir, name: &OsStr, moved: &mut u64) -> io::Result<()> {
    make_writable(top, name);
    let directory = top.open_dir(name)?;
    for entry in directory.entries()? {
        let entry = entry?;
        let inner = entry.file_name();
        if !entry.file_type()?.is_dir() {
            directory.remove_file(inner)?;
            continue;
        }
        make_writable(&directory, &inner);
        // A guest may already have used this name.
        while let Err(error) = directory.rename(&inner, top, format!("{DELETING}{moved}")) {
            let is_taken = matches!(
                error.kind(),
                io::ErrorKind::DirectoryNotEmpty
                    | io::ErrorKind::AlreadyExists
                    | io::ErrorKind::NotADirectory
            );
            if !is_taken {
                return Err(error);
            }
            *moved += 1;
        }
        *moved += 1;
    }
    match top.remove_dir(name) {
        // The listing missed an entry while the directory changed. The next pass finds it.
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        other => other,
    }
}

/// Only root can empty or move a read-only directory. A failure shows in that step.
fn make_writable(parent: &Dir, name: &OsStr) {
    let _ = parent.set_permissions(name, cap_std::fs::PermissionsExt::from_mode(0o700));
}
