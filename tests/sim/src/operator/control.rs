//! The steps between admission and proposal, in the order of `manager/src/control/write.rs`.

use skep_api::{Provenance, Result};
use skep_manager_core::certificates::admit_route_secrets;
use skep_manager_core::replication::admit_replication;
use skep_manager_core::{
    Change, Object, View, admit_owner, admit_ports, admit_routes, admit_store_scopes,
    admit_tenant_limits, admit_volumes, admit_workload, backup, note_interfaces,
    note_rollback_workloads, note_rollouts, note_triggers, revision,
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
    admit_owner(view, None, &mut changes)?;
    admit_volumes(view, None, &mut changes)?;
    note_rollouts(view, &mut changes);
    admit_tenant_limits(view, &changes)?;
    admit_store_scopes(view, &changes)?;
    admit_replication(view, &changes)?;
    admit_ports(view, None, &changes, PORTS_MAX)?;
    admit_routes(view, view, &changes)?;
    backup::admit(view, &changes)?;
    admit_route_secrets(view, None, &changes, |_, _| Ok(()))?;
    let origin = ("operator", &Provenance::default(), view.time());
    changes.extend(revision::record(view, &changes, origin, &|_| Vec::new()));
    Ok(changes)
}
