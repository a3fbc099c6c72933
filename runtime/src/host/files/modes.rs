//! File modes, which WASI lacks. They travel in its calls, so they cost none of their own.
//!
//! | an instance | result |
//! |---|---|
//! | reads the link [`SWITCH`] | the rows below apply to it from then on |
//! | gets an entry's metadata | the link count has the mode from [`SHIFT`] on, with the bit [`PRESENT`] |
//! | sets the access time to [`SET_MODE`] | no time changes, and the seconds of the other time become the mode |
//!
//! On disk, the mode is the file's own, so backups, moves and `skep cp` keep it.
//! See [`skep_storage::permitted_mode`].

use std::io;

use cap_std::fs::{Dir, Metadata, MetadataExt};
use rustix::fs::FileType;
use wasmtime_wasi::filesystem::Descriptor as HostEntry;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, HostDescriptor, NewTimestamp,
    OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};

use super::descriptor::{Fd, datetime, virtual_stat};
use super::listing::for_guest;
use super::resolve::{Change, HostTarget};
use super::tree::VirtualFile;
use super::{Files, FilesView, memory};

pub(super) const SWITCH: &str = ".skep-modes";
/// A second in the year 2167.
pub(super) const SET_MODE: u64 = 0x1_736b_6570;
/// CPython keeps 31 bits of a link count.
pub(super) const SHIFT: u32 = 20;
const PRESENT: u32 = 0o1000;

fn changeable(kind: DescriptorType) -> io::Result<DescriptorType> {
    match kind {
        DescriptorType::RegularFile | DescriptorType::Directory => Ok(kind),
        _ => Err(rustix::io::Errno::NOTSUP.into()),
    }
}

/// The same as wasmtime-wasi reports.
fn guest_stat(found: &Metadata) -> DescriptorStat {
    let [accessed, modified, created] = [found.accessed(), found.modified(), found.created()]
        .map(|time| datetime(time.ok()?.into_std()));
    DescriptorStat {
        type_: for_guest(FileType::from_raw_mode(found.mode())),
        link_count: found.nlink(),
        size: found.len(),
        data_access_timestamp: accessed,
        data_modification_timestamp: modified,
        status_change_timestamp: created,
    }
}

impl Files {
    pub(super) fn with_mode(&self, mut stat: DescriptorStat, mode: u32) -> DescriptorStat {
        if self.has_modes {
            let links = stat.link_count.min((1 << SHIFT) - 1);
            stat.link_count = links | (u64::from(PRESENT | (mode & 0o777)) << SHIFT);
        }
        stat
    }

    pub(super) fn stat_memory(&self, found: &memory::Stat) -> DescriptorStat {
        self.with_mode(found.for_guest(), found.mode)
    }

    pub(super) fn stat_virtual(&self, file: &VirtualFile) -> DescriptorStat {
        self.with_mode(virtual_stat(Some(file), self.tree.started()), file.mode)
    }

    /// The mode that these times stand for.
    pub(super) fn mode_in(&self, accessed: NewTimestamp, modified: NewTimestamp) -> Option<u32> {
        match (accessed, modified) {
            (NewTimestamp::Timestamp(mark), NewTimestamp::Timestamp(mode))
                if self.has_modes && mark.seconds == SET_MODE =>
            {
                mode.seconds.try_into().ok()
            }
            _ => None,
        }
    }
}

impl FilesView<'_> {
    pub(super) async fn stat_host(&mut self, fd: Fd) -> FsResult<DescriptorStat> {
        if !self.files.has_modes {
            return self.thread().run(self.wasi.stat(fd)).await;
        }
        let file = self.host_file(&fd)?;
        let found = self.blocking(move || Metadata::from_file(&file)).await?;
        Ok(self.files.with_mode(guest_stat(&found), found.mode()))
    }

    pub(super) async fn stat_host_at(
        &mut self,
        HostTarget { base, path, .. }: HostTarget,
        links: PathFlags,
    ) -> FsResult<DescriptorStat> {
        if !self.files.has_modes {
            return self.thread().run(self.wasi.stat_at(base, links, path)).await;
        }
        let base = Dir::from_std_file(self.host_file(&base)?.try_clone()?);
        let stat = move || match links.contains(PathFlags::SYMLINK_FOLLOW) {
            true => base.metadata(path),
            false => base.symlink_metadata(path),
        };
        let found = self.blocking(stat).await?;
        Ok(self.files.with_mode(guest_stat(&found), found.mode()))
    }

    pub(super) async fn set_mode(
        &mut self,
        target: Change,
        links: PathFlags,
        mode: u32,
    ) -> FsResult<()> {
        match target {
            Change::Memory(target) => Ok(target.base.set_mode(&target.followed(links)?, mode)?),
            Change::Overlay(target) => {
                self.in_overlay(target, move |overlay, path| overlay.set_mode(path, links, mode))
                    .await
            }
            Change::Host(target) => {
                // Opening a pipe would block.
                let (base, path) = (Fd::new_borrow(target.base.rep()), target.path.clone());
                changeable(self.thread().run(self.wasi.stat_at(base, links, path)).await?.type_)?;
                let fd = self
                    .open_host(target, links, OpenFlags::empty(), DescriptorFlags::READ)
                    .await?;
                let result = self.set_host_mode(Fd::new_borrow(fd.rep()), mode).await;
                self.close_host(fd).map_err(FsError::trap).and(result)
            }
        }
    }

    pub(super) async fn set_host_mode(&mut self, fd: Fd, mode: u32) -> FsResult<()> {
        let is_read_only = match self.wasi.table.get(&fd)? {
            HostEntry::File(it) => it.perms.write_not_permitted(),
            HostEntry::Dir(it) => it.perms.write_not_permitted(),
        };
        if is_read_only {
            return Err(ErrorCode::ReadOnly.into());
        }
        let (file, space) = (self.host_file(&fd)?, self.opened(&fd)?.space.clone());
        self.blocking(move || space.set_mode(&file, mode)).await
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &mut self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> FsResult<T> {
        let lease = self.thread();
        Ok(lease.enter(|| wasmtime_wasi::runtime::spawn_blocking(call)).await?)
    }
}
