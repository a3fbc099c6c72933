//! The counts equal the tasks that really serve.

use std::collections::BTreeSet;

use skep_api::{Availability, Mode, Node, NodeState, Service, Slot, Task};
use skep_manager_core::{DeviceProgress, View, device_states, service_status};

use crate::invariants::Checked;
use crate::operator::Model;
use crate::operator::app::{self, Placement, Release};

/// `service ls` agrees with the sandboxes, once each node is down or has reported everything.
pub(super) fn tasks(model: &Model, view: &View) -> Checked {
    let is_known = |node: &Node| is_down(node) || model.reported.contains(&node.id);
    let Some(web) = app::web(view).filter(|_| view.nodes().all(is_known)) else { return Ok(()) };
    let runs = |task: &&Task| {
        model.running.contains(&task.id)
            && !task.status.state.is_terminal()
            && task.node.and_then(|node| view.node(node)).is_some_and(|node| !is_down(node))
    };
    let (running, shown) =
        (Vec::from_iter(view.tasks_of(web.id).filter(runs)), service_status(view, web));
    let (count, desired) = match web.spec.mode {
        Mode::Replicated { replicas } => (running.len(), replicas..=replicas),
        _ => {
            let serving = running.iter().filter(|task| task.is_wanted());
            let serving = BTreeSet::from_iter(serving.map(|task| task.slot));
            let is_owed = |node: &&Node| {
                serving.contains(&Slot::Node(node.id)) || is_owed(model, view, web, node)
            };
            let owed = view.nodes().filter(is_owed).count() as u64;
            let usable = view.nodes().filter(|it| it.spec.availability != Availability::Drain);
            (serving.len(), owed..=usable.count() as u64)
        }
    };
    if shown.running != count as u64 || !desired.contains(&shown.desired) {
        return Err(format!("the service shows {shown:?}, but {count} of {desired:?} serve"));
    }
    for device in
        device_states(view, web).iter().filter(|it| it.progress == DeviceProgress::Running)
    {
        let release =
            view.spec(web.id, device.target.version).and_then(|it| Release::number_of(it));
        let mut own = running.iter().filter(|task| task.node == Some(device.node.id));
        if !own.any(|task| model.tasks.get(&task.id).map(|it| it.release) == release) {
            let host = &device.node.description.hostname;
            return Err(format!("{host} is shown to run release {release:?}, but does not"));
        }
    }
    Ok(())
}

/// Whether a node should run a global service, however its tasks fare.
fn is_owed(model: &Model, view: &View, web: &Service, node: &Node) -> bool {
    let is_pinned = model.shipped.pins.contains_key(&node.id);
    let mut earlier = model.shipped.earlier_placements.iter();
    let is_selected = Placement::of(&web.spec).matches(node) && earlier.all(|it| it.matches(node));
    let has_had_task = view.tasks_in(web.id, Slot::Node(node.id)).next().is_some();
    let is_available = match node.spec.availability {
        Availability::Active => true,
        Availability::Pause => has_had_task,
        Availability::Drain => false,
    };
    is_available
        && (is_pinned || (is_selected && (model.policy.stays_on_disconnect || !is_down(node))))
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}
