//! The records of continuous backups, of rebuilds and of restores.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node, Record, Secret, Time};

/// Where and how a swarm is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// Disabled settings are kept, so that enabling them again continues the set.
    pub enabled: bool,
    /// `s3://BUCKET/PREFIX`, or an absolute directory.
    pub target: String,
    /// The bucket's server; empty for Amazon's.
    pub endpoint: String,
    /// The bucket's region; empty for the default.
    pub region: String,
    /// The secret with the bucket's credentials.
    pub secret: Option<Id<Secret>>,
    /// The public key that objects are encrypted to.
    pub recipient: String,
    /// How far back a restore must be possible.
    pub retention_secs: u64,
    /// The time between two backups of the state or of a volume.
    pub interval_secs: u64,
    /// The set on the target that this swarm writes to.
    pub set: String,
    /// The sets that it was restored from or had other keys for, newest first. It adds nothing
    /// to them.
    pub earlier_sets: Vec<String>,
    /// The IDs of the tenants that it got from those sets.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) restored_tenants: BTreeSet<String>,
    /// Whether an administrator has stated that the swarms of those sets are gone. Nothing else
    /// permits a deletion there: this swarm may be a drill beside a silent original.
    #[serde(default)]
    pub original_retired: bool,
    /// When backups were enabled, in the swarm's time.
    pub enabled_at: Time,
    /// Identifies the last request for a backup of everything; see [`Self::request`].
    pub requested: Time,
    /// See [`Self::upload_period`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload_period_secs: Option<u64>,
    /// See [`Self::budget_factor`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_budget: Option<u32>,
    /// The interval of the swarm that this one was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) original_interval_secs: Option<u64>,
    /// See [`Self::flush`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) flushed: Option<Time>,
}

impl Record for BackupSettings {
    const KIND: &'static str = "backup";
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            enabled: false,
            target: String::new(),
            endpoint: String::new(),
            region: String::new(),
            secret: None,
            recipient: String::new(),
            retention_secs: 7 * 24 * 3600,
            interval_secs: 3600,
            set: String::new(),
            earlier_sets: Vec::new(),
            restored_tenants: BTreeSet::new(),
            original_retired: false,
            enabled_at: Time::ZERO,
            requested: Time::ZERO,
            upload_period_secs: None,
            tenant_budget: None,
            original_interval_secs: None,
            flushed: None,
        }
    }
}

/// A rebuild that is not complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// The client's description of the backup that is being restored.
    pub source: String,
    /// Whether no task is placed and nothing is backed up, until the client has made one pass.
    pub holding: bool,
    /// The version of the state at the start. Stores that were written later are not pending.
    pub(crate) version: u64,
    /// The names of what the administrator gave up.
    pub(crate) abandoned: BTreeSet<String>,
}

impl Record for Rebuild {
    const KIND: &'static str = "rebuild";
}

/// What is remembered of a lost node during a rebuild, under its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostNode {
    pub(crate) hostname: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Of lost nodes with one host name, one that was ready gets the first successor.
    pub(crate) was_ready: bool,
    pub(crate) successor: Option<Id<Node>>,
    /// The host name that the administrator gave for the successor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replacement: Option<String>,
    /// Its chosen volumes that are not restored yet.
    pub(crate) volumes: BTreeMap<String, LostVolume>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostVolume {
    pub(crate) stack: Option<String>,
    pub(crate) tenant: Option<String>,
    /// It is recorded before the restore begins, because a half-restored volume looks complete.
    pub(crate) destination: Option<Id<Node>>,
}

impl Record for LostNode {
    const KIND: &'static str = "lost-node";
}

/// What an administrator has requested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The time as it was written. A repeated `5 minutes ago` means the same time.
    pub to: String,
    /// That time; `None` for the newest backup.
    pub at: Option<Time>,
    /// The command that repeats it.
    pub command: String,
    /// Whether only missing stores and volumes are restored.
    pub keeps_data: bool,
    /// Whether a store or volume that exists is replaced. Otherwise offline nodes do not matter.
    pub replaces_data: bool,
    /// The host names of offline nodes that are known to be switched off.
    pub abandon: BTreeSet<String>,
    /// The images of the restored specs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub images: BTreeSet<String>,
}

/// An unfinished restore, stored under the stack's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRestore {
    /// Identifies the only client that may continue.
    pub attempt: u64,
    /// The last order. It keeps data only if all orders did.
    pub order: Order,
    /// The ID of the stack's tenant.
    pub(crate) tenant: Option<String>,
    /// Whether all tasks have ended.
    pub is_stopped: bool,
    /// Whether data may have been replaced.
    pub is_saved: bool,
    /// The date at which the backups have the stack as it was before.
    pub undo: Option<Time>,
    /// Set once the specs are restored.
    pub(crate) completed: Option<Completed>,
}

/// The services that count as completed, by name, each with the nodes that must still run it.
pub(crate) type Completed = BTreeMap<String, BTreeSet<Id<Node>>>;

impl Record for StackRestore {
    const KIND: &'static str = "stack-restore";
}
