//! The option `external`, which binds a service to a server outside the swarm.
//!
//! Such a service has ordinary tasks without a component. They forward connections to the server
//! and probe it, so names, dependencies, updates and problems work as for any service.

mod bind;
mod known;
mod probe;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use self::known::KnownServer;
pub use self::probe::ServerProtocol;
use crate::{Destination, Error, HOST_GATEWAY_NAME, Result, ServiceSpec, excerpt};

/// More ports than a server has. Each costs its task a listener.
const ADDRESSES_MAX: usize = 16;

/// The server that a service stands for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalServer {
    /// The first one is probed.
    pub addresses: Vec<ServerAddress>,
    /// The protocol of the probe.
    pub protocol: ServerProtocol,
}

/// One port of an external server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    /// The service's ports that lead here.
    pub ports: Vec<u16>,
    /// A name in lower case, or an IP address without brackets.
    pub host: String,
    /// The server's port.
    pub port: u16,
}

impl ExternalServer {
    /// The service label of the option.
    pub const LABEL: &'static str = "skep.external";
    /// The start of a bound service's stored image. No registry can have this name, so the service
    /// gains no claim to an image that was never checked.
    pub const IMAGE_PREFIX: &'static str = "external.invalid/";

    /// Whether `spec` has the option.
    pub fn is_bound(spec: &ServiceSpec) -> bool {
        spec.has_option(Self::LABEL)
    }

    /// The server of `spec`, if it has a valid option.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let mut addresses = spec.options().external.clone()?;
        let component = &spec.task.component;
        let known = KnownServer::of_image(&component.image);
        let stated = Vec::from_iter(addresses.iter().map(ServerAddress::service_port));
        let mut usual = known.map(|it| it.ports[0]).filter(|port| !stated.contains(port));
        for address in &mut addresses {
            let usual = usual.take();
            if address.ports.is_empty() {
                address.ports.extend(usual.into_iter().chain([address.port]));
            }
        }
        let known = known.or_else(|| KnownServer::of_port(stated[0]));
        Some(Self { addresses, protocol: probe::protocol(component.healthcheck.as_ref(), known) })
    }

    /// The only egress that its tasks need.
    pub fn destinations(&self) -> Vec<Destination> {
        self.addresses.iter().filter_map(|address| address.to_string().parse().ok()).collect()
    }
}

/// The address that is probed.
impl fmt::Display for ExternalServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addresses.first().map_or(Ok(()), |address| write!(f, "{address}"))
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl ServerAddress {
    fn service_port(&self) -> u16 {
        self.ports.first().copied().unwrap_or(self.port)
    }
}

/// Parses `[PORT=]HOST:PORT,...`. The results have only the ports that are stated.
pub(crate) fn parse_list(text: &str) -> Result<Vec<ServerAddress>> {
    // A URL is not repeated, because it may have a password.
    if text.contains(['/', '@']) {
        return Err(refused("the value must have no scheme, login or path"));
    }
    let addresses = text.split(',').map(str::trim).map(parse).collect::<Result<Vec<_>>>()?;
    let count = addresses.len();
    if count > ADDRESSES_MAX {
        return Err(refused(&format!(
            "at most {ADDRESSES_MAX} addresses are allowed, got {count}"
        )));
    }
    for (index, port) in addresses.iter().map(ServerAddress::service_port).enumerate() {
        if addresses[..index].iter().any(|earlier| earlier.service_port() == port) {
            return Err(refused(&format!("port {port} can lead to only one address")));
        }
    }
    Ok(addresses)
}

fn parse(entry: &str) -> Result<ServerAddress> {
    let invalid = |rule: &str| refused(&format!("`{}` {rule}", excerpt(entry)));
    let number = |text: &str| {
        parse_port(text).ok_or_else(|| invalid("has a port that is not between 1 and 65535"))
    };
    let (ports, address) = match entry.split_once('=') {
        Some((port, address)) => (vec![number(port)?], address),
        None => (Vec::new(), entry),
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("is not HOST:PORT"))?;
    let port = number(port)?;
    if host.contains('*') || address.parse::<Destination>().is_err() {
        return Err(invalid("has an invalid host"));
    }
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    let ip = host.parse::<IpAddr>().map(|ip| ip.to_canonical());
    if host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified()) {
        return Err(invalid("is a local address, which tasks cannot reach").hint(format!(
            "for a server on the node's machine, write `{HOST_GATEWAY_NAME}:{port}`, and start the \
             daemon with `--allow-host-port {port}`"
        )));
    }
    Ok(ServerAddress { ports, host, port })
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

fn refused(rule: &str) -> Error {
    Error::invalid_option(ExternalServer::LABEL, rule).hint(
        "write the server's address, such as `db.example.com:5432`, or \
         `5432=db.example.com:6432` to choose the service's port",
    )
}
