//! The data directory: its ownership, lock and layout.
//!
//! Nothing is modified until the marker is read and the lock is held, so a foreign directory or one
//! of an unknown version stays intact.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use skep_api::{Error, ErrorKind, Result};

use crate::spare;
use crate::swarm::addressing::{Addressing, NodeAddresses};

/// The layout this version writes and reads. Raised when an older version must not touch it.
const FORMAT: u32 = 1;
const MARKER: &str = "skep.json";
/// The directory of a manager's data.
pub(crate) const MANAGER: &str = "manager";
const LOCK: &str = "lock";
/// A killed node holds the lock until the kernel has freed its memory, which is after `kill` returns.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The marker file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// The node's id, once it is in a swarm.
    node_id: Option<String>,
    /// Its advertised address.
    #[serde(default)]
    advertise_addr: String,
    /// The listen address of its swarm port, while it is a manager.
    #[serde(default)]
    listen_addr: String,
    /// Absent in the data of release 0.1.0.
    addressing: Option<Addressing>,
}

impl Marker {
    /// The marker of a node outside a swarm.
    fn outside() -> Self {
        let (advertise_addr, listen_addr) = (String::new(), String::new());
        Self { format: FORMAT, node_id: None, advertise_addr, listen_addr, addressing: None }
    }
}

/// A locked Skep data directory.
pub struct DataDirectory {
    root: PathBuf,
    // Held as long as the node runs; the kernel releases it however the process ends.
    _lock: File,
}

impl DataDirectory {
    /// Opens or creates the directory.
    pub(crate) fn open(root: &Path) -> Result<Self> {
        let failed = |what: &str, error: &io::Error| {
            Error::new(ErrorKind::Unavailable, format!("{what} {}: {error}", root.display()))
        };
        create_root(root).map_err(|error| {
            failed("cannot create the data directory", &error)
                .hint("choose another one with --data-root")
        })?;
        let marker = read_marker(root)?;
        if marker.is_none()
            && !is_empty(root).map_err(|e| failed("cannot read the data directory", &e))?
        {
            return Err(Error::new(
                ErrorKind::FailedPrecondition,
                format!("{} holds files that are not Skep's", root.display()),
            )
            .hint("it was not modified; specify an empty or new directory with --data-root"));
        }
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(root.join(LOCK))
            .or_else(|error| match error.kind() {
                // The node still starts, so that it can report its disk.
                io::ErrorKind::ReadOnlyFilesystem => {
                    File::open(root.join(LOCK)).or_else(|_| File::open(root))
                }
                _ => Err(error),
            })
            .map_err(|error| failed("cannot lock the data directory", &error))?;
        acquire(&lock).map_err(|error| match error {
            Errno::WOULDBLOCK => Error::new(
                ErrorKind::FailedPrecondition,
                format!("another node uses the data directory {}", root.display()),
            )
            .hint("stop it, or specify another directory with --data-root"),
            _ => failed("cannot lock the data directory", &error.into()),
        })?;
        let directory = Self { root: root.to_owned(), _lock: lock };
        if marker.is_none() {
            directory.write(&Marker::outside())?;
        }
        spare::repair(&root.join(MARKER), |file| parse_marker(root, file));
        Ok(directory)
    }

    /// The node's swarm membership, if any.
    pub(crate) fn place(&self) -> Result<Option<NodeAddresses>> {
        read_place(&self.root)
    }

    /// Durably records the node's membership.
    pub fn remember(&self, place: &NodeAddresses) -> Result<()> {
        self.write(&Marker {
            format: FORMAT,
            node_id: Some(place.node_id.to_string()),
            advertise_addr: place.advertise_addr.clone(),
            listen_addr: place.listen_addr.to_string(),
            addressing: Some(place.addressing.clone()),
        })
    }

    /// Resets the node's identity: the Raft log, keys, certificates and the tasks' logs are erased;
    /// volumes, images and compiled code stay.
    pub fn forget(&self) -> Result<()> {
        // First, so that leftovers of a crash are not mistaken for a member's.
        self.write(&Marker::outside())?;
        self.erase_manager()?;
        self.erase(&self.certificates())?;
        self.erase(&self.worker().join("logs"))?;
        self.erase(&self.removals())?;
        self.erase_assignment_cache()?;
        self.erase(&spare::path(&self.managers()))?;
        self.erase(&self.managers())
    }

