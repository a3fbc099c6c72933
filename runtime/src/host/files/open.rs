//! Opens the target of a path, with the same rules in every layer.

use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, OpenFlags, PathFlags,
};

use super::FilesView;
use super::descriptor::{Descriptor, Fd, Memory};
use super::resolve::{MemoryTarget, Target};

impl FilesView<'_> {
    pub(super) async fn open_target(
        &mut self,
        target: Target,
        links: PathFlags,
        open: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Fd> {
        let of_files = OpenFlags::CREATE | OpenFlags::EXCLUSIVE | OpenFlags::TRUNCATE;
        if open.contains(OpenFlags::DIRECTORY) && open.intersects(of_files) {
            return Err(ErrorCode::Invalid.into());
        }
        let creates = open.contains(OpenFlags::CREATE);
        let changes = flags.contains(DescriptorFlags::WRITE) || open.contains(OpenFlags::TRUNCATE);
        match target {
            Target::Missing if creates => Err(ErrorCode::ReadOnly.into()),
            Target::Missing => Err(ErrorCode::NoEntry.into()),
            Target::File(_) | Target::Device(_) | Target::Directory(..)
                if creates && open.contains(OpenFlags::EXCLUSIVE) =>
            {
                Err(ErrorCode::Exist.into())
            }
            Target::File(_) | Target::Device(_) if open.contains(OpenFlags::DIRECTORY) => {
                Err(ErrorCode::NotDirectory.into())
            }
            Target::File(file) => match (&file.mounted, &file.port) {
                (Some(mounted), _) => self.open_mounted(mounted, open, granted(open, flags)).await,
                (_, Some(port)) => {
                    let port = port.open(file.clone(), granted(open, flags)).await?;
                    self.push(Descriptor::Port(port))
                }
                _ if changes => Err(ErrorCode::ReadOnly.into()),
                _ if file.mode & 0o444 == 0 => Err(ErrorCode::Access.into()),
                _ => self.push(Descriptor::File(file)),
            },
            Target::Directory(..) if changes || creates => Err(ErrorCode::IsDirectory.into()),
            Target::Directory(path, _) => {
                self.push(Descriptor::Directory(path, granted(open, flags)))
            }
            Target::Device(device) => self.open_device(device, granted(open, flags)),
            Target::Overlay(target) => {
                self.open_overlay(target, links, open, granted(open, flags)).await
            }
            Target::Memory(target) => {
                let memory = target.open(links, open, granted(open, flags))?;
                self.push(Descriptor::Memory(memory))
            }
            Target::Host(target) if target.read_only && (changes || creates) => {
                Err(ErrorCode::ReadOnly.into())
            }
            Target::Host(target) => self.open_host(target, links, open, flags).await,
        }
    }
}

impl MemoryTarget {
    fn open(self, links: PathFlags, open: OpenFlags, flags: DescriptorFlags) -> FsResult<Memory> {
        // Exclusive creation fails on a link, whatever its target.
        let exclusive = open.contains(OpenFlags::CREATE | OpenFlags::EXCLUSIVE);
        let path = self.followed(if exclusive { PathFlags::empty() } else { links })?;
        let writes = flags.contains(DescriptorFlags::WRITE);
        if self.read_only && writes {
            return Err(ErrorCode::ReadOnly.into());
        }
        if self.wants_directory && open.contains(OpenFlags::CREATE) {
            return Err(ErrorCode::IsDirectory.into());
        }
        let opened = self.base.open(&path, open)?;
        if writes && opened.is_directory() {
            return Err(ErrorCode::IsDirectory.into());
        }
        Ok(Memory { open: opened, flags, read_only: self.read_only })
    }
}

/// The flags of a new descriptor. As for the host's files, it can be read unless it was opened for
/// writing, and creating or truncating implies writing.
fn granted(open: OpenFlags, requested: DescriptorFlags) -> DescriptorFlags {
    let mut flags = requested;
    if !requested.contains(DescriptorFlags::WRITE) {
        flags |= DescriptorFlags::READ;
    }
    if open.intersects(OpenFlags::CREATE | OpenFlags::TRUNCATE) {
        flags |= DescriptorFlags::WRITE;
    }
    flags
}
