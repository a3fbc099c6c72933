//! The web UI's host name, which it shares with no route.
//!
//! | `ui-host` is set | result |
//! |---|---|
//! | to the host of a route, or one that a stack's wildcard matches | refused |
//! | to a host that a tenant has by default | refused |
//! | while a service publishes a node's HTTP or HTTPS port | refused |
//! | with a `ui-secret` that does not exist, or belongs to a stack | refused |

use skep_api::{Error, ErrorKind, NodeState, Protocol, Result, SwarmSettings};

use crate::query::secrets::named::resolve_in;
use crate::state::View;

impl View {
    /// The web UI's public URL, without a final slash, if the swarm has a host name for it.
    pub fn web_ui_url(&self) -> Option<String> {
        let settings = self.swarm_settings();
        let host = Some(&settings.web_ui.host).filter(|host| !host.is_empty())?;
        let ready = self.nodes().filter(|node| node.status.state == NodeState::Ready);
        let ports = ready.map(|node| node.description.route_ports.https);
        let lowest = ports.filter(|port| *port != 0).min();
        // A proxy's port is unknown, and is usually the default.
        let direct = lowest.filter(|_| settings.trusted_proxies.is_empty());
        Some(match settings.web_ui.port.or(direct) {
            None | Some(443) => format!("https://{host}"),
            Some(port) => format!("https://{host}:{port}"),
        })
    }
}

/// Checks a change of the web UI's settings.
pub(crate) fn check_settings(view: &View, new: &SwarmSettings) -> Result<()> {
    if new.web_ui == view.swarm_settings().web_ui || new.web_ui.is_empty() {
        return Ok(());
    }
    let host = new.web_ui.host.as_str();
    let secret = new.web_ui.secret.as_str();
    let refused = |why: String| {
        Error::new(ErrorKind::FailedPrecondition, format!("cannot serve the web UI: {why}"))
    };
    if !secret.is_empty() && resolve_in(view, "", secret).is_none() {
        return Err(refused(format!("there is no secret `{secret}` outside the stacks"))
            .hint("run `skep secret create NAME FILE` with the certificate chain and key as PEM"));
    }
    if host.is_empty() {
        return Ok(());
    }
    if let Some(user) = host_user(view, new, host) {
        return Err(refused(format!("{host} is in use by {user}"))
            .hint("the web UI shares its host with nothing else; choose another name"));
    }
    let ports = view.nodes().flat_map(|node| node.description.route_ports.enabled());
    for (port, flag) in ports {
        let mut services = view.publishers(Protocol::Tcp, port);
        if let Some(service) = services.find_map(|(_, id)| view.service(id)) {
            return Err(refused(format!("service {} publishes port {port}", service.spec.name))
                .hint(format!("use a route instead, or start the daemons with another `{flag}`")));
        }
    }
    Ok(())
}

/// Describes the route or tenant that has `host`.
fn host_user(view: &View, settings: &SwarmSettings, host: &str) -> Option<String> {
    let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    let wildcard = wildcard.unwrap_or_default();
    let of_stacks = view.routes_at(&wildcard).filter(|(owner, _)| !owner.meta.stack.is_empty());
    if let Some((service, route)) = view.routes_at(host).chain(of_stacks).next() {
        return Some(format!("route {route} of service {}", service.spec.name));
    }
    let domain = &settings.tenant_domain;
    let owner = view.tenants().find(|tenant| {
        tenant.has_app_host(domain, host) || tenant.domains(domain).iter().any(|own| own == host)
    });
    owner.map(|tenant| format!("tenant {}", tenant.name))
}
