//! Merges a virtual directory with the mount beneath it.

use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, HostDescriptor, OpenFlags,
    PathFlags,
};
use wasmtime_wasi::p2::{DynOutputStream, FsError, FsResult};

use super::FilesView;
use super::descriptor::{Descriptor, Fd, virtual_stat};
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
            Target::File(file) => Ok(virtual_stat(Some(&file), started)),
            Target::Memory(target) => Ok(target.base.stat(&target.followed(flags)?)?.for_guest()),
            Target::Host(target) => {
                self.thread().run(self.wasi.stat_at(target.base, flags, target.path)).await
            }
            Target::Missing => Err(ErrorCode::NoEntry.into()),
            Target::Directory(_, None) => Ok(virtual_stat(None, started)),
            Target::Directory(_, Some(below)) => {
                let below = match *below {
                    Target::Memory(target) => {
                        target.base.stat(&target.path).map(|stat| stat.for_guest()).ok()
                    }
                    Target::Host(target) => self
                        .thread()
                        .run(self.wasi.stat_at(target.base, flags, target.path))
                        .await
                        .ok(),
                    _ => None,
                };
                // A virtual directory hides a volume's file of the same name.
                let is_directory = |stat: &DescriptorStat| stat.type_ == DescriptorType::Directory;
                Ok(below.filter(is_directory).unwrap_or_else(|| virtual_stat(None, started)))
            }
        }
    }

    /// Lists a virtual directory and the mount beneath it. The upper layer wins.
    pub(super) async fn list_directory(&mut self, path: Vec<String>) -> FsResult<Listing> {
        let names = self.files.tree.clone().names(&path);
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
        if let Descriptor::Port(port) = descriptor {
            return Ok(self.wasi.table.push(port.output())?);
        }
        let Descriptor::Memory(memory) = descriptor else { return Err(ErrorCode::ReadOnly.into()) };
        let open = memory.writable()?.open;
        let stream: DynOutputStream = Box::new(MemoryWriteStream { open, position });
        Ok(self.wasi.table.push(stream)?)
    }
}
