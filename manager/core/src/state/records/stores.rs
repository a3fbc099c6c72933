//! The records of the stores on nodes' disks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node, Record, StoreHome, StoreIdentity, StoreRecord};

/// A store's directory on a node that no store record points at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCopy {
    /// The directory's name.
    pub id: Id<StoreRecord>,
    /// What holds it.
    #[serde(rename = "node")]
    pub home: StoreHome,
    /// The identity recorded in the directory. The name is empty if there is none.
    pub identity: StoreIdentity,
    pub(crate) state: CopyState,
    /// Whether it appeared after its node had answered the last survey, so that no restore explains it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_late: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CopyState {
    /// It may be the store's data, so no empty store is created under its name.
    Unclaimed,
    /// The store has had other data since. Only an administrator adopts it.
    Spare,
    /// Its store was removed or has moved, and the node is to delete it.
    Removed,
}

/// A node's data directory, keyed by the node's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreDisk {
    /// The digests of the directory's secrets: the one for this node ID, and then those for its
    /// earlier IDs. Empty until the node has a store.
    pub(crate) key_digests: Vec<String>,
    /// The last [`StoreSurvey`] that the node has answered.
    pub(crate) survey: u64,
}

/// The nodes that may hold stores which the swarm's restored state does not list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreSurvey {
    /// Counts the restores, from 1.
    pub(crate) number: u64,
    /// Without those that turned out to run a release which sends no reports.
    pub(crate) nodes: BTreeSet<Id<Node>>,
    /// The swarm time of the restored state, in nanoseconds.
    #[serde(default)]
    pub(crate) at_ns: u64,
    /// The nodes that have reported their copy of a group which the restored state lacks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) group_copies: BTreeSet<Id<Node>>,
}

impl Record for StoreCopy {
    const KIND: &'static str = "store-copy";
}

impl Record for StoreDisk {
    const KIND: &'static str = "store-disk";
}

impl Record for StoreSurvey {
    const KIND: &'static str = "store-survey";
}

/// Marks the store with the same key as one that should be replicated although no service says so:
/// it was before an import or a rebuild, or the default applied while there was no group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct AwaitingReplication {}

impl Record for AwaitingReplication {
    const KIND: &'static str = "awaiting-replication";
}
