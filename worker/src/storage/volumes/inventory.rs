//! The node's named volumes, as it reports them to the managers.
//!
//! A node that leaves a swarm keeps its volumes and joins again under a new ID. The file `.nodes`
//! lists the IDs under which it held them, so that their slots find them again.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_api::{BackupPlan, Id, Node, ReportedVolume, VolumeReport};
use tokio::sync::watch;

use super::Volumes;

/// One ID per line, the most recent first. Volume names never start with a dot.
const NODES_FILE: &str = ".nodes";
/// The delay between attempts to read the list while a volume is created or removed.
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Builds the reports of one node.
pub(crate) struct Inventory {
    volumes: Volumes,
    node: Id<Node>,
    /// The content of [`NODES_FILE`] when the worker started.
    stored_ids: Vec<Id<Node>>,
    /// Set once the node has had a named volume in this process.
    is_saved: AtomicBool,
}

impl Inventory {
    pub(crate) fn new(volumes: Volumes, node: Id<Node>) -> Self {
        // Without the file, slots find their volumes by name.
        let text = std::fs::read_to_string(volumes.nodes_file()).unwrap_or_default();
        let stored_ids = text.lines().filter_map(|line| line.parse().ok()).collect();
        Self { volumes, node, stored_ids, is_saved: AtomicBool::new(false) }
    }

    /// Signals each creation, removal and change of owner.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.volumes.0.changed.subscribe()
    }

    /// The current report of all names.
    pub(crate) async fn report(&self) -> VolumeReport {
        // The lock is held across disk operations, which must not block the agent's thread.
        let mut report = loop {
            if let Some(report) = self.volumes.try_report() {
                break report;
            }
            tokio::time::sleep(LOCK_RETRY).await;
        };
        let former = self.stored_ids.iter().copied().filter(|id| *id != self.node);
        report.former_ids = former.take(VolumeReport::FORMER_IDS_MAX).collect();
        if !report.volumes.is_empty()
            && !self.is_saved.swap(true, Ordering::Relaxed)
            && self.stored_ids.first() != Some(&self.node)
        {
            self.save(&report.former_ids).await;
        }
        report
    }

    /// Follows the managers' acceptance of `report`.
    pub(crate) async fn accepted(&self, report: VolumeReport) {
        let volumes = self.volumes.clone();
        if !report.removed.is_empty() {
            // It does not panic.
            let _ =
                tokio::task::spawn_blocking(move || volumes.forget_removals(&report.removed)).await;
        }
    }

    async fn save(&self, former: &[Id<Node>]) {
        let lines: Vec<_> = [self.node].iter().chain(former).map(|id| format!("{id}\n")).collect();
        let path = self.volumes.nodes_file();
        let write = move || {
            if let Err(error) =
                skep_durable::replace(&path, lines.concat().as_bytes(), skep_durable::SHARED)
            {
                tracing::warn!(%error, "cannot record this node's ID beside its volumes");
            }
        };
        // The write does not panic.
        let _ = tokio::task::spawn_blocking(write).await;
    }
}

impl Volumes {
    fn nodes_file(&self) -> PathBuf {
        self.0.root.join(NODES_FILE)
    }

    fn try_report(&self) -> Option<VolumeReport> {
        let state = self.0.state.try_lock()?;
        let named = state.volumes.iter().filter(|(_, metadata)| metadata.anonymous_of.is_none());
        let volumes = named.map(|(name, metadata)| {
            let mut volume = ReportedVolume::new(name.clone(), metadata.created_secs);
            // The stack may come from a user's label, which can have any length.
            let stack = metadata.stack().filter(|stack| stack.len() <= super::NAME_BYTES_MAX);
            volume.stack = stack.map(str::to_owned);
            volume.tenant.clone_from(&metadata.tenant);
            volume.moves = metadata.history.moves;
            volume.opts_out = BackupPlan::is_wanted_by(&metadata.labels) == Some(false);
            volume
        });
        let removed = state.removed.iter().cloned().collect();
        Some(VolumeReport { removed, ..VolumeReport::new(volumes.collect(), Vec::new()) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::testing::NO_RESERVE;

    #[tokio::test]
    async fn a_node_reports_its_named_volumes_and_the_ids_that_it_had() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let [first, second] = [1, 2].map(Id::from_u128);
        let inventory = Inventory::new(volumes.clone(), first);
        volumes.open_anonymous(Id::from_u128(9), "/cache", None).unwrap();
        assert_eq!(inventory.report().await, VolumeReport::default());

        let changes = inventory.changes();
        volumes.create("data", BTreeMap::new()).unwrap();
        assert!(changes.has_changed().unwrap());
        let report = inventory.report().await;
        assert_eq!((report.volumes[0].name.as_str(), report.volumes.len()), ("data", 1));
        assert!(report.former_ids.is_empty());

        let rejoined = Inventory::new(volumes.clone(), second).report().await;
        assert_eq!(rejoined.former_ids, [first]);
        let stored = std::fs::read_to_string(root.path().join(".nodes")).unwrap();
        assert_eq!(stored, "0000000000000000000000002\n0000000000000000000000001\n");
    }
}
