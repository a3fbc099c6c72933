//! Restores a volume from its backup. The archive is extracted beside the volume and then takes its
//! place in one rename, so a task sees either the old files or all of the new ones.
//!
//! | the volume | result |
//! |---|---|
//! | is missing or empty | gets the archive's files; tasks that wait for it pause meanwhile |
//! | has files, and the grant says to replace them | the same; its tasks pause while the old files are saved, and for the rename |
//! | has files otherwise | the archive is imported into them |
//! | is used by a task that does not pause, or the disk has no room for the archive | refused, and unchanged |
//!
//! Only the disk's reserve limits the new files, so that a full volume can be restored too.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cap_std::ambient_authority;
use cap_std::fs::Dir;
use parking_lot::MutexGuard;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use skep_api::{Error, ErrorKind, STACK_LABEL, StorageGrant};
use skep_runtime::FileTree;
use skep_storage::Space;
use skep_worker_core::PAUSE_GRACE_MAX;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{DATA, MAKING, State, Volumes, check_name, io_error, remove_all};

/// Keeps a repeated restore apart from one that is still ending.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
/// How long tasks may take to release a volume: their grace period, and the time to end them.
const RELEASE_TIME_MAX: Duration = PAUSE_GRACE_MAX.saturating_add(Duration::from_secs(15));
const RELEASE_POLL: Duration = Duration::from_millis(5);

/// Pauses the tasks of a volume until it is dropped.
struct Pause<'a>(&'a Volumes, &'a str);

impl<'a> Pause<'a> {
    fn begin(volumes: &'a Volumes, name: &'a str) -> Self {
        volumes.0.paused.send_modify(|names| names.push(name.to_owned()));
        Self(volumes, name)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.0.paused.send_modify(|names| {
            if let Some(index) = names.iter().position(|name| name == self.1) {
                names.remove(index);
            }
        });
    }
}

impl Volumes {
    /// The names of the volumes whose tasks must pause.
    pub(crate) fn pauses(&self) -> watch::Receiver<Vec<String>> {
        self.0.paused.subscribe()
    }

    pub(super) fn restore_files(
        &self,
        name: &str,
        grant: &StorageGrant,
        archive: &mut dyn Read,
        save: &mut dyn FnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        check_name(name)?;
        if self.is_present(name) && !grant.replaces_files {
            self.check_unused(name)?;
        }
        let listed = fs::read_dir(self.0.root.join(name).join(DATA));
        if !grant.replaces_files && listed.is_ok_and(|mut files| files.next().is_some()) {
            self.claim_one(name, None, grant)?;
            return self.files(name)?.import("/", archive, &Handle::current());
        }
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let staged = self.0.root.join(format!("{MAKING}.{number}"));
        let restored =
            self.stage(name, &staged, archive).and_then(|()| self.swap(name, &staged, grant, save));
        // Without the sync, a power loss could bring the old directory back with part of its files.
        let removed = skep_durable::sync_parent(&staged).and_then(|()| remove_all(&staged));
        if let Err(error) = removed {
            tracing::warn!(volume = name, %error, "a restore's leftover files stay until a restart");
        }
        restored
    }

    /// The label of a stack states an owner, so it returns only if that stack has the volume.
    pub(super) fn add_missing_labels(
        &self,
        name: &str,
        mut labels: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let Some(volume) = self.0.state.lock().volumes.get(name).cloned() else { return Ok(()) };
        labels.retain(|key, value| key != STACK_LABEL || volume.stack.as_ref() == Some(value));
        labels.extend(volume.labels);
        Ok(self.label(name, labels)?)
    }

