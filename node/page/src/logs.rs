//! `GET /api/logs?service=ID` or `?task=ID`: the last lines of tasks, and new ones as they come.
//! With `poll=true`, the response ends after the lines that exist.

use std::collections::BTreeMap;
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

/// How far a node may lag behind the newest line, by its clock or its link, without losing lines.
/// A resumed request reads at most this much again.
const LAG_NS_MAX: u64 = 60_000_000_000;
/// The characters of a node's ID that keep a [`Position`] short, and still tell nodes apart.
const NODE_CHARS: usize = 8;

/// The time of the last line from each node, by its own clock. It is the ID of an event.
#[derive(Clone, Default)]
struct Position(BTreeMap<String, u64>);

impl Position {
    fn parse(id: &str) -> Self {
        let entry = |text: &str| {
            let (node, at) = text.split_once(':')?;
            Some((node.to_owned(), at.parse().ok()?))
        };
        Self(id.split(',').filter_map(entry).collect())
    }

    fn id(&self) -> String {
        Vec::from_iter(self.0.iter().map(|(node, at)| format!("{node}:{at}"))).join(",")
    }

    /// From when lines can be new. `None` before the first line.
    fn since_ns(&self) -> Option<u64> {
        let (oldest, newest) = self.0.values().min().zip(self.0.values().max())?;
        Some(newest.saturating_sub(LAG_NS_MAX).max(oldest.saturating_add(1)))
    }

    /// Drops the lines up to `start`, and moves past the others.
    fn advance(&mut self, start: &Self, lines: &mut Vec<pb::LogLine>) {
        lines.retain(|line| {
            let node = line.node.get(..NODE_CHARS).unwrap_or(&line.node);
            let last = self.0.entry(node.to_owned()).or_default();
            *last = line.at_ns.max(*last);
            start.0.get(node).is_none_or(|read| line.at_ns > *read)
        });
    }
}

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
    let id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let start = Position::parse(id.unwrap_or_default());
    let mut request = pb::LogsRequest {
        follow: !poll,
        stdout: true,
        stderr: true,
        since_ns: start.since_ns(),
        tail: start.0.is_empty().then_some(TAIL),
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
    let lines = stream::unfold(Some((messages, start.clone(), start)), |state| async {
        let (mut messages, start, mut position) = state?;
        match messages.message().await {
            Ok(Some(mut message)) => {
                position.advance(&start, &mut message.lines);
                Some((Ok(event(&message, &position)), Some((messages, start, position))))
            }
            // Otherwise the browser would keep reconnecting.
            Ok(None) => Some((Ok(Event::default().event("end").data("all was read")), None)),
            Err(status) => {
                Some((Ok(Event::default().event("broken").data(status.message())), None))
            }
        }
    });
    Ok(Sse::new(lines).keep_alive(KeepAlive::default()))
}

fn event(message: &pb::LogsMessage, position: &Position) -> Event {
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
    if message.lines.is_empty() { event } else { event.id(position.id()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_log_neither_repeats_nor_skips_the_lines_of_a_lagging_node() {
        const SECOND: u64 = 1_000_000_000;
        let read = |id: &str, lines: &[(&str, u64)]| {
            let start = Position::parse(id);
            let line = |(node, at): &(&str, u64)| pb::LogLine {
                node: (*node).to_owned(),
                at_ns: at * SECOND,
                ..Default::default()
            };
            let sent = lines.iter().map(line).filter(|it| Some(it.at_ns) >= start.since_ns());
            let (mut position, mut lines) = (start.clone(), Vec::from_iter(sent));
            position.advance(&start, &mut lines);
            (Vec::from_iter(lines.iter().map(|it| it.at_ns / SECOND)), position.id())
        };
        let all = [("a", 1000), ("b", 990), ("b", 997), ("a", 2000)];
        let (first, id) = read("", &all[..2]);
        assert_eq!(first, [1000, 990]);
        let (second, id) = read(&id, &all);
        assert_eq!(second, [997, 2000]);
        assert!(read(&id, &all).0.is_empty());
        assert_eq!(Position::parse(&id).since_ns(), Some(1940 * SECOND));
    }
}
