//! The Raft group that holds replicated stores: what managers record about it, and what its members
//! report.
//!
//! Managers decide which nodes should be members. The group itself changes its membership, elects
//! its leader and serves its stores, none of which needs a manager.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Id, Node, Record, StoreTable};

/// The state of the group, as far as managers know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroup {
    /// Changes when the group is created or recovered, which excludes the earlier members.
    pub id: Id<StoreGroup>,
    /// The nodes that may hold a copy: the wanted ones, and those that are still leaving.
    pub members: BTreeSet<Id<Node>>,
    /// The nodes that should be voters.
    pub wanted: BTreeSet<Id<Node>>,
    /// Counts the changes of `wanted`.
    pub revision: u64,
    /// The first member, until the group has had a leader.
    pub founder: Option<StoreGroupFounder>,
    /// The latest report of a leader.
    pub leader: Option<StoreGroupLeader>,
    /// The former members that must still delete their copy, each with the group that it was in.
    pub retired: BTreeMap<Id<Node>, Id<StoreGroup>>,
    /// The restores of the swarm's state after which the group has reported its stores.
    pub survey: u64,
}

/// The node that starts a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroupFounder {
    /// The node.
    pub node: Id<Node>,
    /// The group whose copy it continues. Without one, the new group is empty.
    pub recovers: Option<Id<StoreGroup>>,
    /// Its Raft ID, once it has reported one. Only this ID starts an empty group, so a founder that
    /// lost its disk cannot start a second one.
    pub raft_id: Option<u64>,
}

/// What the group's leader knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroupLeader {
    /// The node.
    pub node: Id<Node>,
    /// Its Raft term.
    pub term: u64,
    /// False once the term has ended.
    pub is_serving: bool,
    /// The members that vote.
    pub voters: BTreeSet<Id<Node>>,
    /// The voters that could take over now.
    pub current: BTreeSet<Id<Node>>,
    /// The members whose copy has damaged pages.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub damaged: BTreeSet<Id<Node>>,
    /// The members that have no room for the stores.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub full: BTreeSet<Id<Node>>,
    /// The [revision](StoreGroup::revision) that the membership has reached, if it is not changing.
    pub settled: Option<u64>,
    /// Whether the group holds no store.
    pub is_empty: bool,
}

/// A node's report about a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreGroupReport {
    /// The founder has this Raft ID.
    Founder(u64),
    /// The node leads, or has stopped leading.
    Leader(StoreGroupLeader),
    /// The node has deleted its copy.
    Retired,
    /// The node is about to leave the swarm. It is no longer wanted, if most of the other wanted
    /// nodes are current.
    Leaving,
}

/// One node's view of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroupTable {
    /// The group. A node that only uses its stores gets the ID and the members.
    pub group: StoreGroup,
    /// The replicated stores, as their home node would receive them. Only members get them.
    pub stores: StoreTable,
}

impl StoreGroupTable {
    /// A table of these parts.
    pub fn new(group: StoreGroup, stores: StoreTable) -> Self {
        Self { group, stores }
    }
}

impl Record for StoreGroup {
    const KIND: &'static str = "store-group";
}

impl StoreGroup {
    /// The key of the swarm's one group.
    pub const KEY: &'static str = "default";

    /// The node label whose value `true` makes a node a member in place of the managers.
    pub const NODE_LABEL: &'static str = "skep.stores";

    /// A group without members.
    pub fn new(id: Id<Self>) -> Self {
        Self {
            id,
            members: BTreeSet::new(),
            wanted: BTreeSet::new(),
            revision: 0,
            founder: None,
            leader: None,
            retired: BTreeMap::new(),
            survey: 0,
        }
    }

    /// The group after `node` has reported about the group `id`; `None` if that changes nothing.
    pub fn after(&self, node: Id<Node>, id: Id<Self>, report: &StoreGroupReport) -> Option<Self> {
        let mut next = self.clone();
        match report {
            StoreGroupReport::Retired => next.retired.retain(|at, of| (*at, *of) != (node, id)),
            _ if id != self.id || !self.members.contains(&node) => {}
            StoreGroupReport::Leaving => {
                let leader = self.leader.as_ref().filter(|leader| leader.is_serving)?;
                next.wanted.take(&node)?;
                if 2 * next.wanted.intersection(&leader.current).count() <= next.wanted.len() {
                    return None;
                }
                next.revision += 1;
            }
            StoreGroupReport::Founder(raft_id) => {
                let founder = next.founder.as_mut().filter(|founder| founder.node == node)?;
                match founder.raft_id {
                    Some(known) if known != *raft_id => next.founder = None,
                    _ => founder.raft_id = Some(*raft_id),
                }
            }
            StoreGroupReport::Leader(leader) => {
                // The end of a term comes after all its other reports.
                let age = |leader: &StoreGroupLeader| (leader.term, !leader.is_serving);
                let is_outdated = |known: &StoreGroupLeader| match known.node == node {
                    true => age(leader) < age(known),
                    false => (leader.term, leader.is_serving) < (known.term, true),
                };
                if leader.node != node || self.leader.as_ref().is_some_and(is_outdated) {
                    return None;
                }
                next.founder = None;
                next.leader = Some(leader.clone());
            }
        }
        (next != *self).then_some(next)
    }
}

