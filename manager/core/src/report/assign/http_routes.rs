//! The items that let every node serve a service's routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_api::{
    AssignmentItem, PortConfig, RouteBackend, RouteSpec, RoutedTask, Service, ServiceRoutes, Tenant,
};

use super::route;
use crate::query::live::retention;
use crate::query::nodes::places;
use crate::query::tenancy::policy::allows_host;
use crate::state::View;
use crate::write::routes::passwords;

/// The routes, their password files, their tasks, and the addresses of those tasks' nodes.
pub(super) fn items(view: &View, service: &Service) -> Vec<AssignmentItem> {
    let Some(routes) = view.routes_item(service.id) else { return Vec::new() };
    let tenant = view.tenant_of_stack(&service.meta.stack);
    // The hosts of a suspended tenant look like those of a removed one.
    if tenant.is_some_and(|tenant| tenant.suspended) {
        return Vec::new();
    }
    let served = retention::served(view, service);
    let routes = match served.len() {
        0 => return Vec::new(),
        count if count == routes.routes.len() => routes.clone(),
        _ => Arc::new(ServiceRoutes::new(service.id, served.into_iter().cloned().collect())),
    };
    let tasks = routed_tasks(view, service).collect();
    let mut backend =
        RouteBackend::from(route::port_route(view, service, &PortConfig::default(), tasks));
    backend.scales_to_zero = service.scale_to_zero().is_some();
    let mut items = places(view, backend.nodes().collect::<BTreeSet<_>>());
    items.push(AssignmentItem::Backend(Arc::new(backend)));
    match routes.routes.iter().any(RouteSpec::has_options) {
        true => items.extend(with_options(view, service, tenant, ServiceRoutes::clone(&routes))),
        false => items.push(AssignmentItem::Routes(routes)),
    }
    items
}

/// The item for routes with options, and their password files.
fn with_options(
    view: &View,
    service: &Service,
    tenant: Option<&Tenant>,
    mut item: ServiceRoutes,
) -> Vec<AssignmentItem> {
    if let Some(tenant) = tenant {
        item.tenant = Some(tenant.id.clone());
        // Options take effect without a task, so stopping the tasks does not revoke a host.
        for route in item.routes.iter_mut().filter(|it| !allows_host(view, tenant, &it.host)) {
            *route = route.closed();
        }
    }
    let mut items = Vec::new();
    let names: BTreeSet<_> = item.routes.iter().filter_map(passwords::secret_name).collect();
    for name in names {
        if let Some(secret) = passwords::file(view, service, name) {
            item.password_files.insert(name.to_owned(), secret.id);
            items.push(AssignmentItem::Secret(secret.id, secret.spec.data.clone()));
        }
    }
    items.push(AssignmentItem::Routes(Arc::new(item)));
    items
}

/// The tasks that receive routed requests.
pub(crate) fn routed_tasks(view: &View, service: &Service) -> impl Iterator<Item = RoutedTask> {
    view.tasks_of(service.id).filter(|task| route::serves(view, task)).filter_map(|task| {
        let node = view.node(task.node?)?;
        Some(RoutedTask { task: task.id, node: node.id })
    })
}
