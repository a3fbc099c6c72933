//! The objects behind a guest's descriptors.
//!
//! A guest's descriptors are indexes into one table. wasmtime-wasi's entries in it are open files
//! and directories of the host, and ours are [`Descriptor`]s. A lookup tries our type first.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor as HostDescriptor;
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, MetadataHashValue,
};

use super::memory::{Open, Stat};
use super::tree::VirtualFile;

/// A guest's handle, with the type that the bindings use.
pub(crate) type Fd = Resource<HostDescriptor>;

/// A descriptor that is not the host's.
#[derive(Clone)]
pub(super) enum Descriptor {
    /// A virtual directory, by its absolute path, and the flags that it was opened with.
    Directory(Vec<String>, DescriptorFlags),
    /// A virtual file.
    File(Arc<VirtualFile>),
    /// A serial port.
    Port(super::port::OpenPort),
    /// A file or directory in memory.
    Memory(Memory),
    /// A directory of the image or the writable layer.
    Overlay(super::overlay::OverlayDirectory),
    Device(super::devices::OpenDevice),
}

/// An open file or directory in memory.
#[derive(Clone)]
pub(super) struct Memory {
    pub(super) open: Arc<Open>,
    pub(super) flags: DescriptorFlags,
    pub(super) read_only: bool,
}

pub(super) fn datetime(time: SystemTime) -> Option<Datetime> {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Datetime { seconds: since.as_secs(), nanoseconds: since.subsec_nanos() })
}

impl Stat {
    pub(super) fn for_guest(&self) -> DescriptorStat {
        DescriptorStat {
            type_: self.kind,
            link_count: self.links,
            size: self.size,
            data_access_timestamp: datetime(self.accessed),
            data_modification_timestamp: datetime(self.modified),
            status_change_timestamp: datetime(self.changed),
        }
    }
}

/// The metadata of a virtual file, or of a virtual directory without a mount beneath it.
pub(super) fn virtual_stat(file: Option<&VirtualFile>, started: SystemTime) -> DescriptorStat {
    let type_ = file.map_or(DescriptorType::Directory, VirtualFile::kind);
    let time = datetime(started);
    DescriptorStat {
        type_,
        link_count: 1,
        size: file.map_or(0, |file| file.data.bytes().len() as u64),
        data_access_timestamp: time,
        data_modification_timestamp: time,
        status_change_timestamp: time,
    }
}

/// A value that distinguishes a virtual file from the task's other files and directories.
pub(super) fn file_identity(file: &VirtualFile) -> MetadataHashValue {
    hash(2, file.number)
}

/// The same for an entry of an overlay.
pub(super) fn overlay_identity(inode: (u64, u64)) -> MetadataHashValue {
    hash(5, inode)
}

/// The same for a device.
pub(super) fn device_identity(device: super::devices::Device) -> MetadataHashValue {
    hash(6, device)
}

/// The same for a virtual directory.
pub(super) fn directory_identity(path: &[String]) -> MetadataHashValue {
    hash(1, path)
}

/// The same for a file in memory.
pub(super) fn memory_identity(open: &Open, inode: u64) -> MetadataHashValue {
    hash(3, (Arc::as_ptr(&open.fs).addr(), inode))
}

/// The same for an entry of a listing that no longer exists.
pub(super) fn removed_identity(name: &str) -> MetadataHashValue {
    hash(4, name)
}

/// C libraries use the lower half alone as the inode number, on one device for all mounts.
fn hash(kind: u64, value: impl Hash) -> MetadataHashValue {
    /// Random, so that a guest does not learn the host's addresses.
    static KEYS: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    MetadataHashValue { lower: KEYS.hash_one((kind, value)), upper: kind }
}
