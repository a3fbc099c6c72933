//! [Standalone tasks](skep_api::standalone) as containers. One container stands for all tasks of the
//! service, and has the service's name and ID.

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use futures_util::TryStreamExt;
use skep_api::{Id, Mode, OrderBy, Service, ServiceSpec, Slot, Task, standalone};
use skep_wire::pb;

use super::removal::{self, Reader, exit_before_removal};
use super::stop::{END_WAIT_MAX, own_grace};
use super::{Row, ended, find};
use crate::api::Api;
use crate::failure::Failure;
use crate::source::Source;

/// Managers write a service too, so an update can find a newer version.
const ATTEMPTS_MAX: usize = 5;

/// The node's containers, newest first.
pub(super) async fn containers(api: &Api, source: &Source) -> Result<Vec<Row>, Failure> {
    let (marked, mut rows): (Vec<Row>, Vec<Row>) =
        source.tasks().await?.into_iter().partition(|(_, spec)| standalone::is_marked(spec));
    let current = |service: Id<Service>| {
        let own = marked.iter().map(|row| &row.0).filter(|task| task.service == service);
        standalone::current(own).map(|task| task.id)
    };
    let mut shown =
        Vec::from_iter(marked.iter().filter(|it| current(it.0.service) == Some(it.0.id)).cloned());
    if !source.is_local() {
        let listed = api.control().list_services(pb::ListRequest::default()).await?.into_inner();
        let (here, mut existing) = (standalone::constraint(source.node()), Vec::new());
        for row in listed.services {
            let service = Service::try_from(row.service.unwrap_or_default())?;
            existing.push(service.id);
            let is_here = service.spec.task.placement.constraints.contains(&here);
            if is_here && standalone::is_marked(&service.spec) && current(service.id).is_none() {
                // It was only created, and has no task yet.
                let id = Id::from_u128(service.id.as_u128());
                let mut task = Task::new(id, &service, Slot::Number(1));
                task.meta.created_at = service.meta.created_at;
                shown.push((task, ServiceSpec::clone(&service.spec)));
            }
        }
        shown.retain(|(task, _)| existing.contains(&task.service));
    }
    rows.append(&mut shown);
    rows.order_by_key(|(task, _)| std::cmp::Reverse((task.meta.created_at, task.id)));
    Ok(rows)
}

/// `POST /containers/{id}/start`
pub(crate) async fn start(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    let (task, spec) = find(&api, &name).await?;
    if standalone::is_marked(&spec) {
        return launch(&api, task.service, &spec).await;
    }
    if task.is_active() {
        return Ok(StatusCode::NOT_MODIFIED);
    }
    let message = format!(
        "cannot start an ended task of a service: use `docker service update --force {}`",
        spec.name
    );
    Err(Failure::new(StatusCode::CONFLICT, message))
}

/// Starts a new task unless there is one. If that fails, the container stays stopped.
pub(super) async fn launch(
    api: &Api,
    service: Id<Service>,
    spec: &ServiceSpec,
) -> Result<StatusCode, Failure> {
    let before = tasks(api, service).await?;
    if before.iter().any(Task::is_active) {
        return Ok(StatusCode::NOT_MODIFIED);
    }
    change(api, service, standalone::start).await?;
    let mut changes = Source::of(api).await?.changes().await?;
    while changes.try_next().await?.is_some() {
        let mut new = match tasks_unless_removed(api, service).await {
            Err(_) if exit_before_removal(service).is_some() => return Ok(StatusCode::NO_CONTENT),
            found => found?,
        };
        new.retain(|task| before.iter().all(|old| old.id != task.id));
        let outcome = new.iter().find_map(standalone::start_outcome);
        match outcome {
            Some(Ok(())) => return Ok(StatusCode::NO_CONTENT),
            Some(Err(error)) => {
                stop(api, service, spec, None).await?;
                return Err(error.into());
            }
            None => {}
        }
    }
    Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, "the daemon stopped during the start"))
}

/// Stops the container, and applies `AutoRemove`.
pub(super) async fn stop(
    api: &Api,
    service: Id<Service>,
    spec: &ServiceSpec,
    grace: Option<Duration>,
) -> Result<StatusCode, Failure> {
    let halted = halt(api, service, spec, grace).await;
    let status = removal::or_removed(service, halted, StatusCode::NO_CONTENT)?;
    if standalone::is_removed_on_stop(spec) {
        removal::remove(api, service).await?;
    }
    Ok(status)
}