    /// Erases the cached assignments and their encryption key.
    pub(crate) fn erase_assignment_cache(&self) -> Result<()> {
        self.erase(&self.seal_key())?;
        self.erase(&self.worker().join("kept"))
    }

    /// Erases raft's log, snapshots and keys.
    pub(crate) fn erase_manager(&self) -> Result<()> {
        self.erase(&self.manager())
    }

    fn erase(&self, path: &Path) -> Result<()> {
        let erased = match fs::symlink_metadata(path) {
            // A handshake saves its time in the background. That creates one file and renames it.
            Ok(found) if found.is_dir() => fs::remove_dir_all(path)
                .or_else(|_| fs::remove_dir_all(path))
                .or_else(|_| fs::remove_dir_all(path)),
            Ok(_) => fs::remove_file(path),
            Err(error) => Err(error),
        };
        match erased {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::new(
                ErrorKind::Unavailable,
                format!("can't erase {}: {error}", path.display()),
            )),
            _ => Ok(()),
        }
    }

    fn write(&self, marker: &Marker) -> Result<()> {
        let text = serde_json::to_vec(marker).map_err(io::Error::from);
        let result = text.and_then(|text| {
            skep_durable::replace(&self.root.join(MARKER), &text, skep_durable::PRIVATE)
        });
        result.map(|()| spare::update(&self.root.join(MARKER))).map_err(|error: io::Error| {
            let message = format!("can't write {}: {error}", self.root.join(MARKER).display());
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    /// Raft's log, snapshots and keys.
    pub fn manager(&self) -> PathBuf {
        self.root.join(MANAGER)
    }

    /// The node's certificate and its key, and the roots that it trusts.
    pub fn certificates(&self) -> PathBuf {
        self.root.join("certs")
    }

    /// The key of a join that has not completed.
    pub(crate) fn join_key(&self) -> PathBuf {
        self.root.join("join.key")
    }

    /// The key with which a removed node asks to join again. It is erased with the node's identity.
    pub(crate) fn next_key(&self) -> PathBuf {
        self.certificates().join("next.key")
    }

    /// Erases the key of the join. A member does not use it, so a failure does not stop one.
    pub(crate) fn erase_join_key(&self) {
        if self.join_key().exists()
            && let Err(error) = self.erase(&self.join_key())
        {
            tracing::warn!(%error, "the key of the completed join stays on disk");
        }
    }

    /// The managers that it knows.
    pub(crate) fn managers(&self) -> PathBuf {
        self.root.join("managers.json")
    }

    /// The encryption key of the cached assignments, unless another file is configured.
    pub(crate) fn seal_key(&self) -> PathBuf {
        self.root.join("seal.key")
    }

    /// The removals of volumes that the audit log lacks so far.
    pub(crate) fn removals(&self) -> PathBuf {
        self.root.join("removals")
    }

    /// Components by digest.
    pub(crate) fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    /// A file that exists for as long as the node runs.
    pub(crate) fn lock_file(&self) -> PathBuf {
        self.root.join(LOCK)
    }

    /// Volumes and logs.
    pub(crate) fn worker(&self) -> PathBuf {
        self.root.join("worker")
    }

    /// Compiled code, which may be deleted at any time.
    pub(crate) fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    /// The directory itself.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }
}

/// Everything that the node syncs later depends on the names of these directories.
fn create_root(root: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<_> = root.ancestors().take_while(is_missing).collect();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    missing.into_iter().try_for_each(skep_durable::sync_parent)
}

fn is_empty(root: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(root)? {
        let name = entry?.file_name();
        // Left by a crash during creation, or by the file system.
        if name != LOCK && name != "skep.json.new" && name != "lost+found" {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The membership that a data directory records. This needs no lock, so the node may be running.
pub(crate) fn read_place(root: &Path) -> Result<Option<NodeAddresses>> {
    read_marker(root)?.map_or(Ok(None), |marker| place_of(root, marker))
}

fn place_of(root: &Path, marker: Marker) -> Result<Option<NodeAddresses>> {
    let Marker { node_id: Some(id), advertise_addr, listen_addr, addressing, .. } = marker else {
        return Ok(None);
    };
    let node_id = id.parse().map_err(|error| damaged(root, &error))?;
    let listen_addr = listen_addr.parse().map_err(|error| damaged(root, &error))?;
    let fixed = || advertise_addr.parse().map(|addr| Addressing::fixed(addr, listen_addr));
    let addressing = addressing.map_or_else(fixed, Ok).map_err(|error| damaged(root, &error))?;
    Ok(Some(NodeAddresses { node_id, advertise_addr, listen_addr, addressing }))
}

fn parse_marker(root: &Path, file: &Path) -> Result<Option<Marker>> {
    let text = match fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(damaged(root, &error)),
    };
    let marker: Marker = serde_json::from_slice(&text).map_err(|error| damaged(root, &error))?;
    if marker.format == FORMAT {
        place_of(root, marker.clone())?;
    }
    Ok(Some(marker))
}

fn read_marker(root: &Path) -> Result<Option<Marker>> {
    let marker = spare::read(&root.join(MARKER), |file| parse_marker(root, file))?;
    let Some(marker) = marker else { return Ok(None) };
    if marker.format != FORMAT {
        return Err(Error::new(
            ErrorKind::FailedPrecondition,
            format!(
                "{} has format {}, this version supports {FORMAT}",
                root.display(),
                marker.format
            ),
        )
        .hint("it was not modified; run the version of Skep that wrote it"));
    }
    Ok(Some(marker))
}

fn damaged(root: &Path, why: &dyn std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::FailedPrecondition,
        format!("{} is damaged: {why}", root.join(MARKER).display()),
    )
    .hint(
        "nothing was changed; restore the directory from a copy, or specify a new one with \
         --data-root",
    )
}

/// Takes the lock, waiting for a process that is about to end.
fn acquire(lock: &File) -> rustix::io::Result<()> {
    let started = Instant::now();
    loop {
        match flock(lock, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) if started.elapsed() < LOCK_WAIT_MAX => {
                std::thread::sleep(LOCK_POLL_INTERVAL);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_remembers_its_node() -> Result<()> {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().join("a/b");
        let directory = DataDirectory::open(&root)?;
        assert_eq!(directory.place()?, None);
        let place = NodeAddresses {
            node_id: skep_api::Id::from_u128(7),
            advertise_addr: "1.2.3.4:2377".into(),
            listen_addr: ([0, 0, 0, 0], 2377).into(),
            addressing: Addressing::fixed(([1, 2, 3, 4], 2377).into(), ([0; 4], 2377).into()),
        };
        directory.remember(&place)?;
        drop(directory);
        let directory = DataDirectory::open(&root)?;
        assert_eq!(directory.place()?, Some(place));

        let (volume, key) =
            (directory.worker().join("volumes/v"), directory.manager().join("raft.key"));
        let cache_path = directory.worker().join("kept/assignments");
        let (certificate, seal) = (directory.certificates().join("node.key"), directory.seal_key());
        for file in [&volume, &key, &certificate, &directory.managers(), &cache_path, &seal] {
            fs::create_dir_all(file.parent().expect("a directory")).expect("made");
            fs::write(file, "x").expect("written");
        }
        directory.forget()?;
        assert_eq!(directory.place()?, None);
        assert!(volume.exists() && !key.exists() && !directory.certificates().exists());
        assert!(!directory.managers().exists() && !cache_path.exists() && !seal.exists());
        Ok(())
    }

    #[test]
    fn two_nodes_cannot_share_a_directory() -> Result<()> {
        let dir = tempfile::tempdir().expect("a directory");
        let first = DataDirectory::open(dir.path())?;
        let started = Instant::now();
        let second = DataDirectory::open(dir.path()).map(drop).expect_err("it is locked");
        assert!(second.message.contains("another node uses"), "{second}");
        assert!(started.elapsed() >= LOCK_WAIT_MAX, "an ending node gets time to release it");
        drop(first);
        DataDirectory::open(dir.path()).map(drop)
    }

    #[test]
    fn a_foreign_damaged_or_newer_directory_is_left_alone() {
        for (name, text) in [
            ("photo.jpg", "not ours"),
            (MARKER, "{\"format\": 99}"),
            (MARKER, "{broken"),
            (MARKER, ""),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            fs::write(dir.path().join(name), text).expect("written");
            let error = DataDirectory::open(dir.path()).map(drop).expect_err("refused");
            assert!(error.hint.is_some(), "{error}");
            let left: Vec<_> = fs::read_dir(dir.path())
                .expect("read")
                .map(|e| e.expect("entry").file_name())
                .collect();
            assert_eq!(left, [name], "nothing was added");
            assert_eq!(fs::read_to_string(dir.path().join(name)).expect("read"), text);
        }
    }
}
