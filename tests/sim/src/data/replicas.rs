//! The store group. An entry commits at once on a majority, and only a member whose log is as long
//! as a majority's is elected.

use std::collections::BTreeSet;

use skep_api::{
    Id, Node, StoreGroup, StoreGroupLeader, StoreGroupReport, StoreGroupTable, StoreHome,
};
use skep_data_core::member::{Disk, Owner, Step, next_step};
use skep_manager_core::replication;

use super::World;
use super::nodes::{Home, Machine};

/// A node's copy of a group.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) group: Id<StoreGroup>,
    pub(super) home: Home,
    /// Zero until a leader has added it, and it has no vote until then.
    pub(super) position: u64,
    pub(super) voters: BTreeSet<Id<Node>>,
    /// Set while it leads.
    pub(super) term: Option<u64>,
    raft_id: u64,
    is_open: bool,
}

impl Machine {
    fn table(&self) -> Option<&StoreGroupTable> {
        self.own.inventory.assigned.group.as_deref()
    }

    fn running(&self) -> Option<&Replica> {
        self.replica.as_ref().filter(|replica| replica.is_open && !self.is_down)
    }

    pub(super) fn leading(&self) -> Option<&Replica> {
        self.running().filter(|replica| replica.term.is_some())
    }

    /// The state that the managers' record of the group lacks.
    pub(super) fn group_report(
        &self,
        node: Id<Node>,
    ) -> Option<(Id<StoreGroup>, StoreGroupReport)> {
        let group = &self.table()?.group;
        let held = self.replica.as_ref().map(|replica| replica.group);
        if let Some(old) = group.retired.get(&node).filter(|old| Some(**old) != held) {
            return Some((*old, StoreGroupReport::Retired));
        }
        let founds = group.founder.is_some_and(|it| it.node == node && it.recovers.is_none());
        let report = match self.running().filter(|replica| replica.group == group.id) {
            Some(Replica { term: Some(term), voters, home, .. }) => {
                let mut leader = StoreGroupLeader::new(node, *term);
                (leader.voters, leader.current) = (voters.clone(), voters.clone());
                leader.settled = (*voters == group.wanted).then_some(group.revision);
                leader.is_empty = home.contents.is_empty();
                StoreGroupReport::Leader(leader)
            }
            Some(replica) if founds => StoreGroupReport::Founder(replica.raft_id),
            _ => {
                let mut leader = group.leader.clone().filter(|leader| leader.node == node)?;
                leader.is_serving = false;
                StoreGroupReport::Leader(leader)
            }
        };
        group.after(node, group.id, &report).map(|_| (group.id, report))
    }
}

impl World {
    pub(super) fn run_replicas(&mut self) {
        let nodes = Vec::from_iter(self.machines.keys().copied());
        nodes.iter().for_each(|node| self.keep_directory(*node));
        for node in nodes {
            self.elect(node);
            self.lead(node);
        }
    }

    /// Copies the leader's state to the other voters.
    pub(super) fn replicate(&mut self, leader: Id<Node>) {
        let mut followers = self.supporters(leader);
        let replica = self.replica(leader);
        replica.position += 1;
        if 2 * (followers.len() - 1) > replica.voters.len() {
            followers.retain(|node| Some(*node) != self.lagging);
        }
        self.copy_to(leader, followers);
    }

    fn copy_to(&mut self, leader: Id<Node>, followers: Vec<Id<Node>>) {
        for node in followers.into_iter().filter(|node| *node != leader) {
            let raft_id = self.replica(node).raft_id;
            *self.replica(node) = Replica { term: None, raft_id, ..self.replica(leader).clone() };
        }
    }

    fn replica(&mut self, node: Id<Node>) -> &mut Replica {
        self.machine(node).replica.as_mut().expect("the node has a copy")
    }

    fn member(&self, node: Id<Node>, group: Id<StoreGroup>) -> Option<&Replica> {
        self.machines[&node].running().filter(|replica| replica.group == group)
    }

    fn has_leader(&self, group: Id<StoreGroup>) -> bool {
        self.machines.values().filter_map(Machine::leading).any(|it| it.group == group)
    }

    pub(super) fn has_majority(&self, node: Id<Node>) -> bool {
        let replica = self.machines.get(&node).and_then(Machine::running);
        replica.is_some_and(|replica| 2 * self.supporters(node).len() > replica.voters.len())
    }

