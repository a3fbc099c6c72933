//! How branches and proofs are stored. `skep-data-core` decides about them.
//!
//! A branch is an empty object, named after the last snapshot before it. The manifest repeats these
//! names, so that either can be lost.
//!
//! ```text
//! SET/branches/SNAPSHOT/NODE.CAUSE              NODE is `same`, or the node whose data replaced it
//! SET/branches/SNAPSHOT/NODE.accepted-ORDINAL   an administrator's decision
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node, StoreGroup, StoreIdentity, Time};
pub use skep_data_core::lineage::*;

use crate::layout::{self, Snapshot, Subject};
use crate::retention::Policy;
use crate::{Catalog, Manifest};

/// The part of a manifest that is about the whole set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetLineage {
    /// The names of the objects under [`prefix`].
    pub marks: BTreeSet<String>,
    /// When a state was last restored as a check.
    pub state_proven: Option<Time>,
    /// The volumes that get a last backup when their tasks have stopped, each with its node.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub in_use: BTreeSet<(String, Id<Node>)>,
}

/// The part of a manifest that is about one snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// Whether its node kept a receipt.
    pub is_tracked: bool,
    /// When the store's record was created. It identifies the store across moves and imports.
    pub created: Option<Time>,
    /// The group that held a replicated store.
    pub group: Option<Id<StoreGroup>>,
    /// The host name of a store's node.
    pub host: String,
    /// When it was last restored as a check.
    pub proven: Option<Time>,
    /// Whether the last such check failed.
    pub has_failed: bool,
}

/// Where a branch leaves a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fork {
    /// The last snapshot before the branch.
    pub predecessor: Snapshot,
    /// The node on which the branch is, if its data has another subject there.
    pub node: Option<Id<Node>>,
}

/// The prefix of the objects that mark branches.
pub fn prefix(set: &str) -> String {
    format!("{set}/branches/")
}

/// The point after log `sequence` of a [generation](Snapshot::generation).
pub fn point(generation: &str, sequence: u64) -> Option<Point> {
    let mut numbers = generation.split('.').map(|field| field.parse().ok());
    Some(Point::new(numbers.next()??, Time::from_nanos(numbers.next()??), sequence))
}

/// The kind of a subject, its name on any node, and its node if each has its own data.
pub fn parts(subject: &Subject) -> (&'static str, &str, Option<Id<Node>>) {
    match subject {
        Subject::State => ("state", "swarm", None),
        Subject::Volume(name, node) => ("volume", name, Some(*node)),
        Subject::Store(name) => {
            let (shared, node) = StoreIdentity::split_name(name);
            ("store", shared, node.and_then(|node| node.parse().ok()))
        }
    }
}

/// The branches that these objects mark.
pub fn branches(set: &str, marks: &BTreeSet<String>) -> Vec<(Fork, Cause, Branch)> {
    let found = marks.iter().filter_map(|name| {
        let (fork, word) = Fork::parse(set, name)?;
        let stem = fork.mark(set, "accepted-");
        let next = marks.range(stem.clone()..).next();
        let accepted = next.and_then(|it| it.strip_prefix(&stem)?.parse().ok());
        let branch = Branch::new(fork.predecessor.ordinal, accepted);
        Some((fork, Cause::parse(word)?, branch))
    });
    let mut found = Vec::from_iter(found);
    found.dedup_by(|later, first| later.0 == first.0);
    found
}

impl Fork {
    /// The fork at which the backups of `successor` leave `predecessor`.
    pub fn new(predecessor: Snapshot, successor: &Subject) -> Self {
        Self { node: parts(successor).2.filter(|_| predecessor.subject != *successor), predecessor }
    }

    /// The subject of the branch's backups.
    pub fn successor(&self) -> Subject {
        let subject = &self.predecessor.subject;
        match (subject, self.node) {
            (Subject::Volume(name, _), Some(node)) => Subject::Volume(name.clone(), node),
            (_, Some(node)) => Subject::Store(format!("{}@{node}", parts(subject).1)),
            (_, None) => subject.clone(),
        }
    }

    /// The name of the object that records the branch.
    pub fn opening(&self, set: &str, cause: Cause) -> String {
        self.mark(set, cause.name())
    }

    /// The name of the object that accepts it, at the set's last `ordinal`.
    pub fn acceptance(&self, set: &str, ordinal: u64) -> String {
        self.mark(set, &format!("accepted-{ordinal}"))
    }

