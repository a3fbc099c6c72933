//! Servers on the developer's machine. A project that is developed without containers finds them at
//! `localhost`, and often has a compose file that starts nothing else.

use std::collections::BTreeSet;

use serde_json::json;
use skep_api::{KnownServer, map_of};
use skep_compose::{Build, Condition, Dependency, Healthcheck, Project, Service};

use super::containers::is_container;
use super::override_file::HOST;

/// The name of the service that tasks reach on their own loopback.
const NAME: &str = "localhost";
/// An external service has no more.
const PORTS_MAX: usize = 16;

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

/// Adds an external service that leads these ports of `localhost` to the node's machine. Returns the
/// ports that it took. It takes none if a service has networks or egress rules, which it would bypass.
pub fn forward(project: &mut Project, ports: &[u16]) -> Vec<u16> {
    let has_rules = |service: &Service| {
        !service.networks.keys().all(|it| it == "default")
            || service.networks.values().flatten().any(|it| !it.aliases.is_empty())
            || service.extensions.0.get("x-skep").is_some_and(|it| !it["egress"].is_null())
            || service.deploy.labels.contains_key("skep.egress")
    };
    let is_restricted = project.networks.values().any(|it| it.internal)
        || project.services.iter().any(|it| it.0 == NAME || has_rules(it.1));
    if ports.is_empty() || is_restricted {
        return Vec::new();
    }
    for service in project.services.values_mut() {
        let (name, condition) = (NAME.to_owned(), Condition::Started);
        let first = Dependency { service: name, condition, restart: false, required: true };
        service.depends_on.0.push(first);
    }
    let ports = Vec::from_iter(BTreeSet::from_iter(ports).into_iter().copied().take(PORTS_MAX));
    let addresses = Vec::from_iter(ports.iter().map(|port| format!("{port}={HOST}:{port}")));
    // The app may not need a server that is down.
    let healthcheck = Some(Healthcheck { disable: true, ..Healthcheck::default() });
    let mut service = Service { healthcheck, ..Service::default() };
    service.extensions.0.insert("x-skep".to_owned(), json!({ "external": addresses }));
    project.services.insert(NAME.to_owned(), service);
    ports
}
