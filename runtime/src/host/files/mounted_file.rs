//! A single file of the host, mounted like a directory.
//!
//! The task holds the file itself and never its directory, so no path leads to a neighbour. As in
//! Docker, the name cannot be removed or renamed, and a file that replaces it on the host is not seen.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use rustix::fs::OFlags;
use skep_storage::Space;
use wasmtime_wasi::filesystem::{self, Descriptor as HostEntry, FsPerms, OpenMode};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, ErrorCode, HostDescriptor, MetadataHashValue, NewTimestamp,
    OpenFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};

use super::FilesView;
use super::descriptor::Fd;
use super::open_files::Opened;

/// The largest replacement. It waits in memory, because it has no directory to be staged in.
pub(super) const REPLACEMENT_BYTES_MAX: usize = 64 << 20;

#[derive(Clone)]
pub(crate) struct MountedFile {
    /// Its descriptor is the file's.
    pub(super) space: Arc<Space>,
    pub(super) read_only: bool,
}

impl MountedFile {
    /// Overwrites the content. The file grows first, so that a full disk leaves it as it was. Blocks.
    pub(super) fn replace(&self, content: &[u8]) -> io::Result<()> {
        let file = self.space.reopen(OFlags::WRONLY)?;
        let old = file.metadata()?.len();
        let (start, end) = content.split_at(old.min(content.len() as u64) as usize);
        file.write_all_at(end, old).inspect_err(|_| drop(file.set_len(old)))?;
        file.write_all_at(start, 0)?;
        file.set_len(content.len() as u64)?;
        file.sync_all()
    }
}

impl FilesView<'_> {
    /// `flags` are those that the descriptor is granted.
    pub(super) async fn open_mounted(
        &mut self,
        file: &MountedFile,
        open: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Fd> {
        let (mut access, mode) =
            match (flags.contains(DescriptorFlags::READ), flags.contains(DescriptorFlags::WRITE)) {
                (_, true) if file.read_only => return Err(ErrorCode::ReadOnly.into()),
                (true, true) => (OFlags::RDWR, OpenMode::READ | OpenMode::WRITE),
                (false, true) => (OFlags::WRONLY, OpenMode::WRITE),
                (_, false) => (OFlags::RDONLY, OpenMode::READ),
            };
        access.set(OFlags::TRUNC, open.contains(OpenFlags::TRUNCATE));
        self.reopen_mounted(file, access, mode).await
    }

    pub(super) async fn stat_mounted(&mut self, file: &MountedFile) -> FsResult<DescriptorStat> {
        let fd = self.reopen_mounted(file, OFlags::PATH, OpenMode::READ).await?;
        let stat = self.stat_host(Fd::new_borrow(fd.rep())).await;
        self.close_host(fd).map_err(FsError::trap).and(stat)
    }

    pub(super) async fn identity_of_mounted(
        &mut self,
        file: &MountedFile,
    ) -> FsResult<MetadataHashValue> {
        let fd = self.reopen_mounted(file, OFlags::PATH, OpenMode::READ).await?;
        let identity = self.thread().run(self.wasi.metadata_hash(Fd::new_borrow(fd.rep()))).await;
        self.close_host(fd).map_err(FsError::trap).and(identity)
    }

    pub(super) async fn set_times_of_mounted(
        &mut self,
        file: &MountedFile,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        if file.read_only {
            return Err(ErrorCode::ReadOnly.into());
        }
        let fd = self.reopen_mounted(file, OFlags::RDONLY, OpenMode::READ).await?;
        let borrowed = Fd::new_borrow(fd.rep());
        let result = match self.files.mode_in(accessed, modified) {
            Some(mode) => self.set_host_mode(borrowed, mode).await,
            None => self.thread().run(self.wasi.set_times(borrowed, accessed, modified)).await,
        };
        self.close_host(fd).map_err(FsError::trap).and(result)
    }

    async fn reopen_mounted(
        &mut self,
        file: &MountedFile,
        access: OFlags,
        mode: OpenMode,
    ) -> FsResult<Fd> {
        let opened = Opened::new(file.space.clone(), self.files.tree.open_files());
        let (opened, space) = (opened.ok_or(ErrorCode::InsufficientMemory)?, file.space.clone());
        let host: File = self.blocking(move || space.reopen(access)).await?;
        let perms = if file.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
        let entry = HostEntry::File(filesystem::File::new(host, perms, mode, false));
        let fd = self.wasi.table.push(entry)?;
        self.files.opened.insert(fd.rep(), opened);
        Ok(fd)
    }
}
