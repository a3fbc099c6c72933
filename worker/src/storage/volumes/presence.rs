//! Tells a volume that a user has removed from one that is missing, as after a boot without its disk.
//!
//! A removal leaves a mark until the managers have heard of it. They name the volumes that must exist in
//! each task's grant, so that this also holds while the node is offline.
//!
//! A disk may also be mounted at the data directory itself, so an empty one counts only if its tasks
//! can have emptied it:
//!
//! | the volume's last task | an empty data directory is |
//! |---|---|
//! | has left it empty, or it has had none | present |
//! | has left files in it | missing |
//! | still runs, or ended with its daemon | present if it is the directory that the task got |

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use skep_api::{Error, ErrorKind, Id, StorageGrant, Task, VolumeReport};

use super::{DATA, State, VolumeError, Volumes, is_name, read_metadata};

/// The prefix of an empty file that is named after a removed volume.
pub(super) const REMOVAL_MARK: &str = ".gone-";
/// The prefix of a volume's directory that had lost its data directory.
const REMAINS: &str = ".remains-";
/// The file beside a volume's data. It has [`HAS_FILES`], or the [`identity`] of a directory in use.
pub(super) const CONTENT_MARK: &str = "content.mark";
const HAS_FILES: &str = "files";

impl Volumes {
    /// Notes that a task is about to use a named volume. Blocks.
    pub(super) fn mark_in_use(&self, name: &str) {
        let volume = self.0.root.join(name);
        if self.is_named(name) {
            // Without a mark, as on a full disk, an empty directory is present.
            let _ = skep_durable::remove_if_exists(&volume.join(CONTENT_MARK))
                .and_then(|()| fs::write(volume.join(CONTENT_MARK), identity(&volume)?));
        }
    }

    /// Notes the content of the named volumes whose tasks have all ended. Blocks.
    pub(crate) fn mark_idle(&self, has_ended: impl Fn(Id<Task>) -> bool) {
        let users = self.0.users.lock();
        let idle = users.iter().filter(|(_, tasks)| tasks.iter().all(|task| has_ended(*task)));
        let idle = Vec::from_iter(idle.map(|(name, _)| name.clone()));
        drop(users);
        for name in idle.iter().filter(|name| self.is_named(name) && self.is_on_disk(name)) {
            let volume = self.0.root.join(name);
            let content = if is_empty(&volume) { "" } else { HAS_FILES };
            let _ = fs::write(volume.join(CONTENT_MARK), content);
        }
    }

    fn is_named(&self, name: &str) -> bool {
        self.0.state.lock().volumes.get(name).is_some_and(|it| it.anonymous_of.is_none())
    }

