//! The promises to users, one file each.
//!
//! They judge by the [`Model`]. From the store they read only what `inspect` shows, and never ask the
//! cores which versions are live or which tasks are up to date.

mod protected;
mod serving;
mod truthful;
mod whole;

use skep_api::{Id, Node};
use skep_manager_core::View;

use super::Model;
use crate::group::Applied;
use crate::invariants::Checked;

/// The result of each check, with its promise's name.
pub(crate) type Verdicts = Vec<(&'static str, Checked)>;

/// After a command was admitted or refused.
pub(crate) fn commanded(model: &Model, view: &View) -> Verdicts {
    vec![("whole", whole::abort(model)), ("whole", whole::in_store(model, view))]
}

/// After an entry was applied.
pub(crate) fn applied(model: &Model, applied: &Applied) -> Verdicts {
    vec![
        ("serving", serving::stops(model, applied)),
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

/// The conditions that must hold once the faults have stopped.
pub(crate) fn settled(model: &Model, view: &View) -> Verdicts {
    vec![("serving", serving::recovered(model, view))]
}
