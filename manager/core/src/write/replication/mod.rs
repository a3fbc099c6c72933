//! Replicated stores: which stores are replicated, and which nodes hold the copies.
//!
//! | module | decides |
//! |---|---|
//! | `members` | the group's creation, members and end |
//! | `conversion` | where a new store is created, and which stores move into or out of the group |
//! | `admission` | which writes are refused because stores could not be replicated |
//! | `assignment` | what a node is told |
//! | `report` | what members may report |
//! | `recovery` | the way back from a lost majority or a lost group |
//! | `status` | what users are told |
//!
//! A store is replicated if its record's home is [`StoreHome::Group`], so one write converts it. The
//! group's leader acts as its home node, with the same jobs, reports and moves. Managers choose the
//! members; the group changes its own membership and serves without them.

mod admission;
mod assignment;
mod conversion;
pub(crate) mod members;
mod recovery;
mod report;
mod status;
#[cfg(test)]
mod tests;

use skep_api::{Id, Node, Result, StoreGroup, StoreHome, StoreRecord};
use skep_data_core::membership::MEMBERS_MIN;
pub use skep_data_core::recovery::Survivor;

pub(crate) use self::admission::{admit_group_home, admit_replication};
pub(crate) use self::assignment::assign_group;
pub(crate) use self::conversion::first_home;
pub use self::conversion::{due_conversions, replicate_later};
pub use self::members::{guard_group, reconcile_group};
pub(crate) use self::recovery::distrust_group;
pub use self::recovery::{
    LOST_GROUP, admit_recovery, choose_survivor, forget_group, possible_survivors,
};
pub(crate) use self::report::is_survey_pending;
pub use self::report::{admit_report, admit_reporter, end_survey, takes_group_copy};
pub use self::status::{copies, disk_condition, group_outage};
pub(crate) use self::status::{leaving_warning, store_warnings};
use crate::state::{StoreCopy, View};

/// The group, if the swarm has ever had one.
pub fn group(view: &View) -> Option<&StoreGroup> {
    view.get(StoreGroup::KEY)
}

/// The node that serves a store: its home, or the group's leader as it was last reported.
pub fn serving_node(view: &View, record: StoreRecord) -> Option<Id<Node>> {
    record.home.node().or_else(|| leader(view))
}

/// The node that takes the jobs for `home`. Fails while the group cannot serve.
pub fn job_node(view: &View, home: StoreHome) -> Result<Id<Node>> {
    match home {
        StoreHome::Node(node) => Ok(node),
        StoreHome::Group => status::serving_leader(view),
    }
}

/// The nodes that hold a store's data: its home, or the group's members.
pub fn holders(view: &View, record: StoreRecord) -> Vec<Id<Node>> {
    match record.home {
        StoreHome::Group => members(view).collect(),
        StoreHome::Node(node) => vec![node],
    }
}

/// The nodes that may hold a copy of every replicated store.
pub(crate) fn members(view: &View) -> impl Iterator<Item = Id<Node>> {
    group(view).into_iter().flat_map(|group| &group.members).copied()
}

pub(super) fn leader(view: &View) -> Option<Id<Node>> {
    let leader = group(view)?.leader.as_ref();
    leader.filter(|leader| leader.is_serving).map(|leader| leader.node)
}

/// Whether the group holds a store, or data that an administrator may still adopt.
fn has_replicated_stores(view: &View) -> bool {
    view.all::<StoreRecord>().any(|(_, record)| record.is_replicated())
        || StoreCopy::listed(view).any(|copy| copy.home == StoreHome::Group)
}

/// The name of a node or of the group, for users.
pub fn host_name(view: &View, home: impl Into<StoreHome>) -> String {
    match home.into() {
        StoreHome::Group => "(replicated)".to_owned(),
        StoreHome::Node(id) => {
            view.node(id).map_or_else(|| id.to_string(), |node| node.description.hostname.clone())
        }
    }
}

/// Whether the group has a leader, and enough voters to accept a store.
fn is_complete(view: &View) -> bool {
    let leader = group(view).and_then(|group| group.leader.as_ref());
    group_outage(view).is_none() && leader.is_some_and(|leader| leader.voters.len() >= MEMBERS_MIN)
}
