//! No status shows a fault that the problems lack.

use skep_api::{Availability, NodeState, Service, Time, UpdateState};
use skep_manager_core::{DeviceProgress, HoldReason, View, device_states, problems};

use crate::invariants::Checked;

/// Compares the problems with `node ls`, `node targets` and `service inspect`.
pub(super) fn faults(view: &View, now: Time) -> Checked {
    let down = view.nodes().filter(|node| {
        node.status.state == NodeState::Down && node.spec.availability != Availability::Drain
    });
    let down = down.map(|node| (&node.description.hostname, "is down"));
    let faulty = view.services().filter_map(|it| Some((&it.spec.name, fault(view, it)?)));
    let shown = Vec::from_iter(down.chain(faulty));
    if shown.is_empty() {
        return Ok(());
    }
    let listed = problems::list(view, &[], now);
    // That problem stands for all services of its stack.
    if listed.iter().any(|problem| problem.kind == "restore-unfinished") {
        return Ok(());
    }
    match shown.iter().find(|(name, _)| !listed.iter().any(|problem| problem.object == **name)) {
        Some((name, fault)) => Err(format!("{name} {fault}, but has no problem")),
        None => Ok(()),
    }
}

fn fault(view: &View, service: &Service) -> Option<&'static str> {
    let state = service.update_status.as_ref().map(|status| status.state);
    if matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused)) {
        return Some("has a paused update");
    }
    device_states(view, service).iter().find_map(|it| match (it.progress, it.target.hold) {
        (DeviceProgress::Failing, _) => Some("fails on a device"),
        (DeviceProgress::Running, Some(HoldReason::RolledBack)) => {
            Some("was rolled back by a device")
        }
        _ => None,
    })
}
