//! Sends a volume to another node, and installs one that arrives.
//!
//! The stream has three parts: the metadata, the archive, and the digest of a second reading. A part
//! is a sequence of frames, each with its length first, and ends with an empty one. The receiver reads
//! its extracted files back and compares their digest, which also reveals a write during the copy.
//!
//! | the receiver's volume of that name | result |
//! |---|---|
//! | is missing, empty or equal | the new one takes its place |
//! | was left by a move, and has not changed since | the same |
//! | has other files | the same, and it stays as `NAME.old-N` |
//! | is in use | refused, and unchanged |

use std::fs;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use skep_api::{Digest, Error, ErrorKind};
use skep_runtime::FileTree;
use skep_wire::pb;

use super::checks::RELEASE_TIME_MAX;
use super::presence::clear_name;
use super::{
    DATA, MAKING, Metadata, VolumeError, Volumes, check_name, io_error, remove_all, write_metadata,
};

const FRAME_BYTES_MAX: usize = 256 << 10;
/// Labels come from a service's spec, which is smaller.
const METADATA_BYTES_MAX: u64 = 2 << 20;
/// The part of a name that leaves room for `.old-N`.
const STEM_BYTES_MAX: usize = 230;

/// The moves whose contents a volume remembers. A copy from before these is kept as `NAME.old-N`.
const DIGESTS_MAX: usize = 64;

/// The moves that have brought a volume's data to this node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) moves: u32,
    /// The content at each of them, oldest first.
    digests: Vec<Digest>,
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        self.moves == 0
    }

    fn add(&mut self, digest: Digest) {
        self.moves = self.moves.saturating_add(1);
        self.digests.push(digest);
        self.digests.drain(..self.digests.len().saturating_sub(DIGESTS_MAX));
    }
}

struct PartWriter<'a>(&'a mut dyn Write);

struct PartReader<'a> {
    stream: &'a mut dyn Read,
    /// The rest of the current frame; `None` after the last.
    remaining: Option<usize>,
}

impl Volumes {
    /// Writes nothing to the disk, which may be full or read-only.
    pub(super) fn send_volume(&self, name: &str, stream: &mut dyn Write) -> Result<(), Error> {
        let metadata = self.lock_unused(name, RELEASE_TIME_MAX)?.volumes.get(name).cloned();
        let metadata = metadata.ok_or_else(|| VolumeError::NotFound(name.to_owned()))?;
        write_part(stream, |part| serde_json::to_writer(part, &metadata).map_err(interrupted))?;
        write_part(stream, |part| self.files(name)?.archive_completely(part))?;
        let digest = self.files(name)?.content_digest()?;
        drop(self.lock_unused(name, Duration::ZERO)?);
        write_part(stream, |part| part.write_all(&digest.0).map_err(interrupted))
    }

    /// The caller lets only one volume of this name arrive at a time.
    pub(super) fn receive_volume(
        &self,
        job: &pb::VolumeJob,
        stream: &mut dyn Read,
    ) -> Result<(), Error> {
        let name = job.volume.as_str();
        check_name(name)?;
        if !self.is_present(name) {
            self.0.state.lock().check_room_for(name)?;
        }
        let staged = self.0.root.join(format!("{MAKING}+{name}"));
        let received = self
            .stage_verified(name, &staged, stream)
            .and_then(|(metadata, digest)| self.install(job, &staged, metadata, digest));
        // Without the sync, a power loss could bring a replaced volume back with part of its files.
        let synced = skep_durable::sync_parent(&staged).map_err(io_error("sync", name));
        if synced.is_ok()
            && let Err(error) = remove_all(&staged)
        {
            tracing::warn!(volume = name, %error, "a move's leftover files stay until a restart");
        }
        received.and(synced.map_err(Error::from))
    }

