//! The host's files and directories: the limits that are added to wasmtime-wasi's operations.

use std::sync::Arc;

use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor as HostEntry;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsResult};

use super::FilesView;
use super::descriptor::Fd;
use super::listing::Listing;
use super::open_files::{HostReadStream, HostWriteStream, Opened};
use super::resolve::HostTarget;
use super::threads::ThreadLease;

impl FilesView<'_> {
    /// The threads for the task's next operation on the host's files.
    pub(super) fn thread(&self) -> ThreadLease {
        self.files.tree.open_files().threads.lease()
    }

    /// Opens a file or directory of the host, within the task's limit of open files.
    pub(super) async fn open_host(
        &mut self,
        target: HostTarget,
        path_flags: PathFlags,
        open: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Fd> {
        if open.contains(OpenFlags::CREATE) {
            self.reserve_name(&target.base).await?;
        }
        let space = self.opened(&target.base)?.space.clone();
        // WASI has no code for "too many open files".
        let opened = Opened::new(space, self.files.tree.open_files());
        let opened = opened.ok_or(ErrorCode::InsufficientMemory)?;
        let fd = self
            .thread()
            .run(self.wasi.open_at(target.base, path_flags, target.path, open, flags))
            .await?;
        if open.contains(OpenFlags::TRUNCATE) {
            opened.space.removed();
        }
        self.files.opened.insert(fd.rep(), opened);
        Ok(fd)
    }

    /// Closes a file or directory of the host. If it was unlinked, that frees its space.
    pub(super) fn close_host(&mut self, fd: Fd) -> wasmtime::Result<()> {
        if let Some(opened) = self.files.opened.remove(&fd.rep()) {
            opened.space.removed();
        }
        HostDescriptor::drop(&mut self.wasi, fd)
    }

    /// Lists a directory of the host beneath `names`, which hide its entries.
    pub(super) fn list_host(
        &mut self,
        fd: &Fd,
        names: Vec<(String, DescriptorType)>,
    ) -> FsResult<Listing> {
        let permit = self.files.tree.open_files().listing().ok_or(ErrorCode::InsufficientMemory)?;
        match self.wasi.table.get(fd)? {
            HostEntry::Dir(dir) => Listing::over_host(names, &*dir.dir, permit),
            HostEntry::File(_) => Err(ErrorCode::NotDirectory.into()),
        }
    }

    pub(super) fn read_host(&mut self, fd: Fd, offset: u64) -> FsResult<Resource<DynInputStream>> {
        let opened = self.opened(&fd)?;
        let permit = self.files.tree.open_files().stream().ok_or(ErrorCode::InsufficientMemory)?;
        let stream = self.wasi.read_via_stream(fd, offset)?;
        let inner = self.wasi.table.delete(stream)?;
        let stream: DynInputStream = Box::new(HostReadStream::new(inner, opened, permit));
        Ok(self.wasi.table.push(stream)?)
    }

    /// Writes from an offset, or appends.
    pub(super) fn write_host(
        &mut self,
        fd: Fd,
        offset: Option<u64>,
    ) -> FsResult<Resource<DynOutputStream>> {
        let opened = self.opened(&fd)?;
        let permit = self.files.tree.open_files().stream().ok_or(ErrorCode::InsufficientMemory)?;
        let stream = match offset {
            Some(offset) => self.wasi.write_via_stream(fd, offset)?,
            None => self.wasi.append_via_stream(fd)?,
        };
        let inner = self.wasi.table.delete(stream)?;
        let stream: DynOutputStream = Box::new(HostWriteStream::new(inner, opened, permit));
        Ok(self.wasi.table.push(stream)?)
    }

    /// Reserves space for a write to that file.
    pub(super) async fn reserve_space(&mut self, fd: &Fd, bytes: u64) -> FsResult<()> {
        let space = self.opened(fd)?.space.clone();
        Ok(space.take(bytes).await.map_err(std::io::Error::from)?)
    }

    /// Reserves space for a new name beneath that directory.
    pub(super) async fn reserve_name(&mut self, fd: &Fd) -> FsResult<()> {
        let space = self.opened(fd)?.space.clone();
        Ok(space.reserve_entry(0).await?)
    }

    /// Records that something in the file's mount was removed.
    pub(super) fn note_removal(&mut self, fd: &Fd) {
        if let Some(opened) = self.files.opened.get(&fd.rep()) {
            opened.space.removed();
        }
    }

    /// Whether two targets may be in different mounts.
    pub(super) fn may_cross_mounts(&self, one: &HostTarget, other: &HostTarget) -> bool {
        let space = |target: &HostTarget| {
            self.files.opened.get(&target.base.rep()).map(|opened| Arc::as_ptr(&opened.space))
        };
        one.may_be_in_other_mount_than(other) || space(one) != space(other)
    }

    pub(super) fn opened(&self, fd: &Fd) -> FsResult<Arc<Opened>> {
        let opened = self.files.opened.get(&fd.rep()).cloned();
        Ok(opened.ok_or(ErrorCode::BadDescriptor)?)
    }
}
