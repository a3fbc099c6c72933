//! Which request for a backup each item covers: it has every write that returned before that
//! request. This follows from the order of events, never from a date.
//!
//! | item | covers a request if |
//! |---|---|
//! | a volume | its newest snapshot began after the request, or its node has since found it unchanged |
//! | a store | its newest snapshot began after the request, or its node has uploaded the commit that was its last after the request |
//! | the state | its newest snapshot began after the request and knows all other items, and the target was read back |
//! | data that a node may not have reported yet | the node has since listed its data without it |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Node, StoreRecord, Time};
use skep_backup::Catalog;
use skep_backup::layout::{Snapshot, Subject};
use skep_manager_core::{StoreName, View, backup, replication};
use skep_wire::pb;

/// Volumes, and stores with their IDs.
type Contents = BTreeSet<(Subject, Option<Id<StoreRecord>>)>;

/// What this leader has confirmed. Each [`Time`] identifies a request.
#[derive(Default)]
pub(super) struct Coverage {
    generations: BTreeMap<String, Time>,
    /// The data that the newest state knows.
    pub(super) in_state: Contents,
    /// The last request before the target was read back, which reveals lost and altered objects.
    pub(super) listed: Time,
    /// The last request after which each node had no unreported data.
    pub(super) inventories: BTreeMap<Id<Node>, Time>,
}

impl Coverage {
    pub(super) fn confirm(&mut self, snapshot: &Snapshot, request: Time) {
        let covered = self.generations.entry(snapshot.generation()).or_default();
        *covered = request.max(*covered);
    }

    /// The last request that a snapshot and its logs cover.
    pub(super) fn of(&self, snapshot: Option<&Snapshot>) -> Time {
        snapshot.and_then(|it| self.generations.get(&it.generation())).copied().unwrap_or_default()
    }

    /// A snapshot from before a move, an import or a change of owner covers nothing.
    pub(super) fn of_store(
        &self,
        view: &View,
        name: &StoreName,
        record: StoreRecord,
        newest: Option<&Snapshot>,
    ) -> Time {
        let owner = view.tenant_of_stack(name.stack()).map(|tenant| &tenant.id);
        self.of(newest.filter(|it| {
            (it.store, it.owner.as_ref()) == (Some(record.id), owner)
                && it.node.is_some_and(|node| replication::holders(view, record).contains(&node))
        }))
    }

    pub(super) fn of_state(&self, view: &View, newest: Option<&Snapshot>) -> Time {
        let is_complete = chosen_contents(view).is_subset(&self.in_state);
        self.of(newest.filter(|_| is_complete)).min(self.listed)
    }

    /// An item for each store and volume that may have existed before `request` without a record.
    pub(super) fn unreported(&self, view: &View, request: Time) -> Vec<pb::BackupItem> {
        let mut items = Vec::new();
        for node in view.nodes() {
            let covered = self.inventories.get(&node.id).copied();
            if covered.unwrap_or_default() >= request {
                continue;
            }
            let found = backup::unreported(view, node);
            let stores = found.stores.iter().map(|name| ("store", name.display(view)));
            let volumes = found.volumes.iter().map(|name| ("volume", name.clone()));
            items.extend(stores.chain(volumes).map(|(kind, name)| pb::BackupItem {
                kind: kind.to_owned(),
                name,
                node_name: node.description.hostname.clone(),
                as_of_ns: covered.map(Time::as_nanos),
                error: found.obstacle.unwrap_or_default().to_owned(),
                ..Default::default()
            }));
        }
        items
    }

    /// Forgets superseded snapshots and removed nodes.
    pub(super) fn prune(&mut self, view: &View, catalog: &Catalog) {
        let newest = catalog.all().filter_map(<[Snapshot]>::last);
        let newest = BTreeSet::from_iter(newest.map(Snapshot::generation));
        self.generations.retain(|generation, _| newest.contains(generation));
        self.inventories.retain(|node, _| view.node(*node).is_some());
    }
}

/// Everything that is being backed up.
pub(super) fn live_subjects(view: &View) -> BTreeSet<Subject> {
    chosen_contents(view).into_iter().map(|(subject, _)| subject).chain([Subject::State]).collect()
}

fn chosen_contents(view: &View) -> Contents {
    contents(view, |node| {
        backup::chosen_volumes(view, node).into_iter().map(|volume| volume.name).collect()
    })
}

/// All stores, and the given volumes of each node.
pub(super) fn contents(view: &View, volumes: impl Fn(&Node) -> Vec<String>) -> Contents {
    let stores = view.all::<StoreRecord>();
    let mut all = Contents::from_iter(
        stores.map(|(name, it)| (Subject::Store(name.to_owned()), Some(it.id))),
    );
    for node in view.nodes() {
        all.extend(volumes(node).into_iter().map(|name| (Subject::Volume(name, node.id), None)));
    }
    all
}

/// Clients compare an item's date with their request. This is the date that makes the comparison
/// true exactly if the item covers the request, be that the last one or an earlier one.
pub(super) fn confirmed_date(date: Time, covered: Time, last_request: Time) -> Time {
    if covered >= last_request { date.max(last_request) } else { covered }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_satisfies_exactly_the_requests_that_are_covered() {
        let requests = [100, 200, 300].map(Time::from_secs);
        for date in [1, 250, 9000].map(Time::from_secs) {
            for covered in [Time::ZERO].into_iter().chain(requests) {
                let confirmed = confirmed_date(date, covered, requests[2]);
                assert_eq!(requests.map(|it| confirmed >= it), requests.map(|it| covered >= it));
            }
        }
    }
}
