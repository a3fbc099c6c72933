//! Addresses on a node's own machine, and fixed host names.

use std::net::{IpAddr, Ipv4Addr};

use crate::{Error, Result};

/// The name under which a task reaches the ports that `skep daemon --allow-host-port` opens.
pub const HOST_GATEWAY_NAME: &str = "host.docker.internal";
/// The virtual address of [`HOST_GATEWAY_NAME`]. It is link-local, so the egress rules deny it
/// wherever it is not handled explicitly.
pub const HOST_GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 1, 2));
/// The service label that holds `extra_hosts`; see [`parse_extra_hosts`].
pub const EXTRA_HOSTS_LABEL: &str = "skep.extra_hosts";

/// Parses `NAME=ADDRESS,...`. As in Docker, `:` may replace `=`, an IPv6 address may have brackets,
/// and the address `host-gateway` means the node's own machine.
pub fn parse_extra_hosts(text: &str) -> Result<Vec<(String, IpAddr)>> {
    let parse = |entry: &str| {
        let (name, addr) = entry.split_once(['=', ':'])?;
        let name = name.trim().trim_end_matches('.').to_ascii_lowercase();
        let addr = match addr.trim().trim_start_matches('[').trim_end_matches(']') {
            "host-gateway" => HOST_GATEWAY,
            addr => addr.parse().ok()?,
        };
        let is_valid = name.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_.".contains(&c));
        (is_valid && !name.is_empty()).then_some((name, addr))
    };
    let invalid = |entry| {
        Error::invalid(format!("extra host `{entry}` must be NAME=ADDRESS"))
            .hint("for example `db=192.0.2.7` or `db=host-gateway`")
            .in_setting("extra_hosts")
    };
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| parse(entry).ok_or_else(|| invalid(entry))).collect()
}

/// Whether `HOST[:PORT]` is `localhost` or a loopback address. Names are not resolved.
pub fn is_loopback_host(host: &str) -> bool {
    if let Ok(address) = host.parse::<std::net::SocketAddr>() {
        return address.ip().is_loopback();
    }
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_hosts_are_parsed_in_dockers_forms() {
        let hosts =
            parse_extra_hosts("DB=192.0.2.7, v6:::1,b=[2001:db8::1],h:host-gateway").unwrap();
        let hosts: Vec<_> = hosts.iter().map(|(name, addr)| format!("{name} {addr}")).collect();
        assert_eq!(hosts, ["db 192.0.2.7", "v6 ::1", "b 2001:db8::1", "h 169.254.1.2"]);
        for bad in ["db", "=192.0.2.7", "db=example.com", "a b=192.0.2.7"] {
            assert!(parse_extra_hosts(bad).unwrap_err().message.contains(bad));
        }
    }

    #[test]
    fn only_loopback_names_and_addresses_are_loopback() {
        for host in ["localhost", "localhost:80", "127.0.0.1", "127.9.9.9:1", "[::1]", "[::1]:443"]
        {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in [
            "localhost:junk",
            "[::1]junk",
            "localhost.example.com",
            "127.0.0.1.nip.io",
            "128.0.0.1",
            "[::2]",
            "example.com:5000",
            "",
        ] {
            assert!(!is_loopback_host(host), "{host}");
        }
    }
}