    /// Fails while a volume of a task is missing. Blocks.
    pub(crate) fn check_recorded(&self, grant: &StorageGrant) -> Result<(), Error> {
        let is_missing =
            |name: &&String| !self.is_present(name) && !self.0.state.lock().removed.contains(*name);
        let Some(name) = grant.recorded_volumes.iter().find(is_missing) else { return Ok(()) };
        // The managers list the wait once a report lacks the volume, and its record may be newer than the last one.
        self.0.changed.send_replace(());
        let message = format!("waiting for volume {name}, which is missing from its node's disk");
        Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("`skep problems` lists your choices"))
    }

    /// Whether a named volume is on the disk now. Blocks.
    pub(super) fn is_present(&self, name: &str) -> bool {
        let mut state = self.0.state.lock();
        let is_present = self.is_on_disk(name);
        if is_present != state.volumes.contains_key(name) {
            self.read_again(&mut state);
        }
        is_present
    }

    fn is_on_disk(&self, name: &str) -> bool {
        is_name(name) && has_data(&self.0.root.join(name))
    }

    /// Follows a disk that was mounted or unmounted while the daemon runs.
    pub(super) fn read_again(&self, state: &mut State) {
        let entries = fs::read_dir(&self.0.root).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let names = BTreeSet::from_iter(names.filter(|name| self.is_on_disk(name)));
        state.volumes.retain(|name, _| names.contains(name));
        state.spaces.retain(|name, _| names.contains(name));
        for name in names {
            let path = self.0.root.join(&name);
            state.volumes.entry(name).or_insert_with(|| read_metadata(&path));
        }
        self.0.changed.send_replace(());
    }

    /// Removes a volume on purpose. Its files can be deleted later.
    pub(super) fn take_away(&self, state: &mut State, name: &str) -> Result<PathBuf, VolumeError> {
        let is_named = state.volumes.get(name).is_some_and(|it| it.anonymous_of.is_none());
        let doomed = self.unlink(state, name)?;
        if is_named {
            state.removed.insert(name.to_owned());
            // The deletion syncs the directory.
            if let Err(error) = fs::File::create_new(self.mark(name))
                && error.kind() != io::ErrorKind::AlreadyExists
            {
                tracing::warn!(volume = name, %error, "after a restart, it may count as missing");
            }
        }
        Ok(doomed)
    }

    /// Forgets the removals of which the managers have heard. Blocks.
    pub(super) fn forget_removals(&self, names: &[String]) {
        let mut state = self.0.state.lock();
        for name in names {
            state.removed.remove(name);
            if let Err(error) = fs::remove_file(self.mark(name)) {
                tracing::debug!(volume = name, %error, "cannot delete the mark of its removal");
            }
        }
    }

    fn mark(&self, name: &str) -> PathBuf {
        self.0.root.join(format!("{REMOVAL_MARK}{name}"))
    }
}

impl State {
    /// Refuses a named volume that the managers could not record.
    pub(super) fn check_room_for(&self, name: &str) -> Result<(), VolumeError> {
        let named = || self.volumes.values().filter(|it| it.anonymous_of.is_none()).count();
        let max = VolumeReport::NODE_VOLUMES_MAX;
        match self.volumes.len() >= max && named() >= max {
            true => Err(VolumeError::TooMany(name.to_owned())),
            false => Ok(()),
        }
    }
}

/// Whether the directory of a volume has its data. See the module's table.
pub(super) fn has_data(volume: &Path) -> bool {
    let mark = || fs::read_to_string(volume.join(CONTENT_MARK)).unwrap_or_default();
    let admits = |mark: String| mark.is_empty() || identity(volume).is_ok_and(|it| it == mark);
    volume.join(DATA).is_dir() && (!is_empty(volume) || admits(mark()))
}

fn is_empty(volume: &Path) -> bool {
    fs::read_dir(volume.join(DATA)).is_ok_and(|mut files| files.next().is_none())
}

/// Tells a data directory from another at its path. A device's number may change with each boot.
fn identity(volume: &Path) -> io::Result<String> {
    let found = fs::metadata(volume.join(DATA))?;
    let born = found.created().ok().and_then(|it| it.duration_since(std::time::UNIX_EPOCH).ok());
    Ok(format!("{} {}", found.ino(), born.unwrap_or_default().as_nanos()))
}

