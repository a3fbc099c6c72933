//! The lists whose entries replace each other in the compose specification.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::short::text;
use crate::volume;

/// The key of a list's entries; a later entry replaces an earlier one.
fn unique_by(path: &[&str]) -> Option<fn(&Value) -> String> {
    match path {
        ["networks" | "volumes" | "secrets" | "configs", _, "labels"] => Some(before_equals),
        ["services", _, rest @ ..] => match rest {
            ["annotations" | "cap_add" | "cap_drop" | "dns" | "dns_opt" | "dns_search"]
            | ["environment" | "labels" | "links" | "sysctls"]
            | ["build", "args" | "additional_contexts" | "labels"]
            | ["deploy", "labels"] => Some(before_equals),
            ["expose" | "tmpfs" | "profiles" | "extra_hosts" | "label_file"]
            | ["device_cgroup_rules" | "external_links" | "group_add"]
            | ["security_opt" | "volumes_from"]
            | ["networks", _, "aliases" | "link_local_ips"]
            | ["build", "platform" | "platforms" | "tags" | "extra_hosts"] => Some(text),
            ["env_file"] => Some(env_file_key),
            ["configs"] => Some(|entry| mount_key(entry, "")),
            ["secrets"] => Some(|entry| mount_key(entry, "/run/secrets")),
            ["ports"] => Some(port_key),
            ["volumes"] => Some(target_key),
            ["devices"] => Some(device_key),
            _ => None,
        },
        _ => None,
    }
}

pub(super) fn unique(value: Value, path: &mut Vec<String>) -> Value {
    match value {
        Value::Object(map) => {
            let mut out = Map::new();
            for (key, value) in map {
                path.push(key);
                let value = unique(value, path);
                out.insert(path.pop().unwrap_or_default(), value);
            }
            Value::Object(out)
        }
        Value::Array(items) => {
            let parts: Vec<&str> = path.iter().map(String::as_str).collect();
            match unique_by(&parts) {
                Some(key) => Value::Array(last_of_each(items, key)),
                None => Value::Array(items),
            }
        }
        other => other,
    }
}

/// The last entry with each key, at the first one's position.
fn last_of_each(items: Vec<Value>, key: fn(&Value) -> String) -> Vec<Value> {
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    let mut out: Vec<Value> = Vec::with_capacity(items.len());
    for item in items {
        match places.get(&key(&item)) {
            Some(index) => out[*index] = item,
            None => {
                places.insert(key(&item), out.len());
                out.push(item);
            }
        }
    }
    out
}

pub(super) fn before_equals(value: &Value) -> String {
    let text = text(value);
    text.split_once('=').map_or(text.clone(), |(name, _)| name.to_owned())
}

fn env_file_key(value: &Value) -> String {
    value.get("path").map_or_else(|| text(value), text)
}

fn mount_key(value: &Value, dir: &str) -> String {
    let in_dir = |name: &Value| format!("{dir}/{}", text(name));
    match (value.get("target"), value.get("source")) {
        (Some(target), _) => text(target),
        (None, Some(source)) => in_dir(source),
        (None, None) => in_dir(value),
    }
}

/// Address, published port, port and protocol.
fn port_key(value: &Value) -> String {
    if let Value::Object(map) = value {
        let part = |key: &str, default: &str| map.get(key).map_or(default.to_owned(), text);
        let (host, published) = (part("host_ip", "0.0.0.0"), part("published", ""));
        let (target, protocol) = (part("target", ""), part("protocol", "tcp"));
        return format!("{host}:{published}:{target}/{protocol}");
    }
    let text = text(value);
    let (ports, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
    let mut parts = ports.rsplitn(3, ':');
    let target = parts.next().unwrap_or_default();
    let published = parts.next().unwrap_or_default();
    let host = parts.next().filter(|host| !host.is_empty()).unwrap_or("0.0.0.0");
    format!("{host}:{published}:{target}/{protocol}")
}

/// A device's target, which defaults to its source.
fn device_key(value: &Value) -> String {
    // A target on a bus takes its address from the source.
    let long = || ["source", "target"].map(|key| value.get(key).map(text).unwrap_or_default());
    let short = value.as_str().map_or_else(|| long().join(":"), str::to_owned);
    let device = short.parse::<skep_api::Device>().ok();
    let source = value.get("source").filter(|_| value.get("target").is_none());
    device.map(|it| it.target).or_else(|| source.map(text)).unwrap_or_else(|| target_key(value))
}

/// A volume's target.
fn target_key(value: &Value) -> String {
    match value {
        Value::String(short) => volume::parse_short(short).map_or(short.clone(), |v| v.target),
        long => long.get("target").map_or_else(|| long.to_string(), text),
    }
}
