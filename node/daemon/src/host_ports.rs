//! The daemon's own ports, which tasks may neither reach nor publish.

use std::collections::BTreeSet;

use skep_api::membership::SWARM_PORTS;
use skep_api::{Error, Result};

use crate::config::{Listen, NodeConfig};

/// The web UI's default port. If another node of the machine has it, any free port is used.
pub const UI_PORT: u16 = 2378;

/// Refuses an `--allow-host-port` that would open the daemon itself to tasks, and route ports that
/// could never be bound.
pub(crate) fn check(config: &NodeConfig) -> Result<()> {
    let own = own_ports(config);
    let routes = config.route_ports;
    if routes.http == routes.https && routes.http != 0 {
        return Err(Error::invalid(format!(
            "--http-port and --https-port are both {}",
            routes.http
        ))
        .hint("choose two different ports, or 0 to disable a listener"));
    }
    let is_taken = |port| SWARM_PORTS.iter().any(|own| own.1 == port);
    if let Some((port, flag)) = routes.enabled().find(|(port, _)| is_taken(*port)) {
        return Err(Error::invalid(format!("{flag} {port}: the daemon already uses this port"))
            .hint("choose another port, or 0 to disable the listener"));
    }
    let Some(port) = config.allow_host_ports.iter().find(|port| own.contains(port)) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "--allow-host-port {port}: Skep's own ports cannot be opened to tasks"
    ))
    .hint("name the port of another server on this machine, such as 5432"))
}

fn own_ports(config: &NodeConfig) -> BTreeSet<u16> {
    let api = config.listen.iter().filter_map(|listen| match listen {
        Listen::Tcp(addr) => Some(addr),
        Listen::Unix(_) => None,
    });
    let configured =
        api.chain(&config.ui_addr).filter_map(|addr| addr.rsplit_once(':')?.1.parse().ok());
    let metrics = config.metrics_addr.map(|addr| addr.port());
    configured.chain(metrics).chain(SWARM_PORTS.map(|(_, port)| port)).chain([UI_PORT]).collect()
}
