//! Tasks as containers, for `docker ps`, `docker logs` and dashboards: this node's tasks, under the
//! names that Docker gives task containers, `service.slot.id`.
//!
//! Stopping a container fails its task (137), and managers replace it, as with `docker rm -f` in
//! Docker. A manager inspects and stops the tasks of any node; the list covers only this node, as
//! in Docker.

pub(crate) mod archive;
mod attach;
mod create;
pub(crate) mod events;
pub(crate) mod exec;
mod filter;
mod id;
mod inspect;
mod removal;
mod standalone;
mod stats;
mod stop;
mod upgrade;

pub(crate) use self::attach::{attach, resize};
pub(crate) use self::create::create;
pub(crate) use self::id::{container_id, task_of};
pub(crate) use self::standalone::start;
pub(crate) use self::stats::stats;
pub(crate) use self::stop::{ended, kill, remove, restart, stop, wait};

use axum::Extension;
use axum::extract::Path;
use axum::response::IntoResponse;
use serde::Serialize;
use skep_api::{Task, TaskState};

use self::filter::Wanted;
use self::id::{id_of, name_of};
use self::inspect::{Container, Summary};
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::Params;
use crate::json::Json;
use crate::source::Source;
use crate::system::now;

/// A task and the spec that it was created from.
pub(crate) type Row = (Task, skep_api::ServiceSpec);

/// `GET /containers/json`
pub(crate) async fn list(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let mut wanted = Wanted::read(&params)?;
    let source = Source::of(&api).await?;
    let (rows, networks) = (standalone::containers(&api, &source).await?, source.networks().await?);
    wanted.find_volume_users(&api).await?;
    let rows = wanted.select(&rows, &networks)?;
    let now = now();
    let shown = rows.iter().map(|(task, spec)| Summary::new(task, spec, &networks, now));
    Ok(Json(shown.collect::<Vec<_>>()))
}

/// `GET /containers/{id}/json`
pub(crate) async fn inspect(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    let (task, spec) = find(&api, &name).await?;
    let networks = Source::of(&api).await?.networks().await?;
    Ok(Json(Container::new(&task, &spec, &networks)))
}

/// `POST /containers/prune`: removes nothing, since ended tasks are the managers' history.
pub(crate) async fn prune() -> impl IntoResponse {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Pruned {
        containers_deleted: Option<Vec<String>>,
        space_reclaimed: u64,
    }
    Json(Pruned { containers_deleted: None, space_reclaimed: 0 })
}

/// Finds a container's task by its name or ID, or on this node by ID prefix.
pub(crate) async fn find(api: &Api, name: &str) -> Result<Row, Failure> {
    let (source, name) = (Source::of(api).await?, name.trim_start_matches('/'));
    let found = match task_of(name) {
        Some(task) => source.task(task).await?,
        // A bare service name is not a task name.
        None if name.contains('.') => source.task_named(name).await?,
        None => None,
    };
    if let Some(row) = found {
        return Ok(row);
    }
    let mut rows = standalone::containers(api, &source).await?;
    let at = position(&rows, name)?;
    Ok(rows.swap_remove(at))
}

/// The index of the one container with this name or ID prefix.
fn position(rows: &[Row], name: &str) -> Result<usize, Failure> {
    let name = name.trim_start_matches('/');
    if let Some(at) = rows.iter().position(|(task, spec)| name_of(task, spec) == name) {
        return Ok(at);
    }
    let mut found = rows
        .iter()
        .enumerate()
        .filter(|(_, (task, spec))| !name.is_empty() && id_of(task, spec).starts_with(name));
    match (found.next(), found.next()) {
        (Some((at, _)), None) => Ok(at),
        (None, _) => Err(Failure::no_container(name)),
        _ => Err(Failure::invalid(format!("multiple IDs found with provided prefix: {name}"))),
    }
}

/// A container's state, in Docker's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Created,
    Running,
    Exited,
}

impl Phase {
    const fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Exited => "exited",
        }
    }
}

fn phase(task: &Task) -> Phase {
    match task.status.state {
        TaskState::Running => Phase::Running,
        state if state.is_terminal() => Phase::Exited,
        _ => Phase::Created,
    }
}

/// A task that failed without a code of its own gets Docker's for a failed start.
fn exit_code(status: &skep_api::TaskStatus) -> i32 {
    let has_failed = matches!(status.state, TaskState::Rejected | TaskState::Failed);
    status.exit.map_or(if has_failed { 128 } else { 0 }, |exit| exit.code)
}

#[cfg(test)]
mod tests;
