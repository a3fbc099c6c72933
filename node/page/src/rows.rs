//! The web UI's view of each object, as JSON under a key such as `task/ID`. It has names and
//! numbers, but no variables, arguments or content, which may be confidential.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use skep_api::{
    CollectMap, DeployVerdict, Error, Mode, Network, Node, NodeRole, STACK_LABEL, Service,
    ServiceVerdict, Task, Time,
};
use skep_wire::pb;

/// All rows by their keys, each as the JSON that is sent.
pub(crate) type Rows = BTreeMap<String, Arc<str>>;

pub(crate) const TROUBLE: &str = "trouble";

/// The row's text, shared with `before` if unchanged.
pub(crate) fn row(before: &Rows, key: String, value: Value) -> (String, Arc<str>) {
    let text = value.to_string();
    let same = before.get(&key).filter(|before| ***before == *text).cloned();
    (key, same.unwrap_or_else(|| text.into()))
}

/// The update for a client that has `before`: `{"KEY": row}`, with null for removed rows.
pub(crate) fn difference(before: &Rows, now: &Rows) -> Option<String> {
    let is_new = |(key, row): &(&String, &Arc<str>)| {
        before.get(*key).is_none_or(|old| !Arc::ptr_eq(old, row) && old != *row)
    };
    let new = now.iter().filter(is_new).map(|(key, row)| (key, &**row));
    let gone = before.keys().filter(|key| !now.contains_key(*key)).map(|key| (key, "null"));
    // Keys are made of ids and words, which need no escaping.
    let parts: Vec<String> = new.chain(gone).map(|(key, row)| format!("\"{key}\":{row}")).collect();
    (!parts.is_empty()).then(|| format!("{{{}}}", parts.join(",")))
}

/// No leader confirms the other rows, which stay as they were last known.
pub(crate) fn trouble(error: &Error) -> (String, Arc<str>) {
    let row = json!({ "message": error.message, "hint": error.hint });
    (TROUBLE.to_owned(), row.to_string().into())
}

pub(crate) fn swarm(leader: &str) -> (String, Value) {
    ("swarm".to_owned(), json!({ "leader": leader }))
}

pub(crate) fn node(node: &Node, leader: &str, is_reachable: bool) -> (String, Value) {
    let id = node.id.to_string();
    let manages = node.role == NodeRole::Manager;
    let value = json!({
           "name": node.description.hostname,
           "role": if manages { "manager" } else { "worker" },
           "wanted_role": if node.spec.role == NodeRole::Manager { "manager" } else { "worker" },
           "leader": id == leader,
           "reachable": !manages || is_reachable,
           "availability": node.spec.availability.name().to_lowercase(),
           "state": node.status.state.name().to_lowercase(),
           "message": node.status.message,
           "conditions": Vec::from_iter(node.conditions().iter().map(|condition| {
    json!({ "name": condition.name(), "text": format!("Its {condition}: {}", condition.remedy()) })
    })),
           "since": millis(node.status.since),
           "seen": node.description.last_seen.map(millis),
           "certificate": node.description.certificate_expiry.map(millis),
           "addr": node.status.addr,
           "cpus": node.description.cpus.0 as f64 / 1e9,
           "memory": node.description.memory.0,
           "platform": format!("{}/{}", node.description.os, node.description.arch),
           "engine": node.description.engine_version,
           "labels": node.spec.labels,
       });
    (format!("node/{id}"), value)
}

/// A service's slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Progress {
    /// Those that run, or that have completed if it is a job.
    pub(crate) done: u64,
    /// Those of any other service whose command has exited with status 0.
    pub(crate) finished: u64,
    pub(crate) wanted: u64,
}

pub(crate) fn service(
    (service, judged): (&Service, &pb::ServiceRow),
    hue: u16,
    Progress { done, finished, wanted }: Progress,
    why: &[String],
) -> (String, Value) {
    let spec = &service.spec;
    let task = &spec.task;
    let ports = service.endpoint.ports.iter().map(|port| {
        json!({ "published": port.published, "target": port.target, "protocol": port.protocol.name() })
    });
    let update = service.update_status.as_ref().map(|status| {
        json!({ "state": status.state.name(), "message": status.message, "at": millis(status.started_at) })
    });
    let replicas = match spec.mode {
        Mode::Replicated { replicas } => Some(replicas),
        _ => None,
    };
    let secrets = task.component.secrets.iter().map(|secret| &secret.name);
    let configs = task.component.configs.iter().map(|config| &config.name);
    let mut value = json!({
        "name": spec.name,
        "sources": has_sources(service),
        "hue": hue,
        "stack": spec.labels.get(STACK_LABEL),
        "image": task.component.image,
        "external": skep_api::ExternalServer::of(spec).map(|server| server.to_string()),
        "kind": service.workload.as_ref().map(|workload| workload.kind.to_string()),
        "mode": spec.mode.name(),
        "replicas": replicas,
        "done": done,
        "finished": finished,
        "repeats": task.restart.condition == skep_api::RestartCondition::Any,
        "wanted": wanted,
        "asleep": service.is_asleep(),
        "previous": service.previous.is_some(),
        "updated": millis(service.meta.updated_at),
        "update": update,
        "why": why,
        "routed": service.spec.has_option(skep_api::RouteSpec::LABEL),
        "ports": ports.collect::<Vec<_>>(),
        "networks": task.networks.iter().map(|network| &network.target).collect::<Vec<_>>(),
        "secrets": secrets.collect::<Vec<_>>(),
        "configs": configs.collect::<Vec<_>>(),
        "memory": task.limits.memory.0,
        "cpus": task.limits.cpus.0 as f64 / 1e9,
    });
    add_verdicts(&mut value, service, judged);
    (format!("service/{}", service.id), value)
}

