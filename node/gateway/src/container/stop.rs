//! Stops tasks through Docker's container API.

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::TryStreamExt;
use serde_json::json;
use skep_api::standalone::is_marked;
use skep_api::{ComponentSpec, Task, excerpt};

use super::removal::Reader;
use super::{Phase, container_id, find, name_of, phase, removal, standalone};
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::{Params, flag};
use crate::source::Source;

/// How long a request waits beyond a task's grace period: its node may be unreachable.
pub(super) const END_WAIT_MAX: Duration = Duration::from_secs(15);
/// The longest grace period, which also caps Docker's -1 (forever).
const GRACE_MAX: Duration = Duration::from_secs(3600);

/// `POST /containers/{id}/kill`. There are no signals: terminating ones stop the task, others are
/// refused.
pub(crate) async fn kill(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<StatusCode, Failure> {
    let signal = params.get("signal").map_or("", String::as_str).to_uppercase();
    let now = match signal.strip_prefix("SIG").unwrap_or(&signal) {
        "" | "KILL" | "9" => true,
        "TERM" | "15" | "INT" | "2" | "QUIT" | "3" | "HUP" | "1" => false,
        other => {
            let shown: String = other.chars().take(32).collect();
            return Err(Failure::new(
                StatusCode::NOT_IMPLEMENTED,
                format!("signal {shown} is not supported: use KILL or TERM to stop a task"),
            ));
        }
    };
    let (task, spec) = find(&api, &name).await?;
    let grace = if now { Duration::ZERO } else { own_grace(&spec) };
    if is_marked(&spec) && task.node.is_some() && phase(&task) != Phase::Exited {
        standalone::stop(&api, task.service, &spec, Some(grace)).await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    end(&api, &task, grace, &format!("cannot kill container: {name}")).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/stop`
pub(crate) async fn stop(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<StatusCode, Failure> {
    let (task, spec) = find(&api, &name).await?;
    if is_marked(&spec) {
        return standalone::stop(&api, task.service, &spec, grace(&params)?).await;
    }
    if phase(&task) == Phase::Exited {
        return Ok(StatusCode::NOT_MODIFIED);
    }
    let grace = grace(&params)?.unwrap_or_else(|| own_grace(&spec));
    end(&api, &task, grace, &format!("cannot stop container: {name}")).await?;
    ended(&api, &task, Some(grace + END_WAIT_MAX)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/restart`: another task takes its place.
pub(crate) async fn restart(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<StatusCode, Failure> {
    let (task, spec) = find(&api, &name).await?;
    if is_marked(&spec) {
        standalone::halt(&api, task.service, &spec, grace(&params)?).await?;
        standalone::launch(&api, task.service, &spec).await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    let grace = grace(&params)?.unwrap_or_else(|| own_grace(&spec));
    end(&api, &task, grace, &format!("Cannot restart container {name}")).await?;
    ended(&api, &task, Some(grace + END_WAIT_MAX)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /containers/{id}`. One that ended stays in the managers' history for as long as the
/// swarm's task history limit says.
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<StatusCode, Failure> {
    let (task, spec) = find(&api, &name).await?;
    let full = name_of(&task, &spec);
    if is_marked(&spec) {
        let runs = standalone::tasks(&api, task.service).await?.iter().any(Task::is_active);
        if !runs || flag(&params, "force") {
            // This frees its ports, but a lost node must not prevent the removal.
            let _ = standalone::halt(&api, task.service, &spec, Some(Duration::ZERO)).await;
            if flag(&params, "v") {
                removal::remove_volumes(&api, task.service).await?;
            }
            removal::remove(&api, task.service).await?;
            return Ok(StatusCode::NO_CONTENT);
        }
    }
    if !flag(&params, "force") {
        let message = match phase(&task) {
            Phase::Exited => format!(
                "cannot remove container \"/{full}\": it is a stopped task, which the swarm keeps \
                 as history (`swarm update --task-history-limit`)"
            ),
            _ => format!(
                "cannot remove container \"/{full}\": container is running: stop the container before \
                 removing or force remove"
            ),
        };
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    if phase(&task) != Phase::Exited {
        end(&api, &task, Duration::ZERO, &format!("cannot remove container \"/{full}\"")).await?;
        ended(&api, &task, Some(END_WAIT_MAX)).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/wait`
pub(crate) async fn wait(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let condition = params.get("condition").map_or("", String::as_str);
    let is_for_later = match condition {
        "" | "not-running" => false,
        "next-exit" | "removed" => true,
        other => return Err(Failure::invalid(format!("invalid condition: {:?}", excerpt(other)))),
    };
    let (task, spec) = find(&api, &name).await?;
    let earlier = match is_marked(&spec) && condition == "next-exit" {
        true => Some(standalone::tasks(&api, task.service).await?),
        false => None,
    };
    let delivered = Reader::delivered(task.service);
    // Clients wait for the headers before they start or stop the container.
    let exit = futures_util::stream::once(async move {
        let code = if is_marked(&spec) && is_for_later {
            let exit = standalone::next_exit(&api, (task.service, &spec), earlier);
            tokio::try_join!(exit, delivered).map(|(code, ())| code)
        } else {
            ended(&api, &task, None).await.map(|last| {
                let removed = removal::exit_before_removal(last.service);
                let removed = removed.filter(|_| phase(&last) != Phase::Exited);
                removed.unwrap_or_else(|| super::exit_code(&last.status))
            })
        };
        crate::stream::line(&match code {
            Ok(code) => json!({ "StatusCode": code }),
            Err(it) => json!({ "StatusCode": 125, "Error": { "Message": it.message() } }),
        })
    });
    Ok(crate::stream::body("application/json", exit))
}

pub(super) fn own_grace(spec: &skep_api::ServiceSpec) -> Duration {
    spec.task.component.stop_grace_period.unwrap_or(ComponentSpec::STOP_GRACE_DEFAULT)
}

/// The request's grace period, in seconds.
fn grace(params: &Params) -> Result<Option<Duration>, Failure> {
    let Some(text) = params.get("t").filter(|text| !text.is_empty()) else { return Ok(None) };
    match text.parse::<i64>() {
        Ok(seconds) => Ok(Some(
            u64::try_from(seconds).map_or(GRACE_MAX, |s| Duration::from_secs(s).min(GRACE_MAX)),
        )),
        Err(_) => {
            let shown = excerpt(text);
            Err(Failure::invalid(format!("invalid value {shown:?} of `t`: it must be seconds")))
        }
    }
}

/// Requests that a task stops; `what` names the operation in errors.
async fn end(api: &Api, task: &Task, grace: Duration, what: &str) -> Result<(), Failure> {
    match Source::of(api).await?.kill(task.id, grace).await {
        Ok(()) => Ok(()),
        Err(status) if status.code() == tonic::Code::FailedPrecondition => {
            let what: String = what.chars().take(256).collect();
            let message = format!("{what}: container {} is not running", container_id(task.id));
            Err(Failure::new(StatusCode::CONFLICT, message))
        }
        Err(status) => Err(status.into()),
    }
}

/// Waits until a task ends, is removed or `limit` passes; returns its final state.
pub(crate) async fn ended(
    api: &Api,
    task: &Task,
    limit: Option<Duration>,
) -> Result<Task, Failure> {
    let mut last = task.clone();
    let waiting = async {
        let source = Source::of(api).await?;
        let mut changes = source.changes().await?;
        while changes.try_next().await?.is_some() {
            let Some((found, _)) = source.task(task.id).await? else { return Ok(()) };
            last = found;
            // A worker without managers restarts the same task, possibly between two polls.
            let has_restarted = source.is_worker() && last.status.failures > task.status.failures;
            if phase(&last) == Phase::Exited || has_restarted {
                return Ok(());
            }
        }
        Ok::<(), Failure>(())
    };
    match limit {
        None => waiting.await?,
        Some(limit) => match tokio::time::timeout(limit, waiting).await {
            Ok(outcome) => outcome?,
            Err(_) => {
                return Err(Failure::new(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    format!(
                        "task {} did not stop within {} s: its node may be unreachable or busy",
                        task.id,
                        limit.as_secs()
                    ),
                ));
            }
        },
    }
    Ok(last)
}
