//! Fills an empty volume with the files that the image has at its mount point.
//!
//! | the volume | result |
//! |---|---|
//! | was filled or restored before, or was created by 0.5.0 or earlier | unchanged, even if it is empty now |
//! | has files | unchanged, and never filled later |
//! | has no room for the files | the task is refused, and the volume stays empty |
//! | has at most empty directories, such as those of subpaths | filled |
//!
//! A subpath is filled whenever it is an empty directory, as in Docker.
//!
//! The files are copied beside the volume's data, and committed by a rename. They then move in one
//! by one, because another service may have the directory open. After a crash, the daemon finishes
//! that before it uses the volume.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use cap_std::ambient_authority;
use cap_std::fs::Dir;
use rustix::fs::{Mode, OFlags};
use skep_api::{DirGrant, DirSource, Error, ErrorKind, Id, Task};
use skep_storage::Space;
use tokio::runtime::Handle;

use super::{DATA, Metadata, Open, State, Volumes, anonymous_name, remove_all, write_metadata};

/// The copy in a volume's directory, before and after it is complete.
const COPYING: &str = ".copying";
const COPIED: &str = ".copied";
/// The depth of a subpath. A deeper directory counts as content.
const EMPTY_DEPTH_MAX: usize = 32;

impl Volumes {
    /// Fills the volume of a mount, or its subpath, from `source`. Blocks.
    pub(crate) fn fill(&self, task: Id<Task>, mount: &DirGrant, source: &Dir) -> Result<(), Error> {
        let name = match &mount.source {
            DirSource::Volume(name) => name.clone(),
            DirSource::Anonymous => anonymous_name(task, &mount.path),
            DirSource::Memory(_) | DirSource::Host(_) => return Ok(()),
        };
        let owner = (mount.source == DirSource::Anonymous).then_some(task);
        let filled = match &mount.subpath {
            Some(subpath) => {
                let part = self.open_subpath(&name, subpath, mount.size)?;
                self.fill_subpath(&name, subpath, &part, source)
            }
            None => {
                self.open_or_make(&name, mount.size, owner)?;
                self.fill_once(&name, mount, source)
            }
        };
        filled.map_err(|error| {
            let message =
                format!("cannot fill volume {name} from `{}` of the image: {error}", mount.path);
            Error::new(ErrorKind::FailedPrecondition, message)
                .hint("make room for the files, or mount the volume with `nocopy`")
        })
    }

    /// Records that the volume has its content, which an image must not add to.
    pub(super) fn set_filled(&self, state: &mut State, name: &str) -> io::Result<()> {
        let volume = self.0.root.join(name);
        finish(&volume)?;
        if let Some(stored) = state.volumes.get_mut(name).filter(|it| it.awaits_fill) {
            write_metadata(&volume, &Metadata { awaits_fill: false, ..stored.clone() })?;
            stored.awaits_fill = false;
        }
        Ok(())
    }

    fn fill_once(&self, name: &str, mount: &DirGrant, source: &Dir) -> io::Result<()> {
        let is_due = || self.0.state.lock().volumes.get(name).is_some_and(|it| it.awaits_fill);
        if !is_due() || source.entries()?.next().is_none() {
            return Ok(());
        }
        let volume = self.0.root.join(name);
        let turn = take_turn(&volume)?;
        let data = Dir::open_ambient_dir(volume.join(DATA), ambient_authority())?;
        if is_due() && has_no_files(&data, 0)? {
            if data.entries()?.next().is_none() {
                skep_store::record_empty_volume(&volume)?;
            }
            commit(&volume, &turn, |staged| {
                let target = Dir::open_ambient_dir(staged, ambient_authority())?;
                let space = Space::new(&target, mount.size, self.0.reserve)?;
                self.0.state.lock().quota_of(name).into_iter().for_each(|quota| space.share(quota));
                copy(source, &target, &space)?;
                super::checks::record_fill(&volume, staged)
            })?;
        }
        let mut state = self.0.state.lock();
        if let Some(space) = state.spaces.get(name).and_then(|(_, space)| space.upgrade()) {
            space.invalidate();
        }
        self.set_filled(&mut state, name)
    }

    fn fill_subpath(
        &self,
        name: &str,
        subpath: &str,
        (part, space): &Open,
        source: &Dir,
    ) -> io::Result<()> {
        if space.is_file || source.entries()?.next().is_none() {
            return Ok(());
        }
        let volume = self.0.root.join(name);
        let turn = take_turn(&volume)?;
        if part.entries()?.next().is_some() {
            return Ok(());
        }
        // The volume's measurement does not find the copy, so that gets the room that is left.
        let room = Handle::current().block_on(space.capacity_of_limits());
        let committed = commit(&volume, &turn, |staged| {
            fs::create_dir_all(staged.join(subpath))?;
            let target = Dir::open_ambient_dir(staged.join(subpath), ambient_authority())?;
            let space = Space::new(&target, room.map(|it| it.available()), self.0.reserve)?;
            self.0.state.lock().quota_of(name).into_iter().for_each(|quota| space.share(quota));
            copy(source, &target, &space)
        });
        space.invalidate();
        committed
    }
}

/// Replicas that start together wait for the first one's copy, until the result is dropped.
fn take_turn(volume: &Path) -> io::Result<fs::File> {
    let turn = fs::File::open(volume)?;
    rustix::fs::flock(&turn, rustix::fs::FlockOperation::LockExclusive)?;
    finish(volume).map(|()| turn)
}

