//! The named volumes on each node, as the node last reported them.
//!
//! | a volume that was reported, or that has a record | it is |
//! |---|---|
//! | is in the report | held |
//! | is listed as removed | forgotten |
//! | is absent | missing, until it returns or an operator [abandons](super::abandon) it |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Error, Id, Node, ReportedVolume, Result, VolumeReport, map_of};

use super::edit::Edit;
use super::restored;
use crate::state::{Change, HeldVolume, NodeVolumes, StoreSurvey, View, Volume, not_found};

/// The longest name in a report, of a volume or its owner. With it, a page fits in a Raft entry.
const NAME_BYTES_MAX: usize = 255;
/// The pages of one node: enough for a full disk that has taken the place of another.
const PAGES_MAX: usize = 2 * VolumeReport::NODE_VOLUMES_MAX / VolumeReport::VOLUMES_MAX;

/// A copy of the pages of one node.
pub(super) struct Pages<'a> {
    view: &'a View,
    node: Id<Node>,
    all: Vec<NodeVolumes>,
}

/// The changes that store a node's report. There are none if it says nothing new.
pub fn admit_volume_report(
    view: &View,
    node: Id<Node>,
    report: &VolumeReport,
) -> Result<Vec<Change>> {
    let reporter = view.node(node).ok_or_else(|| not_found("node", &node.to_string()))?;
    check_limits(report)?;
    let held = map_of(report.volumes.iter().map(|it| (&it.name, HeldVolume::from(it))));
    let removed = BTreeSet::from_iter(report.removed.iter().filter(|it| !held.contains_key(it)));
    let (mut pages, mut edit) = (Pages::of(view, node), Edit::new(view));
    let (added, changed) = pages.follow(report, &held);
    for volume in view.all::<Volume>().map(|it| it.1).filter(|it| it.node == node) {
        // Its node may have lost the disk before it could report the volume.
        if !volume.is_removed && report.covers(&volume.name) && !pages.has(&volume.name) {
            pages.with_room().missing.insert(volume.name.clone(), volume.held());
        }
    }
    for name in removed {
        pages.forget(name);
        edit.forget(name, node);
    }
    for (name, held) in &changed {
        // The node's disk has the last word on the owner. Earlier releases store that of the slot.
        for volume in edit.named(name).iter_mut().filter(|it| it.node == node) {
            (volume.stack, volume.tenant) = (held.stack.clone(), held.tenant.clone());
            volume.is_removed = false;
        }
    }
    let mut changes = restored::after_report(&mut edit, reporter, &added);
    let restored_ns = StoreSurvey::restored_at_ns(view);
    if pages.all[0].restored_ns != restored_ns {
        restored::note_rivals(&mut edit, node, &changed);
        pages.all[0].restored_ns = restored_ns.filter(|_| report.through.is_none());
    }
    if pages.all[0].len() > 0 || view.volume_pages(node).next().is_some() {
        pages.all[0].former_ids.clone_from(&report.former_ids);
    }
    changes.extend(edit.changes());
    changes.extend(pages.changes()?);
    Ok(changes)
}

impl From<&ReportedVolume> for HeldVolume {
    fn from(volume: &ReportedVolume) -> Self {
        let ReportedVolume { stack, tenant, created_secs, moves, opts_out, .. } = volume.clone();
        Self { stack, tenant, created_secs, moves, opts_out }
    }
}

/// Some of the volumes in a report.
pub(super) type Reported<'a> = BTreeMap<&'a String, &'a HeldVolume>;

impl<'a> Pages<'a> {
    pub(super) fn of(view: &'a View, node: Id<Node>) -> Self {
        let mut all = Vec::from_iter(view.volume_pages(node).cloned());
        all.resize_with(all.len().max(1), NodeVolumes::default);
        Self { view, node, all }
    }

