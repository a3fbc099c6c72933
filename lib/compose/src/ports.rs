//! The short form of ports: `[[ip:]published[-range]:]target[-range][/protocol]`.

use std::net::IpAddr;

use serde_json::Value;

use crate::ComposeError;
use crate::model::Port;

/// A short form, understood.
#[derive(Debug, PartialEq)]
pub(crate) struct ShortPorts {
    /// The only address to listen on, if there is one.
    pub(crate) host_ip: Option<IpAddr>,
    hosts: Option<(u16, u16)>,
    targets: (u16, u16),
    protocol: String,
}

/// Reads the short form.
pub(crate) fn parse_short(text: &str) -> Result<ShortPorts, String> {
    let (ip, published, rest) = split(text);
    let (protocol, target) = split_protocol(rest);
    let host_ip = address(ip)?;
    if target.is_empty() {
        return Err(format!("No port specified: {text}<empty>"));
    }
    let targets = range(target).ok_or_else(|| format!("Invalid containerPort: {target}"))?;
    let hosts = match published {
        "" => None,
        text => Some(range(text).ok_or_else(|| format!("Invalid hostPort: {text}"))?),
    };
    let width = |(first, last): (u16, u16)| last - first;
    if hosts.is_some_and(|hosts| width(hosts) != width(targets) && width(targets) != 0) {
        return Err(format!(
            "Invalid ranges specified for container and host Ports: {target} and {published}"
        ));
    }
    let protocol = protocol.to_ascii_lowercase();
    if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(format!("Invalid proto: {protocol}"));
    }
    Ok(ShortPorts { host_ip, hosts, targets, protocol })
}

/// An entry of `ports`, if it is a valid short form.
pub(crate) fn short_form(entry: &Value) -> Option<ShortPorts> {
    match entry {
        Value::String(text) => parse_short(text).ok(),
        Value::Number(number) => parse_short(&number.to_string()).ok(),
        _ => None,
    }
}

/// Gives each `host_ip` in a service's long forms the one spelling that [`Port`] reads.
pub(crate) fn normalize_addresses(service: &mut Value) -> Result<(), ComposeError> {
    let entries = service.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for written in entries.filter_map(|entry| entry.get_mut("host_ip")) {
        let address = address(written.as_str().unwrap_or_default()).map_err(|message| {
            ComposeError::new(message).hint("`host_ip` is an address such as 127.0.0.1")
        })?;
        *written = serde_json::json!(address);
    }
    Ok(())
}

/// Parses a host address. An empty or unspecified address is `None`.
pub(crate) fn address(text: &str) -> Result<Option<IpAddr>, String> {
    match text.trim_start_matches('[').trim_end_matches(']') {
        "" => Ok(None),
        text => match text.parse::<IpAddr>() {
            Ok(ip) => Ok(Some(ip).filter(|ip| !ip.is_unspecified())),
            Err(_) => Err(format!("Invalid ip address: {text}")),
        },
    }
}

impl ShortPorts {
    /// How many ports it stands for: 1 to 65,536.
    pub(crate) fn count(&self) -> usize {
        let (first, last) = self.hosts.unwrap_or(self.targets);
        usize::from(last - first) + 1
    }

    pub(crate) fn expand(&self) -> Vec<Port> {
        let Self { hosts, targets, .. } = *self;
        let mut order: Vec<u16> = (targets.0..=targets.1).collect();
        // Docker sorts the target ports of one entry as texts.
        order.sort_by_cached_key(u16::to_string);
        let ports = order.into_iter().flat_map(|target| {
            let (first, last) = match hosts {
                None => (0, 0),
                Some(hosts) if targets.0 == targets.1 => hosts,
                Some((first, _)) => (first + (target - targets.0), first + (target - targets.0)),
            };
            (first..=last).map(move |published| Port {
                mode: "ingress".to_owned(),
                target: target.into(),
                published: published.into(),
                protocol: self.protocol.clone(),
                host_ip: self.host_ip,
            })
        });
        ports.collect()
    }
}

/// The address, the published port and the rest; everything before the last two colons is the
/// address, with colons of its own if it is IPv6.
fn split(text: &str) -> (&str, &str, &str) {
    let Some((before, target)) = text.rsplit_once(':') else { return ("", "", text) };
    match before.rsplit_once(':') {
        Some((ip, published)) => (ip, published, target),
        None => ("", before, target),
    }
}

fn split_protocol(text: &str) -> (&str, &str) {
    let mut parts = text.split('/');
    let port = parts.next().unwrap_or_default();
    match parts.next() {
        None | Some("") => ("tcp", port),
        Some(protocol) => (protocol, port),
    }
}

/// `80` or `80-90`.
fn range(text: &str) -> Option<(u16, u16)> {
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if digits { text.parse::<u16>().ok() } else { None }
    };
    let (first, last) = match text.split_once('-') {
        None => (number(text)?, number(text)?),
        Some((first, last)) => (number(first)?, number(last.split('-').next()?)?),
    };
    (first <= last).then_some((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(u64, u64)> {
        let short = parse_short(text).expect("a good port");
        assert_eq!(short.count(), short.expand().len());
        short.expand().iter().map(|port| (port.published, port.target)).collect()
    }

    #[test]
    fn ranges_are_expanded() {
        assert_eq!(pairs("80"), [(0, 80)]);
        assert_eq!(pairs("8080:80"), [(8080, 80)]);
        assert_eq!(pairs("9-11:19-21"), [(9, 19), (10, 20), (11, 21)]);
        assert_eq!(pairs("9-11"), [(0, 10), (0, 11), (0, 9)]);
        assert_eq!(pairs("8000-8002:80"), [(8000, 80), (8001, 80), (8002, 80)]);
        assert_eq!(pairs("[::1]:8000:80/UDP"), [(8000, 80)]);
        assert_eq!(pairs("0-65535").len(), 65_536);
    }

    #[test]
    fn bad_ports_are_refused() {
        for text in [
            "",
            ":",
            "a",
            "-1",
            "70000",
            "3000-3002:80-81",
            "5-3",
            "80/",
            "x:80",
            "300.1.1.1:1:2",
            "80/icmp",
            "+80",
            "80:",
            "1-:2",
        ] {
            let good = text == "80/";
            assert_eq!(parse_short(text).is_ok(), good, "{text}");
        }
    }
}
