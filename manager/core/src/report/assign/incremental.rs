//! The assignments of many nodes, kept up to date from one view to the next.
//!
//! Each part (`parts.rs`) is computed once, and again only when one of its inputs changes. Nodes
//! share the parts that they have in common. The result always equals [`super::assignments`].

mod set;
mod stale;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{CollectMap, Id, Network, Node};

pub use self::set::{AssignedItem, AssignmentSet, ItemChange};
use self::set::{Items, Part, Sharing, Union, replace};
use self::stale::Stale;
use super::{parts, peer};
use crate::state::{RetainedConnectivity, Store, View};

/// Maintains the assignments of subscribed nodes. `C` is a cache that each shared item carries.
pub struct Assigner<C> {
    view: View,
    common: parts::Common,
    ports: Union<C>,
    services: Union<C>,
    swarm: Items<C>,
    removed: Items<C>,
    /// Only the networks of subscribed nodes.
    networks: BTreeMap<Id<Network>, Items<C>>,
    nodes: BTreeMap<Id<Node>, Subscriber<C>>,
}

struct Subscriber<C> {
    own: Items<C>,
    parts: Vec<Part>,
}

/// The nodes that a new view concerns.
#[derive(Debug, Default)]
pub struct Advance {
    /// The subscribed nodes whose assignments may have changed.
    pub reassigned: Vec<Id<Node>>,
    /// The nodes whose objects were written or removed.
    pub written: Vec<Id<Node>>,
    /// Whether the swarm's spec, its authority or a manager changed.
    pub swarm: bool,
}

impl<C: Default> Default for Assigner<C> {
    fn default() -> Self {
        Self {
            view: Store::new().view(),
            common: parts::Common::default(),
            ports: Union::default(),
            services: Union::default(),
            swarm: Items::default(),
            removed: Items::default(),
            networks: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }
}

impl<C: Default> Assigner<C> {
    /// Starts to maintain the assignments of `node`, with its tasks' current statuses.
    pub fn subscribe(&mut self, node: Id<Node>) {
        self.nodes.insert(node, Subscriber { own: Items::default(), parts: Vec::new() });
        self.compute_own(node);
    }

    /// Stops maintaining the assignments of `node`.
    pub fn unsubscribe(&mut self, node: Id<Node>) {
        self.nodes.remove(&node);
    }

    /// The assignments of a subscribed node. No item is copied.
    pub fn assignments(&self, node: Id<Node>) -> Option<AssignmentSet<C>> {
        let subscriber = self.nodes.get(&node)?;
        let parts = subscriber.parts.iter().map(|part| {
            let items = match part {
                Part::Own => &subscriber.own,
                Part::Network(network) => &self.networks[network],
                Part::Ports => &self.ports.items,
                Part::Services => &self.services.items,
                Part::Swarm => &self.swarm,
                Part::Removed => &self.removed,
            };
            (*part, items.clone())
        });
        Some(AssignmentSet { node, parts: parts.collect_map() })
    }

    /// Moves to `view`, which may be any number of entries ahead.
    pub fn advance(&mut self, view: &View) -> Advance {
        let old = std::mem::replace(&mut self.view, view.clone());
        let difference = view.difference(&old);
        let mut stale = Stale::new(view, &difference);
        let retains_ports =
            [&old, view].iter().any(|it| it.all::<RetainedConnectivity>().next().is_some());
        if retains_ports || !difference.services.is_empty() {
            let before = std::mem::replace(&mut self.common, parts::Common::new(view));
            stale.all_nodes |= before != self.common;
        }
        let changed = self.compute_shared(&stale);
        let mut own = stale.nodes;
        if stale.all_nodes {
            own.extend(self.nodes.keys());
        }
        own.retain(|node| self.compute_own(*node));
        let reassigned = self.nodes.iter().filter(|(node, subscriber)| {
            own.contains(node) || subscriber.parts.iter().any(|part| changed.contains(part))
        });
        let nodes = difference.nodes.iter();
        Advance {
            reassigned: reassigned.map(|(node, _)| *node).collect(),
            written: nodes.clone().filter_map(|[old, new]| Some(old.or(*new)?.id)).collect(),
            swarm: difference.swarm || nodes.flatten().flatten().any(|node| node.seat.is_some()),
        }
    }

    /// Returns the parts that changed.
    fn compute_shared(&mut self, stale: &Stale) -> BTreeSet<Part> {
        let (view, mut changed) = (&self.view, BTreeSet::new());
        let mut note = |part, differs: bool| changed.extend(differs.then_some(part));
        for id in &stale.services {
            let [ports, items] = [parts::ports, parts::of_service]
                .map(|part| view.service(*id).map_or_else(Vec::new, |service| part(view, service)));
            note(Part::Ports, self.ports.replace(*id, ports));
            note(Part::Services, self.services.replace(*id, items));
        }
        if stale.everything || stale.swarm {
            note(Part::Swarm, replace(&mut self.swarm, parts::of_swarm(view), Sharing::Shared));
            let removed = peer::removed(view).collect();
            note(Part::Removed, replace(&mut self.removed, removed, Sharing::Shared));
        }
        if stale.everything || !stale.networks.is_empty() {
            let used: BTreeSet<_> = self.nodes.values().flat_map(|node| &node.parts).collect();
            self.networks.retain(|network, _| used.contains(&Part::Network(*network)));
        }
        for (id, items) in &mut self.networks {
            if stale.everything || stale.networks.contains(id) {
                let names = parts::of_network(view, *id);
                note(Part::Network(*id), replace(items, names, Sharing::Shared));
            }
        }
        changed
    }

    /// Returns whether the node's own items or its choice of shared parts changed.
    fn compute_own(&mut self, node: Id<Node>) -> bool {
        let Some(subscriber) = self.nodes.get_mut(&node) else { return false };
        let own = parts::own(&self.view, node, &self.common);
        let mut chosen = vec![Part::Own, Part::Ports];
        for network in own.networks {
            chosen.push(Part::Network(network));
            self.networks.entry(network).or_insert_with(|| {
                let mut items = Items::default();
                replace(&mut items, parts::of_network(&self.view, network), Sharing::Shared);
                items
            });
        }
        chosen.extend([Part::Services, Part::Swarm]);
        chosen.extend(own.is_called.then_some(Part::Removed));
        let before = std::mem::replace(&mut subscriber.parts, chosen);
        replace(&mut subscriber.own, own.items, Sharing::Private) || before != subscriber.parts
    }
}
