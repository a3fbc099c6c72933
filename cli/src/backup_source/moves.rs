//! Follows a volume's backups through its moves. Each backup is of the node that made it.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Node, OrderBy, Time, map_of};
use skep_backup::StateHeader;
use skep_backup::layout::{Snapshot, Subject};

use super::Source;

/// The nodes that had a spare copy of a volume in the state `header`, which later `moves` have replaced
/// with the one in use. `None` if they have led two copies in use to one node.
pub(crate) fn displaced(
    header: &StateHeader,
    name: &str,
    moves: &BTreeMap<Id<Node>, Id<Node>>,
) -> Option<BTreeSet<Id<Node>>> {
    let destination = |node: Id<Node>| moves.get(&node).copied().unwrap_or(node);
    let copies = header.volumes.iter().filter(|it| it.0 == name);
    let (spare, used): (Vec<_>, Vec<_>) =
        copies.partition(|it| header.earlier.contains(it) || header.leftovers.contains(it));
    let taken = BTreeSet::from_iter(used.iter().map(|it| destination(it.1)));
    let spare = spare.iter().map(|it| it.1).filter(|it| taken.contains(&destination(*it)));
    (taken.len() == used.len()).then(|| spare.collect())
}

impl Source {
    /// The newest backup up to `at` of each copy of a volume, by the node that the copy has moved to.
    /// Those of the [`displaced`] nodes do not count.
    pub(crate) fn newest_copies(
        &self,
        (name, at): (&str, Option<Time>),
        moves: &BTreeMap<Id<Node>, Id<Node>>,
        displaced: &BTreeSet<Id<Node>>,
    ) -> BTreeMap<Id<Node>, (&str, &Snapshot)> {
        let mut all = Vec::from_iter(self.until(at).filter_map(|backup| match &backup.1.subject {
            Subject::Volume(own, node) if own == name && !displaced.contains(node) => {
                Some((*moves.get(node).unwrap_or(node), backup))
            }
            _ => None,
        }));
        all.order_by_key(|it| self.position(it.1));
        let mut newest = map_of(all);
        // If tasks have returned to an unchanged copy, its node only confirms its earlier backup.
        for (node, last) in newest.iter_mut().filter(|(node, last)| last.1.node != Some(**node)) {
            if let Some(own) = self.find(&Subject::Volume(name.to_owned(), *node), at)
                && !displaced.contains(node)
                && self.volume_time(own, at) > self.volume_time(*last, at)
            {
                *last = own;
            }
        }
        newest
    }

    /// The last time, up to `at`, at which a volume equalled this snapshot.
    pub(crate) fn volume_time(&self, (set, snapshot): (&str, &Snapshot), at: Option<Time>) -> Time {
        let confirmed = self.confirmed(set, snapshot);
        at.map_or(confirmed, |at| at.min(confirmed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_move_displaces_only_a_spare_copy() {
        let [used, other, third] = [1, 2, 3].map(Id::<Node>::from_u128);
        let mut header = StateHeader {
            volumes: [used, other].map(|node| ("data".to_owned(), node)).into(),
            ..Default::default()
        };
        let of = |header: &StateHeader, moves: &[_]| {
            displaced(header, "data", &BTreeMap::from_iter(moves.to_vec()))
        };
        assert_eq!(of(&header, &[(used, third)]), Some([].into()));
        assert_eq!(of(&header, &[(used, other)]), None);
        header.leftovers.insert(("data".to_owned(), other));
        assert_eq!(of(&header, &[(used, third)]), Some([].into()));
        for moves in [&[(used, other)][..], &[(other, used)], &[(used, third), (other, third)]] {
            assert_eq!(of(&header, moves), Some([other].into()));
        }
    }
}
