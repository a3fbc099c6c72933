//! Which parts must be computed again after a change.
//!
//! | changed | services | networks | nodes |
//! |---|---|---|---|
//! | a task | its own | its own | those of its slot |
//! | a service | itself | its own and its tasks' | its tasks' |
//! | a node | its tasks' | its tasks' | itself; all if it is a store's home |
//! | any of these | | | the home nodes of stores |
//! | anything else | all | all | all |

use std::collections::BTreeSet;

use skep_api::{Id, Network, Node, Service, StoreRecord, Task};

use crate::store::{Difference, View, networks};

/// The parts whose inputs changed.
#[derive(Default)]
pub(super) struct Stale {
    /// An input of every part changed.
    pub(super) everything: bool,
    pub(super) services: BTreeSet<Id<Service>>,
    pub(super) networks: BTreeSet<Id<Network>>,
    pub(super) nodes: BTreeSet<Id<Node>>,
    pub(super) all_nodes: bool,
}

impl Stale {
    pub(super) fn new(view: &View, difference: &Difference<'_>) -> Self {
        let Difference { nodes, services, tasks, swarm, other } = difference;
        let everything = *swarm || *other;
        let mut stale = Self { everything, all_nodes: everything, ..Self::default() };
        for service in services.iter().flatten().flatten() {
            stale.networks.extend(networks(&service.spec));
            if stale.services.insert(service.id) {
                view.tasks_of(service.id).for_each(|task| stale.add(task));
            }
        }
        if everything {
            stale.services.extend(view.services().map(|service| service.id));
            return stale;
        }
        let mut slots = BTreeSet::new();
        for task in tasks.iter().flatten().flatten() {
            stale.add(task);
            if slots.insert((task.service, task.slot)) {
                stale.nodes.extend(view.tasks_in(task.service, task.slot).filter_map(|t| t.node));
            }
        }
        if stale.services.is_empty() && nodes.is_empty() {
            return stale;
        }
        let homes: BTreeSet<_> = view.records::<StoreRecord>().map(|(_, at)| at.home).collect();
        for node in nodes.iter().filter_map(|[old, new]| old.or(*new)) {
            stale.nodes.insert(node.id);
            stale.all_nodes |= homes.contains(&node.id);
            view.tasks_on(node.id).for_each(|task| stale.add(task));
        }
        stale.nodes.extend(homes);
        stale
    }

    fn add(&mut self, task: &Task) {
        self.services.insert(task.service);
        self.networks.extend(task.addresses.iter().map(|address| address.network));
        self.nodes.extend(task.node);
    }
}
