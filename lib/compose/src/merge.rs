//! Merges compose files: mappings by key, lists by concatenation, and otherwise the later value
//! wins. [`rule`] has each dialect's exceptions.
//!
//! The specification merges files as they are written. Docker's dialect merges their records, as
//! trees that omit unset fields, so an empty string, `false` or 0 in a plain field never overrides
//! (semantics part 12.4), unless [`remove_replaced`] has removed the earlier value.
//!
//! Two behaviours of Docker's client 28 are treated as bugs: it appends a later health check's
//! command to the earlier one, and of several entries of one file with the same key (a port for TCP
//! and for UDP, a secret under two names) it keeps one as soon as there is a second file.

mod unique;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde_json::{Map, Value};
use skep_api::OrderBy;

use crate::model::{Project, Service};
use crate::parse::Mark;
use crate::short::{self, text};
use crate::{ComposeError, Dialect, path};
use unique::{before_equals, unique};

/// How many address pools are merged: each is compared with all others, and a network uses one.
const POOLS_MAX: usize = 100;

/// Where the marks of the later tree are, from its root.
pub(crate) type Marks = BTreeMap<Vec<String>, Mark>;

/// Merges records by Docker's rules. The `x-` keys of the top level are those of the first file,
/// except for the stack's expiry.
pub(crate) fn projects(mut base: Project, over: Project) -> Result<Project, ComposeError> {
    base.override_expiry(&over);
    for (name, service) in over.services {
        let merged = match base.services.remove(&name) {
            Some(earlier) => merge_service(&name, &earlier, &service)?,
            None => service,
        };
        base.services.insert(name, merged);
    }
    replace(&mut base.networks, over.networks);
    replace(&mut base.volumes, over.volumes);
    replace(&mut base.secrets, over.secrets);
    replace(&mut base.configs, over.configs);
    Ok(base)
}

/// A later entry replaces an earlier one as a whole, unless it is empty.
fn replace<T: Default + PartialEq>(base: &mut BTreeMap<String, T>, over: BTreeMap<String, T>) {
    for (name, entry) in over {
        if entry != T::default() || !base.contains_key(&name) {
            base.insert(name, entry);
        }
    }
}

fn merge_service(name: &str, base: &Service, over: &Service) -> Result<Service, ComposeError> {
    let (base, mut over) = (tree(name, base)?, tree(name, over)?);
    // Keyed lists are sorted by any later file that has the service, even if it adds nothing.
    for list in KEYED {
        if base.get(list).is_some() && over.get(list).is_none() {
            over[list] = Value::Array(Vec::new());
        }
    }
    let path = vec!["services".to_owned(), name.to_owned()];
    record(name, Merge { dialect: Dialect::Swarm, marks: &Marks::new(), path }.node(base, over)?)
}

fn tree(name: &str, service: &Service) -> Result<Value, ComposeError> {
    serde_json::to_value(service).map_err(|error| unmergeable(name, &error))
}

fn record(name: &str, tree: Value) -> Result<Service, ComposeError> {
    // Reuse the file deserializer: a second one for services would add 50 KB.
    serde_path_to_error::deserialize(tree).map_err(|error| unmergeable(name, error.inner()))
}

fn unmergeable(name: &str, error: &serde_json::Error) -> ComposeError {
    ComposeError::new(format!("cannot merge service {name}: {error}"))
}

/// Merges trees by the specification's rules; `at` is their path in the file.
pub(crate) fn trees(
    base: Value,
    over: Value,
    marks: &Marks,
    at: &[String],
) -> Result<Value, ComposeError> {
    let mut merged = Merge { dialect: Dialect::Spec, marks, path: at.to_vec() }.node(base, over)?;
    let resets = marks.iter().filter(|(_, mark)| **mark == Mark::Reset);
    for (path, _) in resets.filter(|(path, _)| path.starts_with(at)) {
        remove(&mut merged, &path[at.len()..]);
    }
    let mut path = at.to_vec();
    Ok(unique(merged, &mut path))
}

