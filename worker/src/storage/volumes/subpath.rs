//! Mounts a directory or a file within a volume.
//!
//! Other tasks can change the volume at any time, so each name is opened relative to the one before.
//! No link is followed, even within the volume: a task with the subpath `a` could otherwise point
//! another task's `a/b` at any other part.

use std::fs::File;
use std::io;
use std::sync::Arc;

use cap_std::fs::Dir;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use skep_api::{Bytes, Error, ErrorKind, Mount};
use skep_storage::Space;
use tokio::runtime::Handle;

use super::{Open, Volumes};

impl Volumes {
    /// Opens a part of a named volume. Creates the volume and the missing directories. Blocks.
    pub(crate) fn open_subpath(
        &self,
        name: &str,
        subpath: &str,
        size: Option<Bytes>,
    ) -> Result<Open, Error> {
        let (root, space) = self.open_named(name, size)?;
        let open = || -> io::Result<Open> {
            let names = Mount::subpath_names(subpath).map_err(io::Error::other)?;
            if root.entries()?.next().is_none() {
                skep_store::record_empty_volume(&self.0.root.join(name))?;
            }
            let part = names.iter().try_fold(root, |parent, name| enter(&parent, name, &space))?;
            let space = space.of_part(&part)?;
            Ok((part, space))
        };
        open().map_err(|error| {
            let message = format!("cannot mount subpath `{subpath}` of volume {name}: {error}");
            Error::new(ErrorKind::FailedPrecondition, message)
        })
    }
}

/// Opens an entry, which becomes a directory if it is missing.
fn enter(parent: &Dir, name: &str, space: &Arc<Space>) -> io::Result<Dir> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = || rustix::fs::openat(parent, name, flags, Mode::empty());
    let entry = File::from(match open() {
        Err(Errno::NOENT) => {
            Handle::current().block_on(space.reserve_entry(0))?;
            match parent.create_dir(name) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                // A guest's synced writes are durable only if the directory's own name is.
                _ => skep_durable::sync_file(&parent.open(".")?.into_std())?,
            }
            open()?
        }
        opened => opened?,
    });
    let kind = entry.metadata()?.file_type();
    if kind.is_dir() || kind.is_file() {
        return Ok(Dir::from_std_file(entry));
    }
    let found = if kind.is_symlink() { "a symbolic link" } else { "a special file" };
    Err(io::Error::other(format!(
        "`{name}` is {found}; name a directory or a file by its real path"
    )))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use skep_api::{DirGrant, DirSource, Id};

    use super::*;
    use crate::testing::NO_RESERVE;

    #[test]
    fn a_subpath_follows_no_link_and_shares_the_limit_of_its_volume() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let open = |subpath: &str| volumes.open_subpath("v", subpath, Some(Bytes::mib(1)));
        let (part, space) = open("a/b").unwrap();
        let data = root.path().join("v/_data");
        assert!(
            fs::read_to_string(root.path().join("v/backup.receipt")).unwrap().contains("empty")
        );
        fs::write(data.join("large"), vec![1; 600 << 10]).unwrap();
        std::os::unix::fs::symlink("../../large", data.join("a/b/up")).unwrap();
        std::os::unix::fs::symlink("a", data.join("link")).unwrap();
        for directory in [part, space.directory().unwrap()] {
            assert_eq!(directory.entries().unwrap().count(), 1);
            assert!(directory.open("up").is_err() && directory.open("../../large").is_err());
        }
        space.invalidate();
        assert_eq!(runtime.block_on(space.take(600 << 10)), Err(Errno::NOSPC));
        assert!(open("large").unwrap().1.is_file);
        for (subpath, reason) in [
            ("link", "`link` is a symbolic link"),
            ("link/b", "`link` is a symbolic link"),
            ("large/x", "Not a directory"),
            ("a/../..", "within the volume"),
        ] {
            let error = open(subpath).unwrap_err().message;
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn an_empty_subpath_is_filled_and_does_not_keep_its_volume_from_being_filled() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let [root, image] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let source = Dir::open_ambient_dir(image.path(), cap_std::ambient_authority()).unwrap();
        source.create_dir("public").and_then(|()| source.write("public/page", "image")).unwrap();
        let fill = |subpath: Option<&str>| {
            let (from, subpath) = (DirSource::Volume("v".to_owned()), subpath.map(str::to_owned));
            let mount =
                DirGrant { path: "/d".into(), source: from, read_only: false, size: None, subpath };
            volumes.fill(Id::from_u128(1), &mount, &source).unwrap();
        };
        let [public, other] =
            ["public", "a/b"].map(|path| volumes.open_subpath("v", path, None).unwrap().0);
        source.write("settings", "image").unwrap();
        volumes.open_subpath("v", "settings", None).unwrap();
        fill(None);
        assert!(volumes.open_subpath("v", "settings", None).unwrap().1.is_file);
        assert_eq!(public.read_to_string("page").unwrap(), "image");
        fill(Some("a/b"));
        assert_eq!(other.read_to_string("public/page").unwrap(), "image");
        other.remove_file("public/page").unwrap();
        fill(Some("a/b"));
        fill(Some("public/page"));
        assert!(!other.exists("public/page") && public.is_file("page"));
    }
}
