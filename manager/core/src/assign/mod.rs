//! What a node is to be told: its tasks with their grants, and what these need.
//!
//! A node learns nothing else. A secret or config is in a node's assignments only while a task
//! there, placed and not yet ended or told to stop, names it (semantics part 8); where another node
//! is, only while a name or a published port leads there, or a task there may call one here.

mod egress;
mod extension;
mod grant;
mod http_routes;
mod incremental;
mod parts;
mod peer;
mod policy;
mod port_address;
mod route;
mod storage;
mod templates;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use skep_api::{
    Assignment, AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Id, Node, Task,
};

pub(crate) use self::egress::egress;
pub use self::grant::grant;
pub(crate) use self::http_routes::routed_tasks;
pub use self::incremental::{Advance, AssignedItem, Assigner, AssignmentSet, ItemChange};
pub use self::peer::mesh_places;
pub(crate) use self::peer::places;
use crate::store::View;

/// All that a node is to know now.
pub fn assignments(view: &View, node: Id<Node>) -> BTreeMap<AssignmentKey, AssignmentItem> {
    let own = parts::own(view, node, &port_address::of_ingress(view));
    let mut items = own.items;
    items.extend(own.networks.iter().flat_map(|network| parts::of_network(view, *network)));
    items.extend(view.services().flat_map(|service| parts::ports(view, service)));
    if own.is_extended {
        items.extend(view.services().flat_map(|service| parts::of_service(view, service)));
        items.extend(parts::of_swarm(view));
    }
    if own.is_called {
        items.extend(peer::removed(view));
    }
    let mut items: BTreeMap<_, _> = items.into_iter().map(|item| (item.key(), item)).collect();
    items.remove(&AssignmentKey::Peer(node));
    items
}

/// What to send to a node that was told `old` and is to know `new`. A task's status alone is not
/// sent back to the node that it came from.
pub fn diff(
    old: &BTreeMap<AssignmentKey, AssignmentItem>,
    new: &BTreeMap<AssignmentKey, AssignmentItem>,
) -> Assignments {
    let is_news = |(key, item): &(&AssignmentKey, &AssignmentItem)| {
        !old.get(key).is_some_and(|before| says_the_same(before, item))
    };
    Assignments {
        kind: AssignmentsKind::Incremental,
        set: new.iter().filter(is_news).map(|(_, item)| item.clone()).collect(),
        remove: old.keys().filter(|key| !new.contains_key(key)).copied().collect(),
    }
}

fn says_the_same(before: &AssignmentItem, item: &AssignmentItem) -> bool {
    let (AssignmentItem::Task(before), AssignmentItem::Task(item)) = (before, item) else {
        return before == item;
    };
    let Assignment {
        task,
        service,
        name,
        created_at: _,
        desired,
        status: _,
        grant,
        ports,
        registry_auth,
        restart,
        kill,
    } = &**before;
    (task, service, name, desired) == (&item.task, &item.service, &item.name, &item.desired)
        && (grant, ports, registry_auth) == (&item.grant, &item.ports, &item.registry_auth)
        && (restart, kill) == (&item.restart, &item.kill)
}

/// A task as its node is to know it.
fn assignment(view: &View, task: &Task) -> Option<Assignment> {
    let spec = view.spec_of(task)?;
    // Without its service, a task's tenant is unknown, and the task would start unconfined.
    let is_orphan = !task.meta.stack.is_empty() && view.service(task.service).is_none();
    Some(Assignment {
        task: task.id,
        service: task.service,
        name: task.name(&spec.name),
        created_at: task.meta.created_at,
        desired: if is_orphan { skep_api::TaskState::Remove } else { task.desired },
        status: task.status.clone(),
        grant: grant(view, task)?,
        ports: task.ports.clone(),
        registry_auth: spec.task.component.registry_auth.clone(),
        restart: policy::own_restart(view, task, &spec.task.restart),
        kill: task.kill,
    })
}

/// The secrets and configs that a task reads. One that is gone does not hold the task back.
fn contents(view: &View, task: &Task) -> Vec<AssignmentItem> {
    let Some(spec) = view.spec_of(task) else { return Vec::new() };
    let component = &spec.task.component;
    let secrets = component.secrets.iter().filter_map(|reference| view.secret(reference.id));
    let secrets = secrets.map(|s| AssignmentItem::Secret(s.id, s.spec.data.clone()));
    let configs = component.configs.iter().filter_map(|reference| view.config(reference.id));
    let configs = configs.map(|c| AssignmentItem::Config(c.id, c.spec.data.clone()));
    secrets.chain(configs).collect()
}
