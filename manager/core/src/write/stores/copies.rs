//! What managers remember about the stores on nodes' disks, besides each store's own record.

use std::collections::BTreeSet;

use skep_api::{Id, Node, StoreHome, StoreIdentity, StoreRecord};

use super::StoreName;
use crate::state::{Change, CopyState, StoreCopy, StoreDisk, StoreSurvey, View};
pub(super) use crate::write::replication::host_name;

/// Whether the data of a copy may become that of the store whose name it bears.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ownership {
    /// It was this swarm's and this owner's.
    Same,
    /// It was another swarm's, or predates the stack's hand-over to a tenant.
    Doubtful,
    /// It is another tenant's, or a tenant got the name without a hand-over.
    Other,
}

impl StoreCopy {
    /// The copies that an administrator can adopt or remove.
    pub fn listed(view: &View) -> impl Iterator<Item = &Self> {
        Self::all(view).filter(|copy| copy.is_listed(view))
    }

    fn is_listed(&self, view: &View) -> bool {
        let current = self.name().and_then(|name| name.record(view));
        self.state != CopyState::Removed
            && self.has_holder(view)
            && current != Some(self.location())
    }

    /// Whether its node is in the swarm, or the group of replicated stores holds it.
    pub(super) fn has_holder(&self, view: &View) -> bool {
        !view.is_home_removed(self.home)
    }

    /// The store that it claims to be.
    pub fn name(&self) -> Option<StoreName> {
        StoreName::parse(&self.identity.name).ok()
    }

    /// Its directory and node.
    pub fn location(&self) -> StoreRecord {
        StoreRecord { id: self.id, home: self.home }
    }

    /// The change that has its node delete it.
    pub fn discard(&self, view: &View) -> Change {
        self.with_state(CopyState::Removed).put(view)
    }

    /// Whether managers remember this data although no record points at it.
    pub fn is_tracked(view: &View, location: StoreRecord) -> bool {
        Self::all(view).any(|copy| copy.location() == location)
    }

    /// The change that stops listing a copy which its node has deleted.
    pub fn forget(view: &View, location: StoreRecord) -> Option<Change> {
        Self::listed(view).find(|copy| copy.location() == location)?.remove(view)
    }

    pub(super) fn all(view: &View) -> impl Iterator<Item = &Self> {
        view.all::<Self>().map(|(_, copy)| copy)
    }

    pub(super) fn with_state(&self, state: CopyState) -> Self {
        Self { state, ..self.clone() }
    }

    pub(super) fn key(&self) -> String {
        Self::key_of(self.id, self.home)
    }

    pub(super) fn key_of(id: Id<StoreRecord>, home: StoreHome) -> String {
        format!("{id}@{home}")
    }

    /// A copy belongs to its store's stack, whose credentials may then see and retire it.
    pub(super) fn put(&self, view: &View) -> Change {
        let name =
            self.name().filter(|name| name.ownership(view, &self.identity) != Ownership::Other);
        view.put_record(&self.key(), name.as_ref().map_or("", StoreName::stack), self)
    }

    pub(super) fn remove(&self, view: &View) -> Option<Change> {
        view.remove_record::<Self>(&self.key())
    }

    /// Names it in a message.
    pub(super) fn describe(&self, view: &View) -> String {
        format!("{} on node {}", self.id, host_name(view, self.home))
    }
}

impl StoreSurvey {
    pub(crate) const KEY: &'static str = "swarm";

    /// The survey of the last restore, if there was one.
    pub(crate) fn current(view: &View) -> Option<&Self> {
        view.get(Self::KEY)
    }

    /// The number of restores so far.
    pub(crate) fn number(view: &View) -> u64 {
        Self::current(view).map_or(0, |survey| survey.number)
    }

    /// The swarm time of the state that was restored last, in nanoseconds.
    pub(crate) fn restored_at_ns(view: &View) -> Option<u64> {
        Self::current(view).map(|survey| survey.at_ns)
    }

    /// Whether `home` has reported its stores since the last restore.
    pub(super) fn is_answered_by(view: &View, home: impl Into<StoreHome>) -> bool {
        Self::current(view)
            .zip(StoreDisk::of(view, home))
            .is_some_and(|(survey, disk)| disk.survey >= survey.number)
    }

