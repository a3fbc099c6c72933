//! [Held](Node::is_held) nodes: those of an earlier release, whose calls the managers refuse.
//!
//! Such a node keeps running its cached assignments. It reports nothing, and stops nothing.
//!
//! | situation | result |
//! |---|---|
//! | it is silent, also for a new leader | it is not marked down, and its tasks stay in names, ports and routes |
//! | a task needs a node | it gets none, also of a global service |
//! | an update or rotation reaches its task | a replicated service waits; a global one catches up after the upgrade |
//! | it no longer fits its task, or the service would rebalance, scale down by itself or sleep | nothing |
//! | it is the home of a store | the store's users start only on nodes that already ran one, because it admits no others |
//! | it is drained | only its tasks without volumes and without such a store are replaced |
//! | it is removed, which needs `--force` | its tasks are replaced, as those of any removed node |
//! | a recovery has taken its Raft seat | it is down |
//! | it is upgraded and opens a session | it is an ordinary node with the same tasks |

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use skep_api::{Id, Node, Result, Service, StoreIdentity, StoreRecord, Task};

use crate::query::mounts::has_volumes;
use crate::query::stores::{task_owner, uses_stores};
use crate::state::{View, refused};

/// Whether `task` has not ended, and is on a held node.
pub(crate) fn has(view: &View, task: &Task) -> bool {
    !task.status.state.is_terminal() && task.node.is_some_and(|node| is_held(view, node))
}

/// Whether a held node has an active task of `service`.
pub(crate) fn has_task_of(view: &View, service: &Service) -> bool {
    view.spread_of(service.id).any(|(node, _)| is_held(view, node))
}

/// Whether `task` stays even if its node is drained: it would go on writing to its volumes, or its
/// successor might not reach its store.
pub(crate) fn keeps(view: &View, task: &Task) -> bool {
    has(view, task)
        && (view.spec_of(task).is_some_and(|spec| has_volumes(spec))
            || store_clients(view, task).is_some())
}

/// The only nodes from which `task` can use its stores, if the home of one is held. They have run a
/// task of the stores' owner since that home was last told of its clients.
pub(crate) fn store_clients(view: &View, task: &Task) -> Option<BTreeSet<Id<Node>>> {
    view.service(task.service).filter(|service| uses_stores(service))?;
    let owner = task_owner(view, task)?;
    let own = view.all::<StoreRecord>().filter(|(name, _)| {
        let is_shared = StoreIdentity::split_name(name).1.is_none();
        is_shared && name.split_once('/').is_some_and(|(of, _)| of == owner)
    });
    let homes = own.filter_map(|(_, record)| view.node(record.home.node()?));
    let since = homes.filter(|home| home.is_held()).map(|home| home.status.since).min()?;
    let recent = view.tasks().filter(|it| !it.status.state.is_terminal() || it.status.at >= since);
    let users = recent.filter(|it| task_owner(view, it).is_some_and(|of| of == owner));
    Some(users.filter_map(|it| it.node).collect())
}

/// Refuses a request that needs the cooperation of a held node.
pub(crate) fn check(view: &View, node: Id<Node>) -> Result<()> {
    let Some(node) = view.node(node).filter(|node| node.is_held()) else { return Ok(()) };
    Err(refused(format!("node {} needs an upgrade", node.description.hostname)).hint(
        "upgrade it to the managers' version of Skep, or remove it with `skep node rm --force`",
    ))
}

fn is_held(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(Node::is_held)
}
