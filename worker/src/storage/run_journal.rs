//! The runs of the jobs that this node starts itself, in one file for each job.
//!
//! The file has two equal halves, each a SHA-256 and JSON that is padded with spaces. They are
//! overwritten in turn, so a power cut damages at most one, and a full disk needs no new block.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use sha2::{Digest, Sha256};
use skep_api::{Id, NodeRuns, Service};

const HALF_BYTES: usize = 8192;
const SUM_BYTES: usize = 32;

/// The directory of these files.
pub(crate) struct RunFiles(pub(crate) PathBuf);

impl RunFiles {
    pub(crate) fn read(&self, job: Id<Service>) -> io::Result<Option<NodeRuns>> {
        let content = match fs::read(self.0.join(job.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            content => content?,
        };
        let runs = content.chunks(HALF_BYTES).find_map(|half| {
            let (sum, json) = half.split_at_checked(SUM_BYTES)?;
            serde_json::from_slice::<NodeRuns>(json)
                .ok()
                .filter(|_| Sha256::digest(json)[..] == *sum)
        });
        runs.map(Some).ok_or_else(|| io::Error::other("the file is damaged"))
    }

    pub(crate) fn write(&self, job: Id<Service>, runs: &NodeRuns) -> io::Result<()> {
        let mut json = serde_json::to_vec(runs)?;
        if json.len() > NodeRuns::BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        json.resize(HALF_BYTES - SUM_BYTES, b' ');
        let half = [&Sha256::digest(&json)[..], &json[..]].concat();
        let path = self.0.join(job.to_string());
        if !path.try_exists()? {
            skep_durable::create_directories(&self.0)?;
            return skep_durable::replace(&path, &half.repeat(2), 0o600);
        }
        let file = File::options().write(true).open(path)?;
        [0, HALF_BYTES as u64].into_iter().try_for_each(|offset| {
            file.write_all_at(&half, offset)?;
            file.sync_data()
        })
    }

    /// Deletes the files of the jobs that are no longer assigned.
    pub(crate) fn retain(&self, is_assigned: impl Fn(Id<Service>) -> bool) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let job = entry.file_name().to_str().and_then(|name| name.parse().ok());
            if !job.is_some_and(&is_assigned)
                && let Err(error) = fs::remove_file(entry.path())
            {
                tracing::warn!(%error, "cannot delete the runs of a removed job");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_half_suffices_and_a_damaged_file_is_not_read_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let (files, job) = (RunFiles(dir.path().join("schedules")), Id::from_u128(1));
        assert_eq!(files.read(job).unwrap(), None);
        let mut runs = NodeRuns::default();
        for (damaged, opens) in [(&[40][..], true), (&[40, 9000], false), (&[9000], true)] {
            runs.failure.push('x');
            files.write(job, &runs).unwrap();
            let file = File::options().write(true).open(files.0.join(job.to_string())).unwrap();
            damaged.iter().for_each(|offset| file.write_all_at(b"\n", *offset).unwrap());
            assert_eq!(files.read(job).ok(), opens.then(|| Some(runs.clone())));
        }
        files.retain(|_| false);
        assert_eq!(files.read(job).unwrap(), None);
    }
}