/// Removes the values that a file resets, which are ignored.
pub(crate) fn without_resets(mut root: Value, marks: &Marks) -> Value {
    // In reverse, so that indexes stay valid.
    for (path, _) in marks.iter().rev().filter(|(_, mark)| **mark == Mark::Reset) {
        remove(&mut root, path);
    }
    root
}

/// Removes the values of an `earlier` file that a `later` one replaces in Compose, but that merging
/// their records would keep.
pub(crate) fn remove_replaced(earlier: &mut Value, later: &Value, marks: &Marks) {
    for path in marks.keys() {
        remove_named(earlier, path);
    }
    for section in ["services", "networks"] {
        if let Some(entries) = earlier.get_mut(section) {
            remove_zeroed(entries, &later[section]);
        }
    }
}

/// The last key may also name an entry of a list such as `[A=1, B]`.
fn remove_named(node: &mut Value, path: &[String]) {
    match (node, path) {
        (Value::Array(items), [last]) => items.retain(|item| before_equals(item) != *last),
        (Value::Object(map), [last]) => drop(map.remove(last)),
        (Value::Object(map), [first, rest @ ..]) => {
            if let Some(child) = map.get_mut(first) {
                remove_named(child, rest);
            }
        }
        _ => {}
    }
}

/// Removes what `later` sets to `false`, 0 or an empty command. An empty text replaces nothing: it
/// is usually an unset variable, and the earlier value may be a password.
fn remove_zeroed(earlier: &mut Value, later: &Value) {
    let Value::Object(earlier) = earlier else { return };
    earlier.retain(|key, value| match later.get(key) {
        Some(Value::Bool(flag)) => *flag,
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        Some(Value::String(text)) => text != "0" && text != "0s",
        Some(Value::Array(items)) if key == "command" || key == "entrypoint" => !items.is_empty(),
        // A limit is replaced as a whole.
        Some(inner) if key != "ulimits" => {
            remove_zeroed(value, inner);
            true
        }
        _ => true,
    });
}

fn remove(node: &mut Value, path: &[String]) {
    let [parents @ .., last] = path else { return };
    let mut node = node;
    for part in parents {
        let next = match node {
            Value::Object(map) => map.get_mut(part),
            Value::Array(items) => part.parse::<usize>().ok().and_then(|i| items.get_mut(i)),
            _ => None,
        };
        let Some(next) = next else { return };
        node = next;
    }
    match node {
        Value::Object(map) => {
            map.remove(last);
        }
        Value::Array(items) => {
            if let Some(index) = last.parse::<usize>().ok().filter(|index| *index < items.len()) {
                items.remove(index);
            }
        }
        _ => {}
    }
}

/// The merge rule of a key.
#[derive(Clone, Copy)]
enum Rule {
    Usual,
    /// The later one wins as a whole.
    Replace,
    /// The later one wins unless it is null, empty, false or a zero duration.
    ReplaceIfSet,
    /// A list of mappings: later ones replace all earlier ones with the same key; sorted by it.
    Keyed(fn(&Value) -> ListKey),
    /// Aliases are the later one's, even if it has none.
    Network,
    /// As usual, but a value of another type replaces the earlier one.
    Extension,
    /// The same, and so does an empty list: `egress: []` must block all egress.
    SkepOption,
    /// Mappings and strings become lists and are concatenated.
    Sequence,
    /// Names and addresses, of which a name may have several.
    Hosts,
    /// Lists become mappings to null, or to `service_started`.
    Names,
    Dependencies,
    /// A string is its `context`.
    Build,
    /// As a whole if the drivers differ.
    Logging,
    /// Pools with the same subnet are merged.
    Pools,
}

/// The lists of a service whose entries replace each other by a key.
const KEYED: [&str; 4] = ["ports", "secrets", "configs", "volumes"];

