//! Where an address came from, which decides what replaces it when the machine's addresses change.
//!
//! | the user gave | while the machine has the address | afterwards |
//! |---|---|---|
//! | nothing | it stays | the address of the default route |
//! | an interface | it stays | another address of that interface |
//! | an address of this machine | it stays | the same, until the given one returns |
//! | another address, such as a router's | | it stays |

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::addr;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    DefaultRoute,
    Interface(String),
    Ip { ip: IpAddr, last_seen_on: Option<String> },
    Name(String),
}

/// The machine's addresses at one moment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Host {
    interfaces: Vec<(String, IpAddr)>,
    default_route: IpAddr,
}

impl Host {
    pub(crate) fn read() -> Self {
        Self { interfaces: addr::interface_addrs(), default_route: addr::own_addr() }
    }

    pub(crate) fn has(&self, ip: IpAddr) -> bool {
        self.interface_of(ip).is_some()
    }

    fn interface_of(&self, ip: IpAddr) -> Option<&String> {
        self.interfaces.iter().find(|(_, own)| *own == ip).map(|(name, _)| name)
    }

    /// `current` if the interface has it, or else a routable address of the same family.
    fn address_on(&self, interface: &str, current: IpAddr) -> Option<IpAddr> {
        let all = self.interfaces.iter().filter(|(name, _)| name == interface).map(|(_, ip)| *ip);
        let can_replace = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => {
                current.is_ipv4() && !ip.is_link_local() && *ip != Ipv4Addr::LOCALHOST
            }
            IpAddr::V6(ip) => {
                current.is_ipv6() && !ip.is_unicast_link_local() && *ip != Ipv6Addr::LOCALHOST
            }
        };
        all.filter(|ip| *ip == current || can_replace(ip)).min_by_key(|ip| *ip != current)
    }
}

impl Source {
    /// The source of `ip`, which was read from `text`: an address or an interface.
    pub(super) fn of(text: &str, ip: IpAddr) -> Self {
        let name = text.rsplit_once(':').map_or(text, |(name, _)| name);
        match Host::read().interface_of(ip) {
            Some(interface) if interface == name => Self::Interface(interface.clone()),
            interface => Self::Ip { ip, last_seen_on: interface.cloned() },
        }
    }

    /// The address to use in place of `current`. Without a replacement, that is `current`.
    pub(super) fn follow(&mut self, current: IpAddr, host: &Host) -> IpAddr {
        match self {
            Self::DefaultRoute if host.has(current) && !current.is_loopback() => None,
            Self::DefaultRoute => Some(host.default_route).filter(|ip| !ip.is_loopback()),
            Self::Ip { ip, last_seen_on } if host.has(*ip) || last_seen_on.is_none() => {
                *last_seen_on = host.interface_of(*ip).cloned();
                Some(*ip)
            }
            Self::Interface(name) | Self::Ip { last_seen_on: Some(name), .. } => {
                host.address_on(name, current)
            }
            Self::Ip { .. } | Self::Name(_) => None,
        }
        .unwrap_or(current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address after each state of the machine. A state's first address is that of the default route.
    fn follow(mut source: Source, states: &[&str]) -> String {
        let mut current = IpAddr::from([10, 0, 0, 1]);
        let addresses = states.iter().map(|state| {
            let pairs = state.split(' ').filter_map(|pair| pair.split_once('='));
            let interfaces: Vec<_> =
                pairs.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap())).collect();
            current = source.follow(current, &Host { default_route: interfaces[0].1, interfaces });
            current.to_string()
        });
        addresses.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_address_is_replaced_only_when_it_is_gone_and_its_source_has_another() {
        let states = [
            "lte=10.9.0.1 eth=10.0.0.2 eth=10.0.0.1",
            "lo=127.0.0.1 eth=169.254.3.3 eth=fd00::1",
            "lte=10.9.0.1 eth=10.0.0.2",
            "eth=10.0.0.1 eth=10.0.0.2",
        ];
        let given = |ip: &str| Source::Ip { ip: ip.parse().unwrap(), last_seen_on: None };
        for (source, expected) in [
            (Source::DefaultRoute, "10.0.0.1 10.0.0.1 10.9.0.1 10.0.0.1"),
            (Source::Interface("eth".into()), "10.0.0.1 10.0.0.1 10.0.0.2 10.0.0.2"),
            (given("10.0.0.1"), "10.0.0.1 10.0.0.1 10.0.0.2 10.0.0.1"),
            (given("192.0.2.1"), "192.0.2.1 192.0.2.1 192.0.2.1 192.0.2.1"),
        ] {
            assert_eq!(follow(source, &states), expected);
        }
    }
}
