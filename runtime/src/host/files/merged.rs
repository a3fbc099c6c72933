//! Merges a virtual directory with the mount beneath it.

use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, HostDescriptor, MetadataHashValue,
    OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{DynOutputStream, FsError, FsResult};

use super::FilesView;
use super::descriptor::{
    Descriptor, Fd, device_identity, directory_identity, file_identity, memory_identity,
    virtual_stat,
};
use super::devices::{self, DEVICES, Device};
use super::listing::Listing;
use super::memory_streams::MemoryWriteStream;
use super::resolve::{HostTarget, Target};

impl FilesView<'_> {
    pub(super) async fn stat_target(
        &mut self,
        target: Target,
        flags: PathFlags,
    ) -> FsResult<DescriptorStat> {
        let started = self.files.tree.started();
        match target {
            Target::File(file) => match &file.mounted {
                Some(mounted) => Box::pin(self.stat_mounted(mounted)).await,
                None => Ok(self.files.stat_virtual(&file)),
            },
            Target::Memory(target) => {
                Ok(self.files.stat_memory(&target.base.stat(&target.followed(flags)?)?))
            }
            Target::Host(target) => self.stat_host_at(target, flags).await,
            Target::Overlay(target) => Ok(self.stat_overlay(target, flags).await?.0),
            Target::Device(_) => Ok(Device::stat(started)),
            Target::Missing => Err(ErrorCode::NoEntry.into()),
            Target::Directory(_, None) => Ok(virtual_stat(None, started)),
            Target::Directory(_, Some(below)) => {
                let below = match *below {
                    Target::Memory(target) => target
                        .base
                        .stat(&target.path)
                        .map(|stat| self.files.stat_memory(&stat))
                        .ok(),
                    Target::Host(target) => self.stat_host_at(target, flags).await.ok(),
                    Target::Overlay(target) => {
                        self.stat_overlay(target, flags).await.ok().map(|(stat, _)| stat)
                    }
                    _ => None,
                };
                // A virtual directory hides a volume's file of the same name.
                let is_directory = |stat: &DescriptorStat| stat.type_ == DescriptorType::Directory;
                Ok(below.filter(is_directory).unwrap_or_else(|| virtual_stat(None, started)))
            }
        }
    }

    pub(super) async fn identity(&mut self, fd: Fd) -> FsResult<MetadataHashValue> {
        Ok(match self.ours(&fd) {
            Some(Descriptor::Directory(path, _)) => directory_identity(&path),
            Some(Descriptor::File(file)) => file_identity(&file),
            Some(Descriptor::Port(port)) => file_identity(&port.file),
            Some(Descriptor::Device(open)) => device_identity(open.device),
            Some(Descriptor::Memory(memory)) => memory_identity(&memory.open, memory.open.inode),
            Some(Descriptor::Overlay(directory)) => {
                self.stat_overlay(directory.target, PathFlags::empty()).await?.1
            }
            None => match self.identity_in_overlay(&fd) {
                Some(identity) => identity,
                None => self.thread().run(self.wasi.metadata_hash(fd)).await?,
            },
        })
    }

    pub(super) async fn identity_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: &str,
    ) -> FsResult<MetadataHashValue> {
        match self.resolve(&fd, self.files.locks.path_to_stat(path))? {
            Target::Host(target) => {
                self.thread().run(self.wasi.metadata_hash_at(target.base, flags, target.path)).await
            }
            Target::Memory(target) => {
                Ok(memory_identity(&target.base, target.base.number(&target.followed(flags)?)?))
            }
            Target::Overlay(target) => Ok(self.stat_overlay(target, flags).await?.1),
            Target::File(file) => match &file.mounted {
                Some(mounted) => Box::pin(self.identity_of_mounted(mounted)).await,
                None => Ok(file_identity(&file)),
            },
            Target::Device(device) => Ok(device_identity(device)),
            Target::Directory(path, _) => Ok(directory_identity(&path)),
            Target::Missing => Err(ErrorCode::NoEntry.into()),
        }
    }

    /// Lists a virtual directory and the mount beneath it. The upper layer wins.
    pub(super) async fn list_directory(&mut self, path: Vec<String>) -> FsResult<Listing> {
        let mut names = self.files.tree.clone().names(&path);
        if path == [devices::DIRECTORY] {
            for (name, _) in DEVICES {
                let found = self.resolve_absolute(vec![path[0].clone(), name.to_owned()], false);
                if matches!(found, Ok(Target::Device(_))) {
                    names.push((name.to_owned(), DescriptorType::CharacterDevice));
                }
            }
        }
        let Target::Directory(_, Some(below)) = self.resolve_absolute(path, true)? else {
            return Ok(Listing::of(names));
        };
        match *below {
            Target::Memory(target) if target.base.list(&target.path, None, 0).is_ok() => {
                Ok(Listing::over_memory(names, target.base, target.path))
            }
            Target::Host(target) => match self.open_directory(target).await {
                Ok(directory) => {
                    let listing = self.list_host(&directory, names);
                    HostDescriptor::drop(&mut self.wasi, directory).map_err(FsError::trap)?;
                    listing
                }
                // The mount has no such directory.
                Err(_) => Ok(Listing::of(names)),
            },
            Target::Overlay(target) => {
                let listing = self.list_overlay(target, names.clone()).await;
                listing.or_else(|error| match error.downcast_ref() {
                    Some(ErrorCode::NoEntry | ErrorCode::NotDirectory) => Ok(Listing::of(names)),
                    _ => Err(error),
                })
            }
            _ => Ok(Listing::of(names)),
        }
    }

    async fn open_directory(&mut self, target: HostTarget) -> FsResult<Fd> {
        let (follow, directory) = (PathFlags::SYMLINK_FOLLOW, OpenFlags::DIRECTORY);
        self.thread()
            .run(self.wasi.open_at(
                target.base,
                follow,
                target.path,
                directory,
                DescriptorFlags::READ,
            ))
            .await
    }

    /// Syncs the host directory beneath a virtual one: a database syncs the directory in which it
    /// created a file.
    pub(super) async fn sync_below(&mut self, descriptor: Descriptor) -> FsResult<()> {
        let Descriptor::Directory(path, _) = descriptor else { return Ok(()) };
        let Target::Directory(_, Some(below)) = self.resolve_absolute(path, true)? else {
            return Ok(());
        };
        let Target::Host(target) = *below else { return Ok(()) };
        let Ok(directory) = self.open_directory(target).await else { return Ok(()) };
        let synced = self.thread().run(self.wasi.sync(Resource::new_borrow(directory.rep()))).await;
        HostDescriptor::drop(&mut self.wasi, directory).map_err(FsError::trap)?;
        synced
    }

    pub(super) fn write_stream(
        &mut self,
        descriptor: Descriptor,
        position: Option<u64>,
    ) -> FsResult<Resource<DynOutputStream>> {
        if let Descriptor::Device(device) = descriptor {
            return Ok(self.wasi.table.push(device.output()?)?);
        }
        if let Descriptor::Port(port) = descriptor {
            return Ok(self.wasi.table.push(port.output())?);
        }
        let Descriptor::Memory(memory) = descriptor else { return Err(ErrorCode::ReadOnly.into()) };
        let open = memory.writable()?.open;
        let stream: DynOutputStream = Box::new(MemoryWriteStream { open, position });
        Ok(self.wasi.table.push(stream)?)
    }
}
