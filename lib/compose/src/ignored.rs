//! Warnings for keys that have no effect. Keys that are unsafe to ignore are refused in `convert`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_api::{Device, ServiceOption, excerpt};

use crate::{Compat, Project, Warning, volume, warnings};

/// Service keys that get a warning whatever their value, as in Docker's client.
const UNSUPPORTED: &str = "
    build cgroup_parent cgroupns_mode domainname external_links ipc links mac_address
    network_mode pid privileged security_opt shm_size userns_mode

    annotations attach blkio_config cgroup cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period
    cpu_rt_runtime cpu_shares cpuset develop device_cgroup_rules dns_opt gpus group_add
    mem_swappiness memswap_limit oom_kill_disable platform pull_policy pull_refresh_after runtime
    storage_opt uts";

/// Service keys that get a warning unless their value is empty or the default. `*` is any entry of
/// a mapping or list.
const UNSUPPORTED_IF_SET: &str = "
    cap_add credential_spec dns dns_search isolation oom_score_adj stop_signal sysctls tty ulimits
    user depends_on.*.restart deploy.x-skep
    deploy.resources.reservations.devices networks.*.driver_opts networks.*.gw_priority
    networks.*.interface_name networks.*.ipv4_address networks.*.ipv6_address
    networks.*.link_local_ips networks.*.mac_address networks.*.priority ports.*.app_protocol
    ports.*.name volumes.*.bind.propagation volumes.*.bind.recursive volumes.*.bind.selinux
    volumes.*.image volumes.*.tmpfs.mode volumes.*.volume.labels";

/// The same outside services.
const TOP_LEVEL_UNSUPPORTED_IF_SET: &str = "
    models networks.*.enable_ipv6 networks.*.ipam.driver networks.*.ipam.options
    networks.*.ipam.config.*.aux_addresses secrets.*.driver_opts volumes.*.x-cluster-spec";

/// The keys of `build` that reach the model. The commands that build use them or warn about them.
const BUILD_KEYS: &[&str] = &[
    "context",
    "dockerfile",
    "dockerfile_inline",
    "args",
    "labels",
    "cache_from",
    "extra_hosts",
    "network",
    "target",
];

const DEPRECATED: &[(&str, &str)] = &[
    ("container_name", "Setting the container name is not supported."),
    (
        "expose",
        "Exposing ports is unnecessary - services on the same network can access each other's \
         containers on any port.",
    ),
];

/// The keys without effect in the files read so far.
#[derive(Default)]
pub(crate) struct Ignored {
    unsupported: BTreeSet<String>,
    deprecated: BTreeMap<String, String>,
}

impl Ignored {
    /// Adds the keys of a validated tree.
    pub(crate) fn collect(&mut self, root: &Value, compat: Compat) {
        for service in select(root, "services.*") {
            self.add(service, UNSUPPORTED, |_| true);
            self.add(service, UNSUPPORTED_IF_SET, is_set);
            // Any other value applies, although Docker's client warns about it.
            let is_overridden = !service["deploy"]["restart_policy"].is_null();
            let is_dropped = |value: &Value| compat == Compat::Swarm && value == "no";
            if service.get("restart").is_some_and(|value| is_overridden || is_dropped(value)) {
                self.unsupported.insert("restart".to_owned());
            }
            let deprecated = DEPRECATED.iter().filter(|(key, _)| service.get(key).is_some());
            self.deprecated.extend(deprecated.map(|&(key, why)| (key.to_owned(), why.to_owned())));
            self.add_other_keys(service, "build", BUILD_KEYS);
            // Docker's schema allows any key in these.
            for list in ["secrets.*", "configs.*"] {
                self.add_other_keys(service, list, &["source", "target", "uid", "gid", "mode"]);
            }
            for short in select(service, "volumes.*").into_iter().filter_map(Value::as_str) {
                let option = volume::ignored_option(short);
                self.unsupported.extend(option.map(|o| format!("volumes (:{})", excerpt(&o))));
            }
        }
        self.add(root, TOP_LEVEL_UNSUPPORTED_IF_SET, is_set);
        self.add(root, "networks.*.enable_ipv4", |value| !is_set(value));
        self.add(root, "networks.*.ipam.config.*.subnet", |subnet| {
            subnet.as_str().is_some_and(|subnet| subnet.contains(':'))
        });
        // Traffic between nodes is always encrypted.
        self.add_other_keys(root, "networks.*.driver_opts", &["encrypted"]);
        for section in ["networks", "secrets", "configs"] {
            let objects = select(&root[section], "*").into_iter();
            let external = objects.filter(|object| is_set(&object["external"]));
            for (key, value) in external.filter_map(Value::as_object).flatten() {
                let is_used = ["external", "name"].contains(&key.as_str()) || key.starts_with("x-");
                if !is_used && is_set(value) && value != "overlay" {
                    self.unsupported.insert(format!("{section}.{key} (with external)"));
                }
            }
        }
    }

