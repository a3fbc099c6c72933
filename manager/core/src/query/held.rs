//! [Held](Node::is_held) nodes: those of an earlier release, whose calls the managers refuse.
//!
//! Such a node keeps running its cached assignments. It reports nothing, and stops nothing.
//!
//! | situation | result |
//! |---|---|
//! | it is silent, also for a new leader | it is not marked down, and its tasks stay in names, ports and routes |
//! | a task needs a node | it gets none, also of a global service |
//! | an update or rotation reaches its task | a replicated service waits; a global one catches up after the upgrade |
//! | a change ends every task of a service that it knows | its ports, routes and callers of that service fail, which the change lists as a loss |
//! | `exec`, `logs`, a promotion, or a move of a store or a copy of a volume needs it | the error says that it needs an upgrade |
//! | it no longer fits its task, or the service would rebalance, scale down by itself or sleep | nothing |
//! | it is the home of a store | the store's users start only on nodes that already ran one, because it admits no others |
//! | it is drained | only its tasks without volumes and without such a store are replaced |
//! | it is removed, which needs `--force` | its tasks are replaced, as those of any removed node |
//! | a recovery has taken its Raft seat | it is down |
//! | it is upgraded and opens a session | it is an ordinary node with the same tasks |

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use skep_api::{Id, Node, NodeState, Result, Service, StoreIdentity, StoreRecord, Task, TaskState};

use crate::query::mounts::has_volumes;
use crate::query::stores::{task_owner, uses_stores};
use crate::state::{View, refused};

const REMEDY: &str = "upgrade it to the managers' version of Skep";

/// Whether `task` has not ended, and is on a held node.
pub(crate) fn has(view: &View, task: &Task) -> bool {
    !task.status.state.is_terminal() && task.node.is_some_and(|node| is_held(view, node))
}

/// Whether a held node has an active task of `service`.
pub(crate) fn has_task_of(view: &View, service: &Service) -> bool {
    view.spread_of(service.id).any(|(node, _)| is_held(view, node))
}

/// Whether `task` runs, and did so when the held `node` was last told of the swarm's tasks.
pub(crate) fn knows(node: &Node, task: &Task) -> bool {
    // Until the leader marks it as silent, `since` is the start of its last session.
    let was_told = |at| node.status.state == NodeState::Ready || at <= node.status.since;
    task.status.state == TaskState::Running
        && (task.node == Some(node.id) || task.status.started_at.is_some_and(was_told))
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
    let checked = view.node(node).map_or(Ok(()), check_not_held);
    checked
        .map_err(|error| error.hint(format!("{REMEDY}, or remove it with `skep node rm --force`")))
}

/// Refuses a request to a held node that only its upgrade makes possible.
pub fn check_not_held(node: &Node) -> Result<()> {
    if !node.is_held() {
        return Ok(());
    }
    Err(refused(format!("node {} needs an upgrade", node.description.hostname)).hint(REMEDY))
}

fn is_held(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(Node::is_held)
}
