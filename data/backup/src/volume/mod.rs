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

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node, Record, Records};

pub(crate) use self::chain::Deletions;
pub use self::delta::{Decoder, Encoder};
pub use self::index::ChunkIndex;
pub use self::trailer::{Flaws, Trailer, TrailerReader};

/// The snapshots in a chain. A restore downloads each, and keeps it open.
pub const CHAIN_MAX: usize = 64;

/// Beside a volume's restore that is part of a stack's: other replicas' volumes of that name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeparateVolumes {
    /// Their nodes. The tasks there do not follow the restored copy.
    pub nodes: BTreeSet<Id<Node>>,
}

impl Record for SeparateVolumes {
    const KIND: &'static str = "separate-volumes";
}

/// Beside a volume's restore: the present files must be backed up first. The node sends it with that
/// upload, and the leader with its response if the files were saved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveReplaced {
    /// The time for the command that undoes the restore. A stack's restore states its own.
    pub time: Option<skep_api::Time>,
}

impl Record for SaveReplaced {
    const KIND: &'static str = "save-replaced";
}

impl SaveReplaced {
    /// The records of a call with this one alone.
    pub fn records(time: Option<skep_api::Time>) -> Records {
        let mut records = Records::default();
        records.put(&Self { time });
        records
    }
}
