//! Filtering and presentation of lists. No response contains secret content or registry
//! credentials.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Id, Node, NodeRole, NodeState, Secret, Service, ServiceSpec, Task, TaskState, Time,
};
use skep_manager_core::problems::{NodeFaults, ServiceFault, Verdicts, verdicts};
use skep_manager_core::{Explanation, ServiceStatus, View, is_up_to_date, target};
use skep_wire::pb;

/// The filterable fields of any object.
struct Row<'a> {
    id: String,
    name: &'a str,
    labels: &'a BTreeMap<String, String>,
}

/// The services that match a request. Their counts need the whole `swarm`, which has the tenants'
/// policies and the nodes' reports.
pub(crate) fn services(
    view: &View,
    swarm: &View,
    wanted: &pb::ListRequest,
    now: Time,
) -> Vec<pb::ServiceRow> {
    let mode = |service: &Service| {
        let name = service.spec.mode.name().replace(' ', "-");
        any(&wanted.modes, |mode| mode.replace(' ', "-") == name)
    };
    view.services()
        .filter(|s| matches(wanted, &row(s.id, &s.spec.name, &s.spec.labels)) && mode(s))
        .map(|service| service_row(swarm, service, now))
        .collect()
}

/// The nodes that match a request. `labels` come from their own configuration.
pub(crate) fn nodes(view: &View, wanted: &pb::ListRequest) -> Vec<pb::Node> {
    let role = |node: &Node| {
        let name = match node.spec.role {
            NodeRole::Manager => "manager",
            NodeRole::Worker => "worker",
        };
        any(&wanted.roles, |role| role == name)
    };
    view.nodes()
        .filter(|n| {
            let Node { id, description: d, spec, .. } = n;
            matches(wanted, &row(*id, &d.hostname, &d.engine_labels()))
                && role(n)
                && skep_api::has_labels(&spec.labels, &wanted.node_labels)
        })
        .map(pb::Node::from)
        .collect()
}

/// The secrets that match a request.
pub(crate) fn secrets(view: &View, wanted: &pb::ListRequest) -> Vec<pb::Secret> {
    let secrets = view.secrets();
    let wanted = secrets.filter(|s| matches(wanted, &row(s.id, &s.spec.name, &s.spec.labels)));
    wanted.map(secret).collect()
}

/// The configs that match a request.
pub(crate) fn configs(view: &View, wanted: &pb::ListRequest) -> Vec<pb::Config> {
    let show = |config| {
        let mut message = pb::Config::from(config);
        if let Some(spec) = message.spec.as_mut().filter(|_| wanted.without_data) {
            spec.data = Vec::new();
        }
        message
    };
    let configs = view.configs();
    let wanted = configs.filter(|c| matches(wanted, &row(c.id, &c.spec.name, &c.spec.labels)));
    wanted.map(show).collect()
}

/// The networks that match a request.
pub(crate) fn networks(view: &View, wanted: &pb::ListRequest) -> Vec<pb::Network> {
    let networks = view.networks();
    let wanted = networks.filter(|n| matches(wanted, &row(n.id, &n.spec.name, &n.spec.labels)));
    wanted.map(pb::Network::from).collect()
}

/// The tasks that match a request. Filtering by service avoids a full scan.
pub(crate) fn tasks(view: &View, wanted: &pb::ListTasksRequest) -> Vec<pb::TaskRow> {
    let nodes = named(&wanted.nodes, |name| view.find_node(name).ok().map(|n| n.id));
    let on_node = |task: &Task| task.home().is_some_and(|node| nodes.contains(&node));
    let asked = |task: &&Task| {
        (wanted.nodes.is_empty() || on_node(task)) && matches_task(view, wanted, task)
    };
    let row = |task: &Task| match wanted.without_specs {
        true => pb::TaskRow {
            task: Some(task.into()),
            node_trouble: view.volume_warning(task.id).unwrap_or_default().to_owned(),
            ..Default::default()
        },
        false => task_row(view, task),
    };
    if wanted.services.is_empty() {
        return view.tasks().filter(asked).map(row).collect();
    }
    // A client that waits for the tasks of removed services gives their IDs, which need no search.
    let find = |name: &str| {
        let id = name.parse().ok().filter(|_| view.service_named(name).is_none());
        id.or_else(|| Some(view.find_service(name).ok()?.id))
    };
    let services = named(&wanted.services, find);
    let tasks = services.into_iter().flat_map(|service| view.tasks_of(service));
    tasks.filter(asked).map(row).collect()
}

