//! What a node is told about the group.

use skep_api::{Id, Node, StoreGroup, StoreGroupTable, StoreHome, StoreTable};

use super::{group, is_survey_pending};
use crate::state::View;

/// Adds the group to the `table` of `node`, and returns the nodes that it must be able to reach.
/// `hosted` computes the table of a home.
pub(crate) fn assign_group(
    view: &View,
    node: Id<Node>,
    table: &mut StoreTable,
    hosted: impl FnOnce(StoreHome) -> StoreTable,
) -> Vec<Id<Node>> {
    let mut locations = table.locations.values().flat_map(|labels| labels.values());
    let is_used = locations.any(|location| location.record.is_replicated());
    let Some(group) = group(view) else { return Vec::new() };
    let is_member = group.members.contains(&node);
    let (assigned, stores) = if is_member {
        let mut stores = hosted(StoreHome::Group);
        stores.wants_report = is_survey_pending(view);
        (group.clone(), stores)
    } else if !is_used && !group.retired.contains_key(&node) {
        return Vec::new();
    } else {
        // Without the leader, so that an election changes only the members' assignments.
        let mut assigned = StoreGroup::new(group.id);
        assigned.members.clone_from(&group.members);
        assigned.retired.extend(group.retired.get(&node).map(|id| (node, *id)));
        (assigned, StoreTable::default())
    };
    table.group = Some(Box::new(StoreGroupTable::new(assigned, stores)));
    group.members.iter().copied().collect()
}