    /// The warnings, including those for Skep options in the wrong place in `project`.
    pub(crate) fn into_warnings(mut self, project: &Project) -> Vec<Warning> {
        let mut warnings = misplaced_options(project);
        let mut devices = project.services.values().flat_map(|service| &service.devices).peekable();
        // Beside a serial port, Docker's warning about the whole key would be wrong.
        if devices.peek().is_some() && devices.all(|entry| Device::is_other_kind(entry)) {
            self.unsupported.insert("devices".to_owned());
        }
        for (name, service) in &project.services {
            for entry in service.devices.iter().filter(|entry| Device::is_other_kind(entry)) {
                let (entry, supported) = (excerpt(entry), Device::SUPPORTED);
                let text = warnings::ignored_device(name, entry, supported);
                warnings.push(Warning::Notice(text));
            }
        }
        if !self.unsupported.is_empty() {
            warnings.push(Warning::Unsupported(self.unsupported.into_iter().collect()));
        }
        if !self.deprecated.is_empty() {
            warnings.push(Warning::Deprecated(self.deprecated));
        }
        warnings
    }

    fn add(&mut self, tree: &Value, patterns: &str, warns: fn(&Value) -> bool) {
        let patterns = patterns.split_ascii_whitespace();
        let found = patterns.filter(|pattern| select(tree, pattern).into_iter().any(warns));
        self.unsupported.extend(found.map(|pattern| pattern.replace(".*", "")));
    }

    fn add_other_keys(&mut self, tree: &Value, pattern: &str, known: &[&str]) {
        for (key, _) in select(tree, pattern).into_iter().filter_map(Value::as_object).flatten() {
            if !known.contains(&key.as_str()) && !key.starts_with("x-") {
                self.unsupported.insert(format!("{}.{key}", pattern.replace(".*", "")));
            }
        }
    }
}

fn misplaced_options(project: &Project) -> Vec<Warning> {
    let mut notices = Vec::new();
    for (name, service) in &project.services {
        for label in service.labels.keys().filter(|key| ServiceOption::of_label(key).is_some()) {
            notices.push(warnings::misplaced_label(name, label));
        }
    }
    // At the top level, the key may hold an anchor for services.
    let is_used = project.services.values().any(|s| s.extensions.0.contains_key("x-skep"));
    if project.has_other_stack_options() && !is_used {
        let notice = warnings::misplaced_options();
        notices.push(notice);
    }
    notices.into_iter().map(Warning::Notice).collect()
}

/// The values at a dotted path.
fn select<'a>(tree: &'a Value, pattern: &str) -> Vec<&'a Value> {
    let (step, rest) = pattern.split_once('.').unwrap_or((pattern, ""));
    let children: Vec<&Value> = match (step, tree) {
        ("*", Value::Object(map)) => map.values().collect(),
        ("*", Value::Array(items)) => items.iter().collect(),
        _ => tree.get(step).into_iter().collect(),
    };
    match rest {
        "" => children,
        _ => children.into_iter().flat_map(|child| select(child, rest)).collect(),
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_i64() != Some(0),
        Value::String(text) => !["", "default", "false"].contains(&text.as_str()),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}
