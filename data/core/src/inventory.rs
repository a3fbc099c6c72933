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

use serde::{Deserialize, Serialize};
use skep_api::{
    HostedStore, Id, Node, NodeStoreGrant, Result, StoreIdentity, StoreLocation, StoreRecord,
    StoreTable,
};

use crate::fence::{self, Job, Step};
use crate::refused;

/// The deleted stores that are remembered, for callers whose table still lists them.
const DELETED_MAX: usize = 256;

/// The content of a directory's `store.json`. The default stands for a directory without one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityFile {
    /// Which store the directory holds.
    #[serde(flatten)]
    pub identity: StoreIdentity,
    /// Where the store is moving. The node does not serve it meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<StoreRecord>,
    /// The IDs that a per-node store had before its node rejoined, most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_ids: Vec<Id<StoreRecord>>,
}

/// What a node knows about its stores. Only `assigned` and `directories` survive a restart.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The managers' table.
    pub assigned: Arc<StoreTable>,
    /// The directories on the disk.
    pub directories: BTreeMap<Id<StoreRecord>, IdentityFile>,
    /// The directories that jobs have created, and that have no identity yet.
    pub fresh: BTreeSet<Id<StoreRecord>>,
    /// The stores with a move in progress.
    sending: BTreeSet<Id<StoreRecord>>,
    deleted: VecDeque<Id<StoreRecord>>,
}

impl Inventory {
    /// Takes the managers' new table. Returns whether they may now judge a report differently.
    pub fn assign(&mut self, new: Arc<StoreTable>) -> bool {
        let old = std::mem::replace(&mut self.assigned, new.clone());
        // A store that is listed again comes from a restore, and its files are missing.
        self.deleted.retain(|id| old.hosted.contains_key(id) || !new.hosted.contains_key(id));
        old.identities != new.identities
            || old.per_node != new.per_node
            || old.wants_report != new.wants_report
    }

    /// Notes that a directory is being deleted.
    pub fn forget(&mut self, id: Id<StoreRecord>) {
        self.directories.remove(&id);
        self.fresh.remove(&id);
        self.deleted.push_front(id);
        self.deleted.truncate(DELETED_MAX);
    }

    /// The directories whose identity differs from the one that managers give them.
    pub fn outdated(&self) -> Vec<(Id<StoreRecord>, IdentityFile)> {
        let outdated = |(id, identity): (&Id<StoreRecord>, &StoreIdentity)| {
            let file = self.directories.get(id).filter(|file| file.identity != *identity)?;
            Some((*id, IdentityFile { identity: identity.clone(), ..file.clone() }))
        };
        self.assigned.identities.iter().filter_map(outdated).collect()
    }

    /// Admits one move of a store at a time, and none while an earlier one is unsettled.
    pub fn begin_sending(&mut self, id: Id<StoreRecord>) -> Result<()> {
        match self.step(id) == Step::Serve && self.sending.insert(id) {
            true => Ok(()),
            false => Err(refused("the store is already being moved")),
        }
    }

    /// Notes that the job of a move has ended, with or without success.
    pub fn end_sending(&mut self, id: Id<StoreRecord>) {
        self.sending.remove(&id);
    }

    /// The file that must be on the disk before the leader hears that the whole store was sent.
    pub fn fenced(&self, id: Id<StoreRecord>, successor: StoreRecord) -> IdentityFile {
        let known = self.directories.get(&id).cloned().unwrap_or_default();
        #[cfg(feature = "planted-bugs")]
        if crate::planted::DataBug::SkipsFence.is_planted() {
            return known;
        }
        IdentityFile { fence: Some(successor), ..known }
    }

    /// The directory and its new file, once managers have cancelled the move to `successor`.
    pub fn resumed(&self, successor: Id<StoreRecord>) -> Option<(Id<StoreRecord>, IdentityFile)> {
        let is_meant = |file: &IdentityFile| fence::is_lifted(file.fence, successor);
        let (id, file) = self.directories.iter().find(|(_, file)| is_meant(file))?;
        Some((*id, IdentityFile { fence: None, ..file.clone() }))
    }

    /// The fence that a report shows.
    pub fn reported_fence(&self, id: Id<StoreRecord>) -> Option<StoreRecord> {
        self.step(id).reported()
    }

    fn step(&self, id: Id<StoreRecord>) -> Step {
        let job = if self.sending.contains(&id) { Job::Running } else { Job::Absent };
        fence::next_step(self.directories.get(&id).and_then(|file| file.fence), job)
    }

    /// Whether a directory has a name that managers do not list for this node.
    pub fn has_unlisted(&self) -> bool {
        let mut named = self.directories.iter().filter(|(_, file)| !file.identity.name.is_empty());
        named.any(|(id, _)| !self.assigned.hosted.contains_key(id))
    }

    /// Whether the per-node store of `grant` exists; if not, it may be created empty. Fails if there
    /// is data that the node cannot serve by itself.
    pub fn has_data_of(&self, grant: &NodeStoreGrant) -> Result<bool> {
        let wanted = &grant.identity;
        let shared = StoreIdentity::split_name(&wanted.name).0;
        let is_related = |found: &StoreIdentity| {
            let (name, node) = StoreIdentity::split_name(&found.name);
            name == shared && node.is_some() && found.tenant == wanted.tenant
        };
        let related = self.directories.iter().filter(|(_, file)| is_related(&file.identity));
        let related = Vec::from_iter(related.map(|(id, _)| id.to_string()));
        match self.candidates(grant).len() {
            1 => Ok(true),
            _ if related.is_empty() => Ok(false),
            _ => Err(refused(format!(
                "store {shared} has unclaimed data on this node: {}; choose a copy with \
                 `skep store adopt {} --from ID`",
                related.join(", "),
                wanted.name
            ))),
        }
    }

    /// The directories that could be the per-node store of `grant`.
    fn candidates(&self, grant: &NodeStoreGrant) -> Vec<Id<StoreRecord>> {
        let wanted = &grant.identity;
        let matches =
            |found: &StoreIdentity| found.name == wanted.name && found.tenant == wanted.tenant;
        let found = self.directories.iter().filter(|(_, file)| matches(&file.identity));
        found.map(|(id, _)| *id).collect()
    }

    /// The table by which the node serves and finds stores.
    pub fn effective(&self, node: Id<Node>) -> StoreTable {
        let mut table = StoreTable::clone(&self.assigned);
        for (service, grants) in &self.assigned.per_node {
            for (label, grant) in grants {
                let [id] = self.candidates(grant)[..] else { continue };
                let record = StoreRecord { id, home: node.into() };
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
        let fenced = self.directories.keys().filter(|id| self.step(**id) != Step::Serve);
        let unnamed = self.fresh.iter().filter(|id| self.assigned.identities.contains_key(*id));
        table.withheld = fenced.chain(unnamed).chain(&self.deleted).copied().collect();
        for id in &table.withheld {
            table.hosted.remove(id);
        }
        table
    }
}
