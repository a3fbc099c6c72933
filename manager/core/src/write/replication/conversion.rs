//! Where a new store is created, and which stores move into or out of the group.
//!
//! A new store follows its services' declarations, or else the swarm's default.
//! [`skep_data_core::conversion`] decides about an existing one.
//!
//! If too few nodes are left for a group, as after a rebuild on one machine, a store that should be
//! replicated lives on one node, with a warning, and moves into the group once there is one.

use std::collections::BTreeSet;

use skep_api::{Error, ErrorKind, Id, Node, Result, Service, StoreHome, StoreRecord};
use skep_data_core::conversion::Wanted;

use super::admission::{check_nodes, check_tenant};
use super::{group, group_outage, is_complete, job_node};
use crate::query::moves::is_connected;
use crate::state::{AwaitingReplication, Change, View};
use crate::write::stores::StoreName;

impl AwaitingReplication {
    pub(super) fn mark(view: &View, name: &StoreName) -> Change {
        view.put_record(&name.to_string(), name.stack(), &Self {})
    }
}

/// The home of a store that is about to be created: the group, or else `fallback`. Fails with
/// [`ErrorKind::Unavailable`] while the group is starting or electing a leader.
pub(crate) fn first_home(view: &View, name: &StoreName, fallback: Id<Node>) -> Result<StoreHome> {
    if !is_replicated_when_new(view, name) {
        return Ok(StoreHome::Node(fallback));
    }
    if let Some(tenant) = view.tenant_of_stack(name.stack()) {
        check_tenant(view, tenant)?;
    }
    let has_members = group(view).is_some_and(|group| !group.members.is_empty());
    let is_forming = group(view).is_some_and(|group| group.wanted.len() >= super::MEMBERS_MIN);
    let unavailable = |why: String| {
        Error::new(ErrorKind::Unavailable, format!("cannot create replicated store {name}: {why}"))
    };
    match group_outage(view) {
        _ if !has_members && check_nodes(view).is_err() => Ok(StoreHome::Node(fallback)),
        Some(outage) => Err(unavailable(outage.message)),
        None if is_forming && !is_complete(view) => {
            Err(unavailable("the group is still adding its members".to_owned()))
        }
        None => Ok(StoreHome::Group),
    }
}

/// Notes that the store `name` belongs in the group, if it does and its new `record` points at a
/// single node. `replaced` is its previous record.
pub fn replicate_later(
    view: &View,
    name: &StoreName,
    record: StoreRecord,
    replaced: Option<StoreRecord>,
) -> Option<Change> {
    let belongs = match replaced {
        _ if record.is_replicated() => false,
        Some(old) => old.is_replicated(),
        None => is_replicated_when_new(view, name),
    };
    (belongs && declared(view, name).is_none()).then(|| AwaitingReplication::mark(view, name))
}

/// The stores that can be converted now, each with its new home.
pub fn due_conversions(view: &View) -> Vec<(StoreName, StoreHome)> {
    let Ok(leader) = job_node(view, StoreHome::Group) else { return Vec::new() };
    let inward = wanted_stores(view).into_iter().map(|name| (name, Wanted::Replicated));
    let outward = declaring(view, Some(false)).into_iter().map(|name| (name, Wanted::Single));
    let due = |(name, wanted): (StoreName, Wanted)| {
        let record = name.record(view)?;
        let home = wanted.destination(record.home, leader)?;
        let is_due = match home {
            StoreHome::Group => obstacle(view, &name, record).is_none(),
            StoreHome::Node(_) => declared(view, &name) == Some(false),
        };
        is_due.then_some((name, home))
    };
    inward.chain(outward).filter_map(due).collect()
}

/// Why a store on a single node cannot move into the group now.
pub(super) fn obstacle(view: &View, name: &StoreName, record: StoreRecord) -> Option<String> {
    let tenant = view.tenant_of_stack(name.stack());
    if let Some(error) = tenant.and_then(|tenant| check_tenant(view, tenant).err()) {
        Some(error.message)
    } else if !is_complete(view) {
        let error = check_nodes(view).err().or_else(|| group_outage(view));
        Some(error.map_or("the group is still adding its members".to_owned(), |e| e.message))
    } else if !record.home.node().is_some_and(|node| is_connected(view, node)) {
        Some("its home node is not available".to_owned())
    } else {
        None
    }
}

/// The stores that should be replicated, whether or not they exist or already are.
pub(super) fn wanted_stores(view: &View) -> Vec<StoreName> {
    let mut names = declaring(view, Some(true));
    let awaited = view.all::<AwaitingReplication>();
    let awaited = awaited.filter_map(|(name, _)| StoreName::parse(name).ok());
    names.extend(awaited.filter(|name| declared(view, name).is_none()));
    names
}

/// Whether a store on a single node should be replicated.
pub(super) fn is_wanted(view: &View, name: &StoreName) -> bool {
    let is_awaited = view.get::<AwaitingReplication>(&name.to_string()).is_some();
    name.node().is_none() && declared(view, name).unwrap_or(is_awaited)
}

/// Forgets the awaited stores that were converted, removed or declared since.
pub(super) fn expire_awaited(view: &View) -> impl Iterator<Item = Change> {
    let still_waits = |name: StoreName| {
        name.find(view).is_ok_and(|record| !record.is_replicated())
            && declared(view, &name).is_none()
    };
    view.all::<AwaitingReplication>()
        .filter(move |(name, _)| !StoreName::parse(name).is_ok_and(still_waits))
        .filter_map(|(name, _)| view.remove_record::<AwaitingReplication>(name))
}

pub(super) fn is_replicated_when_new(view: &View, name: &StoreName) -> bool {
    let by_default = view.swarm_settings().replicate_stores;
    name.node().is_none() && declared(view, name).unwrap_or(by_default)
}

/// What the store's services declare. `true` wins, so that no service weakens another's store.
pub(super) fn declared(view: &View, name: &StoreName) -> Option<bool> {
    let of = |service: &Service| {
        view.service_settings(service).options.stores.get(name.label())?.replicated
    };
    name.services(view).filter_map(of).max()
}

/// The stores that some service declares with this value of `replicated`, each once.
fn declaring(view: &View, replicated: Option<bool>) -> Vec<StoreName> {
    let mut names = BTreeSet::new();
    for service in view.services() {
        let settings = view.service_settings(service);
        let labels =
            settings.options.stores.iter().filter(|(_, spec)| spec.replicated == replicated);
        names.extend(labels.map(|(label, _)| StoreName::of(view, service, label)));
    }
    names.into_iter().collect()
}