    pub(super) fn stage(
        &self,
        name: &str,
        staged: &Path,
        archive: &mut dyn Read,
    ) -> Result<(), Error> {
        let made = fs::create_dir(staged).and_then(|()| {
            // Up to 0.5.0, an archive had no entry for its root.
            if let Ok(present) = fs::metadata(self.0.root.join(name).join(DATA)) {
                set_mode(staged, present.mode() & 0o777)?;
            }
            let directory = Dir::open_ambient_dir(staged, ambient_authority())?;
            Ok((Space::new(&directory, None, self.0.reserve)?, directory))
        });
        let (space, directory) = made.map_err(io_error("restore", name))?;
        let restored =
            FileTree::of_directory(directory, space)?.restore(archive, &Handle::current());
        restored.map_err(|error| match error.kind {
            ErrorKind::FailedPrecondition => {
                let fix = "make room for the arriving files beside the present ones";
                Error::new(error.kind, format!("volume {name} does not fit; {fix}"))
            }
            _ => error,
        })
    }

    fn swap(
        &self,
        name: &str,
        staged: &Path,
        grant: &StorageGrant,
        save: &mut dyn FnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        // A task that waits for a missing volume must not start before the volume has its files.
        let is_missing = self.inspect(name).is_err();
        if !is_missing {
            self.claim_one(name, None, grant)?;
        }
        let pause = (grant.replaces_files || is_missing).then(|| Pause::begin(self, name));
        let patience = if pause.is_some() { RELEASE_TIME_MAX } else { Duration::ZERO };
        // The upload must not hold the lock of all volumes.
        drop(self.lock_unused(name, patience)?);
        if is_missing {
            self.claim_one(name, None, grant)?;
        }
        save()?;
        let mut state = self.lock_unused(name, patience)?;
        let data = self.0.root.join(name).join(DATA);
        // No archive has setgid or sticky bits, and only a writable directory can change its parent.
        let old = fs::metadata(&data).map_or(0, |old| old.mode());
        let special = old & 0o7000;
        let mode =
            (fs::metadata(staged).map_err(io_error("replace", name))?.mode() & 0o777) | special;
        set_mode(staged, mode | 0o200).map_err(io_error("replace", name))?;
        self.set_filled(&mut state, name).map_err(io_error("replace", name))?;
        // The archive may be empty.
        let mark = data.with_file_name(super::presence::CONTENT_MARK);
        skep_durable::remove_if_exists(&mark).map_err(io_error("replace", name))?;
        let is_unlocked = old & 0o200 == 0 && set_mode(&data, old | 0o200).is_ok();
        // A plain rename replaces only an empty directory.
        let swapped = match fs::rename(staged, &data) {
            Err(_) if grant.replaces_files => {
                renameat_with(CWD, staged, CWD, &data, RenameFlags::EXCHANGE)
                    .map_err(io::Error::from)
            }
            renamed => renamed,
        };
        if swapped.is_err() && is_unlocked {
            set_mode(&data, old).map_err(io_error("replace", name))?;
        }
        swapped.map_err(io_error("replace", name))?;
        state.spaces.remove(name);
        if let Some(quota) = state.quota_of(name) {
            quota.invalidate();
        }
        set_mode(&data, mode).map_err(io_error("replace", name))?;
        Ok(skep_durable::sync_parent(&data).map_err(io_error("sync", name))?)
    }