fn add_verdicts(row: &mut Value, service: &Service, judged: &pb::ServiceRow) {
    let (verdict, deploy) =
        (ServiceVerdict::from(judged.verdict), DeployVerdict::from(judged.deploy));
    let causes = Vec::from_iter(judged.faults.iter().map(|it| &it.cause));
    row["verdict"] =
        json!({ "is": verdict.grade().name(), "word": verdict.words(), "causes": causes });
    let fails = |it: &pb::ServiceFault| ServiceVerdict::FailingRequests == it.verdict.into();
    row["failing"] = judged.faults.iter().any(fails).into();
    let version = match deploy {
        DeployVerdict::RolledBack => service.history.last().map(|it| it.version),
        _ => Some(service.spec_version),
    };
    row["setback"] = json!(judged.deploy_fault.as_ref().map(|it| {
        let is_undone = deploy == DeployVerdict::RolledBack;
        json!({ "version": version.map(|it| it.0), "cause": it.cause, "undone": is_undone })
    }));
}

/// Whether the editor can open it.
fn has_sources(service: &Service) -> bool {
    service.workload.as_ref().is_some_and(|it| !it.content.is_compiled())
}

pub(crate) fn task(task: &Task, is_old: bool) -> (String, Value) {
    let value = json!({
        "service": task.service.to_string(),
        "slot": task.slot.node().is_none().then(|| task.slot.number()),
        "node": task.home().map(|node| node.to_string()),
        "old": is_old,
        "want": task.desired.name(),
        "state": task.status.state.name(),
        "at": millis(task.status.at),
        // An ended task keeps the message of the last step that it began.
        "message": if task.status.state.is_terminal() { "" } else { &*task.status.message },
        "compiling": task.status.cause == Some(skep_api::TaskCause::Compiling),
        "err": task.status.err,
        "exit": task.status.exit.map(|exit| exit.code),
        "restarts": task.status.restarts,
    });
    (format!("task/{}", task.id), value)
}

pub(crate) fn network(network: &Network) -> (String, Value) {
    let value = json!({
        "name": network.spec.name,
        "stack": network.spec.labels.get(STACK_LABEL),
        "internal": network.spec.internal,
        "subnet": network.subnet,
    });
    (format!("network/{}", network.id), value)
}

pub(crate) fn event(event: &pb::Event) -> (String, Value) {
    let pb::Event { kind, action, id, attributes, at_ns, .. } = event;
    let changed =
        attributes.iter().filter(|(key, _)| key.ends_with(".old") || key.ends_with(".new"));
    let value = json!({
        "kind": kind,
        "action": action,
        "at": at_ns / 1_000_000,
        "name": attributes.get("name"),
        "node": attributes.get("com.docker.swarm.node.id"),
        "error": attributes.get("error").or(attributes.get("message").filter(|_| action == "warning")),
        "changed": changed.collect_map(),
    });
    (format!("event/{at_ns:020}/{id}/{action}"), value)
}

/// Milliseconds since 1970, as browsers count.
fn millis(time: Time) -> u64 {
    nanos_to_millis(time.as_nanos())
}

pub(crate) fn nanos_to_millis(nanos: u64) -> u64 {
    nanos / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_receive_what_changed_and_nothing_else() {
        let rows = |pairs: &[(&str, u64)]| -> Rows {
            let row =
                |(key, value): &(&str, u64)| row(&Rows::new(), (*key).to_owned(), json!(value));
            pairs.iter().map(row).collect()
        };
        let before = rows(&[("node/a", 1), ("node/b", 2), ("task/c", 3)]);
        let now = rows(&[("node/a", 1), ("node/b", 5), ("task/d", 4)]);
        let delta = difference(&before, &now);
        assert_eq!(delta.as_deref(), Some(r#"{"node/b":5,"task/d":4,"task/c":null}"#));
        assert_eq!(difference(&now, &now.clone()), None);
        assert_eq!(difference(&Rows::new(), &rows(&[])), None);
    }

    #[test]
    fn an_unchanged_row_is_not_rewritten() {
        let before: Rows = [row(&Rows::new(), "a".to_owned(), json!({ "b": 1 }))].into();
        let (_, same) = row(&before, "a".to_owned(), json!({ "b": 1 }));
        assert!(Arc::ptr_eq(&before["a"], &same));
        let (_, other) = row(&before, "a".to_owned(), json!({ "b": 2 }));
        assert_eq!(&*other, r#"{"b":2}"#);
    }
}
