//! Tasks as containers, for `docker ps`, `docker logs` and dashboards: this node's tasks, under the
//! names that Docker gives task containers, `service.slot.id`.
//!
//! Stopping a container fails its task (137), and managers replace it, as with `docker rm -f` in
//! Docker. Tasks on any node can be inspected and stopped; the list covers only this node, as in
//! Docker.

mod id;
mod inspect;
mod stats;
mod stop;

pub(crate) use self::id::{container_id, task_of};
pub(crate) use self::stats::stats;
pub(crate) use self::stop::{kill, remove, restart, stop, wait};

use axum::extract::{Path, State};
use axum::response::IntoResponse;
use serde::Serialize;
use skep_api::{Task, TaskState};
use skep_wire::pb;

use self::inspect::{Container, Summary};
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::{Filters, Params, flag, passes};
use crate::json::Json;
use crate::network;
use crate::system::now;
use crate::task::row;

/// A task and the spec that it was created from.
pub(crate) type Row = (Task, skep_api::ServiceSpec);

/// `GET /containers/json`
pub(crate) async fn list(
    State(api): State<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    const KNOWN: [&str; 17] = [
        "ancestor",
        "before",
        "exited",
        "expose",
        "health",
        "id",
        "is-task",
        "isolation",
        "label",
        "name",
        "network",
        "publish",
        "since",
        "status",
        "task",
        "volume",
        "volumes-from",
    ];
    let filters = Filters::read(&params, &KNOWN)?;
    let wanted = Wanted::read(filters)?;
    let rows = of_this_node(&api).await?;
    // Docker lists stopped containers only with `all` or a state filter.
    let all = flag(&params, "all") || !wanted.states.is_empty() || !wanted.exited.is_empty();
    let mut rows: Vec<Row> = rows
        .into_iter()
        .filter(|(task, spec)| (all || phase(task) == Phase::Running) && wanted.accepts(task, spec))
        .collect();
    rows.sort_by_key(|(task, _)| std::cmp::Reverse((task.meta.created_at, task.id)));
    if let Some(limit) = params.get("limit").and_then(|limit| limit.parse::<usize>().ok())
        && limit > 0
    {
        rows.truncate(limit);
    }
    let networks = network::all(&api).await?;
    let now = now();
    let shown = rows.iter().map(|(task, spec)| Summary::new(task, spec, &networks, now));
    Ok(Json(shown.collect::<Vec<_>>()))
}

/// `GET /containers/{id}/json`
pub(crate) async fn inspect(
    State(api): State<Api>,
    Path(name): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    let (task, spec) = find(&api, &name).await?;
    let networks = network::all(&api).await?;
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

/// Finds a container's task: on any node by full name or ID, or on this node by ID prefix.
pub(crate) async fn find(api: &Api, name: &str) -> Result<Row, Failure> {
    let shown: String = name.chars().take(128).collect();
    let name = name.trim_start_matches('/');
    let whole = match task_of(name) {
        Some(task) => Some(task.to_string()),
        // A bare service name is not a task name.
        None => name.contains('.').then(|| name.to_owned()),
    };
    let Some(name) = whole else { return begins_with(api, name, &shown).await };
    match api.control().get_task(pb::ByName { name }).await {
        Ok(found) => row(found.into_inner()),
        Err(status) if status.code() == tonic::Code::NotFound => Err(Failure::no_container(&shown)),
        Err(status) => Err(status.into()),
    }
}

async fn begins_with(api: &Api, prefix: &str, shown: &str) -> Result<Row, Failure> {
    if prefix.is_empty() || !prefix.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(Failure::no_container(shown));
    }
    let mut found = Vec::new();
    for row in of_this_node(api).await? {
        if container_id(row.0.id).starts_with(prefix) {
            found.push(row);
        }
    }
    match (found.pop(), found.is_empty()) {
        (Some(row), true) => Ok(row),
        (Some(_), false) => {
            Err(Failure::invalid(format!("multiple IDs found with provided prefix: {shown}")))
        }
        (None, _) => Err(Failure::no_container(shown)),
    }
}

/// The tasks of this node.
async fn of_this_node(api: &Api) -> Result<Vec<Row>, Failure> {
    let node = api.info().await?.node_id.unwrap_or_default();
    let request = pb::ListTasksRequest { nodes: vec![node], ..Default::default() };
    let tasks = api.control().list_tasks(request).await?.into_inner().tasks;
    tasks.into_iter().map(row).collect()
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

/// The parsed filters.
#[derive(Debug, Default)]
struct Wanted {
    ids: Vec<String>,
    names: Vec<String>,
    labels: Vec<String>,
    states: Vec<String>,
    exited: Vec<String>,
    ancestors: Vec<String>,
    tasks: Vec<String>,
    healths: Vec<String>,
}

impl Wanted {
    fn read(mut filters: Filters) -> Result<Self, Failure> {
        const STATES: [&str; 7] =
            ["created", "dead", "exited", "paused", "removing", "restarting", "running"];
        let states = filters.take("status");
        if let Some(bad) = states.iter().find(|state| !STATES.contains(&state.as_str())) {
            let shown = skep_api::excerpt(bad);
            return Err(Failure::invalid(format!("invalid filter 'status={shown}'")));
        }
        let exited = filters.take("exited");
        if let Some(bad) = exited.iter().find(|code| code.parse::<i32>().is_err()) {
            let shown = skep_api::excerpt(bad);
            return Err(Failure::invalid(format!("invalid filter 'exited={shown}'")));
        }
        let mut tasks = filters.take("is-task");
        tasks.extend(filters.take("task"));
        let wanted = Self {
            ids: filters.take("id"),
            names: filters.take("name"),
            labels: filters.take("label"),
            states,
            exited,
            ancestors: filters.take("ancestor"),
            tasks,
            healths: filters.take("health"),
        };
        // Reject unsupported filters, which would seem to have matched.
        match filters.left() {
            None => Ok(wanted),
            Some(key) => Err(Failure::invalid(format!(
                "filter `{key}` is not supported for tasks: use id, name, label, status, exited, \
                 ancestor or is-task"
            ))),
        }
    }

    fn accepts(&self, task: &Task, spec: &skep_api::ServiceSpec) -> bool {
        let (id, name) = (container_id(task.id), task.name(&spec.name));
        let labels = inspect::labels(task, spec);
        let code = task.status.exit.map_or(0, |exit| exit.code).to_string();
        let image = &spec.task.component.image;
        let (state, has_ended) = (phase(task).name(), phase(task) == Phase::Exited);
        passes(&self.healths, |health| health == "none")
            && passes(&self.ids, |prefix| id.starts_with(prefix))
            && passes(&self.names, |part| name.contains(part.trim_start_matches('/')))
            && passes(&self.states, |wanted| wanted == state)
            && passes(&self.exited, |wanted| has_ended && wanted == code)
            && passes(&self.ancestors, |wanted| is_of(image, wanted))
            && passes(&self.tasks, |is| matches!(is, "true" | "1"))
            && skep_api::has_labels(&labels, &self.labels)
    }
}

/// Whether an image, which may be pinned, matches the user's name.
fn is_of(image: &str, wanted: &str) -> bool {
    let tagged = image.split('@').next().unwrap_or_default();
    image == wanted || tagged == wanted || tagged.strip_suffix(":latest") == Some(wanted)
}

#[cfg(test)]
mod tests;