/// Adds all of the files that `stage` puts into a new directory to the volume, or none.
fn commit(
    volume: &Path,
    turn: &fs::File,
    stage: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let staged = volume.join(COPYING);
    fs::create_dir(&staged)?;
    let copied = stage(&staged)
        .and_then(|()| Ok(rustix::fs::syncfs(turn)?))
        .and_then(|()| skep_durable::rename(&staged, &volume.join(COPIED)));
    copied.and(finish(volume))
}

fn has_no_files(directory: &Dir, depth: usize) -> io::Result<bool> {
    for entry in directory.entries()? {
        match subdirectory(directory, &entry?.file_name()) {
            Some(inner) if depth < EMPTY_DEPTH_MAX && has_no_files(&inner, depth + 1)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Follows no link, since a task may be changing the volume.
fn subdirectory(parent: &Dir, name: &OsStr) -> Option<Dir> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = rustix::fs::openat(parent, name, flags, Mode::empty());
    opened.ok().map(|it| Dir::from_std_file(it.into()))
}

/// Moves a complete copy into the volume, and deletes an incomplete one.
pub(super) fn finish(volume: &Path) -> io::Result<()> {
    remove_all(&volume.join(COPYING))?;
    let copied = volume.join(COPIED);
    if !copied.try_exists()? {
        return Ok(());
    }
    let open = |path: &Path| Dir::open_ambient_dir(path, ambient_authority());
    merge(&open(&copied)?, &open(&volume.join(DATA))?)?;
    remove_all(&copied)
}

/// Keeps the directories that `to` has, because tasks may have mounted them.
fn merge(from: &Dir, to: &Dir) -> io::Result<()> {
    let names = from.entries()?.map(|entry| entry.map(|it| it.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        // A file that another service has just written wins. The empty directory of a subpath does not.
        if let Some((from, to)) = subdirectory(from, &name).zip(subdirectory(to, &name)) {
            merge(&from, &to)?;
        } else if to.symlink_metadata(&name).is_err() || to.remove_dir(&name).is_ok() {
            from.rename(&name, to, &name)?;
        }
    }
    skep_durable::sync_file(&to.open(".")?.into_std())
}

/// An image's depth is limited, and it has only directories, files and links.
fn copy(source: &Dir, target: &Dir, space: &Arc<Space>) -> io::Result<()> {
    for entry in source.entries()? {
        let name = entry?.file_name();
        let found = source.symlink_metadata(&name)?;
        Handle::current().block_on(space.reserve_entry(found.len()))?;
        if found.is_dir() {
            target.create_dir(&name)?;
            target.open(&name)?.set_permissions(found.permissions())?;
            copy(&source.open_dir(&name)?, &target.open_dir(&name)?, space)?;
        } else if found.is_symlink() {
            target.symlink(source.read_link(&name)?, &name)?;
        } else {
            source.copy(&name, target, &name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use skep_api::{Bytes, StorageGrant};

    use super::*;
    use crate::testing::NO_RESERVE;

    #[test]
    fn a_volume_is_filled_completely_and_at_most_once() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let [root, other, image] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let source = Dir::open_ambient_dir(image.path(), ambient_authority()).unwrap();
        source.create_dir("a").and_then(|()| source.write("a/b", vec![1; 50_000])).unwrap();
        source.symlink("a/b", "link").unwrap();
        let open = |root: &Path| Volumes::open(root, NO_RESERVE).unwrap();
        let fill = |volumes: &Volumes, name: &str, size| {
            let (data, _) = volumes.open_named(name, size).unwrap();
            let from = DirSource::Volume(name.to_owned());
            let mount =
                DirGrant { path: "/d".into(), source: from, read_only: false, size, subpath: None };
            let is_ok = volumes.fill(Id::from_u128(1), &mount, &source).is_ok();
            (is_ok, data.entries().unwrap().count())
        };
        let (volumes, path) = (open(root.path()), |path: &str| root.path().join(path));
        assert_eq!(fill(&volumes, "v", Some(Bytes::kib(32))), (false, 0));
        assert!(
            fs::read_to_string(path("v/volume.json")).unwrap().contains(r#""awaits_fill":true"#)
        );
        assert_eq!(fill(&volumes, "v", None), (true, 2));
        assert_eq!(fs::read(path("v/_data/link")).unwrap().len(), 50_000);
        assert!(fs::read_to_string(path("v/backup.receipt")).unwrap().contains("empty"));

        remove_all(&path("v/_data")).and_then(|()| fs::create_dir(path("v/_data"))).unwrap();
        assert_eq!(fill(&volumes, "v", None), (true, 0), "emptied");
        let (receiver, mut stream) = (open(other.path()), Vec::<u8>::new());
        volumes.send_volume("v", &mut stream).unwrap();
        let mut job = skep_wire::pb::VolumeJob::default();
        "v".clone_into(&mut job.volume);
        receiver.receive_volume(&job, &mut &stream[..]).unwrap();
        assert_eq!(fill(&receiver, "v", None), (true, 0), "moved");
        let (grant, mut empty) = (StorageGrant::default(), &[0_u8; 1024][..]);
        volumes.restore_files("r", &grant, &mut empty, &mut || Ok(())).unwrap();
        assert_eq!(fill(&volumes, "r", None), (true, 0), "restored");

        volumes.open_named("early", None).unwrap();
        for left in ["released/_data", "early/.copying/x", "late/_data/x", "late/.copied/y"] {
            fs::create_dir_all(path(left)).unwrap();
        }
        let restarted = open(root.path());
        assert!(path("late/_data/y").exists() && !path("early/.copying").exists());
        assert_eq!(fill(&restarted, "released", None), (true, 0));
        assert_eq!(["early", "late"].map(|name| fill(&restarted, name, None)), [(true, 2); 2]);
    }
}