impl StoreGroupFounder {
    /// A founder that has not reported yet.
    pub fn new(node: Id<Node>, recovers: Option<Id<StoreGroup>>) -> Self {
        Self { node, recovers, raft_id: None }
    }
}

impl StoreGroupLeader {
    /// A serving leader that knows of no member or store.
    pub fn new(node: Id<Node>, term: u64) -> Self {
        Self {
            node,
            term,
            is_serving: true,
            voters: BTreeSet::new(),
            current: BTreeSet::new(),
            damaged: BTreeSet::new(),
            full: BTreeSet::new(),
            settled: None,
            is_empty: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Id<Node> = Id::from_u128(1);
    const B: Id<Node> = Id::from_u128(2);

    fn group() -> StoreGroup {
        let mut group = StoreGroup::new(Id::from_u128(7));
        group.members = [A, B].into();
        group.founder = Some(StoreGroupFounder::new(A, None));
        group
    }

    #[test]
    fn a_founder_that_lost_its_disk_is_dismissed() {
        let group = group();
        assert_eq!(group.after(B, group.id, &StoreGroupReport::Founder(5)), None);
        let group = group.after(A, group.id, &StoreGroupReport::Founder(5)).unwrap();
        assert_eq!(group.founder.unwrap().raft_id, Some(5));
        assert_eq!(group.after(A, group.id, &StoreGroupReport::Founder(5)), None);
        assert_eq!(group.after(A, group.id, &StoreGroupReport::Founder(6)).unwrap().founder, None);
    }

    #[test]
    fn only_the_latest_leader_of_this_group_is_recorded() {
        let report = |node, term, is_serving| {
            StoreGroupReport::Leader(StoreGroupLeader {
                is_serving,
                ..StoreGroupLeader::new(node, term)
            })
        };
        let id = group().id;
        let group = group().after(A, id, &report(A, 2, true)).unwrap();
        assert_eq!(group.founder, None);
        let outsider = Id::from_u128(3);
        for (node, id, report) in [
            (B, id, report(B, 1, true)),
            (B, id, report(B, 2, false)),
            (B, id, report(A, 3, true)),
            (B, Id::from_u128(8), report(B, 3, true)),
            (outsider, id, report(outsider, 3, true)),
        ] {
            assert_eq!(group.after(node, id, &report), None, "{report:?}");
        }
        let ended = group.after(A, id, &report(A, 2, false)).unwrap();
        assert_eq!(ended.after(A, id, &report(A, 2, true)), None);
        assert_eq!(ended.after(B, id, &report(B, 3, true)).unwrap().leader.unwrap().node, B);
    }

    #[test]
    fn the_record_keeps_its_format() {
        let id = |last: char| format!("\"000000000000000000000000{last}\"");
        let (a, b, group) = (id('1'), id('2'), id('7'));
        let stored = format!(
            r#"{{"id":{group},"members":[{a},{b}],"wanted":[{a}],"revision":3,
            "founder":{{"node":{a},"recovers":{group},"raft_id":5}},
            "leader":{{"node":{a},"term":2,"is_serving":true,"voters":[{a}],"current":[],
            "settled":3,"is_empty":false}},"retired":{{{b}:{group}}},"survey":1}}"#
        )
        .replace(char::is_whitespace, "");
        let group: StoreGroup = serde_json::from_str(&stored).unwrap();
        assert_eq!(serde_json::to_string(&group).unwrap(), stored);
        let faults = format!(r#""damaged":[{a}],"full":[{b}],"settled""#);
        let stored = stored.replace(r#""settled""#, &faults);
        let group: StoreGroup = serde_json::from_str(&stored).unwrap();
        assert_eq!(serde_json::to_string(&group).unwrap(), stored);
        let (home, id) = (crate::StoreHome::Group, "0000000000003w5e11264sgsg");
        assert_eq!((home.to_string(), id.parse()), (id.to_owned(), Ok(home)));
        assert_eq!(serde_json::to_value(home).unwrap(), id);
        assert_eq!(serde_json::from_value::<crate::StoreHome>(id.into()).unwrap(), home);
    }
}
