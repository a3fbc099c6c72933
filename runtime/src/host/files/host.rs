//! `wasi:filesystem` on the tree.
//!
//! Each call checks the kind of its descriptor. Ours are handled here, and the host's by
//! wasmtime-wasi.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustix::fs::AtFlags;
use skep_storage::{PATH_MAX, SEEK_COST};
use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::filesystem::preopens;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    self, Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, ErrorCode,
    HostDescriptor, HostDirectoryEntryStream, MetadataHashValue, NewTimestamp, OpenFlags,
    PathFlags,
};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsError, FsResult, ReaddirIterator};

use super::FilesView;
use super::descriptor::{Descriptor, Fd, Memory, removed_identity};
use super::devices::Device;
use super::listing::Listing;
use super::memory_streams::MemoryReadStream;
use super::read_stream::{READ_MAX, ReadStream, range};
use super::resolve::{Change, HostTarget, Target, lookup_flags};

/// The error for any change to a virtual file or directory.
const READ_ONLY: ErrorCode = ErrorCode::ReadOnly;

impl preopens::Host for FilesView<'_> {
    fn get_directories(&mut self) -> wasmtime::Result<Vec<(Fd, String)>> {
        let flags = DescriptorFlags::READ | DescriptorFlags::MUTATE_DIRECTORY;
        let root = self.wasi.table.push(Descriptor::Directory(Vec::new(), flags))?;
        Ok(vec![(Resource::new_own(root.rep()), "/".to_owned())])
    }
}

impl types::Host for FilesView<'_> {
    fn convert_error_code(&mut self, error: FsError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }

    fn filesystem_error_code(
        &mut self,
        error: Resource<wasmtime::Error>,
    ) -> wasmtime::Result<Option<ErrorCode>> {
        types::Host::filesystem_error_code(&mut self.wasi, error)
    }
}

