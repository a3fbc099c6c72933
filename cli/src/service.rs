//! `skep service`.

mod history;
mod profile;
mod rollout;
mod scale;

use console::Term;
use skep_api::{
    Mode, OrderBy, PortConfig, PublishMode, Service, ServiceSpec, ServiceVerdict, Task, TaskState,
    format_duration,
};
use skep_wire::pb;

use crate::args::{self, Inspect, ListArgs, ServiceCreate, ServiceUpdate, TaskListArgs, Waiting};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row, text};
use crate::progress::After;
use crate::service_calls::{change, get, resolve_image, submit_spec, warn};
use crate::waits::Waits;
use crate::{filter, flags, inspect, logs, pretty, progress, queries, registry_auth, spec, tasks};

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Mode", "MODE"),
    ("Replicas", "REPLICAS"),
    ("Image", "IMAGE"),
    ("Ports", "PORTS"),
];

pub(crate) async fn run(client: &Client, verb: args::Service) -> CliResult<()> {
    match verb {
        args::Service::Create(create) => self::create(client, &create).await,
        args::Service::Ls(list) => ls(client, &list).await,
        args::Service::Ps { watch: false, list, services } => ps(client, &list, &services).await,
        args::Service::Ps { watch: true, list, services } => watch(client, &list, &services).await,
        args::Service::Inspect(inspect) => show(client, &inspect).await,
        args::Service::Logs { logs, nodes } => logs::run(client, &logs, &nodes).await,
        args::Service::Run(command) => Box::pin(crate::run::in_service::run(client, command)).await,
        args::Service::Profile { duration, output, name } => {
            Box::pin(profile::run(client, &name, duration, output)).await
        }
        args::Service::Scale { waiting, scales } => scale::run(client, waiting, &scales).await,
        args::Service::Update(update) => self::update(client, &update).await,
        args::Service::Restart { waiting, services } => restart(client, &services, waiting).await,
        args::Service::Rollback { to, waiting, service } => {
            history::rollback(client, &service, to, waiting).await
        }
        args::Service::Rollout(verb) => Box::pin(rollout::run(client, verb)).await,
        args::Service::History { list, service } => history::run(client, &list, &service).await,
        args::Service::Rm(names) => rm(client, &names.names).await,
    }
}

async fn create(client: &Client, args: &ServiceCreate) -> CliResult<()> {
    let id = submit_spec(client, args, spec::created(args)?).await?;
    out::line(&id)?;
    wait(client, &id, &id, After::Change, args.waiting).await
}

async fn wait(
    client: &Client,
    id: &str,
    called: &str,
    after: After,
    waiting: Waiting,
) -> CliResult<()> {
    progress::wait_for_services(client, &[(id.to_owned(), called)], after, waiting).await
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let request = filter::objects(&args.filters, &["id", "name", "label", "mode", "runtime"])?;
    let rows = client.control().list_services(request).await?.into_inner().services;
    print_list(rows, args)
}

/// Prints services as `service ls` and `stack services` do.
pub(crate) fn print_list(services: Vec<pb::ServiceRow>, args: &ListArgs) -> CliResult<()> {
    let mut rows = Vec::with_capacity(services.len());
    for counted in services {
        let service = Service::try_from(counted.service.unwrap_or_default())?;
        let image = service.spec.task.component.image.split('@').next().unwrap_or_default();
        let server = skep_api::ExternalServer::of(&service.spec);
        let image = server.map_or_else(|| image.to_owned(), |at| format!("external ({at})"));
        let mut replicas = replicas(&service, counted.running, counted.desired, counted.completed);
        if counted.faults.iter().any(|it| ServiceVerdict::FailingRequests == it.verdict.into()) {
            replicas += " (requests fail)";
        }
        rows.push((
            tasks::natural(&service.spec.name),
            row([
                ("ID", service.id.short().into()),
                ("Name", service.spec.name.clone().into()),
                ("Mode", service.spec.mode.name().into()),
                ("Replicas", replicas.into()),
                ("Image", image.into()),
                ("Ports", ingress_ports(&service.endpoint.ports).into()),
            ]),
        ));
    }
    rows.order_by(|a, b| a.0.cmp(&b.0));
    let rows = rows.into_iter().map(|(_, row)| row).collect();
    let list = List { columns: COLUMNS, further: &[("Labels", "LABELS")], quiet_key: "ID", rows };
    list.print(args.format.as_deref(), args.quiet)
}

