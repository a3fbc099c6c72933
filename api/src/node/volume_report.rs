//! What a node tells the managers about its named volumes.

use crate::{Id, Node};

/// The named volumes of a node, within a range of names. A node with many sends several reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeReport {
    /// The volumes, by name.
    pub volumes: Vec<ReportedVolume>,
    /// The volumes that a user has removed. Any other that is absent counts as missing.
    pub removed: Vec<String>,
    /// The IDs that the node had before it left a swarm and joined again, the most recent first.
    pub former_ids: Vec<Id<Node>>,
    /// The range begins after this name, which is empty in the first report.
    pub after: String,
    /// The last name of the range; `None` in the last report.
    pub through: Option<String>,
}

/// One named volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReportedVolume {
    /// Its name.
    pub name: String,
    /// The stack that owns it.
    pub stack: Option<String>,
    /// The ID of the tenant that owns it.
    pub tenant: Option<String>,
    /// When it was created, in seconds since 1970.
    pub created_secs: u64,
    /// How often its data had moved between nodes when it arrived here.
    pub moves: u32,
    /// Whether its [label](crate::BackupPlan::LABEL) opts out of backups.
    pub opts_out: bool,
}

impl VolumeReport {
    /// The most names in a report. Managers store as many in one Raft entry.
    pub const VOLUMES_MAX: usize = 1500;
    /// The most named volumes on a node, which bounds its share of the managers' state.
    pub const NODE_VOLUMES_MAX: usize = 20 * Self::VOLUMES_MAX;
    /// The most former IDs. A slot that has not run for more rejoins finds its volumes by name.
    pub const FORMER_IDS_MAX: usize = 8;

    /// A report of all names.
    pub fn new(volumes: Vec<ReportedVolume>, former_ids: Vec<Id<Node>>) -> Self {
        Self { volumes, former_ids, ..Self::default() }
    }

    /// Whether `name` is in its range.
    pub fn covers(&self, name: &str) -> bool {
        name > self.after.as_str() && self.through.as_deref().is_none_or(|last| name <= last)
    }

    /// Splits a report of all names into those that are small enough to send.
    pub fn pages(&self) -> Vec<Self> {
        let mut names = Vec::from_iter(self.volumes.iter().map(|it| &it.name).chain(&self.removed));
        names.sort_unstable();
        let mut ends =
            Vec::from_iter(names.chunks(Self::VOLUMES_MAX).map(|it| it.last().copied().cloned()));
        ends.pop();
        ends.push(None);
        let mut after = String::new();
        let pages = ends.into_iter().map(|through| {
            let after = std::mem::replace(&mut after, through.clone().unwrap_or_default());
            let range = Self { after, through, ..Self::default() };
            Self {
                volumes: self.volumes.iter().filter(|it| range.covers(&it.name)).cloned().collect(),
                removed: self.removed.iter().filter(|it| range.covers(it)).cloned().collect(),
                former_ids: self.former_ids.clone(),
                ..range
            }
        });
        pages.collect()
    }
}

impl ReportedVolume {
    /// A volume that belongs to no stack and no tenant.
    pub fn new(name: String, created_secs: u64) -> Self {
        Self { name, created_secs, ..Self::default() }
    }
}