/// Whether a task matches a request, ignoring service and node filters.
fn matches_task(view: &View, wanted: &pb::ListTasksRequest, task: &Task) -> bool {
    let spec = view.spec_of(task);
    let name = || task.name(spec.map_or("", |spec| &spec.name));
    let no_labels = BTreeMap::new();
    let labels = spec.map_or(&no_labels, |spec| &*spec.labels);
    // Docker's client waits until each slot with such a task runs one, which a held slot never does.
    let is_awaited = |service| task.is_wanted() || target(view, service, task.slot).hold.is_none();
    let is_current = || {
        view.service(task.service).is_some_and(|it| is_up_to_date(view, it, task) && is_awaited(it))
    };
    skep_api::has_labels(labels, &wanted.labels)
        && !is_as_good_as_gone(view, task)
        && any(&wanted.id_prefixes, |prefix| task.id.to_string().starts_with(prefix))
        && any(&wanted.name_prefixes, |prefix| name().starts_with(prefix))
        && any(&wanted.desired_states, |state| state == task.desired.name())
        && (!wanted.up_to_date || is_current())
}

/// Whether a task has ended and only awaits deletion. `docker stack rm --detach=false` counts the
/// ended tasks it sees until the count equals the number of tasks: if it saw one of these and none
/// the next time, it would poll forever.
fn is_as_good_as_gone(view: &View, task: &Task) -> bool {
    let is_unwanted = task.desired >= TaskState::Remove || view.service(task.service).is_none();
    is_unwanted && task.status.state.is_terminal()
}

/// A task with its display fields.
pub(crate) fn task_row(view: &View, task: &Task) -> pb::TaskRow {
    let spec = view.spec_of(task);
    let node = task.home().and_then(|id| view.node(id));
    pb::TaskRow {
        task: Some(task.into()),
        spec: spec.map(|spec| shown(spec)),
        service_name: spec.map(|spec| spec.name.clone()).unwrap_or_default(),
        node_name: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
        node_trouble: trouble(view, task, node),
    }
}

/// Marks the running tasks that have baseline code, or have written to their layers. A stack's view
/// has no reports of nodes, so this takes the swarm's.
pub(crate) fn add_notes(swarm: &View, rows: &mut [pb::TaskRow]) {
    let written = "wrote outside its volumes; those files end with the task";
    add_note(swarm, rows, |faults| &faults.written_layers, written);
    add_note(swarm, rows, |faults| &faults.baseline_tasks, "runs on slower baseline code");
}

fn add_note(
    swarm: &View,
    rows: &mut [pb::TaskRow],
    tasks: fn(&NodeFaults) -> &BTreeSet<Id<Task>>,
    note: &str,
) {
    let reported = swarm.all::<NodeFaults>().flat_map(|(_, faults)| tasks(faults));
    let running = reported.filter_map(|id| swarm.task(*id)).filter(|task| task.is_active());
    let noted = BTreeSet::from_iter(running.map(|task| task.id.to_string()));
    for row in rows {
        if row.spec.is_some() && row.task.as_ref().is_some_and(|it| noted.contains(&it.id)) {
            let separator = if row.node_trouble.is_empty() { "" } else { "; " };
            row.node_trouble += separator;
            row.node_trouble += note;
        }
    }
}

/// A task's placement warning: its volume is new, or its node has a problem.
fn trouble(view: &View, task: &Task, node: Option<&Node>) -> String {
    let mut parts = Vec::from_iter(view.volume_warning(task.id).map(str::to_owned));
    let node = node.filter(|node| task.is_active() && node.status.state == NodeState::Ready);
    if let Some(node) = node {
        let message = &node.status.message;
        if task.status.state != TaskState::Running {
            let conditions = node.conditions().into_iter().filter(|it| it.is_of_disk());
            parts.extend(conditions.map(|condition| format!("the node's {condition}")));
        } else if !message.is_empty() && !node.status.is_relayed {
            parts.push(message.clone());
        }
    }
    parts.join("; ")
}

