//! What managers make of the store directories that a node reports.
//!
//! | the directory | its store's home | verdict |
//! |---|---|---|
//! | is the store's data | the node | current |
//! | belongs to a removed store | | the node deletes it |
//! | was moved, replaced or discarded | shows the store's data with its name | the node deletes it; until then it reports again |
//! | is a per-node store of the node without a record, and its label is per node | | adopted |
//! | has the store's ID or name | responds and has the data | a spare copy |
//! | has the store's ID or name | is not down, but silent | the node reports again |
//! | has the store's ID, on the disk that its home had | is down, removed or empty | adopted |
//! | is the only one with the name, in the node's first report after a restore | is empty, or there is no store | adopted |
//! | anything else, such as another swarm's or tenant's | | an unclaimed copy |
//!
//! A node that fenced a store for a move serves it again only after its record was rewritten. The
//! move compares the record's version, so it can no longer complete.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};
use skep_api::{
    Digest, Error, Id, Node, NodeState, OrderBy, Result, StoreHome, StoreIdentity, StoreRecord,
};

use super::StoreName;
use super::copies::Ownership;
use crate::query::tenancy::allowed::allows_node;
use crate::state::{Change, CopyState, Object, StoreCopy, StoreDisk, StoreSurvey, View};
use crate::write::replication;

/// The length of each secret of a data directory.
const DISK_KEY_BYTES: usize = 32;
/// The secrets that count: a directory gets another one at each rejoin.
const DISK_KEYS_MAX: usize = 8;
/// The directories in a report: ten times the stores that a node is designed for.
const STORES_MAX: usize = 10_000;
/// Those that no record lists. Each becomes a record of its own, and is compared with the others.
const UNLISTED_MAX: usize = 4096;

/// A store's directory, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldStore {
    /// The directory's name.
    pub id: Id<StoreRecord>,
    /// What it says. The name is empty if it says nothing.
    pub identity: StoreIdentity,
    /// Whether it has both databases.
    pub is_complete: bool,
    /// Whether a job has just created it, so that its record may still be written.
    pub is_fresh: bool,
    /// Where it was moving when the node stopped serving it.
    pub successor: Option<StoreRecord>,
    /// The IDs that a per-node store had before its node rejoined.
    pub earlier_ids: Vec<Id<StoreRecord>>,
}

/// All store directories of a node.
#[derive(Debug, Clone)]
pub struct StoreReport {
    home: StoreHome,
    key_digests: Vec<String>,
    stores: Vec<HeldStore>,
    /// Set if this is only that node's copy of the group, which may lack stores.
    copy_of: Option<Id<Node>>,
    /// The directories of the [rivals](Self::rivals) that responded.
    pub probed: BTreeMap<StoreHome, Vec<HeldStore>>,
}

/// What the reporting node is told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportOutcome {
    /// The directories to delete.
    pub delete: Vec<Id<StoreRecord>>,
    /// The successors whose move can no longer complete.
    pub resume: Vec<Id<StoreRecord>>,
    /// Whether a decision waits for another node.
    pub is_undecided: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Current(StoreName),
    Delete,
    /// It is deleted once this data has the store's name.
    AwaitName(StoreRecord),
    Adopt(StoreName),
    Undecided,
    Keep(CopyState),
    Ignore,
}

/// What is known about the data that a record points at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Holds,
    Lacks,
    Silent,
    Lost,
}

impl HeldStore {
    /// A complete directory that is not moving.
    pub fn new(id: Id<StoreRecord>, identity: StoreIdentity) -> Self {
        let earlier_ids = Vec::new();
        Self { id, identity, is_complete: true, is_fresh: false, successor: None, earlier_ids }
    }

    /// Whether it is the data of `record`, and a restored swarm could tell which store it holds.
    pub fn is_named_data_of(&self, record: StoreRecord) -> bool {
        self.id == record.id && !self.identity.name.is_empty()
    }

