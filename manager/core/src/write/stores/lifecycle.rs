//! The admission of a store's first use, adoption, move and removal.

use skep_api::{Error, ErrorKind, Id, Node, Note, Result, StoreHome, StoreRecord};

use super::StoreName;
use super::copies::{Ownership, host_name};
use crate::query::tenancy::allowed::allows_node;
use crate::state::{Change, CopyState, StoreCopy, StoreSurvey, View, name_some, refused, warnings};
use crate::write::replication;

/// The names in a warning about a node's data: it travels in a header.
const NAMED_MAX: usize = 20;

/// What becomes of a store's data when its record stops pointing at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retirement {
    /// The node deletes it, now or when it returns.
    Delete,
    /// It stays as a copy that only an administrator adopts.
    Keep,
}

impl StoreName {
    /// Refuses to create an empty store while its data may exist. An `Unavailable` error is likely
    /// to pass within seconds.
    pub fn admit_first_use(&self, view: &View) -> Result<()> {
        if self.record(view).is_some() {
            return Ok(());
        }
        self.check_shared_use(view)?;
        self.check_room_for_named(view)?;
        #[cfg(feature = "planted-bugs")]
        if skep_data_core::planted::DataBug::SkipsSurvey.is_planted() {
            return Ok(());
        }
        let mut copies = self.copies(view);
        copies.retain(|copy| copy.state == CopyState::Unclaimed);
        let pending = Vec::from_iter(StoreSurvey::pending(view));
        let awaits_group = replication::is_survey_pending(view);
        let is_settling = awaits_group || pending.iter().any(|node| !view.is_lost(node.id));
        let may_be_adopted = copies.len() == 1 && StoreSurvey::current(view).is_some();
        let kind = match is_settling || may_be_adopted {
            true => ErrorKind::Unavailable,
            false => ErrorKind::FailedPrecondition,
        };
        if let Some(copies) = name_some(copies.iter().map(|copy| copy.describe(view))) {
            let message = format!("store {self} has unclaimed data: {copies}");
            return Err(Error::new(kind, message).hint(format!(
                "choose a copy with `skep store adopt {self} --from NODE`, or start empty with \
                 `skep store create {self}`"
            )));
        }
        let hosts = pending.iter().map(|node| node.description.hostname.clone());
        let group = awaits_group.then(|| "the leader of the replicated stores".to_owned());
        let Some(hosts) = name_some(hosts.chain(group)) else { return Ok(()) };
        let message = format!(
            "store {self} may have data on a node that has not reported since the swarm was \
             restored: {hosts}"
        );
        Err(Error::new(kind, message).hint(format!(
            "start the node, remove it with `skep node rm`, or start empty with \
             `skep store create {self}`"
        )))
    }

    /// The changes that keep the store's earlier data, `old` included, from coming back by itself.
    pub fn retire(&self, view: &View, old: Option<StoreRecord>, how: Retirement) -> Vec<Change> {
        // A node would serve a per-node store that it finds under its name.
        let is_deleted = how == Retirement::Delete || self.node.is_some();
        let state = if is_deleted { CopyState::Removed } else { CopyState::Spare };
        self.retire_as(view, old, state)
    }

    /// The data that must have the store's name on its disk before earlier data is deleted. `None` if
    /// the store or its home was removed.
    pub fn awaited_data(&self, view: &View) -> Option<StoreRecord> {
        self.record(view).filter(|it| it.is_replicated() || view.home_node(it.home).is_some())
    }

    /// Gives `old` this `state`, and makes the unclaimed copies spare ones.
    fn retire_as(&self, view: &View, old: Option<StoreRecord>, state: CopyState) -> Vec<Change> {
        let mut copies = self.copies(view);
        // A stack's credentials may write only the stack's records.
        copies.retain(|copy| {
            let meta = view.record_meta::<StoreCopy>(&copy.key());
            copy.state == CopyState::Unclaimed && meta.is_some_and(|of| of.stack == self.stack())
        });
        let spares = copies.iter().map(|copy| copy.with_state(CopyState::Spare));
        let old = old.map(|old| StoreCopy {
            id: old.id,
            home: old.home,
            identity: self.identity(view),
            state,
            is_late: false,
        });
        old.into_iter().chain(spares).map(|copy| copy.put(view)).collect()
    }

    /// The copy that an administrator means by `from`: its node, its ID, or nothing if it is alone.
    pub fn find_copy(&self, view: &View, from: &str) -> Result<StoreCopy> {
        let is_meant = |copy: &StoreCopy| {
            from.is_empty()
                || copy.id.to_string() == from
                || view.find_node(from).is_ok_and(|node| copy.home == node.id)
        };
        let bears_name = |copy: &StoreCopy| match copy.name() {
            Some(name) => name == *self,
            None => copy.id.to_string() == from,
        };
        let mut found = Vec::from_iter(StoreCopy::listed(view));
        found.retain(|copy| bears_name(copy) && is_meant(copy));
        let is_allowed = |copy: &&StoreCopy| {
            let is_unknown = copy.name().is_none() && copy.identity.tenant.is_empty();
            is_unknown || self.ownership(view, &copy.identity) != Ownership::Other
        };
        let allowed = Vec::from_iter(found.iter().copied().filter(is_allowed));
        match (&allowed[..], found.first()) {
            ([copy], _) => Ok(StoreCopy::clone(copy)),
            ([], Some(other)) => {
                let copy = other.describe(view);
                Err(refused(format!("the copy {copy} belongs to another owner than store {self}"))
                    .hint(format!("delete it with `skep store rm {}`", other.id)))
            }
            ([], None) => Err(Error::not_found(format!("store {self} has no such unclaimed copy"))
                .hint("`skep store ls` lists the copies and their nodes")),
            (several, _) => {
                let copies = name_some(several.iter().map(|copy| copy.describe(view)));
                let copies = copies.unwrap_or_default();
                Err(refused(format!("store {self} has several copies: {copies}"))
                    .hint("choose one by its node or ID with `--from`"))
            }
        }
    }