fn rule(dialect: Dialect, path: &[&str]) -> Rule {
    match path {
        ["services", _, rest @ ..] => service_rule(dialect, rest),
        ["networks", _, "ipam", "config"] => Rule::Pools,
        ["networks" | "volumes" | "secrets" | "configs", _, "labels"] => Rule::Sequence,
        ["models", _, "runtime_flags"] => Rule::Replace,
        _ => Rule::Usual,
    }
}

fn service_rule(dialect: Dialect, path: &[&str]) -> Rule {
    match (path, dialect) {
        (["command" | "entrypoint"] | ["healthcheck", "test"] | ["ulimits", _], _) => Rule::Replace,
        (["logging"], _) => Rule::Logging,
        (_, Dialect::Swarm) => match path {
            ["environment", _] | ["build", "args", _] | ["init" | "stop_grace_period"] => {
                Rule::ReplaceIfSet
            }
            ["healthcheck", "interval" | "timeout" | "start_period" | "start_interval"]
            | ["deploy", "restart_policy", "delay" | "window"] => Rule::ReplaceIfSet,
            ["ports"] => Rule::Keyed(port_key),
            ["secrets" | "configs"] => Rule::Keyed(source_key),
            ["volumes"] => Rule::Keyed(target_key),
            ["networks", _] => Rule::Network,
            ["x-skep", _] => Rule::SkepOption,
            [key, ..] if key.starts_with("x-") => Rule::Extension,
            _ => Rule::Usual,
        },
        (_, Dialect::Spec) => match path {
            ["annotations" | "environment" | "env_file" | "label_file" | "labels" | "sysctls"]
            | ["dns" | "dns_opt" | "dns_search" | "tmpfs"]
            | ["build", "args" | "additional_contexts" | "labels"]
            | ["deploy", "labels"] => Rule::Sequence,
            ["extra_hosts"] | ["build", "extra_hosts"] => Rule::Hosts,
            ["networks" | "models"] => Rule::Names,
            ["depends_on"] => Rule::Dependencies,
            ["build"] => Rule::Build,
            ["x-skep", _] => Rule::Replace,
            _ => Rule::Usual,
        },
    }
}

/// Whether the later value of a key wins as a whole, wherever the key is.
fn is_opaque(dialect: Dialect, key: &str) -> bool {
    dialect == Dialect::Spec && key.starts_with("x-") && key != "x-skep"
}

struct Merge<'a> {
    dialect: Dialect,
    marks: &'a Marks,
    path: Vec<String>,
}