impl HostDescriptor for FilesView<'_> {
    async fn advise(&mut self, fd: Fd, offset: u64, len: u64, advice: Advice) -> FsResult<()> {
        match self.ours(&fd) {
            Some(Descriptor::File(_)) => Ok(()),
            Some(Descriptor::Memory(memory)) if !memory.open.is_directory() => Ok(()),
            Some(_) => Err(ErrorCode::BadDescriptor.into()),
            None => self.thread().run(self.wasi.advise(fd, offset, len, advice)).await,
        }
    }

    async fn sync_data(&mut self, fd: Fd) -> FsResult<()> {
        self.wait_for_backup(&fd).await;
        match self.ours(&fd) {
            Some(descriptor) => self.sync_below(descriptor).await,
            None => self.thread().run(self.wasi.sync_data(fd)).await,
        }
    }

    async fn sync(&mut self, fd: Fd) -> FsResult<()> {
        self.wait_for_backup(&fd).await;
        match self.ours(&fd) {
            Some(descriptor) => self.sync_below(descriptor).await,
            None => self.thread().run(self.wasi.sync(fd)).await,
        }
    }

    async fn get_flags(&mut self, fd: Fd) -> FsResult<DescriptorFlags> {
        match self.ours(&fd) {
            Some(Descriptor::File(_)) => Ok(DescriptorFlags::READ),
            Some(Descriptor::Port(port)) => Ok(port.flags),
            Some(Descriptor::Device(device)) => Ok(device.flags),
            Some(Descriptor::Overlay(directory)) => Ok(directory.flags),
            Some(Descriptor::Directory(_, flags)) => Ok(flags),
            Some(Descriptor::Memory(memory)) => Ok(memory.flags),
            None => self.thread().run(self.wasi.get_flags(fd)).await,
        }
    }

    async fn get_type(&mut self, fd: Fd) -> FsResult<DescriptorType> {
        match self.ours(&fd) {
            Some(Descriptor::File(_)) => Ok(DescriptorType::RegularFile),
            Some(Descriptor::Port(_) | Descriptor::Device(_)) => {
                Ok(DescriptorType::CharacterDevice)
            }
            Some(Descriptor::Directory(..) | Descriptor::Overlay(_)) => {
                Ok(DescriptorType::Directory)
            }
            Some(Descriptor::Memory(memory)) => Ok(memory.open.stat(&[])?.kind),
            None => self.thread().run(self.wasi.get_type(fd)).await,
        }
    }

    async fn set_size(&mut self, fd: Fd, size: u64) -> FsResult<()> {
        match self.ours(&fd) {
            Some(Descriptor::Memory(memory)) => Ok(memory.writable()?.open.set_size(size)?),
            Some(_) => Err(READ_ONLY.into()),
            None => {
                // A stream that appends would go on in a block that it has not paid for.
                if size > self.host_file(&fd)?.metadata()?.len() {
                    self.reserve_space(&fd, SEEK_COST).await?;
                }
                self.note_removal(&fd);
                self.thread().run(self.wasi.set_size(fd, size)).await
            }
        }
    }

    async fn set_times(
        &mut self,
        fd: Fd,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        self.follow_copy(&fd);
        let mode = self.files.mode_in(accessed, modified);
        let target = match (self.ours(&fd), self.lower_target(&fd)) {
            (Some(Descriptor::Memory(memory)), _) if !memory.read_only => {
                if let Some(mode) = mode {
                    return Ok(memory.open.set_mode(&[], mode)?);
                }
                return Ok(memory.open.set_times(&[], time(accessed)?, time(modified)?)?);
            }
            (Some(Descriptor::Directory(path, _)), _) => self.resolve_absolute(path, true)?,
            (Some(Descriptor::Overlay(directory)), _) => Target::Overlay(directory.target),
            (Some(_), _) => return Err(READ_ONLY.into()),
            (None, Some(target)) => Target::Overlay(target),
            (None, None) => {
                if let Some(mode) = mode {
                    return self.set_host_mode(fd, mode).await;
                }
                return self.thread().run(self.wasi.set_times(fd, accessed, modified)).await;
            }
        };
        self.set_target_times(target, PathFlags::empty(), accessed, modified).await
    }

    async fn read(&mut self, fd: Fd, len: u64, offset: u64) -> FsResult<(Vec<u8>, bool)> {
        check_offset(offset)?;
        self.follow_copy(&fd);
        let len_max = usize::try_from(len).unwrap_or(usize::MAX).min(READ_MAX);
        let bytes = match self.ours(&fd) {
            None => {
                let read = self.thread().run(self.wasi.read(fd, len, offset)).await?;
                self.files.tree.open_files().traffic.add_read(read.0.len());
                return Ok(read);
            }
            Some(Descriptor::Directory(..) | Descriptor::Overlay(_)) => {
                return Err(ErrorCode::IsDirectory.into());
            }
            Some(Descriptor::File(file)) => {
                let offset = usize::try_from(offset).unwrap_or(usize::MAX);
                file.data.bytes()[range(&file, offset, len_max)].to_vec()
            }
            Some(Descriptor::Device(device)) => device.readable()?.bytes(len_max)?,
            Some(Descriptor::Port(port)) => port.read(len_max).await?,
            Some(Descriptor::Memory(memory)) => memory.readable()?.open.read(offset, len_max)?,
        };
        let at_end = bytes.is_empty() && len > 0;
        Ok((bytes, at_end))
    }

    async fn write(&mut self, fd: Fd, bytes: Vec<u8>, offset: u64) -> FsResult<u64> {
        match self.ours(&fd) {
            Some(Descriptor::Memory(memory)) => {
                Ok(memory.writable()?.open.write(offset, &bytes)? as u64)
            }
            Some(Descriptor::Device(device)) => device.write(bytes).await,
            Some(Descriptor::Port(port)) => port.write(bytes).await,
            Some(_) => Err(READ_ONLY.into()),
            None => {
                self.reserve_space(&fd, bytes.len() as u64 + SEEK_COST).await?;
                let written = self.thread().run(self.wasi.write(fd, bytes, offset)).await?;
                self.files.tree.open_files().traffic.add_written(written);
                Ok(written)
            }
        }
    }

    async fn read_directory(&mut self, fd: Fd) -> FsResult<Resource<ReaddirIterator>> {
        let listing = self.listing(fd).await?;
        let listing = self.wasi.table.push(listing)?;
        Ok(Resource::new_own(listing.rep()))
    }

    async fn create_directory_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        if let Some(file) = self.read_locked_file(&path) {
            return Box::pin(self.take_read_lock(&fd, file)).await;
        }
        if path.trim_end_matches('/').ends_with(".lock") {
            return Box::pin(self.create_lock_directory(&fd, &path)).await;
        }
        let target = self.resolve_new(&fd, &path)?;
        self.create_directory(target).await
    }

    async fn stat(&mut self, fd: Fd) -> FsResult<DescriptorStat> {
        self.follow_copy(&fd);
        match self.ours(&fd) {
            Some(Descriptor::Device(_)) => Ok(Device::stat(self.files.tree.started())),
            Some(Descriptor::Overlay(directory)) => {
                Ok(self.stat_overlay(directory.target, PathFlags::empty()).await?.0)
            }
            None => self.stat_host(fd).await,
            Some(Descriptor::Memory(memory)) => Ok(self.files.stat_memory(&memory.open.stat(&[])?)),
            Some(Descriptor::File(file)) => Ok(self.files.stat_virtual(&file)),
            Some(Descriptor::Port(port)) => Ok(self.files.stat_virtual(&port.file)),
            Some(Descriptor::Directory(path, _)) => {
                let target = self.resolve_absolute(path, true)?;
                self.stat_target(target, PathFlags::SYMLINK_FOLLOW).await
            }
        }
    }

    async fn stat_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: String,
    ) -> FsResult<DescriptorStat> {
        let target = self.resolve(&fd, self.files.locks.path_to_stat(&path))?;
        self.stat_target(target, lookup_flags(&path, flags)).await
    }

    async fn set_times_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: String,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        let target = self.resolve(&fd, &path)?;
        self.set_target_times(target, flags, accessed, modified).await
    }

    async fn link_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: String,
        new_fd: Fd,
        new_path: String,
    ) -> FsResult<()> {
        let old = self.resolve(&fd, &path)?.existing()?.change(ErrorCode::NotPermitted)?;
        match (old, self.resolve_new(&new_fd, &new_path)?) {
            (Change::Memory(old), Change::Memory(new)) if old.shares_fs(&new) => {
                Ok(old.base.link(&old.followed(flags)?, &new.base, new.link_name()?)?)
            }
            (Change::Overlay(old), Change::Overlay(new))
                if Arc::ptr_eq(&old.overlay, &new.overlay) =>
            {
                self.in_overlay(old, move |overlay, path| overlay.link(path, flags, &new.path))
                    .await
            }
            (Change::Host(old), Change::Host(new)) if !self.may_cross_mounts(&old, &new) => {
                self.reserve_name(&new.base).await?;
                self.thread()
                    .run(self.wasi.link_at(old.base, flags, old.path, new.base, new.path))
                    .await
            }
            _ => Err(ErrorCode::CrossDevice.into()),
        }
    }

    async fn open_at(
        &mut self,
        fd: Fd,
        path_flags: PathFlags,
        path: String,
        open: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Fd> {
        let target = self.resolve(&fd, &path)?;
        self.open_target(target, path_flags, open, flags).await
    }

    async fn readlink_at(&mut self, fd: Fd, path: String) -> FsResult<String> {
        if path == super::modes::SWITCH {
            self.files.has_modes = true;
            return Ok(path);
        }
        if let Some(path) = path.strip_prefix(super::statfs::PREFIX) {
            return Box::pin(self.files.tree.describe_mount(path)).await;
        }
        match self.resolve(&fd, &path)?.existing()? {
            Target::Host(target) => {
                self.thread().run(self.wasi.readlink_at(target.base, target.path)).await
            }
            Target::Overlay(target) => {
                self.in_overlay(target, |overlay, path| overlay.read_link(path)).await
            }
            Target::Memory(target) => Ok(target.base.read_link(&target.path)?),
            _ => Err(ErrorCode::Invalid.into()),
        }
    }

    async fn remove_directory_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        if let Some(file) = self.read_locked_file(&path) {
            return self.release_read_lock(&fd, file);
        }
        let target = self.resolve_entry(&fd, &path, ErrorCode::Invalid)?;
        let lock = target.locked_file();
        let removed = match target {
            Change::Memory(target) => Ok(target.base.remove_directory(&target.path)?),
            Change::Overlay(target) => {
                self.in_overlay(target, |overlay, path| overlay.remove(path, AtFlags::REMOVEDIR))
                    .await
            }
            Change::Host(target) => {
                self.note_removal(&target.base);
                self.thread().run(self.wasi.remove_directory_at(target.base, target.path)).await
            }
        };
        lock.map_or(Ok(()), |file| self.release_lock(&file)).and(removed)
    }

    async fn rename_at(
        &mut self,
        fd: Fd,
        path: String,
        new_fd: Fd,
        new_path: String,
    ) -> FsResult<()> {
        let old = self.resolve_entry(&fd, &path, ErrorCode::Busy)?;
        match (old, self.resolve_entry(&new_fd, &new_path, ErrorCode::Busy)?) {
            (Change::Memory(old), Change::Memory(new)) if old.shares_fs(&new) => {
                if (old.wants_directory || new.wants_directory)
                    && old.base.stat(&old.path)?.kind != DescriptorType::Directory
                {
                    return Err(ErrorCode::NotDirectory.into());
                }
                Ok(old.base.rename(&old.path, &new.base, &new.path)?)
            }
            (Change::Overlay(old), Change::Overlay(new))
                if Arc::ptr_eq(&old.overlay, &new.overlay) =>
            {
                self.in_overlay(old, move |overlay, path| overlay.rename(path, &new.path)).await
            }
            (Change::Memory(old), Change::Overlay(new)) => {
                Box::pin(self.move_to_overlay(old, new)).await
            }
            (Change::Host(old), Change::Host(new)) if !self.may_cross_mounts(&old, &new) => {
                // The rename may replace a file, which frees its space.
                self.note_removal(&new.base);
                self.thread().run(self.wasi.rename_at(old.base, old.path, new.base, new.path)).await
            }
            _ => Err(ErrorCode::CrossDevice.into()),
        }
    }

    async fn symlink_at(&mut self, fd: Fd, target: String, path: String) -> FsResult<()> {
        if target.len() > PATH_MAX {
            return Err(ErrorCode::NameTooLong.into());
        }
        match self.resolve_new(&fd, &path)? {
            Change::Overlay(place) => {
                self.in_overlay(place, move |overlay, path| overlay.symlink(&target, path)).await
            }
            Change::Memory(place) => Ok(place.base.symlink(place.link_name()?, target)?),
            Change::Host(place) => {
                self.reserve_name(&place.base).await?;
                self.thread().run(self.wasi.symlink_at(place.base, target, place.path)).await
            }
        }
    }

    async fn unlink_file_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        match self.resolve(&fd, &path)?.change(ErrorCode::IsDirectory)? {
            Change::Overlay(target) => {
                self.in_overlay(target, |overlay, path| overlay.remove(path, AtFlags::empty()))
                    .await
            }
            Change::Memory(target) => Ok(target.base.remove_file(&target.path)?),
            Change::Host(target) => {
                self.note_removal(&target.base);
                self.thread().run(self.wasi.unlink_file_at(target.base, target.path)).await
            }
        }
    }

    async fn is_same_object(&mut self, one: Fd, other: Fd) -> wasmtime::Result<bool> {
        let one = self.identity(one).await.ok().map(|hash| (hash.lower, hash.upper));
        let other = self.identity(other).await.ok().map(|hash| (hash.lower, hash.upper));
        Ok(one.is_some() && one == other)
    }

    async fn metadata_hash(&mut self, fd: Fd) -> FsResult<MetadataHashValue> {
        self.identity(fd).await
    }

    async fn metadata_hash_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: String,
    ) -> FsResult<MetadataHashValue> {
        let was_listed = self.files.listed.take().is_some_and(|name| name == path);
        match self.identity_at(fd, lookup_flags(&path, flags), &path).await {
            // `readdir` asks this for each entry, and would fail at one that was removed meanwhile.
            Err(error)
                if was_listed && matches!(error.downcast_ref(), Some(ErrorCode::NoEntry)) =>
            {
                Ok(removed_identity(&path))
            }
            found => found,
        }
    }

    fn read_via_stream(&mut self, fd: Fd, offset: u64) -> FsResult<Resource<DynInputStream>> {
        check_offset(offset)?;
        self.follow_copy(&fd);
        let stream: DynInputStream = match self.ours(&fd) {
            None => return self.read_host(fd, offset),
            Some(Descriptor::Directory(..) | Descriptor::Overlay(_)) => {
                return Err(ErrorCode::IsDirectory.into());
            }
            Some(Descriptor::File(file)) => Box::new(ReadStream::new(file, offset)),
            Some(Descriptor::Device(device)) => Box::new(device.readable()?),
            Some(Descriptor::Port(port)) => port.input(),
            Some(Descriptor::Memory(memory)) => {
                let open = memory.readable()?.open;
                Box::new(MemoryReadStream { open, position: offset })
            }
        };
        Ok(self.wasi.table.push(stream)?)
    }

    fn write_via_stream(&mut self, fd: Fd, offset: u64) -> FsResult<Resource<DynOutputStream>> {
        match self.ours(&fd) {
            None => self.write_host(fd, Some(offset)),
            Some(descriptor) => self.write_stream(descriptor, Some(offset)),
        }
    }

    fn append_via_stream(&mut self, fd: Fd) -> FsResult<Resource<DynOutputStream>> {
        match self.ours(&fd) {
            None => self.write_host(fd, None),
            Some(descriptor) => self.write_stream(descriptor, None),
        }
    }

    fn drop(&mut self, fd: Fd) -> wasmtime::Result<()> {
        match self.ours(&fd) {
            Some(_) => {
                self.wasi.table.delete(Resource::<Descriptor>::new_own(fd.rep()))?;
                Ok(())
            }
            None => self.close_host(fd),
        }
    }
}