/// `1/3`, with a cap `1/3 (max 2 per node)`, without clients `0/0 (asleep)`; of a job `1/2 (3/5 completed)`.
fn replicas(service: &Service, running: u64, desired: u64, completed: u64) -> String {
    let max = service.spec.task.placement.max_replicas;
    match service.spec.mode {
        _ if service.spec.is_scheduled() && desired == 0 => format!("{running}/0 (scheduled)"),
        Mode::ReplicatedJob { total_completions, .. } => {
            format!("{running}/{desired} ({completed}/{total_completions} completed)")
        }
        // `desired` counts only incomplete tasks.
        Mode::GlobalJob => {
            format!("{running}/{desired} ({completed}/{} completed)", desired + completed)
        }
        _ if service.is_asleep() => format!("{running}/{desired} (asleep)"),
        _ if max > 0 => format!("{running}/{desired} (max {max} per node)"),
        _ => format!("{running}/{desired}"),
    }
}

/// `*:8081->8080/tcp`, runs of ports joined as `*:8000-8002->80-82/tcp`.
fn ingress_ports(ports: &[PortConfig]) -> String {
    let mut ports: Vec<&PortConfig> =
        ports.iter().filter(|port| port.mode == PublishMode::Ingress).collect();
    ports.order_by_key(|port| (port.protocol, port.published, port.target));
    let mut runs: Vec<(&PortConfig, u16)> = Vec::new();
    for port in ports {
        match runs.last_mut() {
            Some((first, more))
                if first.protocol == port.protocol
                    && first.host_ip == port.host_ip
                    && first.published.checked_add(*more + 1) == Some(port.published)
                    && first.target.checked_add(*more + 1) == Some(port.target) =>
            {
                *more += 1;
            }
            _ => runs.push((port, 0)),
        }
    }
    let range = |first: u16, more: u16| {
        if more == 0 { first.to_string() } else { format!("{first}-{}", first + more) }
    };
    let texts: Vec<String> = runs
        .into_iter()
        .map(|(port, more)| {
            let (published, target) = (range(port.published, more), range(port.target, more));
            format!("{}:{published}->{target}/{}", tasks::host_address(port), port.protocol.name())
        })
        .collect();
    texts.join(", ")
}

async fn ps(client: &Client, args: &TaskListArgs, services: &[String]) -> CliResult<()> {
    let mut errors = Errors::default();
    let found = find(client, services, &mut errors).await?;
    if let Some(rows) = tasks_of(client, args, &found).await? {
        tasks::print(client, rows, args).await?;
    }
    for service in found {
        let service = Service::try_from(service)?;
        if let Some(asleep) = asleep(&service) {
            out::note(&format!("{} is {asleep}", service.spec.name));
        }
        if service.spec.is_scheduled() || service.spec.options().stays_on_disconnect {
            let waits = Waits::of_service(client, &service.id.to_string()).await?;
            print_notes(&service.spec.name, &waits);
        }
    }
    errors.into_result()
}

/// Prints what a table of tasks does not show: scheduled runs, and nodes that are down.
fn print_notes(name: &str, waits: &Waits) {
    if let Some(pb::ScheduleStatus { cron, timezone, next, runs }) = &waits.schedule {
        out::note(&format!("{name}: next run at {next} ({cron}, {timezone})"));
        for run in runs {
            out::note(&format!("  {}  {}", run.due, run.state));
        }
    }
    if let Some(totals) = &waits.run_totals {
        out::note(&format!("  on all nodes: {totals}"));
    }
    for node in &waits.disconnected_nodes {
        let node = crate::escape::field(node);
        out::note(&format!("{name} stays on {node}, which is down; its last known state is shown"));
    }
}

