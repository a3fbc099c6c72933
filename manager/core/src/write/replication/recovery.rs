//! The way back from a lost majority, and from a group of which nothing is left.

use std::collections::BTreeSet;

use skep_api::{Id, IdGen, Node, Result, StoreGroup, StoreHome, StoreRecord};
use skep_data_core::recovery::{self, Survivor};

use super::members::nominees;
use super::{group, host_name, members};
use crate::query::moves::is_connected;
use crate::state::{AwaitingReplication, Change, StoreCopy, View};
use crate::write::stores::StoreName;

/// The home of a store whose group was lost with all its nodes. No node has this ID.
pub const LOST_GROUP: StoreHome = StoreHome::Node(Id::from_u128(0));

/// The nodes that a recovery asks for their copy, all at once. `--from` names any other.
const SURVIVORS_MAX: usize = 64;

/// The copy from which to recover: that of the `chosen` node, or else the longest.
pub fn choose_survivor(
    view: &View,
    copies: &[Survivor],
    chosen: Option<Id<Node>>,
) -> Result<Survivor> {
    recovery::choose_survivor(group(view), copies, chosen, &|node| host_name(view, node))
}

/// The ready nodes that may hold a copy. Any node may have been a member before it rejoined, or
/// before the managers' state was restored; the members and nominees come first.
pub fn possible_survivors(view: &View) -> BTreeSet<Id<Node>> {
    let others = nominees(view).into_iter().chain(view.nodes()).map(|node| node.id);
    let can_answer = |node: &Id<Node>| is_connected(view, *node);
    members(view).chain(others).filter(can_answer).take(SURVIVORS_MAX).collect()
}

/// Starts a new group from the copy on `survivor`. The other nodes join it as
/// they become eligible. `seen` is the group's ID when the copies were compared.
pub fn admit_recovery(
    view: &View,
    survivor: Survivor,
    seen: Option<Id<StoreGroup>>,
    ids: &mut IdGen,
) -> Result<Change> {
    let next = recovery::recovered(group(view), survivor, seen, ids)?;
    Ok(view.put_record(StoreGroup::KEY, "", &next))
}

/// Keeps a restored record of the group from having a node give up its copy.
pub(crate) fn distrust_group(view: &View) -> Option<Change> {
    let saved = group(view)?;
    let next = recovery::distrusted(saved);
    (next != *saved).then(|| view.put_record(StoreGroup::KEY, "", &next))
}

/// Drops a group whose nodes are all lost. Its stores then have a home that does not exist, so that
/// they can be imported on any node; they move into the next group by themselves.
pub fn forget_group(view: &View) -> Vec<Change> {
    let mut changes = Vec::from_iter(view.remove_record::<StoreGroup>(StoreGroup::KEY));
    let copies = StoreCopy::listed(view).filter(|copy| copy.location().is_replicated());
    changes.extend(copies.filter_map(|copy| StoreCopy::forget(view, copy.location())));
    for (name, record) in StoreName::all(view).filter(|(_, record)| record.is_replicated()) {
        let lost = StoreRecord { home: LOST_GROUP, ..record };
        changes.push(view.put_record(&name.to_string(), name.stack(), &lost));
        changes.push(AwaitingReplication::mark(view, &name));
    }
    changes
}