    /// The fork in the name of either object, and the name's last word.
    pub fn parse<'a>(set: &str, name: &'a str) -> Option<(Self, &'a str)> {
        let (snapshot, last) = name.strip_prefix(&prefix(set))?.rsplit_once('/')?;
        let predecessor = Snapshot::parse(set, &(layout::snapshots(set) + snapshot))?;
        let (node, word) = last.split_once('.')?;
        let node = if node == "same" { None } else { Some(node.parse().ok()?) };
        Some((Self { predecessor, node }, word))
    }

    /// The command that restores the data from before the branch.
    pub fn restore_command(&self, catalog: &Catalog) -> String {
        let Snapshot { subject, ordinal, .. } = &self.predecessor;
        let (kind, name, node) = parts(subject);
        let mut command = format!("skep restore {kind} {name}");
        command.extend(node.map(|node| format!("@{node}")));
        let next = catalog.series(subject).iter().find(|it| it.ordinal > *ordinal);
        let until = next.map(|next| Time::from_nanos(next.time.as_nanos().saturating_sub(1)));
        command.extend(match (self.node, subject) {
            (Some(node), Subject::Volume(..)) => Some(format!(" --node {node}")),
            (Some(node), _) => Some(format!(" --as {name}@{node}")),
            (None, _) => until.map(|time| format!(" --to {time}")),
        });
        command
    }

    fn mark(&self, set: &str, word: &str) -> String {
        let snapshot =
            self.predecessor.name(set).replacen(&layout::snapshots(set), &prefix(set), 1);
        let node = self.node.map_or_else(|| "same".to_owned(), |node| node.to_string());
        format!("{snapshot}/{node}.{word}")
    }
}

impl Policy {
    /// Exempts the snapshots that [`held`] names from retention.
    pub fn hold(&mut self, set: &str, catalog: &Catalog, manifest: &Manifest) {
        let horizon = self.horizon(catalog.series(&Subject::State));
        let all = branches(set, &manifest.lineage.marks);
        for series in catalog.all() {
            let subject = &series[0].subject;
            let own = all.iter().filter(|it| it.0.predecessor.subject == *subject);
            let backups = Vec::from_iter(series.iter().map(|snapshot| {
                let mut backup = Backup { ordinal: snapshot.ordinal, ..Default::default() };
                if let Some(entry) = manifest.entry(snapshot) {
                    backup.is_proven = entry.lineage.proven.is_some();
                    backup.is_sound = manifest.is_restorable(catalog, snapshot)
                        && entry.flaws == 0
                        && entry.undo.is_none()
                        && !entry.lineage.has_failed;
                }
                backup
            }));
            let own = Vec::from_iter(own.map(|it| it.2));
            self.held.insert(subject.clone(), held(&backups, &own, horizon));
        }
    }

    pub(crate) fn held_of(&self, subject: &Subject) -> &[u64] {
        self.held.get(subject).map_or(&[], Vec::as_slice)
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_golden_manifest_keeps_its_branches_and_proofs_from_retention() {
        let stored = include_bytes!("../../../tests/golden/level-8.lineage-manifest");
        let manifest = Manifest::decode(stored).unwrap();
        assert_eq!(manifest.encode().unwrap(), stored);
        let (catalog, marks) = (manifest.catalog(), &manifest.lineage.marks);
        let [accepted, open, moved] = &branches("s", marks)[..] else { panic!("{marks:?}") };
        assert_eq!([accepted.2, open.2], [Branch::new(1, Some(2)), Branch::new(2, None)]);
        assert!(marks.contains(&accepted.0.acceptance("s", 2)));
        assert!(marks.contains(&moved.0.opening("s", Cause::Replaced)));
        let [one, two] = [1, 2].map(Id::<Node>::from_u128);
        assert_eq!(moved.0.successor(), Subject::Volume("v".into(), two));
        assert_eq!(
            [open, moved].map(|it| it.0.restore_command(&catalog)),
            ["--to 1970-01-01T00:00:02.999999999Z".to_owned(), format!("--node {two}")]
                .map(|flag| format!("skep restore volume v@{one} {flag}"))
        );

        let (retention, cutoff) = (Duration::from_secs(1), Some(Time::from_secs(6)));
        let mut policy = Policy { retention, interval: retention, cutoff, ..Policy::default() };
        assert_eq!(policy.expired(&catalog).len(), 4);
        policy.hold("s", &catalog, &manifest);
        assert_eq!(Vec::from_iter(policy.expired(&catalog).iter().map(|it| it.ordinal)), [1, 4]);
    }
}
