//! Which nodes offer a port, and which task has it. An I2C address, a GPIO line and an SPI device
//! each count as a port.
//!
//! | situation | result |
//! |---|---|
//! | a node does not offer one of a task's ports | the task does not go there |
//! | an active task on the node has the port, by any of its paths | the task does not go there |
//! | ... and it is the one that the task replaces | the task may be prepared beside it |
//! | a slot had the port last, and its next task needs it | that task is placed before all others |
//! | a node lacks a port of a global service | it gets no task |
//! | ... but it offers the ports of an earlier task of the service | it takes part in the update, so a wrong path does not stop all nodes at once |
//! | ... and a rollback returns to ports that it never had | it gets no task |
//!
//! A task that was told to stop holds no port here. Its node makes the next task wait for it, which
//! also covers the time in which that node is offline.

use skep_api::{
    Device, Id, Mode, Node, Note, Service, ServiceSpec, Slot, Task, UpdateOrder, UpdateState,
};

use super::constraint;
use crate::state::{View, name_some, warnings};

/// The serial ports that a task requests.
pub(crate) fn of<'a>(view: &'a View, task: &Task) -> &'a [Device] {
    view.task_settings(task).map(|settings| settings.options.devices.as_slice()).unwrap_or_default()
}

/// The first of `devices` that the node does not offer.
pub(crate) fn missing<'a>(node: &Node, devices: &'a [Device]) -> Option<&'a Device> {
    devices.iter().find(|device| node.description.serial_port(&device.source).is_none())
}

/// Whether two lists have one of the node's ports in common.
pub(crate) fn overlap(node: &Node, ours: &[Device], theirs: &[Device]) -> bool {
    let port = |device: &Device| node.description.serial_port(&device.source);
    theirs.iter().filter_map(port).any(|taken| ours.iter().any(|our| port(our) == Some(taken)))
}

/// The tasks that have, or had, one of `devices` on the node.
fn users<'a>(view: &'a View, node: &Node, devices: &[Device]) -> Vec<&'a Task> {
    view.tasks_on(node.id).filter(|task| overlap(node, devices, of(view, task))).collect()
}

/// A task other than `predecessor` that has one of `devices` on the node.
pub(crate) fn holder<'a>(
    view: &'a View,
    node: &Node,
    devices: &[Device],
    predecessor: Option<&Task>,
) -> Option<&'a Task> {
    // A standing task has its devices only during a run, for which others wait on the node.
    let mut users = users(view, node, devices).into_iter().filter(|task| !task.is_standing());
    users.find(|task| task.is_active() && predecessor.is_none_or(|before| before.id != task.id))
}

/// The node on which the slot of `task` was the last to have its ports.
pub(crate) fn kept_node(view: &View, task: &Task) -> Option<Id<Node>> {
    let age = |task: &&Task| (task.meta.created_at, task.id);
    let placed = view.tasks_in(task.service, task.slot).filter(|other| other.node.is_some());
    let node = view.node(placed.max_by_key(age)?.node?)?;
    let users = users(view, node, of(view, task));
    // A task that waited long for the port is older than its last user.
    let last = users.into_iter().max_by_key(|user| (user.status.started_at, age(user)))?;
    ((last.service, last.slot) == (task.service, task.slot)).then_some(node.id)
}

/// Whether the node's ports let it have a task of a global service.
pub(crate) fn suit_global(view: &View, service: &Service, node: &Node) -> bool {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    let devices = &view.service_settings(service).options.devices;
    let state = service.update_state();
    let joined_with_update = || {
        matches!(state, Some(RollbackStarted | RollbackPaused | RollbackCompleted))
            && view.tasks_in(service.id, Slot::Node(node.id)).all(|task| of(view, task) != devices)
    };
    missing(node, devices).is_none() || (had_ports(view, service, node) && !joined_with_update())
}

/// Whether the node offers the ports of one of its tasks of a global service.
fn had_ports(view: &View, service: &Service, node: &Node) -> bool {
    let offers = |devices: &[Device]| !devices.is_empty() && missing(node, devices).is_none();
    view.tasks_in(service.id, Slot::Node(node.id)).any(|task| offers(of(view, task)))
}

/// The warnings for a spec that requests serial ports.
pub fn device_warnings(view: &View, spec: &ServiceSpec) -> Vec<Note> {
    let (devices, name) = (&spec.options().devices, &spec.name);
    let mut warnings = Vec::new();
    if devices.is_empty() {
        return warnings;
    }
    if view.nodes().all(|node| missing(node, devices).is_some()) {
        let paths = Vec::from_iter(devices.iter().map(|device| device.source.as_str()));
        warnings.push(warnings::device_not_offered(
            name,
            paths.join(" and "),
            paths.join(" --allow-device "),
        ));
    }
    let kind = if devices.iter().any(|it| it.unit().is_some()) { "device" } else { "serial port" };
    let [blocking, stopping] = nodes_without_ports(view, spec, devices).unwrap_or_default();
    if let Some(nodes) = stopping {
        warnings.push(warnings::tasks_lack_device(name, kind, nodes));
    }
    if let Some(nodes) = blocking {
        warnings.push(warnings::update_lacks_device(name, kind, nodes));
    }
    let mut configs = spec.update.iter().chain(&spec.rollback);
    if configs.any(|config| config.order == Some(UpdateOrder::StartFirst)) {
        warnings.push(warnings::device_not_shared(name, kind));
    }
    warnings
}

/// The nodes of a global service that lack the ports of its new `spec`: those that take part in the
/// update, and those that lose their task.
fn nodes_without_ports(
    view: &View,
    spec: &ServiceSpec,
    devices: &[Device],
) -> Option<[Option<String>; 2]> {
    let service = view.service_named(&spec.name).filter(|_| spec.mode == Mode::Global)?;
    let lacks = |node: &&Node| missing(node, devices).is_some() && constraint::all_hold(spec, node);
    let (blocking, mut stopping): (Vec<_>, Vec<_>) =
        view.nodes().filter(lacks).partition(|node| had_ports(view, service, node));
    stopping.retain(|node| view.tasks_in(service.id, Slot::Node(node.id)).any(Task::is_wanted));
    let hostname = |node: &Node| node.description.hostname.clone();
    Some([blocking, stopping].map(|nodes| name_some(nodes.into_iter().map(hostname))))
}
