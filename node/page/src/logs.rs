//! `GET /api/logs?service=ID` or `?task=ID`: the last lines of tasks, and new ones as they come.
//! With `poll=true`, the response ends after the lines that exist.

use std::convert::Infallible;

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{self, Stream};
use serde::{Deserialize, Serialize};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};

/// The lines per task: a few screens.
const TAIL: u64 = 200;

#[derive(Deserialize)]
pub(crate) struct Wanted {
    #[serde(default)]
    service: String,
    #[serde(default)]
    task: String,
    #[serde(default)]
    poll: bool,
}

#[derive(Serialize)]
struct Line<'a> {
    task: &'a str,
    at: u64,
    stderr: bool,
    text: String,
}

pub(crate) async fn follow(
    State(api): State<Api>,
    Query(Wanted { service, task, poll }): Query<Wanted>,
    headers: HeaderMap,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Failure> {
    // A reconnecting browser sends its position.
    let read = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse::<u64>().ok());
    let mut request = pb::LogsRequest {
        follow: !poll,
        stdout: true,
        stderr: true,
        since_ns: read.map(|at| at.saturating_add(1)),
        tail: read.is_none().then_some(TAIL),
        ..Default::default()
    };
    if task.is_empty() {
        let of = pb::ListTasksRequest {
            services: vec![service.clone()],
            without_specs: true,
            ..Default::default()
        };
        let tasks = api.control().list_tasks(of).await.map_err(refused)?.into_inner().tasks;
        request.tasks = tasks.into_iter().filter_map(|row| Some(row.task?.id)).collect();
        request.services = vec![service];
    } else {
        request.tasks = vec![task];
    }
    let retained = pb::RetainedLogsRequest { lines: Some(request), nodes: Vec::new() };
    let opened = api.tasks().read_service_logs(retained).await;
    let messages = opened.map_err(refused)?.into_inner();
    let lines = stream::unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        match messages.message().await {
            Ok(Some(message)) => Some((Ok(event(&message)), Some(messages))),
            // Otherwise the browser would keep reconnecting.
            Ok(None) => Some((Ok(Event::default().event("end").data("all was read")), None)),
            Err(status) => {
                Some((Ok(Event::default().event("broken").data(status.message())), None))
            }
        }
    });
    Ok(Sse::new(lines).keep_alive(KeepAlive::default()))
}

fn event(message: &pb::LogsMessage) -> Event {
    let lines = message.lines.iter().map(|line| Line {
        task: &line.task,
        at: line.at_ns / 1_000_000,
        stderr: line.stderr,
        text: String::from_utf8_lossy(&line.text).into_owned(),
    });
    let body = serde_json::json!({
        "lines": lines.collect::<Vec<_>>(),
        "warnings": message.warnings,
    });
    let event = Event::default().data(body.to_string());
    match message.lines.iter().map(|line| line.at_ns).max() {
        Some(last) => event.id(last.to_string()),
        None => event,
    }
}
