//! The records and numbers of preview 1, and their counterparts in WASI 0.2.

use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorStat, DescriptorType, MetadataHashValue, NewTimestamp, PathFlags,
};

use super::errno::{Errno, Result};

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// All files are on one device, and their inode numbers are hashes.
const DEVICE: u64 = 1;

/// The flags of a descriptor.
pub(super) mod fd_flags {
    pub(crate) const APPEND: u32 = 1;
    pub(crate) const DATA_SYNC: u32 = 1 << 1;
    pub(crate) const NONBLOCK: u32 = 1 << 2;
    pub(crate) const SYNC: u32 = 1 << 4;
    pub(crate) const ALL: u32 = (1 << 5) - 1;
}

/// The rights of a descriptor. Only reading and writing are enforced, but C libraries derive a
/// descriptor's mode from the others.
pub(super) mod rights {
    pub(crate) const READ: u64 = 1 << 1;
    pub(crate) const WRITE: u64 = 1 << 6;
    const SYNC: u64 = 1 | 1 << 4;
    const SEEK_AND_TELL: u64 = 1 << 2 | 1 << 5;
    const SET_FLAGS: u64 = 1 << 3;
    const ADVISE_AND_ALLOCATE: u64 = 1 << 7 | 1 << 8;
    /// Listing, and all calls on paths except truncation.
    const PATHS: u64 = 0x3ff << 9 | 1 << 20 | 0b111 << 24;
    const STAT: u64 = 1 << 21;
    const SET_SIZE: u64 = 1 << 22;
    const SET_TIMES: u64 = 1 << 23;
    const POLL: u64 = 1 << 27;
    const SHUTDOWN_AND_ACCEPT: u64 = 1 << 28 | 1 << 29;

    /// Those of a standard stream and of a file, besides reading and writing.
    pub(crate) const STREAM: u64 = SET_FLAGS | STAT | POLL;
    pub(crate) const SOCKET: u64 = STREAM | READ | WRITE | SHUTDOWN_AND_ACCEPT;
    pub(crate) const FILE: u64 =
        STREAM | SYNC | SEEK_AND_TELL | ADVISE_AND_ALLOCATE | SET_SIZE | SET_TIMES;
    pub(crate) const DIRECTORY: u64 = PATHS | SYNC | STAT | SET_TIMES;
    /// Those that a directory can pass on.
    pub(crate) const INHERITED: u64 = DIRECTORY | FILE | READ | WRITE;
}

/// A record of `N` bytes with these fields at these offsets.
pub(super) fn record<const N: usize>(fields: &[(usize, &[u8])]) -> [u8; N] {
    let mut record = [0; N];
    for (offset, bytes) in fields {
        record[*offset..][..bytes.len()].copy_from_slice(bytes);
    }
    record
}

/// The field at an offset of a record.
pub(super) fn field<const N: usize>(record: &[u8], offset: usize) -> [u8; N] {
    std::array::from_fn(|index| record[offset + index])
}

pub(super) fn file_type(kind: DescriptorType) -> u8 {
    match kind {
        DescriptorType::Unknown | DescriptorType::Fifo => 0,
        DescriptorType::BlockDevice => 1,
        DescriptorType::CharacterDevice => 2,
        DescriptorType::Directory => 3,
        DescriptorType::RegularFile => 4,
        DescriptorType::Socket => 6,
        DescriptorType::SymbolicLink => 7,
    }
}

/// The size of a `filestat`.
pub(super) const STAT_SIZE: usize = 64;

pub(super) fn stat_record(stat: &DescriptorStat, identity: &MetadataHashValue) -> [u8; STAT_SIZE] {
    let time = |time: Option<Datetime>| time.map_or(0, nanoseconds).to_le_bytes();
    record(&[
        (0, &DEVICE.to_le_bytes()),
        (8, &identity.lower.to_le_bytes()),
        (16, &[file_type(stat.type_)]),
        (24, &stat.link_count.to_le_bytes()),
        (32, &stat.size.to_le_bytes()),
        (40, &time(stat.data_access_timestamp)),
        (48, &time(stat.data_modification_timestamp)),
        (56, &time(stat.status_change_timestamp)),
    ])
}

pub(super) fn nanoseconds(time: Datetime) -> u64 {
    time.seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(time.nanoseconds.into())
}

/// The access and modification times to set. `which` has two bits for each: "as given" and "now".
pub(super) fn new_times([accessed, modified]: [u64; 2], which: u32) -> Result<[NewTimestamp; 2]> {
    let time = |nanos: u64, bits: u32| match bits {
        0 => Ok(NewTimestamp::NoChange),
        1 => Ok(NewTimestamp::Timestamp(Datetime {
            seconds: nanos / NANOS_PER_SECOND,
            nanoseconds: (nanos % NANOS_PER_SECOND) as u32,
        })),
        2 => Ok(NewTimestamp::Now),
        _ => Err(Errno::INVAL),
    };
    Ok([time(accessed, which & 0b11)?, time(modified, which >> 2)?])
}

/// Whether a link at the end of a path is followed.
pub(super) fn path_flags(links: u32) -> Result<PathFlags> {
    match links {
        0 => Ok(PathFlags::empty()),
        1 => Ok(PathFlags::SYMLINK_FOLLOW),
        _ => Err(Errno::INVAL.into()),
    }
}
