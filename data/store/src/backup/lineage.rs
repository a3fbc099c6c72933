//! The receipts of stores and volumes, and their declaration to the leader. `skep_data_core::lineage`
//! has the rules.
//!
//! A store's receipt is the note in the checksums of each database: the ordinal, time and sequence
//! number of a backup, and the store's resets at that time. A volume's is a file beside its data.
//! Both are overwritten in place, which works on a full disk. If that fails, the upload goes on, and
//! a later one starts a branch.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_api::{Id, Result, StoreRecord, Time};
use skep_backup::lineage::{Origin, Point, point};
use skep_wire::{from_status, pb};

use super::client::{BackupClient, unavailable};
use crate::call::failed;
use crate::sqlite::checksums::{self, CREATED};
use crate::sqlite::database::blocking;

const VOLUME_FILE: &str = "backup.receipt";
/// The length to which that file is padded: within one sector.
const VOLUME_FILE_BYTES: usize = 200;
/// The time for the leader to record a branch, which includes an election.
const DECLARE_TIME_MAX: Duration = Duration::from_secs(20);

/// The receipt of the store in a directory. Its methods block.
pub(crate) struct StoreReceipt(Mutex<PathBuf>);

/// A volume whose origin the leader knows.
pub(super) struct DeclaredVolume {
    pub(super) directory: PathBuf,
    /// The generations on which its next snapshot may build.
    pub(super) bases: Vec<String>,
    had_files: bool,
}

#[derive(Serialize, Deserialize)]
struct VolumeReceipt {
    origin: Origin,
    has_files: bool,
}

impl StoreReceipt {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self(Mutex::new(directory))
    }

    /// The store's origin, and its resets so far.
    pub(crate) fn read(&self) -> io::Result<(Origin, u64)> {
        let directory = self.0.lock();
        let Some([keys, sql]) = checksums::open(&directory)? else {
            return Ok((Origin::Untracked, 0));
        };
        let resets = checksums::resets(&directory)?.unwrap_or(0);
        let origin = match keys.note()?.min(sql.note()?) {
            [.., known] if known != resets => Origin::Altered,
            CREATED => Origin::Empty,
            [0, ..] => Origin::New,
            [ordinal, time, sequence, _] => {
                Origin::After(Point::new(ordinal, Time::from_nanos(time), sequence))
            }
        };
        Ok((origin, resets))
    }

    /// Precedes the end of a snapshot. Fails if the store was reset since its declaration.
    pub(crate) fn record_snapshot(&self, point: Point, declared_resets: u64) -> io::Result<()> {
        if self.read()?.1 != declared_resets {
            return Err(io::Error::other("the store's files were changed during its backup"));
        }
        self.write(point, |_| Some(declared_resets));
        Ok(())
    }

    /// Precedes a log. The receipt of a snapshot that is being completed meanwhile stays.
    pub(crate) fn record_log(&self, point: Point) {
        self.write(point, |[ordinal, .., resets]| {
            [0, point.ordinal].contains(&ordinal).then_some(resets)
        });
    }

    fn write(&self, point: Point, resets: impl Fn([u64; 4]) -> Option<u64>) {
        let directory = self.0.lock();
        let written = checksums::open(&directory).and_then(|all| {
            all.iter().flatten().try_for_each(|sums| {
                let Some(resets) = resets(sums.note()?) else { return Ok(()) };
                sums.set_note([point.ordinal, point.time.as_nanos(), point.sequence, resets])
            })
        });
        is_written(&directory, written);
    }
}

/// Declares a store's origin, or the damage that prevents its upload.
pub(super) async fn declare_store(
    client: &BackupClient,
    store: Id<StoreRecord>,
    origin: Origin,
    damage: Option<String>,
) -> Result<pb::OriginVerdict> {
    let mut request = pb::OriginDeclaration::default();
    (request.store, request.damage) = (store.to_string(), damage.unwrap_or_default());
    declare(client, request, origin).await
}

/// Precedes each backup of the volume whose `_data` is in `directory`.
pub(super) async fn declare_volume(
    client: &BackupClient,
    name: &str,
    directory: PathBuf,
) -> Result<DeclaredVolume> {
    let path = directory.clone();
    let VolumeReceipt { origin, has_files } = on_disk(move || VolumeReceipt::read(&path)).await?;
    let mut request = pb::OriginDeclaration::default();
    name.clone_into(&mut request.volume);
    let verdict = declare(client, request, origin).await?;
    let volume = DeclaredVolume { directory, bases: verdict.bases, had_files: has_files };
    // An unchanged volume uploads nothing, and needs a receipt all the same.
    if !verdict.branches && !matches!(origin, Origin::After(_)) {
        volume.record_generation(&verdict.generation).await?;
    }
    Ok(volume)
}