/// A service for display.
pub(crate) fn service(service: &Service) -> pb::Service {
    let mut message = pb::Service::from(service);
    message.spec = Some(shown(&service.spec));
    message.previous = service.previous.as_ref().map(|spec| shown(spec));
    for (revision, stored) in message.history.iter_mut().zip(&service.history) {
        revision.spec = Some(shown(&stored.spec));
    }
    message
}

/// One service for display. As in Swarm, a resubmitted spec is also the previous one.
pub(crate) fn inspected(view: &View, name: &str) -> skep_api::Result<pb::Service> {
    let stored = view.find_service(name)?;
    let mut message = service(stored);
    if view.is_resubmitted(stored) {
        message.previous.clone_from(&message.spec);
    }
    Ok(message)
}

/// Converts a service's explanation to its wire form.
pub(crate) fn explanation(view: &View, explanation: Explanation) -> pb::ExplainResponse {
    let disk_condition = |task: Id<Task>| {
        let conditions = view.node(view.task(task)?.node?)?.conditions();
        Some(format!("the node's {}", conditions.into_iter().find(|it| it.is_of_disk())?))
    };
    let task = |(task, lines): (Id<Task>, Vec<String>)| pb::TaskExplanation {
        task: task.to_string(),
        disk_condition: disk_condition(task).filter(|line| lines.contains(line)),
        lines,
    };
    let tasks = explanation.tasks.into_iter().map(task).collect();
    pb::ExplainResponse {
        tasks,
        update: explanation.update,
        is_update_delayed: explanation.is_update_delayed,
        egress: explanation.egress,
        ..Default::default()
    }
}

/// A secret for display, without its content.
pub(crate) fn secret(secret: &Secret) -> pb::Secret {
    let mut message = pb::Secret { id: secret.id.to_string(), ..Default::default() };
    message.meta = Some((&secret.meta).into());
    message.spec = Some(pb::SecretSpec {
        name: secret.spec.name.clone(),
        labels: secret.spec.labels.clone(),
        data: Vec::new(),
    });
    message
}

/// A spec for display, without credentials and its image's defaults.
fn shown(spec: &ServiceSpec) -> pb::ServiceSpec {
    let mut message = pb::ServiceSpec::from(spec);
    if let Some(component) = message.task.as_mut().and_then(|task| task.component.as_mut()) {
        component.registry_auth = None;
        component.labels.remove(skep_manager_core::ImageDefaults::LABEL);
    }
    message
}

/// A service with its counts and verdicts.
fn service_row(view: &View, of: &Service, now: Time) -> pb::ServiceRow {
    let Verdicts { status, service: verdict, faults, deploy, deploy_fault } =
        verdicts(view, of, now);
    let ServiceStatus { running, desired, completed } = status;
    let fault =
        |(verdict, it): ServiceFault| pb::ServiceFault { verdict: verdict as u32, cause: it.cause };
    pb::ServiceRow {
        service: Some(service(of)),
        running,
        desired,
        completed,
        verdict: verdict as u32,
        faults: faults.into_iter().map(fault).collect(),
        deploy: deploy as u32,
        deploy_fault: deploy_fault.map(fault),
    }
}

fn row<'a, T>(id: Id<T>, name: &'a str, labels: &'a BTreeMap<String, String>) -> Row<'a> {
    Row { id: id.to_string(), name, labels }
}

/// Every filter kind must match. One value per kind suffices, except that all labels must match.
fn matches(wanted: &pb::ListRequest, row: &Row<'_>) -> bool {
    let name = row.name.to_lowercase();
    any(&wanted.id_prefixes, |prefix| row.id.starts_with(prefix))
        && any(&wanted.name_prefixes, |prefix| name.starts_with(&prefix.to_lowercase()))
        && any(&wanted.names, |whole| whole.to_lowercase() == name)
        && skep_api::has_labels(row.labels, &wanted.labels)
}

/// Whether any value matches, or the filter is empty.
fn any(values: &[String], is: impl Fn(&str) -> bool) -> bool {
    values.is_empty() || values.iter().any(|value| is(value))
}

/// Resolves the objects that a filter names. A removed object must be given by its ID.
fn named<T>(inputs: &[String], find: impl Fn(&str) -> Option<Id<T>>) -> BTreeSet<Id<T>> {
    inputs.iter().filter_map(|input| find(input).or_else(|| input.parse().ok())).collect()
}

#[cfg(test)]
mod tests;
