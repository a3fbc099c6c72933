//! Standby tasks, which let a node wake a service that is scaled to zero while no manager is reachable.
//!
//! The leader records which nodes run such a service. While it sleeps, each of them is assigned a task
//! that is held at ACCEPTED, so that the node has a current grant but loads nothing. A standby task is
//! computed from the service: it is not stored, and holds no resources.
//!
//! | the service | a recorded node has a standby task |
//! |---|---|
//! | is awake | no |
//! | sleeps | yes |
//! | ... but the node is paused, drained, or no longer allowed to run it | no |
//! | ... but the node has an earlier copy of its volume | no |
//! | ... but it has secrets and no `offline_secrets` | no: secrets leave a node with their last task |
//! | ... but it needs generic resources, serial ports, or addresses of its own (`dnsrr`) | no: only managers allocate those |

use skep_api::{Availability, Id, Node, Service, Slot, Task, TaskAddress, TaskState};

use crate::query::constraint::Constraint;
use crate::query::mounts::Mounts;
use crate::query::node_labels::LabelReads;
use crate::query::tenancy::allowed::is_barred;
use crate::state::{Change, Standby, View, networks};

/// The nodes that are recorded for one service. The record is written when they change.
const NODES_MAX: usize = 64;

impl Standby {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = Id<Node>> {
        self.slots.keys().copied()
    }

    /// All records, by service.
    pub(crate) fn all(view: &View) -> impl Iterator<Item = (Id<Service>, &Self)> {
        view.all::<Self>().filter_map(|(key, record)| Some((key.parse().ok()?, record)))
    }
}

/// The changes that bring the records of the nodes that run each service up to date.
pub fn record_standbys(view: &View) -> Vec<Change> {
    let puts = view.scaling_to_zero().filter_map(|service| {
        let record = running(view, service);
        let is_new =
            !record.slots.is_empty() && view.get_by_id::<Standby>(service.id) != Some(&record);
        is_new.then(|| view.put_record(&service.id.to_string(), "", &record))
    });
    let scales = |service: &Service| service.scale_to_zero().is_some();
    let unused = Standby::all(view).filter(|(id, _)| !view.service(*id).is_some_and(scales));
    let removals = unused.filter_map(|(id, _)| view.remove_record::<Standby>(&id.to_string()));
    puts.chain(removals).collect()
}

/// The standby tasks of `service`.
pub(crate) fn tasks_of(view: &View, service: &Service) -> Vec<Task> {
    let slots = view.get_by_id::<Standby>(service.id).into_iter().flat_map(|record| &record.slots);
    slots.filter_map(|(node, slot)| task(view, service, *node, *slot)).collect()
}

/// The standby tasks of `node`.
pub(crate) fn tasks_on(view: &View, node: Id<Node>) -> Vec<Task> {
    let tasks = view.all::<Standby>().filter_map(|(key, record)| {
        let slot = *record.slots.get(&node)?;
        task(view, view.service(key.parse().ok()?)?, node, slot)
    });
    tasks.collect()
}

/// The standby tasks of all nodes.
pub(crate) fn tasks(view: &View) -> Vec<Task> {
    let services = Standby::all(view).filter_map(|(service, _)| view.service(service));
    services.flat_map(|service| tasks_of(view, service)).collect()
}

fn running(view: &View, service: &Service) -> Standby {
    let mut record = Standby::default();
    let runs = |task: &&Task| task.is_wanted() && task.status.state == TaskState::Running;
    for task in view.tasks_of(service.id).filter(runs) {
        let node = task.node.and_then(|node| view.node(node));
        if let Some(node) = node
            && record.slots.len() < NODES_MAX
        {
            record.slots.entry(node.id).or_insert(task.slot.number());
        }
    }
    record
}

fn task(view: &View, service: &Service, node: Id<Node>, slot: u64) -> Option<Task> {
    let node = view.node(node).filter(|_| service.is_asleep())?;
    let spec = &service.spec.task;
    let holds = |text: &String| Constraint::parse(text).is_ok_and(|one| one.holds(node));
    let has_secrets = spec.component.secrets.is_empty()
        || view.service_settings(service).options.offline_secrets.is_some();
    let is_possible = has_secrets
        && spec.reservations.generic.is_empty()
        && view.service_settings(service).options.devices.is_empty()
        && view.service_settings(service).options.docker_api.is_none()
        && node.spec.availability == Availability::Active
        && spec.placement.constraints.iter().all(holds);
    if !is_possible {
        return None;
    }
    let id = Id::from_u128(service.id.as_u128() ^ node.id.as_u128());
    let mut task = Task::new(id, service, Slot::Number(slot));
    if view.tenant_of_service(service.id).is_some() {
        task.meta.stack.clone_from(&service.meta.stack);
    }
    task.meta.created_at = service.demand?.at;
    task.node = Some(node.id);
    task.desired = TaskState::Accepted;
    task.status.state = TaskState::Accepted;
    task.ports.clone_from(&service.endpoint.ports);
    // No task can have the service's virtual address, so using it needs no allocation.
    for network in networks(&service.spec) {
        let vip = service.endpoint.virtual_ips.iter().find(|vip| vip.network == network)?;
        task.addresses.push(TaskAddress { network, addr: vip.addr });
    }
    let names = Mounts::of(view, &task).map(|it| it.portable_names()).unwrap_or_default();
    if names.iter().any(|name| view.earlier_copy(name, node.id).is_some()) {
        return None;
    }
    let has_labels = LabelReads::of_task(view, &task, &service.spec).obstacle(node).is_none();
    (has_labels && !is_barred(view, &task)).then_some(task)
}

#[cfg(test)]
mod tests;
