//! The part of a disk that no task may use.

use skep_api::Bytes;

/// The disk space that stays free for the node, so that a full volume never stops it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskReserve {
    /// A fixed size.
    Bytes(Bytes),
    /// A percentage of the disk, and at least [`DiskReserve::MIN`].
    Percent(u8),
}

impl DiskReserve {
    /// The minimum of a reserve that is given as a percentage.
    pub const MIN: Bytes = Bytes::mib(256);
    /// The default reserve.
    pub const DEFAULT: Self = Self::Percent(5);

    /// The reserve of a disk of `total` bytes.
    pub fn of(self, total: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.0,
            Self::Percent(percent) => (total / 100 * u64::from(percent)).max(Self::MIN.0),
        }
    }
}
