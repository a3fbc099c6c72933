//! Where names and published ports lead: to running tasks that are wanted, on nodes that are up.

use skep_api::{
    Balance, CallingTask, Compat, Id, Item, NameTable, NamedService, NamedTask, Network,
    PortConfig, PortRoute, PublishMode, RoutedTask, STACK_LABEL, Service, ServiceOptions, Sleeps,
    Task, TaskState,
};

use crate::store::View;

/// The names of a network; none if it is gone.
pub(super) fn names(view: &View, network: Id<Network>) -> Option<Item> {
    view.network(network)?;
    let services = view.services_on(network).map(|service| named_service(view, service, network));
    let (balance, services, callers) = (balance(view), services.collect(), callers(view, network));
    Some(Item::Names(NameTable { network, balance, services, callers }))
}

/// The tasks on a network that no name leads to. Those of lost nodes are among them: a node that sees
/// no manager works on.
fn callers(view: &View, network: Id<Network>) -> Vec<CallingTask> {
    let on_it = view.services_on(network);
    // An update may be taking a service off the network: its older tasks work there until they end.
    let leaving = view.updating().filter(|service| on_it.clone().all(|on| on.id != service.id));
    let services = on_it.clone().chain(leaving);
    let tasks = services.flat_map(|service| view.tasks_of(service.id));
    let is_there =
        |task: &&Task| task.status.state >= TaskState::Assigned && !task.status.state.is_terminal();
    let caller = |task: &Task| {
        let address = task.addresses.iter().find(|address| address.network == network)?;
        Some(CallingTask { task: task.id, node: task.node?, addr: address.addr })
    };
    tasks.filter(is_there).filter(|task| !serves(view, task)).filter_map(caller).collect()
}

/// The ingress ports of `service` that `is_selected` accepts.
pub(super) fn ingress_routes(
    view: &View,
    service: &Service,
    is_selected: fn(&PortConfig) -> bool,
) -> impl Iterator<Item = Item> {
    let ports = service.endpoint.ports.iter();
    let ports = ports.filter(|port| port.mode == PublishMode::Ingress && port.published != 0);
    ports.filter(move |port| is_selected(port)).map(move |port| {
        let tasks = serving(view, service.id)
            // A task of an older spec may not listen on that port.
            .filter(|task| task.ports.contains(port))
            .filter_map(routed)
            .collect();
        Item::Port(port_route(view, service, port, tasks))
    })
}

/// The ports that a task holds on its own node.
pub(super) fn host_routes(view: &View, task: &Task) -> Vec<Item> {
    let Some(service) = view.service(task.service) else { return Vec::new() };
    let ports = task.ports.iter().filter(|port| port.mode == PublishMode::Host);
    let tasks: Vec<_> =
        Some(task).filter(|task| serves(view, task)).and_then(routed).into_iter().collect();
    let route = |port| Item::Port(port_route(view, service, port, tasks.clone()));
    ports.map(route).collect()
}

pub(super) fn port_route(
    view: &View,
    service: &Service,
    port: &PortConfig,
    tasks: Vec<RoutedTask>,
) -> PortRoute {
    // Admission refused what does not parse.
    let options = ServiceOptions::of_admitted(&service.spec.labels);
    PortRoute {
        published: port.published,
        protocol: port.protocol,
        target: port.target,
        service: service.id,
        name: service.spec.name.clone(),
        kind: service.workload.as_ref().map(|workload| workload.kind),
        balance: balance(view),
        wait: options.wait_for_task,
        proxy_protocol: options.proxy_protocol,
        sleeps: sleeps(service, &options),
        tasks,
    }
}

/// Makes nodes report the load of a service that sleeps or autoscales on requests.
fn sleeps(service: &Service, options: &ServiceOptions) -> Option<Sleeps> {
    let policy = service.spec.autoscale().filter(|p| p.metric == skep_api::LoadMetric::Requests);
    let idle = service.scale_to_zero().map(|scale| scale.idle);
    let idle = idle.or(policy.map(|policy| policy.scale_down_delay))?;
    Some(Sleeps { idle, wait: options.wait_for_task })
}

fn balance(view: &View) -> Balance {
    match view.compat() {
        Compat::Skep => Balance::LeastLoaded,
        Compat::Swarm => Balance::RoundRobin,
    }
}

fn named_service(view: &View, service: &Service, network: Id<Network>) -> NamedService {
    let attachment = service
        .spec
        .task
        .networks
        .iter()
        .find(|attachment| attachment.target.parse() == Ok(network));
    let aliases = attachment.into_iter().flat_map(|attachment| &attachment.aliases);
    let mut names: Vec<_> = std::iter::once(&service.spec.name)
        .chain(aliases)
        .map(|name| name.to_lowercase())
        .collect();
    names.sort_unstable();
    names.dedup();
    let vips = service.endpoint.virtual_ips.iter();
    let options = ServiceOptions::of_admitted(&service.spec.labels);
    let tasks = serving(view, service.id).filter_map(|task| {
        let address = task.addresses.iter().find(|address| address.network == network)?;
        Some(NamedTask {
            task: task.id,
            node: task.node?,
            addr: address.addr,
            name: task.name(&service.spec.name).to_lowercase(),
        })
    });
    NamedService {
        service: service.id,
        name: service.spec.name.clone(),
        names,
        stack: service.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        vip: vips.into_iter().find(|vip| vip.network == network).map(|vip| vip.addr),
        sleeps: sleeps(service, &options),
        tasks: tasks.collect(),
    }
}

fn serving(view: &View, service: Id<Service>) -> impl Iterator<Item = &Task> {
    view.tasks_of(service).filter(|task| serves(view, task))
}

pub(super) fn serves(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && (TaskState::Running..=TaskState::Complete).contains(&task.desired)
        && task.node.is_some_and(|node| !view.is_lost(node))
}

fn routed(task: &Task) -> Option<RoutedTask> {
    Some(RoutedTask { task: task.id, node: task.node? })
}