/// The note for a service that is scaled to zero.
fn asleep(service: &Service) -> Option<String> {
    let idle = service.scale_to_zero().filter(|_| service.is_asleep())?.idle;
    let idle = format_duration(idle);
    Some(format!("asleep, unused for {idle} or more: the next connection or request wakes it"))
}

/// Lists the tasks whenever they change; on a terminal in place.
async fn watch(client: &Client, args: &TaskListArgs, services: &[String]) -> CliResult<()> {
    let mut moved = client.control().watch(pb::WatchRequest {}).await?.into_inner();
    let terminal = Some(Term::stdout()).filter(Term::is_term);
    let mut last = None;
    loop {
        let mut errors = Errors::default();
        let found = find(client, services, &mut errors).await?;
        let rows = tasks_of(client, args, &found).await?;
        errors.into_result()?;
        if rows != last {
            terminal.iter().try_for_each(Term::clear_screen)?;
            tasks::print(client, rows.clone().unwrap_or_default(), args).await?;
            last = rows;
        }
        if moved.message().await?.is_none() {
            return Err(CliError::new("the manager closed the connection"));
        }
    }
}

/// The named services that exist.
async fn find(
    client: &Client,
    names: &[String],
    errors: &mut Errors,
) -> CliResult<Vec<pb::Service>> {
    let mut found = Vec::new();
    for name in names {
        match client.control().get_service(pb::ByName { name: name.clone() }).await {
            Ok(service) => found.push(service.into_inner()),
            Err(status) if status.code() == tonic::Code::NotFound => {
                let error = CliError::new(format!("no such service: {name}"));
                errors.push(crate::habits::with_full_name(client, name, error).await);
            }
            Err(status) => return Err(status.into()),
        }
    }
    Ok(found)
}

/// The tasks of services; none if there is no service.
async fn tasks_of(
    client: &Client,
    args: &TaskListArgs,
    services: &[pb::Service],
) -> CliResult<Option<Vec<pb::TaskRow>>> {
    if services.is_empty() {
        return Ok(None);
    }
    let ids = services.iter().map(|service| service.id.clone()).collect();
    let request = pb::ListTasksRequest { services: ids, ..filter::tasks(&args.list.filters)? };
    Ok(Some(client.control().list_tasks(request).await?.into_inner().tasks))
}

async fn show(client: &Client, args: &Inspect) -> CliResult<()> {
    let path = ("/services/", "?insertDefaults=true");
    let (mut found, errors) = inspect::find(client, &args.names, path, Some("service")).await;
    if args.pretty {
        for value in &mut found {
            let (waits, egress) = waiting(client, &text(value, "/ID")).await?;
            value["Waits"] = waits.into();
            value["Egress"] = egress.into();
        }
    }
    inspect::print(&found, args, pretty::service)?;
    errors.into_result()
}

/// Explanations of the service's update, its waiting tasks and those that are not restarted, one
/// per line (`web.1: starts in 5s`), and its egress destinations.
async fn waiting(client: &Client, id: &str) -> CliResult<(Vec<String>, String)> {
    let waits = Waits::of_service(client, id).await?;
    let service = queries::service(client, id.to_owned()).await?;
    let mut lines: Vec<String> = asleep(&service).into_iter().collect();
    lines.extend(waits.update.iter().map(|line| format!("update: {line}")));
    let request = pb::ListTasksRequest { services: vec![id.to_owned()], ..Default::default() };
    let rows = client.control().list_tasks(request).await?.into_inner().tasks;
    let mut tasks = Vec::new();
    for row in rows {
        tasks.push((Task::try_from(row.task.unwrap_or_default())?, row.service_name));
    }
    tasks.order_by_key(|(task, _)| task.slot);
    for (task, service) in &tasks {
        if task.is_wanted() && task.status.state == TaskState::Running {
            continue;
        }
        let name = task.short_name(service);
        lines.extend(waits.about(task).iter().map(|line| format!("{name}: {line}")));
    }
    Ok((lines, waits.egress))
}