impl Merge<'_> {
    fn node(&mut self, base: Value, over: Value) -> Result<Value, ComposeError> {
        if self.marks.get(&self.path) == Some(&Mark::Override) {
            return Ok(over);
        }
        let parts: Vec<&str> = self.path.iter().map(String::as_str).collect();
        let here = rule(self.dialect, &parts);
        match (here, base, over) {
            (Rule::Replace, _, over) => Ok(over),
            (Rule::ReplaceIfSet, base, over) => Ok(if is_zero(&over) { base } else { over }),
            (Rule::SkepOption, _, Value::Array(over)) if over.is_empty() => Ok(Value::Array(over)),
            (Rule::Extension | Rule::SkepOption, base, over)
                if discriminant(&base) != discriminant(&over) =>
            {
                Ok(over)
            }
            // An empty `key:` leaves a list or mapping unchanged.
            (_, base @ (Value::Object(_) | Value::Array(_)), Value::Null) => Ok(base),
            (_, Value::Null, over) => Ok(over),
            (Rule::Sequence, base, over) => {
                Ok(joined(self.without_reset(sequence(base)), sequence(over)))
            }
            (Rule::Hosts, base, over) => Ok(joined(self.without_reset(hosts(base)), hosts(over))),
            (Rule::Names, base, over) => {
                self.maps(names(base, &Value::Null), names(over, &Value::Null))
            }
            (Rule::Dependencies, base, over) => {
                let started = serde_json::json!({"condition": "service_started"});
                self.maps(names(base, &started), names(over, &started))
            }
            (Rule::Build, base, over) => self.maps(context(base), context(over)),
            (Rule::Logging, Value::Object(base), Value::Object(over)) => {
                match (base.get("driver"), over.get("driver")) {
                    (Some(one), Some(other)) if one != other => Ok(Value::Object(over)),
                    _ => self.maps(Value::Object(base), Value::Object(over)),
                }
            }
            (Rule::Network, Value::Object(mut base), over) => {
                base.remove("aliases");
                self.maps(Value::Object(base), over)
            }
            (Rule::Keyed(key), Value::Array(mut entries), Value::Array(over)) => {
                let named: BTreeSet<ListKey> = over.iter().map(key).collect();
                entries.retain(|entry| !named.contains(&key(entry)));
                entries.extend(over);
                entries.order_by_key(key);
                Ok(Value::Array(entries))
            }
            (Rule::Pools, Value::Array(base), Value::Array(over)) => self.pools(base, over),
            (_, base @ Value::Object(_), over) => self.maps(base, over),
            (_, Value::Array(base), Value::Array(over)) => Ok(joined(base, over)),
            (_, Value::Array(_), _) => Err(self.cannot("a list")),
            (_, _, over) => Ok(over),
        }
    }

    /// The lines of what was a mapping, without those that the later one resets.
    fn without_reset(&self, mut lines: Vec<Value>) -> Vec<Value> {
        let is_reset = |line: &Value| {
            let mut path = self.path.clone();
            path.push(before_equals(line));
            self.marks.get(&path) == Some(&Mark::Reset)
        };
        lines.retain(|line| !is_reset(line));
        lines
    }

    fn cannot(&self, what: &str) -> ComposeError {
        let place = path::display(&self.path);
        ComposeError::new(format!("cannot override {place}")).at(&self.path).hint(format!(
            "it is {what} in one file and something else in another; `!override` replaces it"
        ))
    }

    fn maps(&mut self, base: Value, over: Value) -> Result<Value, ComposeError> {
        let (Value::Object(mut base), Value::Object(over)) = (base, over) else {
            return Err(self.cannot("a mapping"));
        };
        for (key, value) in over {
            // In place, to preserve the file's order.
            match base.get_mut(&key).map(Value::take) {
                Some(earlier) if !is_opaque(self.dialect, &key) => {
                    self.path.push(key.clone());
                    let merged = self.node(earlier, value)?;
                    self.path.pop();
                    base.insert(key, merged);
                }
                _ => {
                    base.insert(key, value);
                }
            }
        }
        Ok(Value::Object(base))
    }

    fn pools(&mut self, base: Vec<Value>, over: Vec<Value>) -> Result<Value, ComposeError> {
        if base.len() + over.len() > POOLS_MAX {
            let message = format!("a network may list at most {POOLS_MAX} subnets");
            return Err(ComposeError::new(message).at(&self.path));
        }
        let mut out = base;
        for pool in over {
            let same = pool.get("subnet").and_then(|subnet| {
                out.iter().position(|earlier| earlier.get("subnet") == Some(subnet))
            });
            match same {
                Some(index) => {
                    let earlier = out[index].take();
                    out[index] = self.maps(earlier, pool)?;
                }
                None => out.push(pool),
            }
        }
        Ok(Value::Array(out))
    }
}

fn joined(mut base: Vec<Value>, over: Vec<Value>) -> Value {
    base.extend(over);
    Value::Array(base)
}

