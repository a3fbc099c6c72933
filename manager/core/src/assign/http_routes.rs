//! The items that let every node serve a service's routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_api::{Item, PortConfig, RouteBackend, RoutedTask, Service, capability};

use super::{peer, route};
use crate::store::View;

/// The routes, their tasks, and the addresses of those tasks' nodes.
pub(super) fn items(view: &View, service: &Service) -> Vec<Item> {
    let Some(routes) = view.routes_item(service.id) else { return Vec::new() };
    let tasks = routed_tasks(view, service).collect();
    let mut backend =
        RouteBackend::from(route::port_route(view, service, &PortConfig::default(), tasks));
    backend.scales_to_zero = view.service_settings(service).scale_to_zero.is_some();
    let mut items = peer::places(view, backend.nodes().collect::<BTreeSet<_>>());
    items.extend([Item::Routes(routes.clone()), Item::Backend(Arc::new(backend))]);
    items
}

/// The tasks that receive routed requests. A node of an earlier release would refuse them.
pub(crate) fn routed_tasks(view: &View, service: &Service) -> impl Iterator<Item = RoutedTask> {
    view.tasks_of(service.id).filter(|task| route::serves(view, task)).filter_map(|task| {
        let node = view.node(task.node?).filter(|node| node.description.has(capability::ROUTES))?;
        Some(RoutedTask { task: task.id, node: node.id })
    })
}