    /// Whether `node` may still report a copy of the group. It does so once, before its own stores.
    pub(crate) fn awaits_group_copy(view: &View, node: Id<Node>) -> bool {
        Self::current(view).is_some_and(|survey| !survey.group_copies.contains(&node))
            && !Self::is_answered_by(view, node)
    }

    /// Notes that `node` has reported its copy of the group.
    pub(super) fn note_group_copy(view: &View, node: Id<Node>) -> Option<Change> {
        let mut survey = Self::current(view)?.clone();
        survey.group_copies.insert(node).then(|| view.put_record(Self::KEY, "", &survey))
    }

    /// The nodes that have not reported their stores since the last restore.
    pub(crate) fn pending(view: &View) -> impl Iterator<Item = &Node> {
        Self::current(view).into_iter().flat_map(move |survey| {
            let is_due = move |node: &&Node| {
                let answered = StoreDisk::of(view, node.id).map_or(0, |disk| disk.survey);
                // Its disk may have answered under a new node ID.
                let has_rejoined = || {
                    let digest =
                        StoreDisk::key_digest(view, node.id).filter(|_| view.is_lost(node.id));
                    let mut disks = view.all::<StoreDisk>().map(|(_, disk)| disk);
                    digest.is_some_and(|digest| {
                        disks.any(|it| {
                            it.key_digests.iter().any(|key| key == digest)
                                && it.survey == survey.number
                        })
                    })
                };
                answered < survey.number && !has_rejoined()
            };
            survey.nodes.iter().filter_map(move |node| view.node(*node)).filter(is_due)
        })
    }
}

impl StoreDisk {
    pub(super) fn of(view: &View, home: impl Into<StoreHome>) -> Option<&Self> {
        view.get(&home.into().to_string())
    }

    /// What identifies the disk of `home`, if anything does.
    pub(super) fn key_digest(view: &View, home: impl Into<StoreHome>) -> Option<&str> {
        Self::of(view, home)?.key_digests.first().map(String::as_str)
    }
}

impl StoreName {
    /// The identity recorded in this store's directory.
    pub(crate) fn identity(&self, view: &View) -> StoreIdentity {
        let swarm = view.cluster().map(|cluster| cluster.id.to_string());
        let tenant = view.tenant_of_stack(self.stack()).map(|tenant| tenant.id.clone());
        StoreIdentity::new(self.to_string(), swarm.unwrap_or_default(), tenant.unwrap_or_default())
    }

    pub(super) fn ownership(&self, view: &View, identity: &StoreIdentity) -> Ownership {
        let own = self.identity(view);
        let tenant = view.tenant_of_stack(self.stack());
        let was_handed_over = tenant.is_some_and(|of| !of.fresh_stacks.contains(self.stack()));
        match (identity.tenant == own.tenant, identity.swarm == own.swarm) {
            (true, true) => Ownership::Same,
            (true, false) => Ownership::Doubtful,
            (false, _) if identity.tenant.is_empty() && was_handed_over => Ownership::Doubtful,
            (false, _) => Ownership::Other,
        }
    }

    /// The copies that bear this name and may be given to its owner.
    pub fn copies<'a>(&self, view: &'a View) -> Vec<&'a StoreCopy> {
        let name = self.to_string();
        let is_own = |copy: &&StoreCopy| {
            copy.identity.name == name && self.ownership(view, &copy.identity) != Ownership::Other
        };
        StoreCopy::all(view).filter(is_own).filter(|copy| copy.is_listed(view)).collect()
    }
}

/// Makes the first use of a store wait for every node's report, and keeps replicas from being
/// deleted, because the state in `view` is being restored and may be older than the nodes' disks.
pub fn begin_store_survey(view: &View) -> Vec<Change> {
    let survey = StoreSurvey {
        number: StoreSurvey::number(view) + 1,
        nodes: view.nodes().map(|node| node.id).collect(),
        at_ns: view.time().as_nanos(),
        group_copies: BTreeSet::new(),
    };
    let put = view.put_record(StoreSurvey::KEY, "", &survey);
    crate::write::replication::distrust_group(view).into_iter().chain([put]).collect()
}
