//! Servers on the developer's machine. A project that is developed without containers finds them at
//! `localhost`, and often has a compose file that starts nothing else.

use std::collections::BTreeMap;

use serde_json::json;
use skep_api::{KnownServer, map_of};
use skep_compose::{Build, Condition, Dependency, Healthcheck, Project, Service};

use super::Stack;
use super::commands::has_option;
use super::containers::is_container;
use super::override_file::{HOST, host_ports};

/// The name of the service that tasks reach on their own loopback.
const NAME: &str = "localhost";
/// An external service has no more.
const PORTS_MAX: usize = 16;
const LOOPBACK: [&str; 2] = [NAME, "127.0.0.1"];
/// The beginnings of words in the names of variables that have a server's address.
const SERVER_WORDS: &str = "DB DATABASE DSN MONGO MYSQL PG POSTGRES REDIS";

/// The servers of a compose file that has nothing for Skep to run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Servers {
    pub names: Vec<String>,
    /// The TCP ports that they publish.
    pub ports: Vec<u16>,
}

/// `None` unless each service is a well-known server, or a tool for one.
pub fn only_servers(project: &Project) -> Option<Servers> {
    let mut all = Servers::default();
    for (name, service) in &project.services {
        let Service { build, image, ports, .. } = service;
        if *build != Build::default() || service.is_external() || !is_container(image) {
            return None;
        } else if KnownServer::of_image(image).is_some() {
            let tcp = ports.iter().filter(|it| ["", "tcp"].contains(&&*it.protocol));
            // Docker takes the first free port of a range.
            let first = map_of(tcp.rev().map(|it| (it.target, it.published))).into_values();
            all.ports.extend(first.filter_map(|it| u16::try_from(it).ok()).filter(|it| *it > 0));
            all.names.push(name.clone());
        } else if !KnownServer::is_tool(image) {
            return None;
        }
    }
    (!all.names.is_empty()).then_some(all)
}

/// The built services that keep a setting for running without a container, each with the variable
/// that expects a server at `localhost`. `ports` are those of the machine's servers.
pub fn expected_by(stack: &Stack<'_>, ports: &[u16]) -> Vec<(String, String)> {
    let names_server = |name: &str, value: &str| {
        let begins = |word: &str| SERVER_WORDS.split(' ').any(|it| word.starts_with(it));
        let is_server = name.to_uppercase().split('_').any(begins);
        let mut hosts = value.split(|it| "@/= \"'()?;,".contains(it));
        hosts.any(|host| match host.split_once(':') {
            Some((host, port)) => {
                let is_known = port.parse().is_ok_and(|it| ports.contains(&it));
                LOOPBACK.contains(&host) && (is_known || (is_server && !value.contains("http")))
            }
            None => LOOPBACK.contains(&host) && is_server,
        })
    };
    let found = stack.project.services.iter().filter_map(|(service_name, service)| {
        let context = stack.context(&service.build).filter(|_| !service.is_external())?;
        let file = [".env", "app.env"].iter().find_map(|it| stack.disk.text(&context.join(it)));
        let lines = file.iter().flat_map(|it| it.lines()).filter(|it| !it.trim().starts_with('#'));
        let lines = lines.filter_map(|it| it.split(" #").next());
        let pairs = lines.filter_map(|it| it.trim().trim_start_matches("export ").split_once('='));
        let mut all = BTreeMap::from_iter(pairs.map(|(name, value)| (name.trim(), value)));
        all.extend(service.environment.iter().filter_map(|it| Some((&**it.0, it.1.as_deref()?))));
        let (name, _) = all.into_iter().find(|(name, value)| names_server(name, value))?;
        Some((service_name.clone(), name.to_owned()))
    });
    found.filter(|_| !has_sidecar(stack.project)).collect()
}

fn has_sidecar(project: &Project) -> bool {
    project.services.iter().any(|(name, service)| {
        let mut aliases = service.networks.values().flatten().flat_map(|it| &it.aliases);
        name == NAME || aliases.any(|it| it == NAME)
    })
}

/// The machine's port for each one that a task may expect: the `allowed` ones, those that bound
/// servers publish, and their ports in the container, since an override file may publish others.
pub fn ports(project: &Project, allowed: &[u16]) -> BTreeMap<u16, u16> {
    let bound = host_ports(project);
    let external = project.services.values().filter(|it| it.is_external());
    let inner = external.flat_map(|it| &it.ports).filter_map(|it| {
        let published = u16::try_from(it.published).ok().filter(|it| bound.contains(it))?;
        Some((u16::try_from(it.target).ok()?, published))
    });
    map_of(inner.chain(allowed.iter().chain(&bound).map(|it| (*it, *it))))
}

/// Adds an external service that leads these ports of `localhost` to the node's machine. Returns the
/// ports that it took. It takes none if the stack has internal networks or egress rules, which it would bypass.
pub fn forward(project: &mut Project, ports: &BTreeMap<u16, u16>) -> Vec<u16> {
    let is_restricted = project.networks.values().any(|it| it.internal)
        || project.services.values().any(|service| has_option(service, "egress"))
        || has_sidecar(project);
    if ports.is_empty() || is_restricted {
        return Vec::new();
    }
    let mut networks = BTreeMap::new();
    for service in project.services.values_mut().filter(|it| !it.is_external()) {
        let usual = service.networks.is_empty().then(|| "default".to_owned());
        networks.extend(service.networks.keys().cloned().chain(usual).map(|name| (name, None)));
        let (name, condition) = (NAME.to_owned(), Condition::Started);
        let first = Dependency { service: name, condition, restart: false, required: true };
        service.depends_on.0.push(first);
    }
    let ports = ports.iter().take(PORTS_MAX);
    let addresses = Vec::from_iter(ports.clone().map(|(own, port)| format!("{own}={HOST}:{port}")));
    // The app may not need a server that is down.
    let healthcheck = Some(Healthcheck { disable: true, ..Healthcheck::default() });
    let mut service = Service { healthcheck, networks, ..Service::default() };
    service.extensions.0.insert("x-skep".to_owned(), json!({ "external": addresses }));
    project.services.insert(NAME.to_owned(), service);
    ports.map(|it| *it.0).collect()
}