    /// Whether no record points at it, and it lacks the name that it gets when it is first served.
    pub fn is_unused(&self, view: &View) -> bool {
        self.identity.name.is_empty() && owner(view, self).is_none()
    }
}

impl StoreReport {
    /// The report of `home`, whose data directory has the secrets in `disk_key`, newest first.
    pub fn new(home: StoreHome, disk_key: &[u8], mut stores: Vec<HeldStore>) -> Self {
        stores.order_by_key(|held| held.id);
        stores.dedup_by_key(|held| held.id);
        let keys = disk_key.chunks(DISK_KEY_BYTES).take(DISK_KEYS_MAX);
        let key_digests = keys.map(|key| Digest(Sha256::digest(key).into()).hex()).collect();
        Self { home, key_digests, stores, copy_of: None, probed: BTreeMap::new() }
    }

    /// The stores in the copy that `node` has of a group which the restored state lacks. They add
    /// to what other nodes have reported.
    pub fn of_group_copy(node: Id<Node>, stores: Vec<HeldStore>) -> Self {
        Self { copy_of: Some(node), ..Self::new(StoreHome::Group, &[], stores) }
    }

    /// Refuses a report that would make the swarm's state grow without bound. It is not cut short,
    /// because a store that it left out could be created empty.
    pub fn check_limits(&self, view: &View) -> Result<()> {
        let listed = BTreeSet::from_iter(view.all::<StoreRecord>().map(|(_, record)| record.id));
        let kept = StoreCopy::all(view).filter(|it| self.copy_of.is_some() && it.home == self.home);
        let ids = self.stores.iter().map(|held| held.id).chain(kept.map(|copy| copy.id));
        let unlisted = BTreeSet::from_iter(ids.filter(|id| !listed.contains(id))).len();
        for (what, given, max) in [
            ("stores", self.stores.len(), STORES_MAX),
            ("stores that the swarm does not list", unlisted, UNLISTED_MAX),
        ] {
            if given > max {
                let message = format!("a report has at most {max} {what}, got {given}");
                return Err(Error::invalid(message)
                    .hint("move unused directories out of `worker/stores` on the node"));
            }
        }
        Ok(())
    }

    /// The other homes that must be asked whether they hold the stores that this one claims.
    pub fn rivals(&self, view: &View) -> BTreeSet<StoreHome> {
        let mut homes = BTreeSet::new();
        for held in &self.stores {
            homes.extend(predecessors(view, held).map(|(_, record)| record.home));
            match self.judge(view, held) {
                Verdict::Undecided => {
                    let named = || StoreName::parse(&held.identity.name).ok()?.record(view);
                    let claimed = owner(view, held).map(|(_, record)| record).or_else(named);
                    homes.extend(claimed.map(|record| record.home));
                }
                Verdict::AwaitName(record) => homes.extend([record.home]),
                _ => {}
            }
        }
        let is_lost = |home: StoreHome| home.node().is_some_and(|node| view.is_lost(node));
        homes.retain(|home| *home != self.home && !is_lost(*home));
        homes
    }

    /// Drops the probes if a record has changed since they began: a store that has moved is absent
    /// from its old home for a good reason.
    pub fn expire_probes(&mut self, began: &View, now: &View) {
        if began.all::<StoreRecord>().ne(now.all::<StoreRecord>()) {
            self.probed.clear();
        }
    }

    /// Marks the node's earlier identity as down, which a new leader would otherwise wait long for.
    ///
    /// Only a node's first report does this: the disk could be a clone of one that is still in use.
    pub fn admit_rejoin(&self, view: &View) -> Vec<Change> {
        if StoreDisk::of(view, self.home).is_some() {
            return Vec::new();
        }
        let is_earlier = |node: &&Node| {
            matches!(node.status.state, NodeState::Unknown | NodeState::Disconnected)
                && StoreDisk::key_digest(view, node.id).is_some_and(|digest| self.has_key(digest))
        };
        let mark_down = |mut node: Node| {
            node.status.state = NodeState::Down;
            node.status.message = format!("rejoined as node {}", self.home);
            Change::Update(Object::Node(node))
        };
        view.nodes().filter(is_earlier).cloned().map(mark_down).collect()
    }

