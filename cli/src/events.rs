//! `events`: streams the events of services, nodes and other objects.

use std::ops::RangeInclusive;

use serde_json::{Value, json};
use skep_api::Time;
use skep_wire::pb;

use crate::args::Events;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{escape, logs, out};

/// Prints events, until `--until`, or until it is interrupted.
pub(crate) async fn run(client: &Client, args: &Events) -> CliResult<()> {
    let moment = |text: &Option<String>, flag| {
        text.as_deref().map(|text| logs::moment(text, flag)).transpose()
    };
    let since_ns = moment(&args.since, "--since")?;
    let until_ns = moment(&args.until, "--until")?;
    if args.audit {
        return audit(
            client,
            since_ns.unwrap_or(0)..=until_ns.unwrap_or(u64::MAX),
            args.format.as_deref(),
        )
        .await;
    }
    let request = pb::EventsRequest {
        since_ns,
        until_ns,
        filters: args.filters.iter().map(|filter| read(filter)).collect::<CliResult<_>>()?,
    };
    let mut stream = client.control().events(request).await?.into_inner();
    while let Some(message) = stream.message().await? {
        for event in message.events {
            print(&event, args.format.as_deref())?;
        }
    }
    Ok(())
}

/// Prints the audit log for that period.
async fn audit(client: &Client, time: RangeInclusive<u64>, format: Option<&str>) -> CliResult<()> {
    let deeds = client.control().list_deeds(pb::ListDeedsRequest {}).await?.into_inner().deeds;
    for deed in deeds {
        let at_ns = deed.meta.unwrap_or_default().created_at;
        if !time.contains(&at_ns) {
            continue;
        }
        let at = Time::from_nanos(at_ns).fixed_width();
        let changes = deed.changes.join(", ");
        let pb::Deed { name, from, call, .. } = deed;
        let value =
            || json!({ "Time": at, "Name": name, "From": from, "Call": call, "Changes": changes });
        match format {
            None => out::line(&escape::field(&format!("{at} {name} ({from}) {call}: {changes}")))?,
            Some("json") => out::line(&value().to_string())?,
            Some(template) => out::print_formatted(&value(), Some(template))?,
        }
    }
    Ok(())
}

fn read(filter: &str) -> CliResult<pb::EventFilter> {
    let Some((key, value)) = filter.split_once('=') else {
        return Err(CliError::new(format!(
            "invalid argument {filter:?} for \"-f, --filter\" flag: bad format of filter (expected \
             name=value)"
        ))
        .code(125));
    };
    Ok(pb::EventFilter { key: key.to_owned(), values: vec![value.to_owned()] })
}

fn print(event: &pb::Event, format: Option<&str>) -> CliResult<()> {
    match format {
        None => out::line(&escape::field(&plain(event))),
        Some("json") => out::line(&value(event).to_string()),
        Some(template) => out::print_formatted(&value(event), Some(template)),
    }
}

/// `2026-01-02T03:04:05.000000006Z service update ID (name=web, replicas.new=3)`
fn plain(event: &pb::Event) -> String {
    let attributes: Vec<_> = event.attributes.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let time = Time::from_nanos(event.at_ns).fixed_width();
    let pb::Event { kind, action, id, .. } = event;
    match attributes.as_slice() {
        [] => format!("{time} {kind} {action} {id}"),
        some => format!("{time} {kind} {action} {id} ({})", some.join(", ")),
    }
}

/// In Docker's API format.
fn value(event: &pb::Event) -> Value {
    json!({
        "Type": event.kind,
        "Action": event.action,
        "Actor": { "ID": event.id, "Attributes": event.attributes },
        "scope": event.scope,
        "time": event.at_ns / 1_000_000_000,
        "timeNano": event.at_ns,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_line() {
        let mut event = pb::Event {
            kind: "service".to_owned(),
            action: "update".to_owned(),
            id: "abc".to_owned(),
            attributes: [("name", "web"), ("replicas.new", "3")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            scope: "swarm".to_owned(),
            at_ns: 1_500_000_000,
        };
        assert_eq!(
            plain(&event),
            "1970-01-01T00:00:01.500000000Z service update abc (name=web, replicas.new=3)"
        );
        event.attributes.clear();
        assert_eq!(plain(&event), "1970-01-01T00:00:01.500000000Z service update abc");
        assert!(read("type").is_err());
    }
}
