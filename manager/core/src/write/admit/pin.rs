//! Admission of pins. [`crate::query::targets::pin`] describes their effect.

use skep_api::{
    Error, ErrorKind, Id, Mode, Node, Note, Result, Service, Slot, Task, TaskState, excerpt,
};

use crate::query::live::live_versions;
use crate::query::nodes::has_target;
use crate::query::owned_slot::{last_established, release};
use crate::query::rollout;
use crate::query::targets::pin::key;
use crate::query::updates::replaces_tasks;
use crate::state::{Change, KeptWorkload, Object, Pin, View, name_some, not_found, warnings};

/// The result of pinning or unpinning a node.
#[derive(Debug, Default)]
pub struct PinOutcome {
    /// The changes to propose.
    pub changes: Vec<Change>,
    /// The names of the services that are now pinned, or no longer.
    pub services: Vec<String>,
    /// What a pin does not cover.
    pub warnings: Vec<Note>,
}

impl PinOutcome {
    /// A write of the node has it reconciled, and names it in the audit log.
    pub(crate) fn for_node(mut self, node: &Node) -> Self {
        if !self.changes.is_empty() {
            self.changes.push(Change::Update(Object::Node(node.clone())));
        }
        self.services.sort();
        self
    }
}

/// Admits pinning the global services of `stack`, or all, on a node. Existing pins stay as they are.
pub fn admit_pin_node(view: &View, node: Id<Node>, stack: Option<&str>) -> Result<PinOutcome> {
    let node = view.node(node).ok_or_else(|| not_found("node", &node.to_string()))?;
    let (mut outcome, mut uncovered) = (PinOutcome::default(), Vec::new());
    for service in services_of(view, stack)?.filter(|service| service.job.is_none()) {
        let is_here = |task: &Task| task.service == service.id && task.is_wanted();
        if Pin::of(view, service.id, Slot::Node(node.id)).is_some() {
            outcome.services.push(service.spec.name.clone());
        } else if let Some(task) = task_to_pin(view, service, node)? {
            let workload = rollout::workload(view, task).cloned().map(KeptWorkload);
            let pin = Pin {
                service: service.id,
                node: node.id,
                version: task.spec_version.0,
                workload,
                spec: None,
            };
            outcome.changes.extend(crate::query::live::retention::guard(view, service));
            outcome.changes.push(pin.put(view, service));
            outcome.services.push(service.spec.name.clone());
        } else if view.tasks_on(node.id).any(is_here) {
            uncovered.push(service.spec.name.clone());
        }
    }
    let name = &node.description.hostname;
    if outcome.services.is_empty() {
        let scope = stack.map(|stack| format!(" of stack {stack}")).unwrap_or_default();
        let message =
            format!("node {name} runs no global service{scope}, and only those can be pinned");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("give a device's services `mode: global`, and select it with a constraint"));
    }
    outcome
        .warnings
        .extend(name_some(uncovered.into_iter()).map(|names| warnings::unpinned(name, names)));
    Ok(outcome.for_node(node))
}

/// Admits removing those pins. The node then gets the services' current versions.
pub fn admit_unpin_node(view: &View, node: Id<Node>, stack: Option<&str>) -> Result<PinOutcome> {
    let node = view.node(node).ok_or_else(|| not_found("node", &node.to_string()))?;
    let mut outcome = PinOutcome::default();
    for service in services_of(view, stack)? {
        if let Some(removal) = view.remove_record::<Pin>(&key(service.id, node.id)) {
            outcome.changes.push(removal);
            outcome.services.push(service.spec.name.clone());
        }
    }
    Ok(outcome.for_node(node))
}

pub(super) fn services_of<'a>(
    view: &'a View,
    stack: Option<&'a str>,
) -> Result<impl Iterator<Item = &'a Service>> {
    let is_selected = move |service: &&Service| stack.is_none_or(|it| service.meta.stack == it);
    let mut services = view.services().filter(is_selected).peekable();
    match stack {
        Some(stack) if stack.is_empty() || services.peek().is_none() => {
            Err(Error::not_found(format!("stack `{}` not found", excerpt(stack)))
                .hint("`skep stack ls` lists the stacks"))
        }
        _ => Ok(services),
    }
}

/// The task of a global service that runs on `node`, or else the last one that did.
fn task_to_pin<'a>(view: &'a View, service: &Service, node: &Node) -> Result<Option<&'a Task>> {
    if service.spec.mode != Mode::Global || !has_target(view, service, node) {
        return Ok(None);
    }
    let slot = Slot::Node(node.id);
    let kept = view.tasks_in(service.id, slot).filter(|it| it.desired < TaskState::Remove);
    let running = kept.filter(|it| it.status.state == TaskState::Running);
    let running = running.max_by_key(|task| (task.is_wanted(), task.meta.created_at, task.id));
    if running.is_some_and(|task| !task.status.is_established()) {
        let (node, service) = (&node.description.hostname, &service.spec.name);
        let message = format!("node {node} has yet to confirm its new version of {service}");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("pin it once that version has run for the update's `monitor` period"));
    }
    // A pin must not hold a version that never ran, or bring back one that failed and was given up.
    let is_usable = |task: &&Task| {
        let next =
            view.spec(service.id, crate::query::targets::target(view, service, slot).version);
        let is_next = view.spec_of(task).zip(next).is_some_and(|(a, b)| release::is_same(a, b));
        task.status.state != TaskState::Failed || (task.status.started_at.is_some() && is_next)
    };
    let task = running.or_else(|| last_established(view, service.id, slot).filter(is_usable));
    let can_return = |task: &&Task| {
        view.spec_of(task).is_some_and(|spec| rollout::is_whole(view, spec))
            && keeps_its_routes(view, service, task)
    };
    Ok(task.filter(can_return))
}

/// Whether the protection under which `task` was served is still known. It is not for a release that
/// stopped being live while its node was offline.
fn keeps_its_routes(view: &View, service: &Service, task: &Task) -> bool {
    let complete = rollout::previous_spec(view, service).unwrap_or(&service.spec);
    view.routes_of(service.id).is_empty()
        || live_versions(view, service).iter().any(|it| it.number == Some(task.spec_version))
        || view.spec_of(task).is_some_and(|own| !replaces_tasks(own, complete))
}