impl HostDirectoryEntryStream for FilesView<'_> {
    async fn read_directory_entry(
        &mut self,
        stream: Resource<ReaddirIterator>,
    ) -> FsResult<Option<DirectoryEntry>> {
        let listing = Resource::<Listing>::new_borrow(stream.rep());
        let entry = self.wasi.table.get_mut(&listing)?.next().await?;
        self.files.listed = entry.as_ref().map(|entry| entry.name.clone());
        Ok(entry)
    }

    fn drop(&mut self, stream: Resource<ReaddirIterator>) -> wasmtime::Result<()> {
        self.wasi.table.delete(Resource::<Listing>::new_own(stream.rep()))?;
        Ok(())
    }
}

/// For WASI 0.3 and preview 1, whose streams and listings are not handles in the table.
impl FilesView<'_> {
    pub(crate) fn input(&mut self, fd: Fd, offset: u64) -> FsResult<DynInputStream> {
        let stream = self.read_via_stream(fd, offset)?;
        Ok(self.wasi.table.delete(stream)?)
    }

    /// Writes from an offset, or appends.
    pub(crate) fn output(&mut self, fd: Fd, offset: Option<u64>) -> FsResult<DynOutputStream> {
        let stream = match offset {
            Some(offset) => self.write_via_stream(fd, offset)?,
            None => self.append_via_stream(fd)?,
        };
        Ok(self.wasi.table.delete(stream)?)
    }

    pub(crate) async fn listing(&mut self, fd: Fd) -> FsResult<Listing> {
        match self.ours(&fd) {
            None => self.list_host(&fd, Vec::new()),
            Some(Descriptor::Memory(memory)) if memory.open.is_directory() => {
                Ok(Listing::over_memory(Vec::new(), memory.open, Vec::new()))
            }
            Some(Descriptor::Overlay(directory)) => {
                self.list_overlay(directory.target, Vec::new()).await
            }
            Some(Descriptor::Directory(path, _)) => self.list_directory(path).await,
            Some(_) => Err(ErrorCode::NotDirectory.into()),
        }
    }
}

