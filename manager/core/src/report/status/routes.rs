//! Explains why a route is failing.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Node, NodeState, OrderBy, RouteSpec, Service, ServiceSpec, Warnings};

use crate::query::live::retention;
use crate::report::assign::routed_tasks;
use crate::state::routes::bypass;
use crate::state::routes::merge::conflict;
use crate::state::{NodeFaults, View, name_some, warnings};
use crate::write::admit::open_port;
use crate::write::routes::{passwords, protections_differ};

/// Nodes write these errors, and every route repeats them.
const NODE_ERRORS_MAX: usize = 4;
const NODE_ERROR_CHARS_MAX: usize = 500;

/// A route and its state.
#[derive(Debug)]
pub struct RouteStatus<'a> {
    /// The route.
    pub route: &'a RouteSpec,
    /// Its service.
    pub service: &'a Service,
    /// How many tasks receive its requests.
    pub tasks: usize,
    /// Whether an earlier version of the service keeps it, or adds to its protection.
    pub is_retained: bool,
    /// Why it is failing, apart from its certificate.
    pub errors: Vec<String>,
    /// The first of those that only a change of the settings can end.
    pub(crate) misconfiguration: Option<String>,
}

/// The routes in `visible`, the caller's part of `view`, sorted by host and path.
pub fn route_statuses<'a>(view: &View, visible: &'a View) -> Vec<RouteStatus<'a>> {
    let of_nodes = node_errors(view, reported_error);
    // Nodes resolve a conflict in favour of the first service.
    let mut first = BTreeMap::new();
    let mut served = BTreeSet::new();
    for service in view.routed_services() {
        for route in retention::served(view, service) {
            first.entry((&route.host, &route.path)).or_insert((service.id, route));
            served.insert((service.id, &route.host, &route.path));
        }
    }
    let mut all = Vec::new();
    for service in visible.routed_services() {
        let tasks = routed_tasks(view, service).count();
        let task_errors = task_errors(view, service, tasks);
        for (index, route) in visible.routes_of(service.id).iter().enumerate() {
            if !served.contains(&(service.id, &route.host, &route.path)) {
                continue;
            }
            let declared = visible.declared_routes(service.id).get(index);
            let mut errors = of_nodes.clone();
            let needs_task = route.redirect_to.is_none() && route.maintenance.is_none();
            errors.extend(task_errors.iter().filter(|_| needs_task).cloned());
            let mut own = Vec::new();
            if let Some(secret) = passwords::secret_name(route)
                && passwords::file(view, service, secret).is_none()
            {
                own.push(format!("secret {secret} is missing or not an htpasswd file; create it"));
            }
            let sharing = || {
                let on_host = view.routes_at(&route.host).filter(|(owner, other)| {
                    served.contains(&(owner.id, &other.host, &other.path))
                });
                on_host.map(|(_, other)| other).filter(|other| other.path == route.path)
            };
            if route.is_protected() && sharing().any(|other| protections_differ(route, other)) {
                own.push("another service shares this route without its protection".to_owned());
            }
            if needs_task && route.weight == Some(0) && sharing().all(|it| it.weight == Some(0)) {
                match declared {
                    Some(_) => own.push("all its weights are 0; raise one".to_owned()),
                    None => {
                        errors.push("closed while the service has more than one version".into())
                    }
                }
            }
            let winner = first.get(&(&route.host, &route.path));
            if winner.is_some_and(|(id, other)| *id != service.id && conflict(route, other)) {
                own.push("another service has this route; remove one of the two".to_owned());
            }
            let (is_retained, misconfiguration) = (declared != Some(route), own.first().cloned());
            errors.extend(own);
            all.push(RouteStatus { route, service, tasks, is_retained, errors, misconfiguration });
        }
    }
    all.order_by_key(|&RouteStatus { route, service, .. }| {
        (&route.host, &route.path, &service.spec.name)
    });
    all
}

/// What keeps the routes of `service`, which has this many `healthy` tasks, from reaching one.
fn task_errors(view: &View, service: &Service, healthy: usize) -> Vec<String> {
    let (mut errors, name) = (Vec::new(), &service.spec.name);
    if healthy == 0 && !service.is_asleep() {
        errors.push(format!("no healthy task; see `skep service ps {name}`"));
    }
    let mut wanted = view.tasks_of(service.id).filter(|task| task.is_wanted());
    if wanted.any(|task| NodeFaults::has_unreachable_route(view, task)) {
        errors.push(format!(
            "a route of its service reaches no listener; see `skep service ps --no-trunc {name}`"
        ));
    }
    errors
}

/// Warnings for a deploy of `spec` about nodes that will not serve its routes, ways around their
/// protection, and Traefik labels.
pub fn route_warnings(view: &View, spec: &ServiceSpec) -> Warnings {
    let (routes, mut found) = (spec.options().routes.clone(), Warnings::default());
    let closed = node_errors(view, |node| {
        reported_error(node).or_else(|| {
            let (port, flag) = node.description.route_ports.enabled().min()?;
            (port < node.description.lowest_port).then(|| {
                format!("routes need port {port}: run `{}`, or set `{flag}`", open_port(port))
            })
        })
    });
    found.notes.extend(closed.iter().filter(|_| !routes.is_empty()).map(warnings::unserved_routes));
    if routes.iter().any(RouteSpec::has_options) {
        bypass::find(spec, &routes, &mut found);
    }
    crate::write::routes::traefik::check(spec, &mut found);
    found
}

fn reported_error(node: &Node) -> Option<String> {
    let error = Some(&node.description.route_error).filter(|it| !it.is_empty())?;
    Some(error.chars().take(NODE_ERROR_CHARS_MAX).collect())
}

/// Each distinct error, with the ready nodes that have it.
fn node_errors(view: &View, error: impl Fn(&Node) -> Option<String>) -> Vec<String> {
    let mut errors: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        if let Some(error) = error(node) {
            errors.entry(error).or_default().push(node.description.hostname.clone());
        }
    }
    let errors = errors.into_iter().take(NODE_ERRORS_MAX);
    errors
        .filter_map(|(error, nodes)| Some(format!("on {}: {error}", name_some(nodes.into_iter())?)))
        .collect()
}
