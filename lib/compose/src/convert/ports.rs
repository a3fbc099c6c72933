//! How a service is reached.

use skep_api::{EndpointMode, EndpointSpec, OrderBy, PortConfig, Protocol, PublishMode};

use crate::ComposeError;
use crate::model::{Port, Service};

/// The endpoint, with its ports sorted by published port.
pub(crate) fn endpoint(service: &Service) -> Result<EndpointSpec, ComposeError> {
    let mode = match service.deploy.endpoint_mode.to_lowercase().as_str() {
        "" | "vip" => EndpointMode::Vip,
        "dnsrr" => EndpointMode::DnsRoundRobin,
        _ => {
            let mode = &service.deploy.endpoint_mode;
            return Err(ComposeError::new(format!("unknown endpoint mode: {mode}"))
                .hint("use `vip` or `dnsrr`"));
        }
    };
    let mut ports = service.ports.iter().map(port).collect::<Result<Vec<PortConfig>, _>>()?;
    ports.order_by_key(|port| port.published);
    Ok(EndpointSpec { mode, ports })
}

/// Reads `[[address:]published[-last]:]target[-last][/protocol]`, in the order of the numbers.
pub fn short_ports(text: &str) -> Result<Vec<PortConfig>, ComposeError> {
    let short = crate::ports::parse_short(text).map_err(ComposeError::new)?;
    let mut ports = short.expand().iter().map(port).collect::<Result<Vec<_>, _>>()?;
    ports.order_by_key(|port| port.target);
    Ok(ports)
}

fn port(port: &Port) -> Result<PortConfig, ComposeError> {
    let number = |name: &str, number: u64| {
        u16::try_from(number).map_err(|_| {
            ComposeError::new(format!("{name} port must be between 0 and 65535, got {number}"))
        })
    };
    let protocol = match port.protocol.to_lowercase().as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => {
            let text = format!("unsupported protocol {:?} of port {}", port.protocol, port.target);
            return Err(ComposeError::new(text).hint("use `tcp` or `udp`"));
        }
    };
    let mode = match port.mode.as_str() {
        "" | "ingress" => PublishMode::Ingress,
        "host" => PublishMode::Host,
        _ => {
            let text = format!("unknown publish mode {:?} of port {}", port.mode, port.target);
            return Err(ComposeError::new(text).hint("use `ingress` or `host`"));
        }
    };
    Ok(PortConfig {
        name: String::new(),
        protocol,
        target: number("target", port.target)?,
        published: number("published", port.published)?,
        mode,
        host_ip: port.host_ip,
    })
}
