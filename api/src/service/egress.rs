//! Egress: the external destinations that a task may connect to.
//!
//! Both the label `skep.egress` and a task's grant hold a list of destinations. The worker blocks
//! some addresses regardless of that list, above all the node's own.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use crate::{Error, Result};

/// An external destination or pattern: `api.example.com:443`, `*.example.com:443`, `192.0.2.7:*`,
/// `[2001:db8::7]:80`, `*:*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    host: Host,
    /// `None` matches any port.
    port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Host {
    Any,
    /// Lower case, as is `Below`.
    Name(String),
    /// All subdomains of this name.
    Below(String),
    Addr(IpAddr),
}

impl Destination {
    /// Every destination.
    pub const ANYWHERE: Self = Self { host: Host::Any, port: None };
    /// The longest list: each entry is checked on every connection.
    pub const LIST_MAX: usize = 100;
    /// The longest DNS name.
    const NAME_MAX: usize = 253;

    /// Reads a list, `api.example.com:443,*.example.org:443`; an empty text is an empty list.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let list = entries.map(str::parse).collect::<Result<Vec<_>>>()?;
        if list.len() > Self::LIST_MAX {
            return Err(Error::invalid(format!(
                "egress may name at most {} destinations, got {}",
                Self::LIST_MAX,
                list.len()
            ))
            .hint("combine them with a wildcard, such as `*.example.com:443`"));
        }
        Ok(list)
    }

    /// Whether it matches the lower-case `name`, on any port.
    pub fn names(&self, name: &str) -> bool {
        match &self.host {
            Host::Any => true,
            Host::Name(own) => own == name,
            Host::Below(parent) => {
                name.strip_suffix(parent.as_str()).is_some_and(|rest| rest.ends_with('.'))
            }
            Host::Addr(_) => false,
        }
    }

    /// The intersection of two destinations, if any.
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        let covers = |wide: &Self, narrow: &Self| match (&wide.host, &narrow.host) {
            (Host::Any, _) => true,
            (Host::Below(_), Host::Name(name) | Host::Below(name)) if wide.names(name) => true,
            (wide, narrow) => wide == narrow,
        };
        let (_, narrow) = [(self, other), (other, self)].into_iter().find(|(a, b)| covers(a, b))?;
        let ports_agree = self.port.zip(other.port).is_none_or(|(a, b)| a == b);
        ports_agree.then(|| Self { host: narrow.host.clone(), port: self.port.or(other.port) })
    }

    /// Whether it allows a connection to the canonical address `addr`, resolved from `name` if
    /// given.
    pub fn allows(&self, name: Option<&str>, addr: IpAddr, port: u16) -> bool {
        let is_host = match &self.host {
            Host::Addr(own) => *own == addr,
            Host::Any => true,
            Host::Name(_) | Host::Below(_) => name.is_some_and(|name| self.names(name)),
        };
        is_host && self.port.is_none_or(|own| own == port)
    }
}

impl FromStr for Destination {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let refused = |what: &str| {
            Error::invalid(format!("egress to `{text}`: {what}")).hint(
                "a destination is HOST:PORT, such as api.example.com:443, *.example.com:443, \
                 192.0.2.7:5432 or [2001:db8::7]:80; `*` is any host or any port",
            )
        };
        if text.contains('/') {
            return Err(refused("invalid host name: leave out the scheme and the path"));
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| refused("the port is missing"))?;
        let port = match port {
            "*" => None,
            port => {
                let number = port.parse().ok().filter(|port| *port > 0);
                Some(number.ok_or_else(|| refused("a port is a number from 1 to 65535"))?)
            }
        };
        let host = host.to_ascii_lowercase();
        let v6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match (host.as_str(), v6) {
            ("*", _) => Host::Any,
            (_, Some(v6)) => {
                let addr: Ipv6Addr = v6.parse().map_err(|_| refused("invalid IPv6 address"))?;
                Host::Addr(IpAddr::V6(addr).to_canonical())
            }
            (name, None) => match (name.parse::<Ipv4Addr>(), name.strip_prefix("*.")) {
                (Ok(addr), _) => Host::Addr(addr.into()),
                (_, Some(parent)) if is_name(parent) => Host::Below(parent.to_owned()),
                (_, None) if is_name(name) => Host::Name(name.to_owned()),
                _ => return Err(refused("invalid host name")),
            },
        };
        Ok(Self { host, port })
    }
}

