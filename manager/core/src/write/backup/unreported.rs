//! Nodes create per-node stores and volumes by themselves, and report them afterwards. A complete
//! backup has to wait for those reports.

use std::collections::BTreeSet;

use skep_api::{Node, NodeState};

use super::volumes::Choice;
use crate::query::mounts::Mounts;
use crate::state::{HeldVolume, View};
use crate::write::stores::StoreName;

/// The data that belongs in a backup, that a node's tasks may have created, and that has no record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Unreported {
    /// Per-node stores.
    pub stores: BTreeSet<StoreName>,
    /// Chosen volumes.
    pub volumes: BTreeSet<String>,
    /// Why the node cannot say whether they exist.
    pub obstacle: Option<&'static str>,
}

/// What `node` may hold without the managers' knowledge.
pub fn unreported(view: &View, node: &Node) -> Unreported {
    let obstacle = if node.is_held() {
        Some("its node cannot confirm that it is unused; upgrade the node")
    } else if node.status.state != NodeState::Ready {
        Some("its node is not available")
    } else {
        None
    };
    let mut found = Unreported { obstacle, ..Unreported::default() };
    let standbys = crate::write::standby::tasks_on(view, node.id);
    let mut choice = None;
    for task in view.tasks_on(node.id).chain(&standbys) {
        // Otherwise the history of a node that cannot respond would block every backup.
        if obstacle.is_some() && task.status.state.is_terminal() {
            continue;
        }
        if let Some(mounts) = Mounts::of(view, task) {
            let is_known = |name: &String| {
                view.holds_volume(name, node.id) || view.missing_volume(name, node.id).is_some()
            };
            let mut names = mounts.names_on(node.id, &node.description.hostname);
            names.retain(|name| !is_known(name));
            let held = HeldVolume::owned_by(mounts.owner());
            found.volumes.extend(names.into_iter().filter(|name| {
                choice.get_or_insert_with(|| Choice::new(view, node)).includes(name, &held)
            }));
        }
        found.stores.extend(StoreName::per_node_of(view, task, node.id).map(|(name, _)| name));
    }
    found.stores.retain(|name| name.record(view).is_none());
    found
}
