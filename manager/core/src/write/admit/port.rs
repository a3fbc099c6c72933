//! Published ports, of one spec and between services (semantics part 1.4).

use std::collections::BTreeSet;

use skep_api::{
    EndpointMode, EndpointSpec, Error, ErrorKind, Id, Node, Note, PortConfig, PublishMode, Result,
    Service, ServiceSpec,
};

use crate::state::stack_view::INGRESS_NETWORK;
use crate::state::{Change, Object, View, name_some, warnings};

/// Checks an endpoint in isolation.
pub(super) fn check(endpoint: &EndpointSpec) -> Result<()> {
    let mut seen = BTreeSet::new();
    for port in &endpoint.ports {
        if port.target == 0 {
            return Err(Error::invalid("EndpointSpec: target port must be between 1 and 65535"));
        }
        let is_ingress = port.mode == PublishMode::Ingress;
        if is_ingress && endpoint.mode == EndpointMode::DnsRoundRobin {
            return Err(Error::invalid(
                "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
            ));
        }
        if port.published == 0 && !is_ingress {
            return Err(Error::new(
                ErrorKind::Unimplemented,
                "EndpointSpec: a port published in host mode needs a number",
            )
            .hint(format!("say `published={0},target={0},mode=host`", port.target)));
        }
        // Unallocated ports cannot conflict.
        if port.published != 0 && !seen.insert((port.published, port.protocol)) {
            return Err(Error::invalid("EndpointSpec: duplicate published ports provided"));
        }
    }
    Ok(())
}

/// Warnings about published ports that some nodes lack the privilege to open.
pub fn closed_ports(view: &View, spec: &ServiceSpec) -> Vec<Note> {
    let published = spec.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    let published = published.map(|port| port.published).filter(|port| *port != 0);
    // The kernel has one limit for all ports.
    let lowest = published.clone().min().unwrap_or_default();
    let warning = |port| {
        let is_closed = |node: &&Node| port < node.description.lowest_port;
        let nodes = view.nodes().filter(is_closed).map(|node| node.description.hostname.clone());
        let (nodes, remedy) = (name_some(nodes)?, open_port(lowest));
        Some(warnings::closed_port(port, nodes, remedy))
    };
    published.filter_map(warning).collect()
}

/// The command that lets any user of a machine listen on a port.
pub(crate) fn open_port(port: u16) -> String {
    format!("sysctl -w net.ipv4.ip_unprivileged_port_start={port}")
}

/// Checks a service's ports against those of all other services. Two services may publish a port in
/// host mode: the scheduler keeps them on different nodes.
pub(crate) fn check_conflicts(view: &View, id: Id<Service>, spec: &ServiceSpec) -> Result<()> {
    let ports = &spec.endpoint.ports;
    let wants_ingress = ports.iter().any(|port| port.mode == PublishMode::Ingress);
    if wants_ingress && view.network_named(INGRESS_NETWORK).is_none() {
        return Err(Error::new(
            ErrorKind::FailedPrecondition,
            "service needs ingress network, but no ingress network is present",
        ));
    }
    for port in ports.iter().filter(|port| port.published != 0) {
        for (mode, other) in view.publishers(port.protocol, port.published) {
            let both_host = mode == PublishMode::Host && port.mode == PublishMode::Host;
            let Some(other) = view.service(other).filter(|other| other.id != id && !both_host)
            else {
                continue;
            };
            let kind = match mode {
                PublishMode::Ingress => "an ingress port",
                PublishMode::Host => "a host-published port",
            };
            return Err(Error::invalid(format!(
                "port '{}' is already in use by service '{}' ({}) as {kind}",
                port.published, other.spec.name, other.id
            ))
            .hint("publish another port, or remove that service")
            .in_setting("ports"));
        }
    }
    Ok(())
}

/// Takes from updated services the ports that their new specs drop, so that another service of the
/// same request can have them. The allocator would release them too late for that.
pub(super) fn release_dropped(changes: &mut [Change]) {
    for change in changes {
        let Change::Update(Object::Service(service)) = change else { continue };
        // A port is identified by its number, or by its target if the allocator chooses the number.
        let key = |port: &PortConfig, number: u16| {
            (
                port.protocol,
                port.mode == PublishMode::Host,
                number,
                (number == 0).then_some(port.target),
            )
        };
        let wanted = service.spec.endpoint.ports.iter();
        let wanted: BTreeSet<_> = wanted.map(|port| key(port, port.published)).collect();
        let is_kept = |port: &PortConfig| {
            wanted.contains(&key(port, port.published)) || wanted.contains(&key(port, 0))
        };
        if !service.endpoint.ports.iter().all(is_kept) {
            service.endpoint.ports.retain(is_kept);
            // The allocator runs for any spec that differs from this.
            service.endpoint.spec.ports.clone_from(&service.endpoint.ports);
        }
    }
}