/// Whether `text` can be a DNS name. One that ends with a number is a malformed address, such as
/// `10.0.0` or `0x7f000001`.
pub(crate) fn is_name(text: &str) -> bool {
    let is_part = |part: &str| {
        let known = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        !part.is_empty() && part.len() <= 63 && part.chars().all(known)
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= Destination::NAME_MAX
        && text.split('.').all(is_part)
        && !last.starts_with(|c: char| c.is_ascii_digit())
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Any => f.write_str("*")?,
            Host::Name(name) => f.write_str(name)?,
            Host::Below(parent) => write!(f, "*.{parent}")?,
            Host::Addr(IpAddr::V4(addr)) => write!(f, "{addr}")?,
            Host::Addr(IpAddr::V6(addr)) => write!(f, "[{addr}]")?,
        }
        match self.port {
            Some(port) => write!(f, ":{port}"),
            None => f.write_str(":*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_read_and_written() {
        for text in [
            "api.example.com:443",
            "*.example.com:443",
            "db:*",
            "*:443",
            "*:*",
            "192.0.2.7:5432",
            "[2001:db8::7]:80",
        ] {
            assert_eq!(text.parse::<Destination>().expect(text).to_string(), text);
        }
        let mapped: Destination = "[::ffff:192.0.2.7]:80".parse().expect("an address");
        assert_eq!(mapped.to_string(), "192.0.2.7:80");
        assert_eq!(Destination::parse_list("A.example:1, b.example:2").expect("two").len(), 2);
        assert_eq!(Destination::parse_list(""), Ok(Vec::new()));
    }

    #[test]
    fn an_invalid_destination_is_refused_and_named() {
        for (text, rule) in [
            ("example.com", "the port is missing"),
            ("example.com:0", "a port is a number"),
            ("example.com:http", "a port is a number"),
            ("https://example.com:443", "invalid host name"),
            ("exa mple.com:443", "invalid host name"),
            ("*example.com:443", "invalid host name"),
            ("a.*.com:443", "invalid host name"),
            ("10.0.0:443", "invalid host name"),
            ("0x7f000001:443", "invalid host name"),
            ("2001:db8::7:443", "invalid host name"),
            ("[example.com]:443", "invalid IPv6 address"),
            (":443", "invalid host name"),
        ] {
            let error = text.parse::<Destination>().expect_err(text);
            assert!(error.message.contains(rule) && error.message.contains(text), "{error:?}");
        }
        let many = vec!["a.example:1"; Destination::LIST_MAX + 1].join(",");
        assert!(Destination::parse_list(&many).is_err());
    }

    #[test]
    fn a_destination_allows_what_it_names() {
        let at = |text: &str| text.parse::<IpAddr>().expect(text);
        let one = at("192.0.2.7");
        for (destination, name, addr, port, allowed) in [
            ("*:*", None, one, 1, true),
            ("*:443", None, one, 80, false),
            ("api.example.com:443", Some("api.example.com"), one, 443, true),
            ("API.example.com:443", Some("api.example.com"), one, 443, true),
            ("api.example.com:443", Some("api.example.com"), one, 80, false),
            ("api.example.com:443", None, one, 443, false),
            ("*.example.com:443", Some("a.b.example.com"), one, 443, true),
            ("*.example.com:443", Some("example.com"), one, 443, false),
            ("*.example.com:443", Some("badexample.com"), one, 443, false),
            ("192.0.2.7:*", Some("any.example"), one, 9, true),
            ("192.0.2.7:*", None, at("192.0.2.8"), 9, false),
            ("[2001:db8::7]:80", None, at("2001:db8::7"), 80, true),
        ] {
            let parsed: Destination = destination.parse().expect(destination);
            assert_eq!(parsed.allows(name, addr, port), allowed, "{destination} {name:?} {port}");
        }
    }
}
