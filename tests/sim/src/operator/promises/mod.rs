//! The promises to users, one file each.
//!
//! They judge by the [`Model`]. From the store they read only what `inspect` shows, and never ask the
//! cores which versions are live or which tasks are up to date.

mod counted;
mod listed;
mod pinned;
mod placed;
mod predicted;
mod protected;
mod restorable;
mod restored;
mod rotated;
mod serving;
mod truthful;
mod unchanged;
mod whole;

use skep_api::{Availability, Id, Node, NodeState, Task, TaskState, Time};
use skep_manager_core::View;
use skep_manager_core::backup::restore::StackRestore;

use super::{Model, STACK};
use crate::group::Applied;
use crate::invariants::Checked;

/// The result of each check, with its promise's name.
pub(crate) type Verdicts = Vec<(&'static str, Checked)>;

/// After a command was admitted or refused.
pub(crate) fn commanded(model: &Model, view: &View) -> Verdicts {
    vec![
        ("whole", whole::abort(model)),
        ("whole", whole::in_store(model, view)),
        ("restorable", restorable::offers(model, view)),
        ("predicted", predicted::dry_run(model, view)),
    ]
}

/// After an entry was applied.
pub(crate) fn applied(model: &Model, applied: &Applied) -> Verdicts {
    // A restore stops healthy tasks on purpose.
    let is_restoring = applied.before.get::<StackRestore>(STACK).is_some();
    vec![
        ("placed", if is_restoring { Ok(()) } else { placed::stops(model, applied) }),
        ("serving", if is_restoring { Ok(()) } else { serving::stops(model, applied) }),
        ("pinned", pinned::tasks(model, applied)),
        ("unchanged", unchanged::write(model, applied)),
        ("unchanged", unchanged::afterwards(model, applied)),
        ("predicted", predicted::deploy(model, applied)),
        ("restorable", restorable::rollback(model, applied)),
        ("rotated", rotated::spec(model, &applied.after)),
        ("whole", whole::in_store(model, &applied.after)),
        ("truthful", truthful::completion(model, applied)),
        ("truthful", truthful::migration(model, applied)),
    ]
}

/// After assignments were sent to a node.
pub(crate) fn sent(model: &Model, view: &View, node: Id<Node>) -> Verdicts {
    let Some(wanted) = model.assignments.get(&node) else { return Vec::new() };
    vec![
        ("protected", protected::routes(model, view, wanted)),
        ("protected", protected::logins(model, wanted)),
        ("whole", whole::on_node(model, view, wanted)),
        ("truthful", truthful::rotation(model, view, wanted)),
    ]
}

/// After the nodes have acted.
pub(crate) fn observed(model: &Model) -> Verdicts {
    vec![("restored", restored::sandboxes(model))]
}

/// While the leader has nothing to do.
pub(crate) fn rested(model: &Model, view: &View, now: Time) -> Verdicts {
    vec![("counted", counted::tasks(model, view)), ("listed", listed::faults(view, now))]
}

/// The conditions that must hold once the faults have stopped.
pub(crate) fn settled(model: &Model, view: &View) -> Verdicts {
    vec![
        ("serving", serving::recovered(model, view)),
        ("pinned", pinned::recovered(model, view)),
        ("rotated", rotated::everywhere(model, view)),
    ]
}

/// The healthy tasks that an entry stops or evicts, as they were, each with its node. Left out are
/// those on a node that is lost or drained, and those that changed while the entry was in flight.
fn stopped<'a>(
    model: &'a Model,
    applied: &'a Applied,
) -> impl Iterator<Item = (&'a Task, &'a Node)> {
    applied.tasks().filter_map(|(before, after)| {
        let task = before.filter(|task| task.is_wanted())?;
        let node = applied.before.node(task.node?)?;
        let is_left =
            node.status.state == NodeState::Down || node.spec.availability == Availability::Drain;
        let was_known = [&task.meta, &node.meta].iter().all(|meta| meta.version <= applied.seen);
        let is_evicted = after.is_some_and(|it| it.status.state == TaskState::Rejected);
        let is_stopped = match is_evicted {
            true => !model.shipped.refitted.contains(&node.id),
            false => !after.is_some_and(Task::is_wanted),
        };
        let has_service = applied.after.service(task.service).is_some();
        (is_stopped && was_known && has_service && !is_left && model.is_healthy(task, node))
            .then_some((task, node))
    })
}
