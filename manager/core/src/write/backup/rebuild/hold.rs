//! Where a rebuild keeps a service's tasks from starting, because they would create empty data.

use std::collections::BTreeSet;

use skep_api::{Id, Node, Service};

use super::{State, holds, is_global, is_holding, pins};
use crate::query::mounts::source_of;
use crate::state::{LostNode, View};
use crate::write::backup::global_jobs;
use crate::write::backup::volumes::is_mounted_by;
use crate::write::stores::StoreName;

/// Keeps the tasks of a service off the nodes where their data is not restored yet.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    everywhere: bool,
    barred: BTreeSet<Id<Node>>,
}

impl Hold {
    /// The hold on the tasks of `service`. Outside a rebuild it is empty.
    pub(crate) fn of(view: &View, service: Id<Service>) -> Self {
        let mut hold = Self { everywhere: is_holding(view), ..Self::default() };
        let Some(service) = view.service(service).filter(|_| !hold.everywhere) else { return hold };
        let Some(state) = State::load(view) else { return hold };
        // The data that any new node may yet be named to inherit.
        let (mut stores, mut volumes) = (BTreeSet::<StoreName>::new(), BTreeSet::new());
        let is_open = |lost: &LostNode| lost.successor.is_none() && lost.replacement.is_none();
        for (name, _) in state.pending_stores() {
            if name.services(view).any(|user| user.id == service.id) {
                match name.node().and_then(|node| state.lost.get(&node)) {
                    Some(lost) => {
                        hold.barred.extend(state.heirs(lost));
                        stores.extend(is_open(lost).then(|| name.shared()));
                    }
                    None => hold.everywhere = true,
                }
            }
        }
        for (id, lost) in &state.lost {
            let is_inherited = global_jobs::completed(view, service, *id).is_some()
                || pins::concern(view, service, *id);
            if lost.successor.is_none() && is_inherited {
                hold.barred.extend(state.heirs(lost));
            }
        }
        for lost in state.lost.values() {
            for (name, volume) in
                lost.volumes.iter().filter(|it| is_mounted_by(view, service, it.0))
            {
                hold.barred.extend(state.heirs(lost).into_iter().chain(volume.destination));
                if !is_global(service) {
                    // Only the slot of a volume with a templated name needs it, and waits by its record.
                    if source_of(view, &service.spec, name).is_some_and(|source| source != name) {
                        continue;
                    }
                    let empty = view.nodes().filter(|node| !holds(view, node, name));
                    hold.barred.extend(empty.map(|node| node.id));
                } else if is_open(lost) {
                    volumes.insert(name);
                }
            }
        }
        let empty = view.nodes().filter(|node| {
            stores.iter().any(|name| name.on(node.id).record(view).is_none())
                || volumes.iter().any(|name| !holds(view, node, name))
        });
        hold.barred.extend(empty.map(|node| node.id).filter(|node| !state.is_successor(*node)));
        hold
    }

    pub(crate) fn bars(&self, node: &Node) -> bool {
        self.everywhere || self.barred.contains(&node.id)
    }
}

impl State<'_> {
    /// The successor of a lost node, or else the nodes whose names could make them it.
    fn heirs(&self, lost: &LostNode) -> Vec<Id<Node>> {
        if let Some(successor) = lost.successor {
            return vec![successor];
        }
        // A replacement can be withdrawn.
        let hosts = [lost.successor_host(), lost.hostname.as_str()];
        let namesakes =
            self.view.nodes().filter(|node| hosts.contains(&node.description.hostname.as_str()));
        namesakes.map(|node| node.id).filter(|node| !self.is_successor(*node)).collect()
    }
}