    /// The directories that become their stores' data.
    pub fn adoptions(&self, view: &View) -> Vec<&HeldStore> {
        let is_adopted = |held: &&HeldStore| matches!(self.judge(view, held), Verdict::Adopt(_));
        self.stores.iter().filter(is_adopted).collect()
    }

    /// The changes for one of the [adoptions](Self::adoptions); none if it is no longer due.
    pub fn admit_adoption(&self, view: &View, held: &HeldStore) -> Result<Vec<Change>> {
        let Verdict::Adopt(name) = self.judge(view, held) else { return Ok(Vec::new()) };
        Ok(vec![name.admit_record(view, StoreRecord { id: held.id, home: self.home })?])
    }

    /// Records whatever the adoptions have left.
    pub fn admit_rest(&self, view: &View) -> (Vec<Change>, ReportOutcome) {
        let mut changes = Vec::new();
        let mut outcome = ReportOutcome::default();
        let mut kept = BTreeSet::new();
        let mut superseded = BTreeSet::new();
        for held in &self.stores {
            let state = match self.judge(view, held) {
                // Its record as a copy, which is not listed, remembers the fence's age.
                Verdict::Current(name) if self.may_have_moved_on(view, &name, held) => {
                    outcome.is_undecided = true;
                    CopyState::Unclaimed
                }
                Verdict::Current(name) => {
                    changes.extend(self.resume(view, &name, held, &mut outcome));
                    superseded.extend(self.superseded(view, &name, held, &mut outcome));
                    continue;
                }
                verdict @ (Verdict::Delete | Verdict::AwaitName(_)) => {
                    match verdict {
                        Verdict::Delete => outcome.delete.push(held.id),
                        _ => outcome.is_undecided = true,
                    }
                    kept.extend(held.earlier_ids.iter().chain([&held.id]).copied());
                    continue;
                }
                Verdict::Ignore => continue,
                Verdict::Undecided => {
                    outcome.is_undecided = true;
                    CopyState::Unclaimed
                }
                // A limit has refused it.
                Verdict::Adopt(_) => CopyState::Unclaimed,
                Verdict::Keep(state) => state,
            };
            kept.insert(held.id);
            let identity = held.identity.clone();
            let is_late = self.is_late(view, held);
            let copy = StoreCopy { id: held.id, home: self.home, identity, state, is_late };
            if view.get(&copy.key()) != Some(&copy) {
                changes.push(copy.put(view));
            }
        }
        changes.extend(superseded.iter().filter_map(|key| view.remove_record::<StoreRecord>(key)));
        if let Some(node) = self.copy_of {
            changes.extend(StoreSurvey::note_group_copy(view, node));
            return (changes, outcome);
        }
        changes.extend(self.outdated_copies(view, &kept).filter_map(|copy| copy.remove(view)));
        // Last, because it ends the survey's wait and a long list of changes takes several entries.
        changes.extend(self.update_disks(view));
        (changes, outcome)
    }

