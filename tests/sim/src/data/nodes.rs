//! The nodes: their store directories, and the leader's connections to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_api::{Id, Node, NodeState, Result, StoreHome, StoreRecord, StoreTable};
use skep_data_core::{IdentityFile, Inventory};
use skep_manager_core::replication::job_node;
use skep_manager_core::{HeldStore, ReportOutcome};

use super::ledger::Content;
use super::replicas::Replica;
use super::{Sim, World, unavailable};

pub(super) type StoreId = Id<StoreRecord>;

#[derive(Default)]
pub(super) struct Machine {
    pub(super) is_down: bool,
    /// Changes whenever its jobs are interrupted.
    pub(super) session: u64,
    /// The leader's term and the state's version that its table is from.
    pub(super) assigned: (u64, u64),
    pub(super) own: Home,
    pub(super) replica: Option<Replica>,
    /// The contents of the copies of the group that it has set aside.
    pub(super) aside: Vec<Content>,
}

/// The stores of a node, or those in its copy of the group.
#[derive(Clone, Default)]
pub(super) struct Home {
    pub(super) inventory: Inventory,
    pub(super) contents: BTreeMap<StoreId, Content>,
    pub(super) served: Vec<StoreId>,
    /// The stores that jobs are sending, by successor.
    senders: BTreeMap<StoreId, StoreId>,
}

/// A connection to the node that serves a home.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) home: StoreHome,
    pub(super) node: Id<Node>,
    session: u64,
}

impl Home {
    /// Forgets all that is not on the disk.
    pub(super) fn restart(&mut self) {
        let Inventory { assigned, directories, .. } = std::mem::take(&mut self.inventory);
        (self.inventory.assigned, self.inventory.directories) = (assigned, directories);
        self.senders.clear();
    }

    pub(super) fn assign(&mut self, table: StoreTable) {
        self.inventory.assign(Arc::new(table));
        for (id, file) in self.inventory.outdated() {
            self.inventory.directories.insert(id, file);
            self.inventory.fresh.remove(&id);
        }
    }

    pub(super) fn keep(&mut self, id: StoreId, content: Content) {
        self.inventory.directories.insert(id, IdentityFile::default());
        self.inventory.fresh.insert(id);
        self.contents.insert(id, content);
    }

    pub(super) fn delete(&mut self, id: StoreId) -> Option<Content> {
        self.inventory.forget(id);
        self.contents.remove(&id)
    }

    pub(super) fn begin_sending(&mut self, id: StoreId, successor: StoreId) -> Result<()> {
        if !self.served.contains(&id) {
            return Err(unavailable("the store is not served"));
        }
        self.inventory.begin_sending(id)?;
        self.senders.insert(successor, id);
        Ok(())
    }

    /// Returns the content that was sent while calls were held.
    pub(super) fn fence(&mut self, successor: StoreRecord) -> Option<Content> {
        let id = *self.senders.get(&successor.id)?;
        let content = *self.contents.get(&id)?;
        let file = self.inventory.fenced(id, successor);
        self.inventory.directories.insert(id, file);
        Some(content)
    }

    pub(super) fn end_sending(&mut self, successor: StoreId) {
        if let Some(id) = self.senders.remove(&successor) {
            self.inventory.end_sending(id);
        }
    }

    pub(super) fn list(&self) -> Vec<HeldStore> {
        let describe = |(id, file): (&StoreId, &IdentityFile)| {
            let mut held = HeldStore::new(*id, file.identity.clone());
            held.is_fresh = self.inventory.fresh.contains(id);
            held.successor = file.fence;
            held
        };
        self.inventory.directories.iter().map(describe).collect()
    }

    pub(super) fn report(&self) -> Vec<HeldStore> {
        let mut stores = self.list();
        stores.iter_mut().for_each(|held| held.successor = self.inventory.reported_fence(held.id));
        stores
    }

    pub(super) fn settle(&mut self, outcome: &ReportOutcome) {
        for successor in &outcome.resume {
            let resumed = self.inventory.resumed(*successor);
            self.inventory.directories.extend(resumed);
        }
        for id in &outcome.delete {
            self.delete(*id);
        }
    }
}

impl World {
    pub(super) fn machine(&mut self, node: Id<Node>) -> &mut Machine {
        self.machines.get_mut(&node).expect("the node exists")
    }

    pub(super) fn link(&self, node: Id<Node>, home: StoreHome) -> Link {
        Link { home, node, session: self.machines[&node].session }
    }

    pub(super) fn connect(&self, home: StoreHome) -> Result<Link> {
        let view = self.log.view();
        let node =
            view.node(job_node(&view, home)?).filter(|it| it.status.state == NodeState::Ready);
        Ok(self.link(node.ok_or_else(|| unavailable("the node is not ready"))?.id, home))
    }

    /// Runs `act` at the other end of `link`. In the group, its effect is committed.
    pub(super) fn at<T>(&mut self, link: Link, act: impl FnOnce(&mut Home) -> T) -> Result<T> {
        if link.home == StoreHome::Group && !self.has_majority(link.node) {
            return Err(unavailable("the group has no majority"));
        }
        let machine = self.machines.get_mut(&link.node);
        let machine = machine.filter(|it| !it.is_down && it.session == link.session);
        let home = machine.and_then(|machine| match link.home {
            StoreHome::Node(_) => Some(&mut machine.own),
            StoreHome::Group => {
                machine.replica.as_mut().filter(|it| it.term.is_some()).map(|it| &mut it.home)
            }
        });
        let home = home.ok_or_else(|| unavailable("the connection is lost"))?;
        let outcome = act(home);
        let hosted = home.inventory.effective(link.node).hosted.into_keys();
        home.served = hosted.filter(|id| home.contents.contains_key(id)).collect();
        if link.home == StoreHome::Group {
            self.replicate(link.node);
        }
        Ok(outcome)
    }

    /// Like [`Self::at`], for a message that has no response.
    pub(super) fn with_home(&mut self, link: Link, act: impl FnOnce(&mut Home)) {
        self.at(link, act).unwrap_or_default();
    }
}

impl Sim {
    /// Runs a job. The request or the response may be late or lost.
    pub(super) async fn call<T>(&self, link: Link, act: impl FnOnce(&mut Home) -> T) -> Result<T> {
        self.travel().await?;
        let outcome = self.now(|world| world.at(link, act))?;
        self.travel().await.map(|()| outcome)
    }

    pub(super) fn connect(&self, home: StoreHome) -> Result<Link> {
        self.now(|world| world.connect(home))
    }
}
