//! The read-only files of an image: packed into a tar layer, and unpacked into a directory.

mod entries;
mod pack;
mod site;
mod sources;
mod unpack;

use skep_api::Bytes;

pub(crate) use self::entries::{for_each_entry, open_layer};
pub use self::pack::{FilesSource, pack_files};
pub(crate) use self::site::PackedSite;
pub use self::sources::SourceFiles;
pub(crate) use self::unpack::{Budget, Unpacker, reserve_reached};

/// The most that an image may unpack to: twice what its layers may have.
const UNPACKED_MAX: Bytes = Bytes::mib(2048);
/// The most files, directories and links of an image. Python's library has about 10,000.
const ENTRIES_MAX: u64 = 100_000;
/// The most names in a path. Removing a directory takes a descriptor for each level.
const DEPTH_MAX: usize = 64;
/// In a layer, a name with this prefix deletes a file of the layers below.
const WHITEOUT: &str = ".wh.";

fn invalid(reason: String) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::InvalidData, reason)
}