    fn judge(&self, view: &View, held: &HeldStore) -> Verdict {
        let owner = owner(view, held);
        if let Some((name, _)) = owner.as_ref().filter(|(_, record)| record.home == self.home) {
            return Verdict::Current(name.clone());
        }
        let is_known =
            |copy: &&StoreCopy| copy.id == held.id || held.earlier_ids.contains(&copy.id);
        let known = Vec::from_iter(StoreCopy::all(view).filter(is_known));
        let on_this_disk = |state: CopyState| {
            known.iter().any(|copy| copy.state == state && self.may_be_disk_of(view, copy.home))
        };
        // While a store has the ID, only the very copy that an administrator named is deleted.
        let is_named =
            |copy: &&StoreCopy| copy.state == CopyState::Removed && copy.home == self.home;
        if known.iter().any(is_named) || (owner.is_none() && on_this_disk(CopyState::Removed)) {
            return self.unnamed_data(view, held).map_or(Verdict::Delete, Verdict::AwaitName);
        }
        if held.is_fresh {
            return Verdict::Ignore;
        }
        let Some((name, record)) = owner else {
            let is_spare = known.iter().any(|copy| copy.state != CopyState::Unclaimed);
            return self.judge_by_name(view, held, is_spare);
        };
        if name.node().is_some() || record.is_replicated() || on_this_disk(CopyState::Spare) {
            return Verdict::Keep(CopyState::Spare);
        }
        match self.presence(view, record, None) {
            Presence::Holds => Verdict::Keep(CopyState::Spare),
            Presence::Silent => Verdict::Undecided,
            Presence::Lacks | Presence::Lost if self.may_be_disk_of(view, record.home) => {
                Verdict::Adopt(name)
            }
            Presence::Lacks | Presence::Lost => Verdict::Keep(CopyState::Unclaimed),
        }
    }

    /// The data that has replaced the directory, unless its home has shown it with a name.
    fn unnamed_data(&self, view: &View, held: &HeldStore) -> Option<StoreRecord> {
        let record = StoreName::parse(&held.identity.name).ok()?.awaited_data(view)?;
        let own = (record.home == self.home).then_some(&self.stores);
        let mut shown = own.or(self.probed.get(&record.home)).into_iter().flatten();
        (record.id != held.id && !shown.any(|it| it.is_named_data_of(record))).then_some(record)
    }

    /// Judges a directory whose ID no record has.
    fn judge_by_name(&self, view: &View, held: &HeldStore, is_spare: bool) -> Verdict {
        let unclaimed =
            Verdict::Keep(if is_spare { CopyState::Spare } else { CopyState::Unclaimed });
        let Ok(name) = StoreName::parse(&held.identity.name) else { return unclaimed };
        let ownership = name.ownership(view, &held.identity);
        let record = name.record(view);
        let has_twin = self.has_twin(held);
        if name.node().is_some_and(|node| self.home != node) || ownership == Ownership::Other {
            return unclaimed;
        }
        if name.node().is_some() && record.is_none() && !has_twin {
            // The node serves it to a task that declares it, whichever swarm wrote it.
            // Otherwise a record would give the label a scope that no service has asked for.
            let is_served = name.is_declared_on_its_node(view)
                || (ownership == Ownership::Same
                    && name.is_per_node_label(view)
                    && self.may_hold(view, &name));
            return if is_served { Verdict::Adopt(name) } else { unclaimed };
        }
        if is_spare {
            return unclaimed;
        }
        match record.map(|record| self.presence(view, record, Some(held.id))) {
            Some(Presence::Holds) => return Verdict::Keep(CopyState::Spare),
            Some(Presence::Silent) => return Verdict::Undecided,
            Some(Presence::Lost) => return unclaimed,
            Some(Presence::Lacks) | None => {}
        }
        let is_elsewhere = |copy: &&StoreCopy| {
            let is_this_one = copy.id == held.id && self.had_disk_of(view, copy.home);
            copy.state == CopyState::Unclaimed && copy.home != self.home && !is_this_one
        };
        let is_whole = held.is_complete && held.successor.is_none();
        // Without a restore, managers have forgotten no store, and so the claim is not credible.
        let is_credible = ownership == Ownership::Same
            && StoreSurvey::current(view).is_some()
            && !self.is_late(view, held)
            && self.may_hold(view, &name);
        if has_twin || !is_whole || !is_credible || name.copies(view).iter().any(is_elsewhere) {
            return unclaimed;
        }
        let is_awaited = |node: &Node| self.home != node.id && !view.is_lost(node.id);
        match StoreSurvey::pending(view).any(is_awaited) {
            true => Verdict::Undecided,
            false => Verdict::Adopt(name),
        }
    }

