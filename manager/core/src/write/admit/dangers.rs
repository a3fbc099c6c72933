//! Decides which dangers stop a write.
//!
//! | the danger | result |
//! |---|---|
//! | is in the stored version too | a note, because an earlier write introduced it |
//! | is in a rollback or a restore | a note |
//! | has a key that the caller has accepted | a note |
//! | otherwise | the write is refused |

use skep_api::{Danger, Error, Note, Result, Service, ServiceSpec, Warnings};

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
