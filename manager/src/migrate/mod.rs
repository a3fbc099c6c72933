//! Converts the entries and snapshots of feature levels below 11, one way, as they are read from
//! the log, a snapshot or a backup. No other code of the manager knows their forms.
//!
//! Those releases kept some data inside other fields:
//!
//! | Data | Old form | Module |
//! |---|---|---|
//! | A node's capabilities, conditions, engine, devices, route ports and dates | Engine labels and platforms | `node` |
//! | A workload's capabilities and content | Suffixes of its platform, also in records | here, `records` |
//! | A port's host address | The suffix `@ADDRESS` of its name, also in records | here, `records` |
//! | The node labels that a task reads | A generic resource with the amount zero | here |
//! | A provisioner's rights | The stack of a viewer's credential | here |
//! | The cause, hint and closed ports of a status | Its text | `texts` |
//!
//! Backups never change, so these readers stay. Each leaves data of the current form as it is.

mod node;
mod records;
#[cfg(test)]
mod tests;
mod texts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use skep_api::{ImageContent, capability};
use skep_wire::pb;

/// The first feature level whose data has only typed fields.
const TYPED_LEVEL: u32 = 11;

pub(crate) fn entry(entry: &mut pb::Entry) {
    use pb::change::Change;
    if entry.level >= TYPED_LEVEL {
        return;
    }
    for change in entry.changes.iter_mut().filter_map(|it| it.change.as_mut()) {
        match change {
            Change::Create(written) | Change::Update(written) => object(written),
            Change::TaskStatus(change) => change.status.iter_mut().for_each(texts::task_status),
            Change::TaskAssign(change) => {
                ports(&mut change.ports);
                node_labels(&mut change.generic, &mut change.node_labels);
                change.status.iter_mut().for_each(texts::task_status);
            }
            _ => {}
        }
    }
}

pub(crate) fn snapshot(snapshot: &mut pb::Snapshot) {
    if snapshot.level < TYPED_LEVEL {
        snapshot.objects.iter_mut().for_each(object);
        snapshot.specs.iter_mut().filter_map(|kept| kept.spec.as_mut()).for_each(spec);
    }
}

fn object(object: &mut pb::Object) {
    use pb::object::Object;
    match &mut object.object {
        Some(Object::Node(it)) => {
            it.description.iter_mut().for_each(node::description);
            it.status.iter_mut().for_each(texts::node_status);
        }
        Some(Object::Service(it)) => service(it),
        Some(Object::Task(it)) => {
            ports(&mut it.ports);
            node_labels(&mut it.generic, &mut it.node_labels);
            it.status.iter_mut().for_each(texts::task_status);
        }
        Some(Object::Config(it)) => it.spec.iter_mut().for_each(records::record),
        Some(Object::Access(it)) => access(it),
        _ => {}
    }
}

fn service(service: &mut pb::Service) {
    let history = service.history.iter_mut().filter_map(|it| it.spec.as_mut());
    service.spec.iter_mut().chain(&mut service.previous).chain(history).for_each(spec);
    if let Some(endpoint) = &mut service.endpoint {
        ports(&mut endpoint.ports);
        endpoint.spec.iter_mut().for_each(|spec| ports(&mut spec.ports));
    }
    if let Some(workload) = &mut service.workload
        && let Some((wasi, capabilities, content)) = split_platform(&workload.wasi)
    {
        (workload.wasi, workload.capabilities) = (wasi, capabilities);
        workload.set_content(content.into());
    }
    service.update_status.iter_mut().for_each(texts::update_status);
}

fn spec(spec: &mut pb::ServiceSpec) {
    spec.endpoint.iter_mut().for_each(|endpoint| ports(&mut endpoint.ports));
}

fn ports(ports: &mut [pb::PortConfig]) {
    for port in ports.iter_mut().filter(|port| port.host_ip.is_none()) {
        if let Some((name, addr)) = split_port_name(&port.name) {
            (port.name, port.host_ip) = (name, Some(addr));
        }
    }
}

/// The parts of `NAME@ADDRESS`.
fn split_port_name(name: &str) -> Option<(String, String)> {
    let (name, addr) = name.rsplit_once('@')?;
    Some((name.to_owned(), addr.parse::<IpAddr>().ok()?.to_string()))
}

/// The parts of `WASI[+apps][,CAPABILITY]...`, if it has a suffix.
fn split_platform(platform: &str) -> Option<(String, Vec<String>, ImageContent)> {
    let (wasi, suffix) = platform.split_at(platform.find(['+', ','])?);
    let names = Vec::from_iter(suffix.split(',').skip(1));
    Some((wasi.to_owned(), without_implied(names.iter().copied()), ImageContent::of(&names)))
}

/// The capabilities that still differ between nodes, sorted.
fn without_implied<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let kept = BTreeSet::from_iter(names.filter(|name| !capability::IMPLIED.contains(name)));
    kept.into_iter().map(str::to_owned).collect()
}

/// Reads the resource `skep.node_labels=JSON`.
fn node_labels(generic: &mut BTreeMap<String, pb::Generic>, labels: &mut Option<pb::FrozenLabels>) {
    generic.retain(|kind, amount| {
        let is_zero = amount.generic == Some(pb::generic::Generic::Count(0));
        let Some(json) = kind.strip_prefix("skep.node_labels=").filter(|_| is_zero) else {
            return true;
        };
        *labels = serde_json::from_str(json).ok().and_then(|mut json: serde_json::Value| {
            let values = serde_json::from_value(json.get_mut("values")?.take()).ok()?;
            Some(pb::FrozenLabels { values, is_whole: json.get("is_whole")?.as_bool()? })
        });
        false
    });
}

/// Reads the stack `@provisioner[:TEMPLATE,...]`.
fn access(access: &mut pb::Access) {
    let Some(rest) = access.stack.as_ref().and_then(|it| it.strip_prefix("@provisioner")) else {
        return;
    };
    access.templates = match rest.strip_prefix(':') {
        Some(templates) => templates.split(',').map(str::to_owned).collect(),
        None if rest.is_empty() => Vec::new(),
        None => return,
    };
    access.stack = None;
    access.set_role(pb::Role::Provisioner);
}
