//! Tasks that stay on a node that is down (`skep.stay_on_disconnect`).
//!
//! | situation | result |
//! |---|---|
//! | the node of a running task is down | the task keeps its slot and address, and is never orphaned |
//! | the node returns | no change: the task is still wanted |
//! | the node is drained or removed, or the option is turned off | the task is replaced as usual |
//! | the service is updated | the slot is updated when the node returns |

use skep_api::{Id, Service, Task};

use super::SlotKey;
use crate::query::tasks::stays;
use crate::state::View;

/// The host names of the nodes that are down and keep tasks of `service`, sorted.
pub fn disconnected_nodes(view: &View, service: &Service) -> Vec<String> {
    let nodes = staying(view, service).filter_map(|task| view.node(task.node?));
    let mut names: Vec<_> = nodes.map(|node| node.description.hostname.clone()).collect();
    names.sort();
    names.dedup();
    names
}

/// The tasks of `service` that stay on nodes that are down.
pub(super) fn staying<'a>(view: &'a View, service: &Service) -> impl Iterator<Item = &'a Task> {
    let settings = view.service_settings(service);
    let may_stay = (settings.options.stays_on_disconnect || settings.is_scheduled)
        && view.nodes_down().next().is_some();
    let tasks = may_stay.then(|| view.tasks_of(service.id));
    tasks.into_iter().flatten().filter(|task| stays(view, task))
}

/// The slots of a service with active tasks on lost nodes. Its spec decides whether they stay.
pub(super) fn slots(view: &View, service: Id<Service>) -> Vec<SlotKey> {
    let nodes = view.spread_of(service).filter(|(node, _)| view.is_lost(*node));
    let tasks = nodes.flat_map(|(node, _)| view.tasks_on(node));
    tasks.filter(|task| task.service == service).map(|task| (service, task.slot)).collect()
}
