//! The snapshots of volumes.
//!
//! A *full* snapshot is a tar archive. An *incremental* one names a base, and has only those chunks
//! of its archive that are in none of the snapshots of that base's *chain*.
//!
//! | module | job |
//! |---|---|
//! | `chain` | which snapshots another one needs |
//! | `index` | what a node remembers of its chain, and the choice of a base |
//! | `delta` | writing and reading snapshots |
//! | `trailer` | the labels and flaws that follow an archive |

mod chain;
mod delta;
mod index;
#[cfg(test)]
mod tests;
mod trailer;

pub(crate) use self::chain::Deletions;
pub use self::delta::{Decoder, Encoder};
pub use self::index::ChunkIndex;
pub use self::trailer::{Flaws, Trailer, TrailerReader};

/// The snapshots in a chain. A restore downloads each, and keeps it open.
pub const CHAIN_MAX: usize = 64;