/// Ends the tasks so that none replaces them.
pub(super) async fn halt(
    api: &Api,
    service: Id<Service>,
    spec: &ServiceSpec,
    grace: Option<Duration>,
) -> Result<StatusCode, Failure> {
    let mut live = tasks(api, service).await?;
    live.retain(|task| task.node.is_some() && !task.status.state.is_terminal());
    let period = grace.unwrap_or_else(|| own_grace(spec));
    if grace.is_some() || spec.mode.is_job() {
        let source = Source::of(api).await?;
        for task in &live {
            // It may have just ended.
            let _ = source.kill(task.id, period).await;
        }
    }
    if !spec.mode.is_job() {
        change(api, service, |spec| spec.mode = Mode::Replicated { replicas: 0 }).await?;
    }
    // The kill may have caused a replacement.
    for task in tasks(api, service).await? {
        if task.node.is_some() && !task.status.state.is_terminal() {
            ended(api, &task, Some(period.saturating_add(END_WAIT_MAX))).await?;
        }
    }
    Ok(if live.is_empty() { StatusCode::NOT_MODIFIED } else { StatusCode::NO_CONTENT })
}

/// Waits for an exit besides the `earlier` ones, or without those for the removal. Returns the code.
pub(super) async fn next_exit(
    api: &Api,
    (service, spec): (Id<Service>, &ServiceSpec),
    earlier: Option<Vec<Task>>,
) -> Result<i32, Failure> {
    let (mut changes, mut code) = (Source::of(api).await?.changes().await?, 0);
    while changes.try_next().await?.is_some() {
        let mut exited = match tasks_unless_removed(api, service).await {
            Err(failure) if failure.is_not_found() => {
                return Ok(exit_before_removal(service).unwrap_or(code));
            }
            found => found?,
        };
        let has_exited = standalone::current(&exited).is_some_and(|it| it.status.exit.is_some());
        let is_due = has_exited && earlier.is_none() && standalone::is_removed_on_stop(spec);
        if is_due && !Reader::exists(service) {
            // A caller that may not remove it waits for one that may.
            let _ = removal::remove(api, service).await;
        }
        exited.retain(|task| {
            let is_old = |old: &Task| old.id == task.id && old.status.state.is_terminal();
            task.status.state.is_terminal() && !earlier.iter().flatten().any(is_old)
        });
        code = standalone::current(&exited).map_or(code, |it| super::exit_code(&it.status));
        if earlier.is_some() && !exited.is_empty() {
            return Ok(code);
        }
    }
    Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, "the daemon stopped during the wait"))
}

/// Fails once another request has removed the container.
pub(super) async fn tasks_unless_removed(api: &Api, id: Id<Service>) -> Result<Vec<Task>, Failure> {
    api.control().get_service(pb::ByName { name: id.to_string() }).await?;
    tasks(api, id).await
}

pub(super) async fn tasks(api: &Api, service: Id<Service>) -> Result<Vec<Task>, Failure> {
    let request =
        pb::ListTasksRequest { services: vec![service.to_string()], ..Default::default() };
    let rows = api.control().list_tasks(request).await?.into_inner().tasks;
    rows.into_iter().map(|row| crate::task::row(row).map(|(task, _)| task)).collect()
}

async fn change(api: &Api, id: Id<Service>, apply: fn(&mut ServiceSpec)) -> Result<(), Failure> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let found = api.control().get_service(pb::ByName { name: id.to_string() }).await?;
        let service = Service::try_from(found.into_inner())?;
        let mut spec = ServiceSpec::clone(&service.spec);
        apply(&mut spec);
        let request = pb::UpdateServiceRequest {
            id: id.to_string(),
            version: service.meta.version,
            spec: Some((&spec).into()),
            resolve_image: "never".to_owned(),
            ..Default::default()
        };
        match api.control().update_service(request).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code() == tonic::Code::Aborted && attempt < ATTEMPTS_MAX => {}
            Err(status) => return Err(status.into()),
        }
    }
}