    /// Applies a report with the volumes `held`. Returns those that are new, and those that are new or differ.
    fn follow<'r>(
        &mut self,
        report: &VolumeReport,
        held: &'r BTreeMap<&String, HeldVolume>,
    ) -> (Reported<'r>, Reported<'r>) {
        for page in &mut self.all {
            let is_absent = |name: &String| report.covers(name) && !held.contains_key(name);
            page.missing.extend(page.volumes.extract_if(.., |name, _| is_absent(name)));
        }
        let (mut added, mut changed) = (Reported::new(), Reported::new());
        for (name, volume) in held {
            let known = self.all.iter().position(|page| page.has(name));
            if known.is_some_and(|at| self.all[at].volumes.get(*name) == Some(volume)) {
                continue;
            }
            let page = match known {
                Some(at) => &mut self.all[at],
                None => self.with_room(),
            };
            page.missing.remove(*name);
            page.volumes.insert((*name).clone(), volume.clone());
            changed.insert(*name, volume);
            added.extend(known.is_none().then_some((*name, volume)));
        }
        (added, changed)
    }

    fn has(&self, name: &str) -> bool {
        self.all.iter().any(|page| page.has(name))
    }

    fn with_room(&mut self) -> &mut NodeVolumes {
        let at = self.all.iter().position(|page| page.len() < VolumeReport::VOLUMES_MAX);
        let at = at.unwrap_or(self.all.len());
        self.all.resize_with(self.all.len().max(at + 1), NodeVolumes::default);
        &mut self.all[at]
    }

    /// Ends the wait for a missing volume.
    pub(super) fn forget(&mut self, name: &str) {
        self.all.iter_mut().for_each(|page| drop(page.missing.remove(name)));
    }

    pub(super) fn changes(self) -> Result<Vec<Change>> {
        let (view, none) = (self.view, NodeVolumes::default());
        if self.all.len() > PAGES_MAX {
            let max = PAGES_MAX * VolumeReport::VOLUMES_MAX;
            return Err(Error::invalid(format!(
                "a node has at most {max} held and missing volumes"
            )));
        }
        let pages =
            self.all.iter().enumerate().map(|(at, it)| (NodeVolumes::key(self.node, at), it));
        let changed = pages.filter(|(key, page)| view.get(key).unwrap_or(&none) != *page);
        Ok(changed.map(|(key, page)| view.put_record(&key, "", page)).collect())
    }
}

fn check_limits(report: &VolumeReport) -> Result<()> {
    let names = report.volumes.iter().flat_map(|volume| {
        [Some(&volume.name), volume.stack.as_ref(), volume.tenant.as_ref()].into_iter().flatten()
    });
    let longest = names.chain(&report.removed).map(String::len).max().unwrap_or_default();
    for (what, given, max) in [
        ("volumes", report.volumes.len() + report.removed.len(), VolumeReport::VOLUMES_MAX),
        ("former IDs", report.former_ids.len(), VolumeReport::FORMER_IDS_MAX),
        ("bytes in a name", longest, NAME_BYTES_MAX),
    ] {
        if given > max {
            return Err(Error::invalid(format!("a report has at most {max} {what}, got {given}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;

    #[test]
    fn the_stored_form_of_a_nodes_volumes_is_stable() {
        let stored = r#"{"former_ids":["0000000000000000000000001"],"volumes":{"a":{"created_secs":1},"b":{"stack":"shop","tenant":"t1","created_secs":2}}}"#;
        let parsed: NodeVolumes = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
    }

    #[test]
    fn a_report_is_bounded_and_written_only_if_it_is_new() {
        let mut swarm = cluster("node n1");
        let node = swarm.view().find_node("n1").unwrap().id;
        let admit = |view: &View, names: &[&str]| {
            let volumes = names.iter().map(|name| ReportedVolume::new((*name).to_owned(), 0));
            let report = VolumeReport::new(volumes.collect(), Vec::new());
            admit_volume_report(view, node, &report).map_err(|error| error.message)
        };
        assert_eq!(admit(&swarm.view(), &[]), Ok(Vec::new()));
        swarm.apply(admit(&swarm.view(), &["data"]).unwrap());
        assert_eq!(Vec::from_iter(swarm.view().volumes_on(node).into_keys()), ["data"]);
        assert_eq!(admit(&swarm.view(), &["data"]), Ok(Vec::new()));
        let refused = admit(&swarm.view(), &[&"a".repeat(256)]).unwrap_err();
        assert_eq!(refused, "a report has at most 255 bytes in a name, got 256");
        assert!(admit(&swarm.view(), &["a"; VolumeReport::VOLUMES_MAX + 1]).is_err());
        swarm.run("rm node n1 force");
        assert_eq!(swarm.view().all::<NodeVolumes>().count(), 0);
    }
}