    fn has_twin(&self, held: &HeldStore) -> bool {
        self.stores.iter().any(|other| other.id != held.id && other.identity == held.identity)
    }

    /// Whether the node had answered the last survey without this directory.
    fn is_late(&self, view: &View, held: &HeldStore) -> bool {
        let known = view.get::<StoreCopy>(&StoreCopy::key_of(held.id, self.home));
        self.home != StoreHome::Group
            && StoreSurvey::is_answered_by(view, self.home)
            && known.is_none_or(|copy| copy.is_late)
    }

    /// Whether the policy of the store's tenant allows the reporting node.
    fn may_hold(&self, view: &View, name: &StoreName) -> bool {
        let node = self.copy_of.or(self.home.node()).and_then(|node| view.node(node));
        let tenant = view.tenant_of_stack(name.stack());
        tenant.zip(node).is_none_or(|(tenant, node)| allows_node(tenant, node))
    }

    /// A directory that was fenced for a move to `successor` counts as absent.
    fn presence(
        &self,
        view: &View,
        record: StoreRecord,
        successor: Option<Id<StoreRecord>>,
    ) -> Presence {
        let stores = match record.home {
            StoreHome::Group if self.copy_of.is_some() => return Presence::Lost,
            home if home == self.home => &self.stores,
            StoreHome::Group => return Presence::Holds,
            StoreHome::Node(node) => match self.probed.get(&record.home) {
                Some(stores) => stores,
                None if view.is_lost(node) => return Presence::Lost,
                None => return Presence::Silent,
            },
        };
        let has_moved =
            |held: &HeldStore| held.successor.is_some_and(|to| Some(to.id) == successor);
        match stores.iter().any(|held| held.id == record.id && !has_moved(held)) {
            true => Presence::Holds,
            false => Presence::Lacks,
        }
    }

    /// Whether this node may have the data directory of `other`.
    fn may_be_disk_of(&self, view: &View, other: StoreHome) -> bool {
        other == self.home
            || StoreDisk::key_digest(view, other).is_none_or(|digest| self.has_key(digest))
    }

    /// Whether `other` is an identity that this node had before it rejoined.
    fn had_disk_of(&self, view: &View, other: StoreHome) -> bool {
        other.node().is_none_or(|node| view.is_lost(node))
            && StoreDisk::key_digest(view, other).is_some_and(|digest| self.has_key(digest))
    }

    fn has_key(&self, digest: &str) -> bool {
        self.key_digests.iter().any(|own| own == digest)
    }

    /// Whether the directory was fenced before the last restore, and the store may be in use
    /// elsewhere. After a second move, the fence's own successor no longer exists.
    fn may_have_moved_on(&self, view: &View, name: &StoreName, held: &HeldStore) -> bool {
        if held.successor.is_none() || StoreSurvey::current(view).is_none() {
            return false;
        }
        let known = view.get::<StoreCopy>(&StoreCopy::key_of(held.id, self.home));
        let is_old = !StoreSurvey::is_answered_by(view, self.home)
            || known.is_some_and(|copy| !copy.is_late);
        let is_awaited = StoreSurvey::pending(view).any(|node| self.home != node.id)
            || replication::is_survey_pending(view);
        // A copy in this very report has no record yet.
        is_old && (is_awaited || self.has_twin(held) || !name.copies(view).is_empty())
    }

