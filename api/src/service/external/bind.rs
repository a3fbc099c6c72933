//! Reduces the spec of a bound service to the settings that apply.
//!
//! The rest is not stored, so nothing else needs to know that its volumes, secrets and published
//! ports are unused.

use std::mem::take;
use std::time::Duration;

use super::known::short_name;
use super::{ExternalServer, KnownServer, ServerProtocol, parse_list, parse_port};
use crate::{
    ComponentSpec, Note, Probe, Resources, RestartPolicy, ServiceOption, ServiceSpec, excerpt,
};

/// It is not the default, so it does not grow during a long outage.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The options that concern the forwarding tasks themselves.
const KEPT_OPTIONS: &[&str] = &[
    "depends_on",
    "external",
    "extra_hosts",
    "keep_versions",
    "rebalance",
    "rollout",
    "start_deadline",
    "stay_on_disconnect",
    "strategy",
    "traffic",
];
/// The names of one kind in a notice. An env file can have hundreds.
const NAMES_MAX: usize = 8;

impl ExternalServer {
    /// Removes the settings that cannot apply from a spec with a valid option, and returns the
    /// notices for the user. A second call changes nothing.
    pub fn bind(spec: &mut ServiceSpec) -> Vec<Note> {
        record_ports(spec);
        let Some(server) = Self::of(spec) else { return Vec::new() };
        let routes = server.addresses.iter().map(|address| {
            let ports = Vec::from_iter(address.ports.iter().map(u16::to_string));
            format!("port {} leads to {address}", ports.join(" or "))
        });
        let routes = Vec::from_iter(routes).join(", ");
        let check = match server.health(spec.task.component.healthcheck.as_ref()) {
            None => "disabled".to_owned(),
            Some(it) if matches!(it.probe, Probe::Http { .. }) => "an HTTP request".to_owned(),
            Some(_) => format!("Skep's {} probe", server.protocol),
        };
        let unapplied = [strip_component(&mut spec.task.component), strip_service(spec)].concat();
        let name = &spec.name;
        let mut notices = vec![is_external(name, routes, check)];
        if !unapplied.is_empty() {
            notices.push(not_applied(name, unapplied.join("; ")));
        }
        notices
    }
}

crate::warnings! {
    note is_external(name, routes, check) = "service {name} is external: {routes}, and its health check is {check}";
    note not_applied(name, settings) = "service {name}: not applied to the external server: {settings}";
}

/// Writes into the option the service's ports that only the removed settings state.
fn record_ports(spec: &mut ServiceSpec) {
    let stated = spec.options().external.clone();
    let (Some(stated), Some(server)) = (stated, ExternalServer::of(spec)) else { return };
    let (component, published) = (&spec.task.component, &spec.endpoint.ports);
    let mut main = configured_port(component).or(match published.as_slice() {
        [only] if KnownServer::of_image(&component.image).is_none() => Some(only.target),
        _ => None,
    });
    let entries = stated.iter().zip(&server.addresses).map(|(address, default)| {
        let mapped = published.iter().find(|it| it.published == address.port).map(|it| it.target);
        let found = main.take().or(mapped).filter(|port| !default.ports.contains(port));
        match address.ports.first().copied().or(found) {
            Some(port) => format!("{port}={address}"),
            None => address.to_string(),
        }
    });
    let text = Vec::from_iter(entries).join(",");
    if parse_list(&text).is_ok_and(|found| found != stated) {
        spec.labels.insert(ExternalServer::LABEL.to_owned(), text);
    }
}

/// The port in the server's command line or variables.
fn configured_port(component: &ComponentSpec) -> Option<u16> {
    let words = component.command.iter().chain(&component.args).flat_map(|it| it.split([' ', '=']));
    let mut flag = words.skip_while(|word| !["--port", "-p", "port"].contains(word));
    flag.nth(1).and_then(parse_port).or_else(|| {
        // Servers often share one env file, so only the server's own variable counts.
        let name = match KnownServer::of_image(&component.image)?.protocol {
            ServerProtocol::Postgres => "PGPORT=",
            ServerProtocol::MySql => "MYSQL_TCP_PORT=",
            _ => return None,
        };
        component.env.iter().find_map(|line| parse_port(line.strip_prefix(name)?))
    })
}

fn strip_component(component: &mut ComponentSpec) -> Vec<String> {
    let old = take(component);
    let name = Some(short_name(&old.image)).filter(|name| !name.is_empty()).unwrap_or("server");
    component.image = format!("{}{name}", ExternalServer::IMAGE_PREFIX);
    (component.labels, component.healthcheck) = (old.labels, old.healthcheck);
    let has_image = !old.image.is_empty() && old.image != component.image;
    let removed = [
        has_image.then(|| format!("image {}", excerpt(&old.image))),
        named("environment", old.env.iter().filter_map(|line| line.split('=').next())),
        named("volumes", old.mounts.iter().map(|mount| &mount.target)),
        named("secrets", old.secrets.iter().map(|secret| &secret.name)),
        named("configs", old.configs.iter().map(|config| &config.name)),
    ];
    let others = set_keys(&[
        ("entrypoint", !old.command.is_empty()),
        ("command", !old.args.is_empty()),
        ("working_dir", !old.dir.is_empty()),
        ("hostname", !old.hostname.is_empty()),
        ("read_only", old.read_only),
        ("stop_grace_period", old.stop_grace_period.is_some()),
    ]);
    removed.into_iter().flatten().chain(others).collect()
}

fn strip_service(spec: &mut ServiceSpec) -> Vec<String> {
    let restart = RestartPolicy { delay: RESTART_DELAY, ..RestartPolicy::default() };
    let task = &mut spec.task;
    let resources = [take(&mut task.limits), take(&mut task.reservations)];
    let others = set_keys(&[
        ("resources", resources.iter().any(|it| *it != Resources::default())),
        ("restart policy", task.restart != restart && task.restart != RestartPolicy::default()),
    ]);
    task.restart = restart;
    spec.fix_restart_delay();
    let options = ServiceOption::ALL.iter().filter(|option| {
        !KEPT_OPTIONS.contains(&option.name) && spec.labels.remove(&option.label()).is_some()
    });
    let options = named("options", options.map(|option| option.name));
    let ports = take(&mut spec.endpoint.ports);
    let ports = ports.iter().map(|port| format!("{}:{}", port.published, port.target));
    named("published ports", ports).into_iter().chain(options).chain(others).collect()
}

fn set_keys(keys: &[(&str, bool)]) -> Vec<String> {
    keys.iter().filter(|(_, is_set)| *is_set).map(|(key, _)| (*key).to_owned()).collect()
}

fn named(kind: &str, names: impl Iterator<Item = impl AsRef<str>>) -> Option<String> {
    let mut names = Vec::from_iter(names.map(|name| excerpt(name.as_ref())));
    let more = match names.len().saturating_sub(NAMES_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    names.truncate(NAMES_MAX);
    (!names.is_empty()).then(|| format!("{kind} {}{more}", names.join(", ")))
}
