//! The steps between a draft and its proposal, as in `Admission::plan` but without an audit log.

use skep_api::{Provenance, Result};
use skep_manager_core::{
    Admission, Change, Object, View, admit_workload, note_interfaces, note_rollback_workloads,
    note_triggers, revision,
};

use super::app::Release;
use super::model::Model;

/// More than the application publishes.
const PORTS_MAX: usize = 100;

/// Completes and checks the changes of a command.
pub(super) fn admitted(
    view: &View,
    model: &Model,
    mut changes: Vec<Change>,
) -> Result<Vec<Change>> {
    if changes.is_empty() {
        return Ok(changes);
    }
    for change in &mut changes {
        if let Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) =
            change
        {
            service.workload = Release::workload(&service.spec, &model.policy);
            admit_workload(service)?;
        }
    }
    note_interfaces(view, &mut changes, |_| Vec::new());
    note_rollback_workloads(view, &mut changes);
    note_triggers(view, &mut changes, |_| None)?;
    Admission { ports_max: PORTS_MAX, ..Admission::unrestricted() }.check(view, &mut changes)?;
    let origin = ("operator", &Provenance::default(), view.time());
    changes.extend(revision::record(view, &changes, origin, &|_| Vec::new()));
    Ok(changes)
}