    fn stage_verified(
        &self,
        name: &str,
        staged: &Path,
        stream: &mut dyn Read,
    ) -> Result<(Metadata, Digest), Error> {
        let metadata = serde_json::from_reader(PartReader::new(stream).take(METADATA_BYTES_MAX));
        let mut metadata = Metadata { anonymous_of: None, ..metadata.map_err(interrupted)? };
        remove_all(staged)
            .and_then(|()| fs::create_dir(staged))
            .map_err(io_error("create", name))?;
        let data = staged.join(DATA);
        self.stage(name, &data, &mut PartReader::new(stream))?;
        let (digest, mut original) = (FileTree::of_path(&data)?.content_digest()?, [0; 32]);
        PartReader::new(stream).read_exact(&mut original).map_err(interrupted)?;
        if digest != Digest(original) {
            let message = format!(
                "the copy of volume {name} differs from the original; stop the programs that \
                 write to it, and check both disks"
            );
            return Err(Error::new(ErrorKind::FailedPrecondition, message));
        }
        io::copy(stream, &mut io::sink()).map_err(interrupted)?;
        metadata.history.add(digest);
        write_metadata(staged, &metadata).map_err(io_error("create", name))?;
        Ok((metadata, digest))
    }

    fn install(
        &self,
        job: &pb::VolumeJob,
        staged: &Path,
        metadata: Metadata,
        digest: Digest,
    ) -> Result<(), Error> {
        let name = job.volume.as_str();
        let path = self.0.root.join(name);
        // The second is the content with which the present copy arrived, in a move that then failed.
        let arrived = self.0.state.lock().volumes.get(name).map(|it| it.history.digests.clone());
        let superseded =
            metadata.history.digests.iter().chain(arrived.iter().flatten().next_back());
        let known = Vec::from_iter(superseded.filter(|_| job.supersedes).copied().chain([digest]));
        let present = self.files(name).and_then(|it| it.content_digest());
        let is_redundant = fs::read_dir(path.join(DATA)).is_ok_and(|mut it| it.next().is_none())
            || present.is_ok_and(|present| known.contains(&present));
        let mut state = self.lock_unused(name, RELEASE_TIME_MAX)?;
        if metadata.tenant.as_ref().is_some_and(|id| state.tenants.is_removed(id)) {
            return Err(Error::not_found(format!("the tenant of volume {name} was removed")));
        }
        let exchange = |other: &Path| {
            renameat_with(CWD, other, CWD, &path, RenameFlags::EXCHANGE).map_err(io::Error::from)
        };
        let installed = match state.volumes.get(name).cloned() {
            None => clear_name(&self.0.root, name).and_then(|()| fs::rename(staged, &path)),
            Some(_) if is_redundant => exchange(staged),
            Some(present) => {
                let stem = &name[..name.len().min(STEM_BYTES_MAX)];
                let mut names = (1..u32::MAX).map(|number| format!("{stem}.old-{number}"));
                let kept = names.find(|it| !state.volumes.contains_key(it)).unwrap_or_default();
                let aside = self.0.root.join(&kept);
                // In this order, the present files never have a name that a restart deletes.
                fs::rename(staged, &aside).map_err(io_error("keep", name))?;
                let exchanged = exchange(&aside);
                if exchanged.is_ok() || fs::rename(&aside, staged).is_err() {
                    state.volumes.insert(kept, present);
                }
                exchanged
            }
        };
        self.note_change(&metadata);
        installed.map_err(io_error("install", name))?;
        state.volumes.insert(name.to_owned(), metadata);
        state.spaces.remove(name);
        if let Some(quota) = state.quota_of(name) {
            quota.invalidate();
        }
        Ok(())
    }
}

fn write_part(
    stream: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut part = BufWriter::with_capacity(FRAME_BYTES_MAX, PartWriter(stream));
    write(&mut part)?;
    part.flush().and_then(|()| part.get_mut().0.write_all(&[0; 4])).map_err(interrupted)
}

fn interrupted(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the copy was interrupted: {error}"))
}

