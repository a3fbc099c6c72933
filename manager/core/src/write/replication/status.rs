//! The user-visible status of the group and its stores.

use skep_api::{Error, ErrorKind, Id, Node, NodeCondition, Note, Result, StoreRecord};
use skep_data_core::copies::is_needed;

use super::admission::{excluded, exclusion};
use super::conversion::{declared, is_wanted, obstacle};
use super::{MEMBERS_MIN, group, has_replicated_stores, host_name, members};
use crate::query::moves::is_connected;
use crate::state::{View, warnings};
use crate::write::stores::StoreName;

/// Why the group cannot serve its stores, as far as managers know.
pub fn group_outage(view: &View) -> Option<Error> {
    serving_leader(view).err()
}

pub(super) fn serving_leader(view: &View) -> Result<Id<Node>> {
    let unavailable = |why: String| Error::new(ErrorKind::Unavailable, why);
    let recover = "start the nodes; if they are lost or have rejoined, run `skep store recover`";
    let Some(group) = group(view).filter(|group| !group.members.is_empty()) else {
        return Err(unavailable("no group of nodes holds replicated stores".into()).hint(recover));
    };
    let Some(leader) = &group.leader else {
        return Err(unavailable("the group of replicated stores is starting".into()));
    };
    let down = leader.voters.iter().filter(|node| !is_connected(view, **node));
    let down: Vec<_> = down.map(|node| host_name(view, *node)).collect();
    if down.len() * 2 >= leader.voters.len() {
        let why = format!(
            "the replicated stores have lost their majority: {} of {} nodes are not available ({})",
            down.len(),
            leader.voters.len(),
            down.join(", ")
        );
        return Err(unavailable(why).hint(recover));
    }
    if leader.is_serving && is_connected(view, leader.node) {
        return Ok(leader.node);
    }
    let error = unavailable("the group of replicated stores has no leader".into());
    Err(match faulty_disks(view).next() {
        Some((fault, condition)) => {
            unavailable(format!("{}; {fault}", error.message)).hint(condition.remedy())
        }
        None => error.hint(recover),
    })
}

/// What is wrong with a node's disk.
pub fn disk_condition(view: &View, node: Id<Node>) -> Option<NodeCondition> {
    view.node(node)?.conditions().into_iter().find(|condition| condition.is_of_disk())
}

/// Describes each running member whose disk has a condition.
fn faulty_disks(view: &View) -> impl Iterator<Item = (String, NodeCondition)> {
    members(view).filter(move |node| is_connected(view, *node)).filter_map(move |node| {
        let condition = disk_condition(view, node)?;
        let host = host_name(view, node);
        Some((format!("node {host} holds replicated stores, and its {condition}"), condition))
    })
}

/// Each member with the state of its copy.
pub fn copies(view: &View) -> Vec<(Id<Node>, &'static str)> {
    let Some(group) = group(view) else { return Vec::new() };
    let leader = group.leader.as_ref().filter(|_| group_outage(view).is_none());
    let state = |node: Id<Node>| match leader {
        _ if !is_connected(view, node) => "down",
        None => "unknown",
        Some(leader) if leader.damaged.contains(&node) => "damaged",
        Some(leader) if leader.node == node => "serving",
        Some(_) if !group.wanted.contains(&node) => "leaving",
        Some(leader) if leader.current.contains(&node) => "current",
        Some(leader) if leader.full.contains(&node) => "full",
        Some(_) => "behind",
    };
    group.members.iter().map(|node| (*node, state(*node))).collect()
}

/// The warning that the replicated stores have no majority without `node`.
pub(crate) fn leaving_warning(view: &View, node: Id<Node>) -> Option<Note> {
    let leader = group(view)?.leader.as_ref()?;
    (is_needed(leader, node, &|other| is_connected(view, other)) && has_replicated_stores(view))
        .then(|| warnings::sole_majority(host_name(view, node)))
}

/// How the store's protection differs from what its services ask for.
pub(crate) fn store_warnings(view: &View, name: &StoreName, record: StoreRecord) -> Vec<String> {
    if !record.is_replicated() {
        let why = || obstacle(view, name, record).unwrap_or("it is being converted".to_owned());
        let warning = || format!("store {name} is not replicated yet: {}", why());
        return Vec::from_iter(is_wanted(view, name).then(warning));
    }
    if let Some(outage) = group_outage(view) {
        let hint = outage.hint.iter().map(|hint| format!("; {hint}"));
        return vec![hint.fold(outage.message.clone(), |text, hint| text + &hint)];
    }
    let mut warnings = Vec::from_iter(faulty_disks(view).map(|(fault, _)| fault));
    let mut current = 0;
    if let Some(leader) = group(view).and_then(|group| group.leader.as_ref()) {
        current = leader.current.iter().filter(|node| is_connected(view, **node)).count();
        for (nodes, fault) in [
            (&leader.damaged, "has a damaged copy of the replicated stores; check its disk"),
            (&leader.full, "has no room for the replicated stores; free space on its disk"),
        ] {
            warnings
                .extend(nodes.iter().map(|it| format!("node {} {fault}", host_name(view, *it))));
        }
    }
    if current < MEMBERS_MIN {
        warnings.push(format!(
            "replicated stores have only {current} of {MEMBERS_MIN} copies up to date, and do not \
             survive the loss of another node"
        ));
    }
    if let Some(tenant) = view.tenant_of_stack(name.stack()) {
        warnings.extend(excluded(view, tenant).next().map(|node| exclusion(tenant, node).message));
    }
    if declared(view, name) == Some(false) {
        warnings.push(format!("store {name} is being converted to a store on one node"));
    }
    warnings
}
