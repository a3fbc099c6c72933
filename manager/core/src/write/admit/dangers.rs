//! Decides which dangers stop a write.
//!
//! | the danger | result |
//! |---|---|
//! | is in the stored version too | a note, because an earlier write introduced it |
//! | is in a rollback or a restore | a note |
//! | has a key that the caller has accepted | a note |
//! | otherwise | the write is refused |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Danger, Error, Note, Result, Service, ServiceSpec, Warnings};

use crate::state::{Change, StackVariables, View, name_some, warnings};
use crate::write::revision::{members, spec_digest};
use crate::write::stores::written_services;

/// The inputs that are remembered for a stack, and the length of their names. Real files have a few dozen.
const VARIABLES_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 255;

/// Applies the table's first row to the warnings about a new version of `stored`, whose present
/// version has the dangers `earlier`.
pub fn introduced(found: Warnings, earlier: &[Danger], stored: Option<&Service>) -> Warnings {
    let (old, new): (Vec<_>, Vec<_>) =
        found.dangers.into_iter().partition(|it| earlier.contains(it));
    let version = stored.map(version_of).unwrap_or_default();
    Warnings {
        notes: Warnings { notes: found.notes, dangers: old }.into_notes(),
        dangers: new.into_iter().map(|it| it.at(&version)).collect(),
    }
}

/// Removes the label with accepted keys from `specs`, and returns the keys. The label belongs to one
/// request, so it is never stored.
pub fn take_accepted<'a>(specs: impl IntoIterator<Item = &'a mut ServiceSpec>) -> String {
    Vec::from_iter(specs.into_iter().filter_map(|it| it.labels.remove(Danger::LABEL))).join(",")
}

/// Remembers which inputs of a stack's files the client had: variables, and `KIND NAME` for others.
pub(crate) fn record_variables(
    view: &View,
    stack: &str,
    variables: &BTreeMap<String, bool>,
    changes: &[Change],
) -> Option<Change> {
    let stored = view.get::<StackVariables>(stack);
    let set = variables.iter().filter(|(name, is_set)| **is_set && name.len() <= NAME_BYTES_MAX);
    let names = set.take(VARIABLES_MAX).map(|it| it.0.clone()).collect();
    let mut next = StackVariables { names, ..stored.cloned().unwrap_or_default() };
    let lacking = lacking(view, stack, variables);
    if !lacking.is_empty() {
        let replaced = written_services(changes).into_keys().filter_map(|id| view.service(id));
        next.earlier_specs = replaced.map(|it| spec_digest(view, &it.spec)).collect();
        next.earlier_names = lacking;
    }
    match stored {
        // A client that sends none, such as `skep up`, says nothing about them.
        _ if variables.is_empty() => None,
        Some(stored) if *stored == next => None,
        _ if next == StackVariables::default() => view.remove_record::<StackVariables>(stack),
        _ => Some(view.put_record(stack, stack, &next)),
    }
}

/// The inputs of the stack's present specs that a deploy lacks. `KIND *` stands for the unlisted ones of a kind.
fn lacking(view: &View, stack: &str, variables: &BTreeMap<String, bool>) -> BTreeSet<String> {
    let Some(stored) = view.get::<StackVariables>(stack) else { return BTreeSet::new() };
    let is_earlier = |it: &Service| stored.earlier_specs.contains(&spec_digest(view, &it.spec));
    let has_returned = !stored.earlier_specs.is_empty() && members(view, stack).any(is_earlier);
    let had = stored.names.iter().chain(stored.earlier_names.iter().filter(|_| has_returned));
    let others = |name: &str| variables.get(&format!("{} *", name.split_once(' ')?.0));
    had.filter(|it| variables.get(*it).or_else(|| others(it)) == Some(&false)).cloned().collect()
}

/// The danger of a deploy from a shell or directory that lacks inputs of the last one. Any part of a spec can
/// then differ, such as a volume's name, a port's address or half of a key.
pub(crate) fn unset_variables(
    view: &View,
    stack: &str,
    variables: &BTreeMap<String, bool>,
    changes: &[Change],
) -> Option<Danger> {
    let versions = Vec::from_iter(members(view, stack).map(version_of));
    if versions.is_empty() || written_services(changes).is_empty() {
        return None;
    }
    let names = lacking(view, stack, variables).into_iter();
    let names = name_some(names.map(|it| it.replace(char::is_control, " ")))?;
    Some(warnings::unset_variables(stack, names).at(versions.join(",")))
}

/// Applies the other rows. `accepted` is `None` for a rollback or a restore.
pub(crate) fn judge(dangers: Vec<Danger>, accepted: Option<&str>) -> Result<Vec<Note>> {
    let Some(accepted) = accepted else {
        return Ok(dangers.into_iter().map(Danger::into_note).collect());
    };
    Danger::require_accepted(dangers, accepted).map_err(|error| {
        let label = |hint| format!("{hint} (or the service label {} to that value)", Danger::LABEL);
        Error { hint: error.hint.map(label), ..error }
    })
}

/// Changes with every write of the service's spec, so that a key accepts no later danger.
pub(crate) fn version_of(service: &Service) -> String {
    format!("{}/{}", service.id, service.spec_version.0)
}
