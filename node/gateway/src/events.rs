//! `GET /events`: a line of JSON for each, for as long as the client listens.

use axum::Extension;
use axum::response::Response;
use futures_util::stream::{self, Stream, StreamExt};
use serde::Serialize;
use skep_wire::pb;
use tonic::Streaming;

use crate::api::Api;
use crate::container::{self, container_id, task_of};
use crate::failure::Failure;
use crate::filters::{Filters, Params, moment};
use crate::json::Map;
use crate::source::Source;
use crate::stream::{body, line};

/// `GET /events`
pub(crate) async fn watch(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<Response, Failure> {
    let (since_ns, until_ns) = (moment(&params, "since")?, moment(&params, "until")?);
    if let (Some(since), Some(until)) = (since_ns, until_ns)
        && since > until
    {
        return Err(Failure::invalid("`since` time cannot be after `until` time"));
    }
    let filters = Filters::read_all(&params)?.into_iter();
    let filters = filters.map(|(key, values)| {
        let is_container = key == "container";
        let of_task = |id: String| match task_of(&id) {
            Some(task) if is_container => task.to_string(),
            _ => id,
        };
        pb::EventFilter { key, values: values.into_iter().map(of_task).collect() }
    });
    let filters = filters.collect();
    let request = pb::EventsRequest { since_ns, until_ns, filters };
    let source = Source::of(&api).await?;
    if source.is_worker() {
        let events = container::events::of_worker(source, request).await?;
        return Ok(body("application/json", events.map(encode)));
    }
    let events = api.control().events(request).await?.into_inner();
    Ok(body("application/json", lines(events)))
}

fn encode(events: Vec<pb::Event>) -> Vec<u8> {
    events.into_iter().flat_map(|event| line(&Event::from(event))).collect()
}

fn lines(events: Streaming<pb::EventsMessage>) -> impl Stream<Item = Vec<u8>> + Send {
    stream::unfold(events, |mut events| async move {
        match events.message().await {
            Ok(Some(message)) => Some((encode(message.events), events)),
            Ok(None) => None,
            Err(status) => {
                tracing::debug!(%status, "an event stream closed");
                None
            }
        }
    })
}

#[derive(Serialize)]
struct Event {
    /// Container fields for clients from before 2016.
    #[serde(flatten)]
    old: Option<Old>,
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "Action")]
    action: String,
    #[serde(rename = "Actor")]
    actor: Actor,
    scope: String,
    time: u64,
    #[serde(rename = "timeNano")]
    time_nano: u64,
}

#[derive(Serialize)]
struct Old {
    status: String,
    id: String,
    from: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    attributes: Map,
}

impl From<pb::Event> for Event {
    fn from(event: pb::Event) -> Self {
        let pb::Event { kind, action, mut id, attributes, scope, at_ns } = event;
        if let ("container", Ok(task)) = (kind.as_str(), id.parse()) {
            id = container_id(task);
        }
        let from = attributes.get("image").cloned().unwrap_or_default();
        let old = || Old { status: action.clone(), id: id.clone(), from };
        Self {
            old: (kind == "container").then(old),
            kind,
            action,
            actor: Actor { id, attributes },
            scope,
            time: at_ns / 1_000_000_000,
            time_nano: at_ns,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_looks_like_dockers() {
        let event = pb::Event {
            kind: "service".to_owned(),
            action: "update".to_owned(),
            id: "abc".to_owned(),
            attributes: [("name".to_owned(), "web".to_owned())].into(),
            scope: "swarm".to_owned(),
            at_ns: 1_700_000_000_000_000_005,
        };
        let shown = String::from_utf8(line(&Event::from(event.clone()))).expect("text");
        assert_eq!(
            shown,
            "{\"Type\":\"service\",\"Action\":\"update\",\"Actor\":{\"ID\":\"abc\",\"Attributes\":\
             {\"name\":\"web\"}},\"scope\":\"swarm\",\"time\":1700000000,\
             \"timeNano\":1700000000000000005}\n"
        );
        let task = pb::Event { kind: "container".to_owned(), ..event };
        let shown = serde_json::to_value(Event::from(task)).expect("JSON");
        assert_eq!((&shown["status"], &shown["id"]), (&"update".into(), &"abc".into()));
    }
}
