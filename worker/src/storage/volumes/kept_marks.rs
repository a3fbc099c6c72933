//! Notices that the disk with a standalone task's [kept files](super::kept) is missing.
//!
//! Managers have no record of these files. Instead, the task's first start leaves two empty files,
//! named after its keeper: one among the volumes, and one in a directory beside theirs. While only
//! the second exists, the task waits.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

use skep_api::{Error, ErrorKind, Id, Service};

use super::kept::Keeper;
use super::{Volumes, io_error};

/// The prefix of the mark among the volumes.
const INNER: &str = ".keeper-";

impl Volumes {
    /// Fails while the files of a standalone task are missing. Blocks.
    pub(crate) fn check_kept(&self, keeper: &Keeper) -> Result<(), Error> {
        let Some(service) = keeper.service() else { return Ok(()) };
        let [inner, outer] = self.marks(keeper);
        match (inner.exists(), outer.exists()) {
            (false, true) => {
                let message = "waiting for its files, which are missing from its node's disk";
                let hint = format!(
                    "mount the disk again, or give the files up with `skep rm -f {service}`"
                );
                Err(Error::new(ErrorKind::FailedPrecondition, message).hint(hint))
            }
            (true, true) => {
                if !self.standalone().contains(&service) {
                    let mut state = self.0.state.lock();
                    state.root_space = None;
                    self.read_again(&mut state);
                }
                Ok(())
            }
            (_, false) => {
                let create = |path: &PathBuf| -> io::Result<()> {
                    let parent = path.parent().unwrap_or(path);
                    skep_durable::create_directories_unless_read_only(parent)?;
                    fs::File::create(path)?;
                    fs::File::open(parent)?.sync_all()
                };
                // On a full or read-only disk, the task runs, and a later start marks it.
                if let Err(error) = [inner, outer].iter().try_for_each(create) {
                    tracing::warn!("{}", io_error("mark the files of", &keeper.0)(error));
                }
                Ok(())
            }
        }
    }

    /// Deletes the marks of the standalone tasks whose services are not among `services`.
    pub(super) fn retain_marks(&self, services: &BTreeSet<Id<Service>>) {
        for entry in fs::read_dir(self.outer_marks()).into_iter().flatten().flatten() {
            let keeper = Keeper(entry.file_name().to_string_lossy().into_owned());
            if keeper.is_removed(services) {
                // A mark that stays concerns no task.
                self.marks(&keeper).into_iter().for_each(|path| drop(fs::remove_file(path)));
            }
        }
    }

    fn marks(&self, keeper: &Keeper) -> [PathBuf; 2] {
        [self.0.root.join(format!("{INNER}{}", keeper.0)), self.outer_marks().join(&keeper.0)]
    }

    fn outer_marks(&self) -> PathBuf {
        self.0.root.with_extension("keepers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_marks_are_read_and_leave_with_their_service() {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/level-11.keepers");
        let node = tempfile::tempdir().unwrap();
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.args(["-R", &format!("{golden}/.")]).arg(node.path()).status().unwrap().success()
        );
        let volumes =
            Volumes::open(&node.path().join("volumes"), crate::testing::NO_RESERVE).unwrap();
        let check = |id: u128| {
            volumes.check_kept(&Keeper(format!("service-{}", Id::<Service>::from_u128(id))))
        };
        assert_eq!([7, 8, 9].map(|id| check(id).is_ok()), [true, false, true]);
        volumes.retain_standalone(&[Id::from_u128(9)].into());
        let count = |name| fs::read_dir(node.path().join(name)).unwrap().count();
        assert_eq!(["volumes", "volumes.keepers"].map(count), [1, 1]);
    }
}