/// Follows the restore of a volume. Blocks.
pub(super) fn mark_restored(directory: &Path) {
    VolumeReceipt { origin: Origin::Restored, has_files: false }.write(directory);
}

/// Precedes the filling of an empty volume from an image, whose files would hide a loss. Blocks.
pub fn record_empty_volume(directory: &Path) -> io::Result<()> {
    VolumeReceipt::read(directory)?.write(directory);
    Ok(())
}

impl DeclaredVolume {
    /// Precedes the end of the upload. Fails if the volume was emptied since its declaration.
    pub(super) async fn record_generation(&self, generation: &str) -> Result<()> {
        let Some(origin) = point(generation, 0).map(Origin::After) else { return Ok(()) };
        let (directory, had_files) = (self.directory.clone(), self.had_files);
        on_disk(move || {
            let has_files = has_files(&directory)?;
            if had_files && !has_files {
                return Err(io::Error::other("the volume was emptied during its backup"));
            }
            VolumeReceipt { origin, has_files }.write(&directory);
            Ok(())
        })
        .await
    }
}

impl VolumeReceipt {
    /// The volume as it is now.
    fn read(directory: &Path) -> io::Result<Self> {
        let has_files = has_files(directory)?;
        let stored = match fs::read(directory.join(VOLUME_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            stored => stored?,
        };
        let blank = Self { origin: Origin::New, has_files: false };
        let origin = match serde_json::from_slice::<Self>(&stored) {
            Ok(stored) if stored.has_files && !has_files => Origin::Emptied,
            Ok(stored) if stored.origin != Origin::New => stored.origin,
            _ if !has_files => Origin::Empty,
            Err(_) if !blank.write(directory) => Origin::Untracked,
            _ => Origin::New,
        };
        Ok(Self { origin, has_files })
    }

    fn write(&self, directory: &Path) -> bool {
        let write = || {
            let (path, json) = (directory.join(VOLUME_FILE), serde_json::to_string(self)?);
            let mut file = File::options().write(true).create(true).truncate(false).open(&path)?;
            file.write_all(format!("{json:VOLUME_FILE_BYTES$}\n").as_bytes())?;
            file.sync_all().and_then(|()| skep_durable::sync_parent(&path))
        };
        is_written(directory, write())
    }
}

async fn declare(
    client: &BackupClient,
    mut request: pb::OriginDeclaration,
    origin: Origin,
) -> Result<pb::OriginVerdict> {
    request.set = client.0.plan.borrow().as_ref().map(|it| it.set.clone()).unwrap_or_default();
    request.origin = serde_json::to_vec(&origin).map_err(unavailable)?;
    let mut leader = client.0.lineage.clone();
    let call = tokio::time::timeout(DECLARE_TIME_MAX, Box::pin(leader.declare_origin(request)));
    let response = call.await.map_err(|_| unavailable("the leader does not respond"))?;
    Ok(response.map_err(|status| from_status(&status))?.into_inner())
}

pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    blocking(move || work().map_err(failed)).await.map_err(unavailable)
}

fn has_files(volume: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(volume.join("_data"))?.next().is_some())
}

fn is_written(directory: &Path, outcome: io::Result<()>) -> bool {
    let warn = |error: &_| tracing::warn!(?directory, %error, "cannot write a backup's receipt");
    outcome.inspect_err(warn).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_volume_s_origin_follows_its_receipt_and_its_files() {
        let root = tempfile::tempdir().unwrap();
        let (directory, file) = (root.path(), root.path().join("_data/file"));
        let origin = || VolumeReceipt::read(directory).unwrap().origin;
        fs::create_dir(directory.join("_data")).unwrap();
        assert_eq!(origin(), Origin::Empty);
        fs::write(&file, "").unwrap();
        assert_eq!([origin(), origin()], [Origin::New; 2]);
        let volume =
            DeclaredVolume { directory: directory.to_owned(), bases: vec![], had_files: true };
        volume.record_generation("000000000007.5.swarm").await.unwrap();
        assert_eq!(origin(), Origin::After(Point::new(7, Time::from_nanos(5), 0)));
        let golden = include_str!("../../../../tests/golden/level-8.volume-receipt.json");
        assert_eq!(fs::read_to_string(directory.join(VOLUME_FILE)).unwrap().trim(), golden.trim());
        fs::remove_file(&file).unwrap();
        assert!(volume.record_generation("000000000008.6.swarm").await.is_err());
        assert_eq!(origin(), Origin::Emptied);
        record_empty_volume(directory).and_then(|()| fs::write(&file, "")).unwrap();
        assert_eq!(origin(), Origin::Emptied, "an image has filled it again");
        mark_restored(directory);
        assert_eq!(origin(), Origin::Restored);
    }
}
