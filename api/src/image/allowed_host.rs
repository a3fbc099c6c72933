//! The entries of a component's `allowed_outbound_hosts`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::{Error, Result};

/// One entry, `SCHEME://HOST[:PORT]`. Each part can be `*`.
#[derive(Debug)]
pub struct AllowedHost {
    scheme: String,
    host: Host,
    ports: RangeInclusive<u16>,
}

#[derive(Debug)]
enum Host {
    Any,
    App,
    Name(String),
    /// With its leading dot.
    Suffix(String),
    Addresses(IpNet),
}

impl AllowedHost {
    /// Parses the `text` that a component's `template` expands to. An error shows only the template.
    /// Returns `None` for a blank entry: apps make a destination optional with an empty variable.
    pub fn from_entry(text: &str, template: &str, component: &str) -> Result<Option<Self>> {
        let text = text.trim();
        if matches!(text, "" | "http://" | "https://") {
            return Ok(None);
        }
        Self::parse(text).map(Some).ok_or_else(|| Error::invalid(invalid_host(template, component)))
    }

    /// Whether a lower-case host name stands for the app's own routes. A relative URL has an empty one.
    pub fn is_own_app(host: &str) -> bool {
        matches!(host, "" | "self" | "self.alt")
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let (scheme, rest) = text.split_once("://")?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, ports) = match rest.rsplit_once(':') {
            Some((host, ports)) if let Some(ports) = parse_ports(ports) => (host, ports),
            _ => (rest, default_port(scheme).map(|port| port..=port)?),
        };
        Some(Self { scheme: scheme.to_owned(), host: Host::parse(host)?, ports })
    }

    /// Whether it allows a destination. `host` is an address or a lower-case name.
    pub fn allows(&self, scheme: &str, host: &str, port: u16) -> bool {
        if Self::is_own_app(host) {
            return matches!(self.host, Host::Any | Host::App)
                && matches!(&*self.scheme, "*" | "http" | "https");
        }
        (self.scheme == "*" || self.scheme == scheme)
            && self.ports.contains(&port)
            && self.host.matches(host)
    }

    /// Whether a lower-case name could resolve to an allowed destination.
    pub fn allows_lookup(&self, name: &str) -> bool {
        matches!(self.host, Host::Addresses(_)) || self.host.matches(name)
    }
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        let is_name = |name: &str| {
            let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            !name.is_empty() && name.bytes().all(is_valid)
        };
        Some(match text {
            "*" => Self::Any,
            "self" | "self.alt" => Self::App,
            _ if let Some(ip) = address(text) => Self::Addresses(ip.into()),
            _ if let Ok(block) = text.parse() => Self::Addresses(block),
            _ if text.strip_prefix("*.").is_some_and(is_name) => Self::Suffix(text[1..].to_owned()),
            _ if is_name(text) => Self::Name(text.to_owned()),
            _ => return None,
        })
    }

    fn matches(&self, host: &str) -> bool {
        match (self, address(host)) {
            (Self::Any, _) => true,
            (Self::Name(name), None) => host == name,
            (Self::Suffix(suffix), None) => host.ends_with(suffix),
            (Self::Addresses(block), Some(ip)) => block.contains(&ip),
            _ => false,
        }
    }
}

/// Explains an invalid allowed host. It may be a database's whole address, so a login is omitted.
fn invalid_host(template: &str, component: &str) -> String {
    let shown = match template.rsplit_once('@') {
        Some((_, host)) => format!("...@{host}"),
        None => template.to_owned(),
    };
    format!(
        "allowed host `{shown}` of component `{component}` is not `SCHEME://HOST[:PORT]`, such as \
         `https://*.example.com:443`, without a login or a path"
    )
}

fn address(host: &str) -> Option<IpAddr> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// `*`, `80`, or `8000..8010`, which excludes its end.
fn parse_ports(text: &str) -> Option<RangeInclusive<u16>> {
    match text.split_once("..") {
        Some((start, end)) => Some(start.parse().ok()?..=end.parse::<u16>().ok()?.checked_sub(1)?),
        None if text == "*" => Some(0..=u16::MAX),
        None => text.parse().ok().map(|port| port..=port),
    }
}

fn default_port(scheme: &str) -> Option<u16> {
    Some(match scheme {
        "http" => 80,
        "https" => 443,
        "mqtt" => 1883,
        "mqtts" => 8883,
        "mysql" => 3306,
        "postgres" => 5432,
        "redis" | "rediss" => 6379,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_host_and_port_must_all_match() {
        for (entry, scheme, host, port, is_allowed) in [
            ("https://Example.com/", "https", "example.com", 443, true),
            ("https://example.com", "http", "example.com", 443, false),
            ("https://example.com", "https", "example.com", 444, false),
            ("https://example.com", "https", "a.example.com", 443, false),
            ("https://*.example.com", "https", "a.b.example.com", 443, true),
            ("https://*.example.com", "https", "badexample.com", 443, false),
            ("https://*.example.com", "https", "example.com", 443, false),
            ("*://db:10..12", "tcp", "db", 11, true),
            ("*://db:10..12", "tcp", "db", 12, false),
            ("tcp://192.0.2.0/24:*", "tcp", "192.0.2.9", 1, true),
            ("tcp://192.0.2.0/24:*", "tcp", "198.51.100.9", 1, false),
            ("http://[2001:db8::1]", "http", "[2001:db8::1]", 80, true),
            ("*://2001:db8::/32:53", "udp", "2001:db8::1", 53, true),
            ("*://*:*", "http", "self.alt", 80, true),
            ("https://self", "http", "", 80, true),
            ("http://self", "http", "api.spin.internal", 80, false),
            ("http://*.spin.internal", "http", "api.spin.internal", 80, true),
            ("http://*.alt", "http", "self.alt", 80, false),
        ] {
            let allowed = AllowedHost::parse(entry).expect(entry);
            assert_eq!(allowed.allows(scheme, host, port), is_allowed, "{entry} {host}:{port}");
        }
    }

    #[test]
    fn malformed_entries_are_refused() {
        for entry in ["*", "db:80", "tcp://db", "http://a/b", "http://a*", "http://a:65536"] {
            assert!(AllowedHost::parse(entry).is_none(), "{entry}");
        }
    }

    #[test]
    fn an_invalid_allowed_host_is_named_without_its_password() {
        let message = invalid_host("postgres://app:a@hunter2@db/shop", "api");
        assert!(message.starts_with("allowed host `...@db/shop` of component `api`"), "{message}");
        assert!(invalid_host("db:5432", "api").starts_with("allowed host `db:5432` of"));
    }
}
