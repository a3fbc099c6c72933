//! Fills an empty volume with the files that the image has at its mount point.
//!
//! | the volume | result |
//! |---|---|
//! | was filled or restored before, or was created by 0.5.0 or earlier | unchanged, even if it is empty now |
//! | has files | unchanged, and never filled later |
//! | has no room for the files | the task is refused, and the volume stays empty |
//! | is empty otherwise | filled |
//!
//! The files are copied beside the volume's data, and committed by a rename. They then move in one
//! by one, because another service may have the directory open. After a crash, the daemon finishes
//! that before it uses the volume.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use cap_std::ambient_authority;
use cap_std::fs::Dir;
use skep_api::{DirGrant, DirSource, Error, ErrorKind, Id, Task};
use skep_storage::Space;
use tokio::runtime::Handle;

use super::{DATA, Metadata, State, Volumes, anonymous_name, remove_all, write_metadata};

/// The copy in a volume's directory, before and after it is complete.
const COPYING: &str = ".copying";
const COPIED: &str = ".copied";

impl Volumes {
    /// Fills the existing volume of a mount from `source`. Blocks.
    pub(crate) fn fill(&self, task: Id<Task>, mount: &DirGrant, source: &Dir) -> Result<(), Error> {
        let name = match &mount.source {
            DirSource::Volume(name) => name.clone(),
            DirSource::Anonymous => anonymous_name(task, &mount.path),
            DirSource::Memory(_) | DirSource::Host(_) => return Ok(()),
        };
        self.fill_once(&name, mount, source).map_err(|error| {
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
        // Replicas that start together wait for the first one's copy.
        let turn = fs::File::open(&volume)?;
        rustix::fs::flock(&turn, rustix::fs::FlockOperation::LockExclusive)?;
        finish(&volume)?;
        if is_due() && fs::read_dir(volume.join(DATA))?.next().is_none() {
            skep_store::record_empty_volume(&volume)?;
            let staged = volume.join(COPYING);
            fs::create_dir(&staged)?;
            let target = Dir::open_ambient_dir(&staged, ambient_authority())?;
            let space = Space::new(&target, mount.size, self.0.reserve)?;
            self.0.state.lock().quota_of(name).into_iter().for_each(|quota| space.share(quota));
            let copied = copy(source, &target, &space)
                .and_then(|()| super::checks::record_fill(&volume, &staged))
                .and_then(|()| Ok(rustix::fs::syncfs(&turn)?))
                .and_then(|()| skep_durable::rename(&staged, &volume.join(COPIED)));
            copied.and(finish(&volume))?;
        }
        let mut state = self.0.state.lock();
        if let Some(space) = state.spaces.get(name).and_then(|(_, space)| space.upgrade()) {
            space.invalidate();
        }
        self.set_filled(&mut state, name)
    }
}

/// Moves a complete copy into the volume, and deletes an incomplete one.
pub(super) fn finish(volume: &Path) -> io::Result<()> {
    remove_all(&volume.join(COPYING))?;
    let (copied, data) = (volume.join(COPIED), volume.join(DATA));
    if !copied.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(&copied)?.collect::<io::Result<Vec<_>>>()? {
        let path = data.join(entry.file_name());
        // A file that another service has just written wins.
        if path.symlink_metadata().is_err() {
            fs::rename(entry.path(), path)?;
        }
    }
    skep_durable::sync_file(&fs::File::open(data)?)?;
    remove_all(&copied)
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
            let mount = DirGrant { path: "/d".into(), source: from, read_only: false, size };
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
