//! The proxies whose forwarding headers nodes believe: `swarm update --trusted-proxy`.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{Error, Result, excerpt};

/// Nodes scan the list for each request. Large CDNs publish a few hundred ranges.
const NETWORKS_MAX: usize = 512;

/// A list of networks. Its text form separates them by commas, or is `none`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    /// Whether no proxy is trusted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `addr` is a trusted proxy.
    pub fn contains(&self, addr: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&addr.to_canonical()))
    }
}

impl TryFrom<String> for TrustedProxies {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        if matches!(text.trim(), "" | "none") {
            return Ok(Self::default());
        }
        let network = |text: &str| {
            parse_network(text).ok_or_else(|| {
                let rule = "an IP address, a network such as 10.0.0.0/8, or `none` alone";
                Error::invalid(format!("trusted-proxy must be {rule}, got `{}`", excerpt(text)))
            })
        };
        let networks = text.split(',').map(str::trim).map(network).collect::<Result<Vec<_>>>()?;
        match networks.len() {
            ..=NETWORKS_MAX => Ok(Self(networks)),
            count => Err(Error::invalid(format!(
                "trusted-proxy lists {count} networks; the limit is {NETWORKS_MAX}"
            ))),
        }
    }
}

impl From<TrustedProxies> for String {
    fn from(proxies: TrustedProxies) -> Self {
        let networks: Vec<_> = proxies.0.iter().map(ToString::to_string).collect();
        if networks.is_empty() { "none".to_owned() } else { networks.join(",") }
    }
}

/// Parses an address or a network. An IPv4-mapped one becomes IPv4, in which clients are compared.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    let network =
        text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse::<IpNet>()).ok()?;
    match (network.addr().to_canonical(), network.prefix_len().checked_sub(96)) {
        (addr @ IpAddr::V4(_), Some(length)) => Some(IpNet::new(addr, length).ok()?.trunc()),
        _ => Some(network.trunc()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_and_addresses_of_both_families_are_accepted() {
        let parse = |text: &str| TrustedProxies::try_from(text.to_owned());
        let proxies = parse("10.1.2.3/8, ::1").unwrap();
        for (addr, is_trusted) in [("::ffff:10.9.9.9", true), ("::1", true), ("11.0.0.1", false)] {
            assert_eq!(proxies.contains(addr.parse().unwrap()), is_trusted, "{addr}");
        }
        assert_eq!(String::from(proxies), "10.0.0.0/8,::1/128");
        assert!(parse("none").unwrap().is_empty());
        for text in ["10.0.0.0/33", "proxy.test", "none,::1", &["::1"; 513].join(",")] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