async fn update(client: &Client, args: &ServiceUpdate) -> CliResult<()> {
    if spec::is_rollback(args)? {
        return history::rollback(client, &args.service, None, args.waiting).await;
    }
    let mut names = std::collections::BTreeMap::new();
    for name in args.networks_rm.iter().chain(&args.networks_add) {
        // Removal uses only the name; additions may have aliases.
        let name = flags::network(name)?.target;
        let by_name = pb::ByName { name: name.clone() };
        if let Ok(network) = client.control().get_network(by_name).await {
            names.insert(name, network.into_inner().id);
        }
    }
    let apply = |spec: &mut ServiceSpec| {
        let (mode, was_autoscaled) = (spec.mode, spec.autoscale().is_some());
        spec::updated(spec, args)?;
        if was_autoscaled && spec.mode != mode {
            scale::refuse_autoscaled(spec)?;
        }
        if args.scalars.with_registry_auth {
            spec.task.component.registry_auth =
                registry_auth::for_image(&spec.task.component.image)?;
        }
        spec::change_networks(spec, args, &names)
    };
    let resolve = resolve_image(args.scalars.no_resolve_image);
    let (id, warnings) = change(client, &args.service, &resolve, apply).await?;
    warn(&warnings);
    out::line(&args.service)?;
    wait(client, &id, &args.service, After::Change, args.waiting).await
}

async fn restart(client: &Client, names: &[String], waiting: Waiting) -> CliResult<()> {
    let force = |spec: &mut ServiceSpec| {
        spec.task.force_update += 1;
        Ok(())
    };
    let mut errors = Errors::default();
    let mut restarted = Vec::new();
    for name in names {
        match change(client, name, "never", force).await {
            Ok((id, warnings)) => {
                warn(&warnings);
                out::line(name)?;
                restarted.push((id, name.as_str()));
            }
            Err(error) => errors.push(error),
        }
    }
    if let Err(error) =
        progress::wait_for_services(client, &restarted, After::Change, waiting).await
    {
        errors.push(error);
    }
    errors.into_result()
}

async fn rm(client: &Client, names: &[String]) -> CliResult<()> {
    out::for_each_name(names, async |name| {
        client.control().remove_service(pb::ByName { name }).await
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_published_ports_are_joined() {
        let port = |published, target| PortConfig { published, target, ..PortConfig::default() };
        assert_eq!(ingress_ports(&[port(8081, 80)]), "*:8081->80/tcp");
        let local = PortConfig { host_ip: "::1".parse().ok(), ..port(81, 81) };
        assert_eq!(ingress_ports(&[port(80, 80), local]), "*:80->80/tcp, [::1]:81->81/tcp");
        let many = [port(8002, 82), port(8000, 80), port(8001, 81), port(9000, 90)];
        assert_eq!(ingress_ports(&many), "*:8000-8002->80-82/tcp, *:9000->90/tcp");
    }

    #[test]
    fn replicas_are_shown_by_mode() {
        let rendered = |mode, max_replicas, running, desired, completed| {
            let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
            spec.task.placement.max_replicas = max_replicas;
            let service = Service::new(skep_api::Id::from_u128(1), spec);
            replicas(&service, running, desired, completed)
        };
        let job = Mode::ReplicatedJob { max_concurrent: 2, total_completions: 5 };
        assert_eq!(rendered(Mode::Replicated { replicas: 3 }, 0, 1, 3, 0), "1/3");
        assert_eq!(rendered(Mode::Replicated { replicas: 3 }, 2, 1, 3, 0), "1/3 (max 2 per node)");
        assert_eq!(rendered(Mode::Global, 0, 1, 1, 0), "1/1");
        assert_eq!(rendered(job, 2, 1, 2, 3), "1/2 (3/5 completed)");
        assert_eq!(rendered(Mode::GlobalJob, 0, 1, 2, 3), "1/2 (3/5 completed)");
    }
}