    /// The voters that would follow `node`, itself included.
    fn supporters(&self, node: Id<Node>) -> Vec<Id<Node>> {
        let own = self.machines[&node].running().filter(|own| own.voters.contains(&node));
        let Some(own) = own else { return Vec::new() };
        let follows = |other: &Replica| (1..=own.position).contains(&other.position);
        own.voters
            .iter()
            .copied()
            .filter(|it| self.member(*it, own.group).is_some_and(follows))
            .collect()
    }

    fn keep_directory(&mut self, node: Id<Node>) {
        let machine = &self.machines[&node];
        let group = machine.table().map(|table| &table.group).filter(|_| !machine.is_down);
        let owner = machine.replica.as_ref().map(|replica| Owner { group: replica.group, node });
        let caller = group.map(|group| group.id).filter(|id| self.has_leader(*id));
        let step = next_step(node, group, owner.map_or(Disk::Empty, Disk::Intact), caller);
        let founder = group.and_then(|it| it.founder).filter(|it| it.node == node);
        let raft_id = self.tick;
        let machine = self.machine(node);
        match step {
            Step::Close => machine.replica.iter_mut().for_each(|replica| replica.is_open = false),
            Step::Delete | Step::Replace => machine.replica = None,
            Step::SetAside => {
                let replica = machine.replica.take().into_iter();
                machine.aside.extend(replica.flat_map(|it| it.home.contents.into_values()));
            }
            Step::Run(Owner { group, .. }) | Step::Recover(Owner { group, .. }) => {
                let replica = machine.replica.get_or_insert_with(|| {
                    let (home, position, voters, term, is_open) = Default::default();
                    Replica { group, home, position, voters, term, raft_id, is_open }
                });
                replica.is_open = true;
                let founds = founder.is_some_and(|it| it.raft_id == Some(replica.raft_id));
                if replica.group != group || (founds && replica.position == 0) {
                    (replica.group, replica.voters) = (group, [node].into());
                    replica.position += 1;
                }
            }
        }
    }

    fn elect(&mut self, node: Id<Node>) {
        let Some(replica) = &self.machines[&node].replica else { return };
        let leads = replica.term.is_some();
        if !leads && self.has_leader(replica.group) {
            return;
        }
        let has_majority = self.has_majority(node);
        if leads && !has_majority {
            self.replica(node).term = None;
            self.machine(node).session += 1;
            self.machine(node).own.restart();
        } else if !leads && has_majority && self.chance.permille(300) {
            self.note(format!("{} leads the group", self.host(StoreHome::Node(node))));
            self.replica(node).term = Some(self.tick);
            self.with_home(self.link(node, StoreHome::Group), Home::restart);
        }
    }

    /// Follows the leader's table: its stores, and its wanted members if managers confirm them.
    fn lead(&mut self, node: Id<Node>) {
        let machine = &self.machines[&node];
        let Some((table, own)) = machine.table().zip(machine.leading()) else { return };
        let StoreGroup { id, revision, ref wanted, .. } = table.group;
        let stores = (*own.home.inventory.assigned != table.stores).then(|| table.stores.clone());
        let is_new = |it: &Id<Node>| self.member(*it, id).is_some_and(|it| it.position == 0);
        let is_current = |group: &StoreGroup| (group.id, group.revision) == (id, revision);
        let changes = (own.voters != *wanted || wanted.iter().any(is_new))
            && wanted.iter().all(|it| self.member(*it, id).is_some())
            && replication::group(&self.log.view()).is_some_and(is_current);
        let wanted = changes.then(|| wanted.clone());
        if let Some(stores) = stores {
            self.with_home(self.link(node, StoreHome::Group), |home| home.assign(stores));
        }
        if let Some(wanted) = wanted {
            let hosts = Vec::from_iter(wanted.iter().map(|it| self.host(StoreHome::Node(*it))));
            self.note(format!("the voters are {}", hosts.join(", ")));
            let mut followers = self.supporters(node);
            followers.extend(&wanted);
            self.replica(node).voters = wanted;
            self.replica(node).position += 1;
            self.copy_to(node, followers);
            self.elect(node);
        }
    }
}