/// Frees the name of a volume that has lost its data, and keeps whatever is left of it.
pub(super) fn clear_name(root: &Path, name: &str) -> io::Result<()> {
    let path = root.join(name);
    if !path.exists() || has_data(&path) {
        return Ok(());
    }
    let remains = root.join(format!("{REMAINS}{}", crate::clock::now().as_nanos()));
    tracing::warn!(volume = name, path = %remains.display(), "the remains of a volume are kept");
    fs::rename(path, remains)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::NO_RESERVE;

    #[tokio::test]
    async fn a_recorded_volume_is_created_again_only_after_its_removal() {
        let [root, away] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let open = || {
            let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
            volumes.retain(&BTreeSet::new());
            volumes
        };
        let (volumes, mut grant) = (open(), StorageGrant::default());
        grant.recorded_volumes.push("v".to_owned());
        let may_start = |volumes: &Volumes| volumes.check_recorded(&grant).is_ok();
        assert!(!may_start(&volumes), "a node without any volume");
        volumes.create("v", Default::default()).unwrap();
        assert!(may_start(&volumes));

        let [home, unmounted] = [&root, &away].map(|it| it.path().join("v"));
        fs::rename(&home, &unmounted).unwrap();
        assert!(!may_start(&volumes) && volumes.list().is_empty(), "while the daemon runs");
        let rebooted = open();
        assert!(!may_start(&rebooted));
        rebooted.create("v", Default::default()).unwrap();
        rebooted.undo_creation("v").await.unwrap();
        assert!(!may_start(&rebooted), "after a failed import");
        fs::rename(&unmounted, &home).unwrap();
        assert!(may_start(&rebooted) && rebooted.list().len() == 1, "the disk is back");

        rebooted.remove("v").await.unwrap();
        assert!(may_start(&rebooted) && may_start(&open()), "removed while offline");
        rebooted.forget_removals(&grant.recorded_volumes);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn an_empty_data_directory_is_missing_unless_its_tasks_can_have_emptied_it() {
        for (steps, is_present) in [
            ("start write stop empty", false),
            ("start write stop unmount", false),
            ("start write unmount", false),
            ("start write unmount stop", false),
            ("start write stop unmount mount", true),
            ("start write empty", true),
            ("start write empty stop unmount", true),
            ("start write stop start empty", true),
            ("unmount", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let open = || Volumes::open(root.path(), NO_RESERVE).unwrap();
            let (volumes, task, mut grant) = (open(), Id::from_u128(1), StorageGrant::default());
            grant.recorded_volumes.push("v".to_owned());
            let data = volumes.create("v", Default::default()).unwrap().mountpoint;
            let (file, disk) = (data.join("file"), root.path().join(".disk"));
            let (path, source) = ("/d".into(), skep_api::DirSource::Volume("v".into()));
            let dirs =
                [skep_api::DirGrant { path, source, read_only: false, size: None, subpath: None }];
            for step in steps.split(' ') {
                match step {
                    "start" => {
                        volumes.hold(task, &dirs);
                        volumes.claim(task, &dirs, &grant).unwrap();
                    }
                    "stop" => volumes.mark_idle(|it| it == task),
                    "write" => fs::write(&file, "1").unwrap(),
                    "empty" => fs::remove_file(&file).unwrap(),
                    "mount" => fs::rename(&disk, &data).unwrap(),
                    _ => fs::rename(&data, &disk).and_then(|()| fs::create_dir(&data)).unwrap(),
                }
            }
            for volumes in [&open(), &volumes] {
                let found = (volumes.check_recorded(&grant).is_ok(), volumes.inspect("v").is_ok());
                assert_eq!(found, (is_present, is_present), "{steps}");
            }
            volumes.claim(task, &dirs, &StorageGrant::default()).unwrap();
            assert!(open().check_recorded(&grant).is_ok(), "{steps}: it was abandoned");
        }
    }

    #[test]
    fn the_golden_marks_of_a_volume_are_read() {
        let golden =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/level-12.volume-marks");
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir(volume.path().join(DATA)).unwrap();
        fs::copy(golden.join("content.mark"), volume.path().join("content.mark")).unwrap();
        assert!(!has_data(volume.path()));
        assert!(read_metadata(&golden).is_temporary);
    }

    #[test]
    fn the_golden_volumes_keep_their_history_and_their_removal() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/level-11.volumes");
        let state = super::super::read_all(&root).unwrap();
        let stored = fs::read_to_string(root.join("db/volume.json")).unwrap();
        assert_eq!(serde_json::to_string(&state.volumes["db"]).unwrap(), stored);
        assert_eq!(Vec::from_iter(state.removed), ["cache"]);
    }

    #[test]
    fn a_volume_without_its_data_directory_can_be_created_again_and_its_remains_stay() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let data = volumes.create("v", Default::default()).unwrap().mountpoint;
        fs::rename(&data, data.with_file_name("saved")).unwrap();
        assert!(volumes.create("v", Default::default()).unwrap().mountpoint.is_dir());
        let mut entries = fs::read_dir(root.path()).unwrap();
        assert!(entries.any(|it| it.unwrap().path().join("saved").is_dir()));
    }
}