impl FilesView<'_> {
    pub(super) async fn create_directory(&mut self, target: Change) -> FsResult<()> {
        match target {
            Change::Memory(target) => Ok(target.base.create_directory(&target.path)?),
            Change::Overlay(target) => {
                self.in_overlay(target, |overlay, path| overlay.create_directory(path)).await
            }
            Change::Host(target) => {
                self.reserve_name(&target.base).await?;
                self.thread().run(self.wasi.create_directory_at(target.base, target.path)).await
            }
        }
    }

    async fn set_target_times(
        &mut self,
        target: Target,
        flags: PathFlags,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        if let Target::File(file) = &target
            && let Some(mounted) = &file.mounted
        {
            return Box::pin(self.set_times_of_mounted(mounted, accessed, modified)).await;
        }
        let target = target.existing()?.writable()?;
        if let Some(mode) = self.files.mode_in(accessed, modified) {
            return Box::pin(self.set_mode(target, flags, mode)).await;
        }
        match target {
            Change::Memory(target) => {
                let path = target.followed(flags)?;
                Ok(target.base.set_times(&path, time(accessed)?, time(modified)?)?)
            }
            Change::Overlay(target) => {
                let times = [time(accessed)?, time(modified)?];
                self.in_overlay(target, move |overlay, path| overlay.set_times(path, flags, times))
                    .await
            }
            Change::Host(HostTarget { base, path, .. }) => {
                self.thread()
                    .run(self.wasi.set_times_at(base, flags, path, accessed, modified))
                    .await
            }
        }
    }
}

