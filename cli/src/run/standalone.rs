//! `skep run --detach`, `stop`, `start` and `rm`: [standalone tasks](skep_api::standalone).

use std::time::Duration;

use skep_api::{ComponentSpec, Mode, Service, ServiceSpec, Task, TaskState, standalone};
use skep_wire::pb;

use crate::args::{self, Waiting};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::{out, progress, queries, service_calls};

/// How long a stop waits beyond the grace period: the node may be unreachable.
const END_WAIT_MAX: Duration = Duration::from_secs(15);

/// What to do with each named task.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Start,
    Stop,
    Remove { force: bool },
}

/// Creates a task on the connected node, and waits for its start.
pub(super) async fn create(
    client: &Client,
    args: &args::Run,
    mut spec: ServiceSpec,
) -> CliResult<()> {
    standalone::set_restart(&mut spec, args.restart.as_deref().unwrap_or("no"))?;
    let node = client.node_control().info(pb::InfoRequest {}).await?.into_inner().node_id;
    standalone::place(&mut spec, &node.unwrap_or_default());
    let id = service_calls::submit_spec(client, &args.job, spec).await?;
    if let Err(error) = started(client, &id, &[], args.job.waiting).await? {
        client.control().remove_service(pb::ByName { name: id }).await?;
        return Err(CliError::from(error).code(super::CODE_NOT_RUN));
    }
    out::line(&id)
}

/// Acts on several tasks, continuing after a failure.
pub(crate) async fn apply(client: &Client, action: Action, names: &[String]) -> CliResult<()> {
    let mut errors = Errors::default();
    for name in names {
        match Box::pin(apply_to(client, action, name)).await {
            Ok(()) => out::line(name)?,
            Err(error) => errors.push(error),
        }
    }
    errors.into_result()
}

/// The current task of each standalone service that is stopped or has exited.
pub(crate) async fn stopped(
    client: &Client,
    mut request: pb::ListTasksRequest,
) -> CliResult<Vec<pb::TaskRow>> {
    let mut wanted = Vec::new();
    for service in queries::services(client, Vec::new()).await? {
        if standalone::is_marked(&service.spec) {
            let tasks = queries::tasks_of(client, &service.id.to_string()).await?;
            let idle = standalone::current(&tasks).filter(|it| it.desired != TaskState::Running);
            wanted.extend(idle.map(|task| task.id.to_string()));
        }
    }
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    request.desired_states.clear();
    let mut rows = client.control().list_tasks(request).await?.into_inner().tasks;
    rows.retain(|row| row.task.as_ref().is_some_and(|task| wanted.contains(&task.id)));
    Ok(rows)
}

/// The standalone service with this name or ID, or with such a task.
pub(crate) async fn find(client: &Client, name: &str) -> CliResult<Service> {
    let by = |name: &str| pb::ByName { name: name.to_owned() };
    let found = match client.control().get_service(by(name)).await {
        Err(status) if status.code() == tonic::Code::NotFound => {
            let row = client.control().get_task(by(name)).await?.into_inner();
            client.control().get_service(by(&row.service_name)).await?
        }
        found => found?,
    };
    let service = Service::try_from(found.into_inner())?;
    if standalone::is_marked(&service.spec) {
        return Ok(service);
    }
    let own = &service.spec.name;
    Err(CliError::new(format!("{name} was not started by `skep run --detach`")).hint(format!(
        "use `skep service scale {own}=N`, `skep service rm {own}` or `skep task kill`"
    )))
}

async fn apply_to(client: &Client, action: Action, name: &str) -> CliResult<()> {
    let service = find(client, name).await?;
    let id = service.id.to_string();
    let before = queries::tasks_of(client, &id).await?;
    match action {
        Action::Start => return Box::pin(start(client, &service, before)).await,
        Action::Stop => {
            stop(client, &service).await?;
            if !standalone::is_removed_on_stop(&service.spec) {
                return Ok(());
            }
        }
        Action::Remove { force: false } if before.iter().any(Task::is_active) => {
            return Err(CliError::new(format!("cannot remove {name}: it is running"))
                .hint(format!("run `skep stop {name}` first, or add --force")));
        }
        Action::Remove { .. } => {
            super::kill(client, &id).await?;
            // This frees its ports, but a lost node must not prevent the removal.
            if let Err(error) = stop(client, &service).await {
                out::note(&error.message);
            }
        }
    }
    client.control().remove_service(pb::ByName { name: id }).await?;
    Ok(())
}