    /// Cancels the move that a store was fenced for, unless a restore may have hidden its success.
    fn resume(
        &self,
        view: &View,
        name: &StoreName,
        held: &HeldStore,
        outcome: &mut ReportOutcome,
    ) -> Option<Change> {
        let successor = held.successor?;
        let was_served = name.copies(view).iter().any(|copy| copy.id == successor.id);
        let is_awaited = match successor.home {
            StoreHome::Group => replication::is_survey_pending(view),
            StoreHome::Node(home) => StoreSurvey::pending(view).any(|node| node.id == home),
        };
        if was_served || is_awaited {
            outcome.is_undecided = true;
            return None;
        }
        outcome.resume.push(successor.id);
        let record = StoreRecord { id: held.id, home: self.home };
        Some(view.put_record(&name.to_string(), name.stack(), &record))
    }

    /// The names that a per-node store had before its node rejoined.
    fn superseded(
        &self,
        view: &View,
        name: &StoreName,
        held: &HeldStore,
        outcome: &mut ReportOutcome,
    ) -> Vec<String> {
        let mut names = Vec::new();
        for (old, record) in predecessors(view, held) {
            if old == *name || old.shared() != name.shared() {
                continue;
            }
            match self.presence(view, record, None) {
                Presence::Lost if self.may_be_disk_of(view, record.home) => {
                    names.push(old.to_string())
                }
                Presence::Silent => outcome.is_undecided = true,
                _ => {}
            }
        }
        names
    }

    /// The records of copies that no longer exist, or that this report replaces.
    fn outdated_copies<'a>(
        &'a self,
        view: &'a View,
        kept: &'a BTreeSet<Id<StoreRecord>>,
    ) -> impl Iterator<Item = &'a StoreCopy> {
        StoreCopy::all(view).filter(move |copy| match copy.state {
            _ if copy.home == self.home => !kept.contains(&copy.id),
            CopyState::Unclaimed if !copy.has_holder(view) => true,
            CopyState::Removed if kept.contains(&copy.id) => false,
            _ => copy.home != StoreHome::Group && self.had_disk_of(view, copy.home),
        })
    }

    /// Records this node's disk, and forgets those of removed nodes that hold nothing.
    fn update_disks(&self, view: &View) -> Vec<Change> {
        let survey = StoreSurvey::current(view).map_or(0, |survey| survey.number);
        let disk = StoreDisk { key_digests: self.key_digests.clone(), survey };
        if StoreDisk::of(view, self.home) == Some(&disk) {
            return Vec::new();
        }
        let homes = view.all::<StoreRecord>().map(|(_, record)| record.home);
        let used: BTreeSet<_> = homes.chain(StoreCopy::all(view).map(|copy| copy.home)).collect();
        let is_unused = |home: StoreHome| {
            home != self.home && view.home_node(home).is_none() && !used.contains(&home)
        };
        let unused = view.all::<StoreDisk>().filter(|(key, _)| key.parse().is_ok_and(is_unused));
        let removals = unused.filter_map(|(key, _)| view.remove_record::<StoreDisk>(key));
        removals.chain([view.put_record(&self.home.to_string(), "", &disk)]).collect()
    }
}

/// The store whose record has the directory's ID.
fn owner(view: &View, held: &HeldStore) -> Option<(StoreName, StoreRecord)> {
    let name = held.identity.name.as_str();
    let named = view.get::<StoreRecord>(name).filter(|record| record.id == held.id);
    let (name, record) = named
        .map(|record| (name, record))
        .or_else(|| view.all::<StoreRecord>().find(|(_, record)| record.id == held.id))?;
    Some((StoreName::parse(name).ok()?, *record))
}

/// The per-node stores whose records have one of the directory's earlier IDs.
fn predecessors(view: &View, held: &HeldStore) -> impl Iterator<Item = (StoreName, StoreRecord)> {
    let with_id = |id: &Id<StoreRecord>| view.all::<StoreRecord>().find(|(_, of)| of.id == *id);
    let found: Vec<_> = held.earlier_ids.iter().filter_map(with_id).collect();
    let parsed =
        found.into_iter().filter_map(|(name, of)| Some((StoreName::parse(name).ok()?, *of)));
    parsed.filter(|(name, _)| name.node().is_some())
}