impl Memory {
    pub(super) fn readable(self) -> FsResult<Self> {
        if self.open.is_directory() {
            return Err(ErrorCode::IsDirectory.into());
        }
        if !self.flags.contains(DescriptorFlags::READ) {
            return Err(ErrorCode::BadDescriptor.into());
        }
        Ok(self)
    }

    pub(super) fn writable(self) -> FsResult<Self> {
        if !self.flags.contains(DescriptorFlags::WRITE) {
            return Err(ErrorCode::BadDescriptor.into());
        }
        Ok(self)
    }
}

/// Offsets are signed on the host.
fn check_offset(offset: u64) -> Result<(), ErrorCode> {
    i64::try_from(offset).map(drop).map_err(|_| ErrorCode::Invalid)
}

/// The time to set; `None` leaves it as it is.
fn time(new: NewTimestamp) -> FsResult<Option<SystemTime>> {
    match new {
        NewTimestamp::NoChange => Ok(None),
        NewTimestamp::Now => Ok(Some(SystemTime::now())),
        NewTimestamp::Timestamp(time) => {
            // Not `Duration::new`, which panics if the nanoseconds overflow the seconds.
            let seconds = Duration::from_secs(time.seconds);
            let since = seconds.checked_add(Duration::from_nanos(time.nanoseconds.into()));
            let time = since.and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since));
            Ok(Some(time.ok_or(ErrorCode::Overflow)?))
        }
    }
}