    /// A task holds a volume before it opens it, and opens it under this lock.
    pub(super) fn lock_unused(
        &self,
        name: &str,
        patience: Duration,
    ) -> Result<MutexGuard<'_, State>, Error> {
        let began = Instant::now();
        loop {
            let state = self.0.state.lock();
            match self.check_unused(name) {
                // A worker that has stopped pauses no task.
                Err(_) if began.elapsed() < patience && !self.0.paused.is_closed() => drop(state),
                checked => return checked.map(|()| state),
            }
            std::thread::sleep(RELEASE_POLL);
        }
    }

    fn check_unused(&self, name: &str) -> Result<(), Error> {
        let Some(task) = self.users_of(name).pop() else { return Ok(()) };
        let message = format!("volume {name} is in use by task {task}; stop it, or drain its node");
        Err(Error::new(ErrorKind::FailedPrecondition, message))
    }
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use skep_api::{Bytes, Id};
    use skep_storage::DiskReserve;
    use skep_store::Volumes as _;

    use super::*;
    use crate::testing::NO_RESERVE;

    /// Starts a task when the end of the archive is read.
    struct Wake<'a>(&'a Volumes);

    impl Read for Wake<'_> {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.0.users.lock().insert("v".into(), [Id::from_u128(1)].into());
            Ok(0)
        }
    }

    #[test]
    fn restored_labels_replace_none_and_name_no_other_owner() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let labels = |pairs: &[(&str, &str)]| {
            BTreeMap::from_iter(pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())))
        };
        volumes.create("v", labels(&[("team", "new")])).unwrap();
        let saved = labels(&[("team", "old"), ("tier", "gold"), (STACK_LABEL, "other")]);
        volumes.restore_labels("v", saved).unwrap();
        assert_eq!(volumes.labels("v"), labels(&[("team", "new"), ("tier", "gold")]));
    }

    #[test]
    fn a_volume_is_restored_completely_or_not_at_all() {
        let tokio = tokio::runtime::Runtime::new().unwrap();
        let _context = tokio.enter();
        let (root, saved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let open =
            |reserve| Volumes::open(root.path(), DiskReserve::Bytes(Bytes(reserve))).unwrap();
        let names = |path: &str| {
            let listed = fs::read_dir(root.path().join(path)).unwrap();
            Vec::from_iter(listed.map(|it| it.unwrap().file_name().into_string().unwrap()))
                .join(" ")
        };
        fs::write(saved.path().join("saved"), "1").unwrap();
        let (volumes, mut grant, mut tar) = (open(0), StorageGrant::default(), Vec::<u8>::new());
        FileTree::of_path(saved.path()).unwrap().export("/", &mut tar, &mut |_| ()).unwrap();

        volumes.restore("v", &grant, &mut &tar[..1024]).unwrap_err();
        volumes.restore("a b", &grant, &mut &tar[..]).unwrap_err();
        assert_eq!(names(""), "");
        volumes.restore("v", &grant, &mut &tar[..]).unwrap();
        let data = root.path().join("v/_data");
        fs::rename(data.join("saved"), data.join("newer")).unwrap();
        volumes.restore("v", &grant, &mut &tar[..]).unwrap();
        fs::remove_file(data.join("saved")).unwrap();

        grant.replaces_files = true;
        let before = volumes.data_space("v").unwrap();
        for (outcome, reason) in [
            (open(u64::MAX).restore("v", &grant, &mut &tar[..]), "does not fit"),
            (volumes.restore("v", &grant, &mut &tar[..1024]), "truncated"),
            (volumes.restore("v", &grant, &mut tar.as_slice().chain(Wake(&volumes))), "in use"),
        ] {
            assert!(outcome.unwrap_err().message.contains(reason), "{reason}");
        }
        assert_eq!([names(""), names("v/_data")], ["v", "newer"]);
        assert!(volumes.pauses().borrow().is_empty());
        assert!(before.is_same_directory(&volumes.data_space("v").unwrap()));
        volumes.release(Id::from_u128(1));
        let mut fail = || Err(Error::internal(format!("paused: {:?}", *volumes.pauses().borrow())));
        let unsaved = volumes.restore_after("v", &grant, &mut &tar[..], &mut fail).unwrap_err();
        assert_eq!([unsaved.message, names("v/_data")], [r#"paused: ["v"]"#, "newer"]);
        volumes.restore("v", &grant, &mut &tar[..]).unwrap();
        assert_eq!([names(""), names("v/_data")], ["v", "saved"]);
        assert!(!before.is_same_directory(&volumes.data_space("v").unwrap()));

        // Only a backup has an entry for the root.
        let mut backup = Vec::<u8>::new();
        set_mode(saved.path(), 0o751).and_then(|()| set_mode(&data, 0o1770)).unwrap();
        FileTree::of_path(saved.path()).unwrap().archive_completely(&mut backup).unwrap();
        for (archive, mode) in [(tar, 0o1770), (backup, 0o1751)] {
            volumes.restore("v", &grant, &mut &archive[..]).unwrap();
            assert_eq!(data.metadata().unwrap().mode() & 0o7777, mode);
        }
    }
}
