//! Which of its stores a node serves, from the managers' table and the directories on its disk.
//!
//! | store | served |
//! |---|---|
//! | listed by managers | yes; if its files are missing, calls fail |
//! | listed, and new, until its directory has its identity | withheld |
//! | fenced for a move, or just deleted | withheld |
//! | per node and without a record, with exactly one directory of its name and owner | yes |
//! | any other directory | no, but it is kept and reported |

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use skep_api::{
    HostedStore, Id, Node, NodeStoreGrant, StoreIdentity, StoreLocation, StoreRecord, StoreTable,
};

use super::directory::IdentityFile;

/// The deleted stores that are remembered, for callers whose table still lists them.
const DELETED_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) assigned: Arc<StoreTable>,
    pub(crate) directories: BTreeMap<Id<StoreRecord>, IdentityFile>,
    /// The directories that jobs have created, and that have no identity yet.
    pub(crate) fresh: BTreeSet<Id<StoreRecord>>,
    /// The stores with a move in progress.
    pub(crate) sending: BTreeSet<Id<StoreRecord>>,
    deleted: VecDeque<Id<StoreRecord>>,
}

impl Inventory {
    /// Takes the managers' new table. Returns whether they may now judge a report differently.
    pub(crate) fn assign(&mut self, new: Arc<StoreTable>) -> bool {
        let old = std::mem::replace(&mut self.assigned, new.clone());
        // A store that is listed again comes from a restore, and its files are missing.
        self.deleted.retain(|id| old.hosted.contains_key(id) || !new.hosted.contains_key(id));
        old.identities != new.identities
            || old.per_node != new.per_node
            || old.wants_report != new.wants_report
    }

    pub(crate) fn forget(&mut self, id: Id<StoreRecord>) {
        self.directories.remove(&id);
        self.fresh.remove(&id);
        self.deleted.push_front(id);
        self.deleted.truncate(DELETED_MAX);
    }

    /// The directories whose identity differs from the one that managers give them.
    pub(crate) fn outdated(&self) -> Vec<(Id<StoreRecord>, IdentityFile)> {
        let outdated = |(id, identity): (&Id<StoreRecord>, &StoreIdentity)| {
            let file = self.directories.get(id).filter(|file| file.identity != *identity)?;
            Some((*id, IdentityFile { identity: identity.clone(), ..file.clone() }))
        };
        self.assigned.identities.iter().filter_map(outdated).collect()
    }

    /// The directories that could be the per-node store of `grant`.
    pub(super) fn candidates(&self, grant: &NodeStoreGrant) -> Vec<Id<StoreRecord>> {
        let wanted = &grant.identity;
        let matches =
            |found: &StoreIdentity| found.name == wanted.name && found.tenant == wanted.tenant;
        let found = self.directories.iter().filter(|(_, file)| matches(&file.identity));
        found.map(|(id, _)| *id).collect()
    }

    /// The table by which the node serves and finds stores.
    pub(crate) fn effective(&self, node: Id<Node>) -> StoreTable {
        let mut table = StoreTable::clone(&self.assigned);
        for (service, grants) in &self.assigned.per_node {
            for (label, grant) in grants {
                let [id] = self.candidates(grant)[..] else { continue };
                let record = StoreRecord { id, home: node };
                let location = StoreLocation { record, home_name: node.to_string() };
                table.locations.entry(*service).or_default().insert(label.clone(), location);
                let (tenant, quota) = grant.tenant.clone().unzip();
                let hosted =
                    HostedStore { size_bytes: grant.size_bytes, clients: [node].into(), tenant };
                table.hosted.insert(id, hosted);
                table.quotas.extend(quota.map(|quota| (id, quota)));
                table.identities.insert(id, grant.identity.clone());
            }
        }
        let fenced = self.directories.iter().filter(|(_, file)| file.fence.is_some());
        let unnamed = self.fresh.iter().filter(|id| self.assigned.identities.contains_key(*id));
        table.withheld =
            fenced.map(|(id, _)| id).chain(unnamed).chain(&self.deleted).copied().collect();
        for id in &table.withheld {
            table.hosted.remove(id);
        }
        table
    }
}