/// `{A: b, C: }` as `[A=b, C]`, sorted; `a` as `[a]`.
fn sequence(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) => items,
        Value::Object(map) => {
            let mut lines: Vec<String> = map
                .into_iter()
                .map(|(key, value)| match value {
                    Value::Null => key,
                    value => format!("{key}={}", text(&value)),
                })
                .collect();
            lines.sort();
            lines.into_iter().map(Value::String).collect()
        }
        one => vec![one],
    }
}

/// A mapping of hosts as a sorted list.
fn hosts(value: Value) -> Vec<Value> {
    let Value::Object(map) = value else { return sequence(value) };
    let mut lines = short::host_entries(&map);
    lines.sort();
    lines.into_iter().map(Value::String).collect()
}

/// `[a, b]` as `{a: default, b: default}`.
fn names(value: Value, default: &Value) -> Value {
    match value {
        Value::Array(items) => {
            Value::Object(items.iter().map(|item| (text(item), default.clone())).collect())
        }
        other => other,
    }
}

fn context(value: Value) -> Value {
    match value {
        Value::String(context) => {
            Value::Object(Map::from_iter([("context".to_owned(), Value::String(context))]))
        }
        other => other,
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty() || text == "0s",
        _ => false,
    }
}

/// The identity and sort key of a list entry.
type ListKey = (u64, u64, String);

/// Ports are keyed by published port, or by target port if they have none.
fn port_key(port: &Value) -> ListKey {
    let number = |key: &str| port[key].as_u64().unwrap_or(0);
    let protocol = port["protocol"].as_str().unwrap_or("tcp").to_ascii_lowercase();
    match number("published") {
        0 => (0, number("target"), protocol),
        published => (published, 0, protocol),
    }
}

fn source_key(reference: &Value) -> ListKey {
    (0, 0, reference["source"].as_str().unwrap_or_default().to_owned())
}

fn target_key(volume: &Value) -> ListKey {
    (0, 0, volume["target"].as_str().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{FileReference, Healthcheck, Port};

    fn merged(base: Service, over: Service) -> Service {
        merge_service("web", &base, &over).expect("two good services")
    }

    fn port(published: u64, target: u64, protocol: &str) -> Port {
        Port { published, target, protocol: protocol.to_owned(), ..Port::default() }
    }

    #[test]
    fn entries_of_one_file_do_not_replace_each_other() {
        let secret = |source: &str, target: &str| FileReference {
            source: source.to_owned(),
            target: target.to_owned(),
            ..FileReference::default()
        };
        let base = Service {
            ports: vec![
                port(0, 81, "tcp"),
                port(0, 80, "tcp"),
                port(53, 53, "udp"),
                port(53, 53, "tcp"),
            ],
            secrets: vec![secret("s", "a"), secret("s", "b"), secret("r", "")],
            ..Service::default()
        };
        let over = Service { ports: vec![port(53, 5353, "udp")], ..Service::default() };
        let result = merged(base, over);
        let ports: Vec<_> = result.ports.iter().map(|p| (p.published, p.target)).collect();
        assert_eq!(ports, [(0, 80), (0, 81), (53, 53), (53, 5353)]);
        let secrets: Vec<_> = result.secrets.iter().map(|s| (&*s.source, &*s.target)).collect();
        assert_eq!(secrets, [("r", ""), ("s", "a"), ("s", "b")]);
    }

    #[test]
    fn a_later_health_check_replaces_the_command_only() {
        let check = |test: &str, retries| Service {
            healthcheck: Some(Healthcheck {
                test: if test.is_empty() { vec![] } else { vec![test.to_owned()] },
                retries,
                ..Healthcheck::default()
            }),
            ..Service::default()
        };
        let result = merged(check("a", Some(3)), check("b", None)).healthcheck.expect("there");
        assert_eq!((result.test, result.retries), (vec!["b".to_owned()], Some(3)));
        let result = merged(check("a", Some(3)), check("", Some(0))).healthcheck.expect("there");
        assert_eq!((result.test, result.retries), (vec!["a".to_owned()], Some(0)));
    }
}