impl Write for PartWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let frame = &data[..data.len().min(FRAME_BYTES_MAX)];
        if !frame.is_empty() {
            self.0.write_all(&[&(frame.len() as u32).to_be_bytes()[..], frame].concat())?;
        }
        Ok(frame.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<'a> PartReader<'a> {
    fn new(stream: &'a mut dyn Read) -> Self {
        Self { stream, remaining: Some(0) }
    }
}

impl Read for PartReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.remaining == Some(0) {
            let mut length = [0; 4];
            self.stream.read_exact(&mut length)?;
            self.remaining = Some(u32::from_be_bytes(length) as usize).filter(|it| *it > 0);
        }
        let Some(remaining) = &mut self.remaining else { return Ok(0) };
        let count = buffer.len().min(*remaining);
        self.stream.read_exact(&mut buffer[..count])?;
        *remaining -= count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use skep_api::{Bytes, Id};
    use skep_storage::DiskReserve;
    use skep_store::Volumes as _;

    use super::*;
    use crate::testing::NO_RESERVE;

    fn job(supersedes: bool) -> pb::VolumeJob {
        let mut job = pb::VolumeJob::default();
        (job.volume, job.supersedes) = ("v".to_owned(), supersedes);
        job
    }

    #[test]
    fn a_volume_that_moves_back_replaces_only_the_unchanged_copy_that_it_left() {
        let tokio = tokio::runtime::Runtime::new().unwrap();
        let _context = tokio.enter();
        let roots = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let nodes = [0, 1].map(|it| Volumes::open(roots[it].path(), NO_RESERVE).unwrap());
        let write = |node: usize, text: &str| {
            let data = nodes[node].create("v", Default::default()).unwrap().mountpoint;
            fs::write(data.join("file"), text).unwrap();
        };
        let copy = |from: usize, supersedes| {
            let mut stream = Vec::new();
            nodes[from].send_volume("v", &mut stream).unwrap();
            nodes[1 - from].receive_volume(&job(supersedes), &mut &stream[..]).unwrap();
            nodes[1 - from].named().join(" ")
        };
        // The repeated move stands for one that failed after this volume had arrived.
        for (round, from) in [0, 1, 0, 0, 1, 0].into_iter().enumerate() {
            write(from, &round.to_string());
            assert_eq!(copy(from, true), "v", "round {round}");
        }
        write(0, "a global service's write to the earlier copy");
        write(1, "newer");
        assert_eq!(copy(1, true), "v v.old-1");
        write(0, "newest");
        assert_eq!(copy(0, false), "v v.old-1", "the leader does not know that copy");
    }

    #[test]
    fn a_volume_arrives_verified_or_not_at_all_and_displaced_files_are_kept() {
        let tokio = tokio::runtime::Runtime::new().unwrap();
        let _context = tokio.enter();
        let roots = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [source, target] =
            [0, 1].map(|it| Volumes::open(roots[it].path(), NO_RESERVE).unwrap());
        let data = source.create("v", [("team".into(), "a".into())].into()).unwrap().mountpoint;
        fs::create_dir(data.join("d".repeat(200))).unwrap();
        fs::write(data.join("file"), vec![b'#'; 3 * FRAME_BYTES_MAX]).unwrap();
        fs::hard_link(data.join("file"), data.join("twin")).unwrap();
        symlink("file", data.join("link")).unwrap();
        symlink("/absolute", data.join("outside")).unwrap();
        drop(std::os::unix::net::UnixListener::bind(data.join("socket")).unwrap());
        let mut stream = Vec::new();
        source.send_volume("v", &mut stream).unwrap();
        let present = target.create("v", Default::default()).unwrap().mountpoint;
        fs::write(present.join("other"), "1").unwrap();

        let mut damaged = stream.clone();
        damaged[stream.len() / 2] ^= 1;
        let full = Volumes::open(roots[1].path(), DiskReserve::Bytes(Bytes(u64::MAX))).unwrap();
        let busy = Volumes::open(roots[1].path(), NO_RESERVE).unwrap();
        busy.0.users.lock().insert("v".into(), [Id::from_u128(1)].into());
        for (node, mut stream, reason) in [
            (&target, &damaged[..], "differs from the original"),
            (&target, &stream[..stream.len() - 10], "interrupted"),
            (&full, &stream[..], "does not fit"),
            (&busy, &stream[..], "in use"),
        ] {
            let error = node.receive_volume(&job(false), &mut stream).unwrap_err();
            assert!(error.message.contains(reason), "{error}");
            assert_eq!(fs::read_dir(roots[1].path()).unwrap().count(), 1);
            assert!(present.join("other").exists());
        }
        for _ in 0..2 {
            target.receive_volume(&job(true), &mut &stream[..]).unwrap();
            assert_eq!(target.named(), ["v", "v.old-1"]);
        }
        assert!(fs::read(present.join("link")).unwrap() == fs::read(data.join("file")).unwrap());
        assert!(!present.join("other").exists());
        assert!(roots[1].path().join("v.old-1/_data/other").exists());
        assert_eq!(target.labels("v"), source.labels("v"));
        assert_eq!(fs::read_link(present.join("outside")).unwrap(), Path::new("/absolute"));
    }
}