async fn start(client: &Client, service: &Service, mut before: Vec<Task>) -> CliResult<()> {
    let (id, home) = (service.id.to_string(), new_home(client, service).await?);
    if home.is_some() {
        out::note(&format!("The node of {} is gone, so it starts on this one", service.spec.name));
        stop(client, service).await?;
    } else if before.iter().any(Task::is_active) {
        // That task may have no node yet.
        before.retain(|task| !task.is_active());
        return Ok(started(client, &id, &before, Waiting::default()).await??);
    }
    let start = |spec: &mut ServiceSpec| {
        standalone::start(spec);
        if let Some(home) = &home {
            spec.task.placement.constraints = vec![standalone::constraint(home)];
        }
        Ok(())
    };
    // It may still be stopping, and have its ports.
    ended(client, service).await?;
    service_calls::change(client, &id, "never", start).await?;
    let outcome = started(client, &id, &before, Waiting::default()).await?;
    if outcome.is_err() {
        stop(client, service).await?;
    }
    Ok(outcome?)
}

/// The connected node, if the task's own is no longer in the swarm, as after a rebuild from a backup.
async fn new_home(client: &Client, service: &Service) -> CliResult<Option<String>> {
    let [only] = &service.spec.task.placement.constraints[..] else { return Ok(None) };
    let Some(node) = only.strip_prefix(&standalone::constraint("")) else { return Ok(None) };
    match client.control().get_node(pb::ByName { name: node.to_owned() }).await {
        Err(status) if status.code() == tonic::Code::NotFound => {
            Ok(client.node_control().info(pb::InfoRequest {}).await?.into_inner().node_id)
        }
        _ => Ok(None),
    }
}

async fn stop(client: &Client, service: &Service) -> CliResult<()> {
    let id = service.id.to_string();
    let scale = |spec: &mut ServiceSpec| {
        spec.mode = Mode::Replicated { replicas: 0 };
        Ok(())
    };
    if service.spec.mode.is_job() {
        super::kill_within(client, &id, grace(service)).await?;
    } else {
        service_calls::change(client, &id, "never", scale).await?;
    }
    ended(client, service).await
}

fn grace(service: &Service) -> Duration {
    service.spec.task.component.stop_grace_period.unwrap_or(ComponentSpec::STOP_GRACE_DEFAULT)
}

async fn ended(client: &Client, service: &Service) -> CliResult<()> {
    let (id, limit) = (service.id.to_string(), grace(service).saturating_add(END_WAIT_MAX));
    let is_over =
        |it: &Task| it.status.state.is_terminal() || (it.node.is_none() && !it.is_wanted());
    let all = until(client, &id, |tasks| tasks.iter().all(is_over).then_some(()));
    tokio::time::timeout(limit, all).await.unwrap_or_else(|_| {
        let name = &service.spec.name;
        Err(CliError::new(format!("{name} did not stop within {} s", limit.as_secs()))
            .hint(format!("it stops once its node is reachable; see `skep service ps {name}`")))
    })
}

/// The outcome for a task that is not among those `before`.
async fn started(
    client: &Client,
    service: &str,
    before: &[Task],
    waiting: Waiting,
) -> CliResult<skep_api::Result<()>> {
    let is_new = |task: &&Task| before.iter().all(|old| old.id != task.id);
    let outcome = until(client, service, |tasks| {
        tasks.iter().filter(is_new).find_map(standalone::start_outcome)
    });
    tokio::select! {
        outcome = outcome => outcome,
        () = progress::expiry(waiting) => {
            Err(CliError::new("the task did not start within the timeout")
                .hint(format!("it may still start; `skep rm -f {service}` removes it"))
                .code(progress::CODE_TIMEOUT))
        }
    }
}

async fn until<T>(
    client: &Client,
    service: &str,
    check: impl Fn(&[Task]) -> Option<T>,
) -> CliResult<T> {
    let mut changes = client.control().watch(pb::WatchRequest {}).await?.into_inner();
    loop {
        if let Some(found) = check(&queries::tasks_of(client, service).await?) {
            return Ok(found);
        }
        // This fails once another client has removed it.
        client.control().get_service(pb::ByName { name: service.to_owned() }).await?;
        if changes.message().await?.is_none() {
            return Err(CliError::new("the daemon stopped during the wait for the task"));
        }
    }
}