    /// Makes `copy` the store's data. The data that it replaces, and the other copies, are kept.
    pub fn admit_adopt(&self, view: &View, copy: &StoreCopy) -> Result<Vec<Change>> {
        if let Some((other, _)) =
            Self::all(view).find(|(name, of)| of.id == copy.id && name != self)
        {
            return Err(refused(format!("{} is the ID of store {other}", copy.id)));
        }
        let mut changes = vec![self.admit_record(view, copy.location())?];
        let own = copy.with_state(CopyState::Spare).put(view);
        let retired = self.retire_as(view, self.record(view), CopyState::Spare);
        changes.extend(retired.into_iter().filter(|change| *change != own));
        changes.extend(copy.remove(view));
        Ok(changes)
    }

    /// Checks that the store can move to `home`. Returns its record and that record's version.
    pub fn admit_move(&self, view: &View, home: StoreHome) -> Result<(StoreRecord, u64)> {
        let record = self.find(view)?;
        if self.node.is_some() {
            return Err(refused(format!("store {} stays on its node", self.display(view)))
                .hint("copy its data with `skep store export` and `skep store import`"));
        }
        [record.home, home]
            .into_iter()
            .filter_map(StoreHome::node)
            .try_for_each(|node| crate::query::held::check(view, node))?;
        self.admit_put(view, StoreRecord { home, ..record }, Some(record))?;
        let meta = view.record_meta::<StoreRecord>(&self.to_string());
        Ok((record, meta.map_or(0, |meta| meta.version)))
    }

    /// Points the store at its moved data, unless its record was written since `version`.
    pub fn admit_moved(&self, view: &View, version: u64, to: StoreRecord) -> Result<Vec<Change>> {
        let (from, current) = self.admit_move(view, to.home)?;
        if current != version {
            return Err(refused(format!("the move of store {self} was interrupted"))
                .hint("no data was lost; try again"));
        }
        let mut changes = vec![self.admit_put(view, to, Some(from))?];
        changes.extend(self.retire(view, Some(from), Retirement::Delete));
        Ok(changes)
    }

    /// What is wrong with the store's place, whatever the state of its files.
    pub fn warnings(&self, view: &View, record: StoreRecord) -> Vec<String> {
        let mut warnings = replication::store_warnings(view, self, record);
        let name = self.display(view);
        if let Some((tenant, home)) =
            view.tenant_of_stack(self.stack()).zip(view.home_node(record.home))
            && !allows_node(tenant, home)
        {
            let fix = match self.node {
                None => format!("move it with `skep store move {name} NODE`"),
                Some(_) => "export and remove it".to_owned(),
            };
            warnings.push(format!(
                "store {name} is on node {}, which the policy of tenant {} does not allow; {fix}",
                home.description.hostname, tenant.name
            ));
        }
        if let Some(copies) = name_some(self.copies(view).iter().map(|copy| copy.describe(view))) {
            warnings.push(format!(
                "store {name} has other copies: {copies}; use one with `skep store adopt {name} \
                 --from ID`, or delete it with `skep store rm ID`"
            ));
        }
        warnings
    }
}

/// Warnings that name the stores and volumes which only `node` holds.
pub fn sole_data_warnings(view: &View, node: Id<Node>) -> Vec<Note> {
    let stores = StoreName::all(view).filter(|(_, record)| record.home == node);
    let copies = StoreCopy::listed(view).filter(|copy| copy.home == node);
    let copies = copies.filter(|copy| copy.state == CopyState::Unclaimed);
    let names = stores.map(|(name, _)| name).chain(copies.filter_map(StoreCopy::name));
    let stores = list(names.map(|name| name.display(view)).collect());
    let mut moves = crate::write::volumes::moves::all(view);
    moves.retain(|it| it.is_active() && it.from == node && !view.is_lost(node));
    let held =
        view.volumes_on(node).into_keys().filter(|it| view.volume_moved_to(it, node).is_none());
    let (mut moving, staying): (Vec<_>, _) =
        held.partition(|name| moves.iter().any(|it| it.volumes.contains(name)));
    let mut impasses = Vec::new();
    for one in &moves {
        if let Some(impasse) = crate::write::decide::moves::impasse(view, one) {
            moving.retain(|name| !one.volumes.contains(name));
            impasses.push(warnings::blocked_move(impasse));
        }
    }
    let host = host_name(view, node);
    let is_up = view.node(node).is_some_and(|it| it.status.state == skep_api::NodeState::Ready);
    let stores = stores.map(|stores| {
        let fix = match is_up {
            true => "`skep store move` moves a shared one while the node is up",
            false => "`skep restore store NAME` restores one that has a backup",
        };
        warnings::sole_stores(&host, stores, fix)
    });
    let moving = list(moving).map(|volumes| warnings::moving_volumes(volumes, &host));
    let volumes = list(staying).map(|volumes| {
        let export =
            if is_up { "save one with `skep volume export` on that node, or " } else { "" };
        warnings::sole_volumes(&host, volumes, export, node)
    });
    stores
        .into_iter()
        .chain(replication::leaving_warning(view, node))
        .chain(impasses)
        .chain(moving)
        .chain(volumes)
        .collect()
}

fn list(mut names: Vec<String>) -> Option<String> {
    names.sort();
    let others = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    names.extend((others > 0).then(|| format!("and {others} more")));
    (!names.is_empty()).then(|| names.join(", "))
}
