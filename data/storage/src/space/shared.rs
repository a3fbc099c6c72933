//! A limit that several directories share: a tenant's disk quota.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cap_std::fs::Dir;
use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use rustix::io::Errno;
use skep_api::Bytes;

use super::{DiskReserve, FULL_PERIOD, Space, measure};
use crate::{BYTES_PER_NAME, KEPT_LAYER_PREFIX, LAYER_PREFIX, TENANT_LAYERS_PREFIX};

/// How long a measurement waits for a layer's renames. After that, the estimate stays.
const RENAME_WAIT_MAX: Duration = Duration::from_secs(1);

impl Space {
    /// A quota for directories on the disk of `root`. It starts without directories or a limit.
    pub fn shared(root: &Path, reserve: DiskReserve) -> std::io::Result<Arc<Self>> {
        let quota =
            Self::new(&Dir::open_ambient_dir(root, cap_std::ambient_authority())?, None, reserve)?;
        quota.cover(Vec::new());
        quota.state.lock().root = Some(root.to_owned());
        Ok(quota)
    }

    /// Charges the writes to this space to `quota` as well.
    pub fn share(&self, quota: Arc<Self>) {
        self.state.lock().quota = Some(quota);
    }

    /// Sets the directories that a quota measures.
    pub fn cover(&self, directories: Vec<PathBuf>) {
        let mut state = self.state.lock();
        if state.directories.as_ref() != Some(&directories) {
            (state.directories, state.used) = (Some(directories), None);
        }
    }

    /// Has the directories measured again, because their files were replaced.
    pub fn invalidate(&self) {
        self.state.lock().used = None;
    }

    /// Changes the limit, for running tasks too.
    pub fn set_limit(&self, limit: Bytes) {
        self.state.lock().limit = Some(limit);
    }

    /// The bytes left below the limit, measured again if the estimate is near it.
    pub async fn available(self: &Arc<Self>) -> u64 {
        let Some(Bytes(limit)) = self.state.lock().limit else { return u64::MAX };
        let delay = {
            let state = self.state.lock();
            state.used.is_none_or(|used| used > limit / 4 * 3).then(|| state.measure_delay())
        };
        if let Some(delay) = delay.flatten() {
            self.measure_after(delay).await;
        }
        limit.saturating_sub(self.state.lock().used.unwrap_or(0))
    }

    /// Records that files which are not written through a space changed their size.
    pub fn resized(&self, before: u64, after: u64) {
        let mut state = self.state.lock();
        state.changes += u64::from(before != after);
        state.charge(after.saturating_sub(before));
    }

    /// The space in use, at most a few seconds ago. Blocks.
    pub fn used(&self) -> Bytes {
        let state = self.state.lock();
        let is_old = state.measured_at.is_none_or(|at| at.elapsed() > FULL_PERIOD);
        let is_stale = state.used.is_none() || is_old;
        drop(state);
        if is_stale {
            self.measure();
        }
        Bytes(self.state.lock().used.unwrap_or(0))
    }
}

pub(super) fn measure_all(directories: &[PathBuf], root: Option<&Path>) -> Result<u64, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let one = |path: &PathBuf| match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT) => Ok(0),
        opened => measure(&at_rest(path, opened?)?, name_bytes_min(path, root)),
    };
    directories.iter().map(one).sum()
}

/// A quota must also bound the inodes of volumes and layers. A store has only a few files.
fn name_bytes_min(path: &Path, root: Option<&Path>) -> u64 {
    if root.is_some_and(|root| path.starts_with(root)) { BYTES_PER_NAME } else { 0 }
}

/// If the directory holds layers, keeps their files from moving until it is closed.
fn at_rest(path: &Path, directory: OwnedFd) -> Result<OwnedFd, Errno> {
    let (name, began) = (path.file_name().unwrap_or_default().to_string_lossy(), Instant::now());
    let prefixes = [LAYER_PREFIX, KEPT_LAYER_PREFIX, TENANT_LAYERS_PREFIX];
    while prefixes.iter().any(|prefix| name.starts_with(prefix))
        && flock(&directory, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
    {
        if began.elapsed() > RENAME_WAIT_MAX {
            return Err(Errno::WOULDBLOCK);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(directory)
}
