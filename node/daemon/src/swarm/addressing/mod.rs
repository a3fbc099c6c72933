//! The node's id and addresses in its swarm, and how they follow the machine's.

mod source;
mod watch;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use serde::{Deserialize, Serialize};
use skep_api::{Error, Id, Node, Result};

use self::source::{Host, Source};
pub(crate) use self::watch::follow_machine;
use crate::port::Bound;
use crate::{JoinSettings, addr};

/// The node's swarm membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// Its ID.
    pub node_id: Id<Node>,
    /// Where the others reach it, `192.0.2.7:2377` or `manager.example:2377`.
    pub advertise_addr: String,
    /// The listen address of its swarm port, while it is a manager.
    pub listen_addr: SocketAddr,
    /// How it got these addresses.
    pub addressing: Addressing,
}

/// How the node got its addresses. Stored as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressing {
    /// The advertised address, with its name resolved.
    pub resolved: SocketAddr,
    /// The address that it joined at, which may work when the managers' own do not.
    pub(crate) joined_at: Option<String>,
    advertise: Source,
    listen: Source,
    /// The daemon's `--advertise-addr` and `--listen-addr` when they were last applied.
    flags: [String; 2],
}

impl Addressing {
    /// For addresses whose origin is unknown, as in the data of release 0.1.0.
    pub(crate) fn fixed(resolved: SocketAddr, listen: SocketAddr) -> Self {
        let [advertise, listen] =
            [resolved, listen].map(|at| Source::Ip { ip: at.ip(), last_seen_on: None });
        Self { resolved, joined_at: None, advertise, listen, flags: Default::default() }
    }
}

impl NodeAddresses {
    /// The place of a new member, and its port. The daemon's flags stand in for empty addresses.
    pub async fn new(
        advertise: &str,
        listen: &str,
        settings: &JoinSettings,
    ) -> Result<(Bound, Self)> {
        let flags = flags(settings);
        let advertise = if advertise.is_empty() { &flags[0] } else { advertise };
        let listen = if listen.is_empty() { &flags[1] } else { listen };
        let listen_addr = addr::listen("")?;
        let own = SocketAddr::new(addr::own_addr(), listen_addr.port());
        let addressing = Addressing {
            advertise: Source::DefaultRoute,
            flags: flags.clone(),
            ..Addressing::fixed(own, listen_addr)
        };
        let default = Self {
            node_id: random_id()?,
            advertise_addr: own.to_string(),
            listen_addr,
            addressing,
        };
        let mut place = default.amended(advertise, listen).await?;
        if advertise.is_empty() && !place.listen_addr.ip().is_unspecified() {
            // As in Docker: the node can be reached nowhere else.
            place.addressing.advertise = place.addressing.listen.clone();
            place.set_advertised(place.listen_addr.ip(), place.listen_addr.port());
        }
        Ok((place.bind()?, place))
    }

    /// This place with other addresses, as users write them. An empty one stays as it is.
    pub async fn amended(&self, advertise: &str, listen: &str) -> Result<Self> {
        let mut place = self.clone();
        if !listen.is_empty() {
            place.set_listen(addr::listen(listen)?);
            place.addressing.listen = Source::of(listen, place.listen_addr.ip());
        }
        if !advertise.is_empty() {
            let (source, ip, port) = match addr::advertised(advertise) {
                Ok((ip, port)) => (Source::of(advertise, ip), ip, port),
                Err(error) => {
                    let Some((name, port)) = addr::host_name(advertise) else { return Err(error) };
                    let ip = addr::resolve(name, place.listen_addr.ip(), None).await.ok_or_else(|| {
                        error.hint(format!("{name} is neither an interface nor a name that resolves on this machine"))
                    })?;
                    (Source::Name(name.to_owned()), ip, port)
                }
            };
            place.addressing.advertise = source;
            place.set_advertised(ip, port.unwrap_or(place.listen_addr.port()));
        }
        Ok(place)
    }

    /// Advertises the address that leads to the manager at `remote`, unless the user chose one.
    pub(crate) async fn advertise_towards(&mut self, remote: &str) {
        if self.addressing.advertise == Source::DefaultRoute
            && let Some(ip) = addr::towards(remote).await.filter(|ip| *ip != self.ip())
        {
            self.addressing.advertise = Source::of(&ip.to_string(), ip);
            self.set_advertised(ip, self.addressing.resolved.port());
        }
    }

    /// Opens the swarm's port. Port 0 becomes the one that the system chose.
    pub fn bind(&mut self) -> Result<Bound> {
        let bound = Bound::new(self.listen_addr)?;
        self.set_listen(bound.addr());
        Ok(bound)
    }

    /// The place to start with, after the daemon's flags or the machine's addresses have changed.
    pub(crate) async fn at_start(&self, settings: &JoinSettings) -> Result<Self> {
        let [advertise, listen] = changed_flags(Some(self), settings);
        let mut place = self.amended(&advertise, &listen).await?;
        if !listen.is_empty() {
            place.bind()?;
        }
        place.addressing.flags = flags(settings);
        place.follow(&Host::read());
        if !can_bind(place.listen_addr.ip()) {
            // Listening everywhere would expose a port that the user has restricted.
            tracing::warn!(
                "this machine no longer has the listen address {}: listening on loopback until it \
                 returns; start the daemon with --listen-addr and --advertise-addr to use another",
                place.listen_addr.ip()
            );
            place.listen_addr.set_ip(match place.listen_addr {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        Ok(place)
    }

    /// The IP address at which other nodes reach the mesh.
    pub fn ip(&self) -> IpAddr {
        self.addressing.resolved.ip()
    }

    fn follow(&mut self, host: &Host) {
        let resolved = self.addressing.resolved;
        let ip = self.addressing.advertise.follow(resolved.ip(), host);
        self.set_advertised(ip, resolved.port());
        let listen = self.addressing.listen.follow(self.listen_addr.ip(), host);
        if listen != self.listen_addr.ip() && can_bind(listen) {
            self.listen_addr.set_ip(listen);
        }
    }

    async fn resolve_name(&mut self) {
        if let Source::Name(name) = &self.addressing.advertise
            && let Some(ip) = addr::resolve(name, self.listen_addr.ip(), Some(self.ip())).await
        {
            self.addressing.resolved.set_ip(ip);
        }
    }

    /// The advertised port follows the listening one, unless it was a different one.
    fn set_listen(&mut self, listen: SocketAddr) {
        if self.addressing.resolved.port() == self.listen_addr.port() {
            self.set_advertised(self.ip(), listen.port());
        }
        self.listen_addr = listen;
    }

    fn set_advertised(&mut self, ip: IpAddr, port: u16) {
        self.addressing.resolved = SocketAddr::new(ip, port);
        self.advertise_addr = match &self.addressing.advertise {
            Source::Name(name) => format!("{name}:{port}"),
            _ => self.addressing.resolved.to_string(),
        };
    }
}

/// The daemon's `--advertise-addr` and `--listen-addr`; empty where `place` has applied that value.
pub(crate) fn changed_flags(place: Option<&NodeAddresses>, settings: &JoinSettings) -> [String; 2] {
    let mut flags = flags(settings);
    for (flag, applied) in flags.iter_mut().zip(place.iter().flat_map(|at| &at.addressing.flags)) {
        if flag == applied {
            flag.clear();
        }
    }
    flags
}

fn flags(settings: &JoinSettings) -> [String; 2] {
    [&settings.advertise_addr, &settings.listen_addr].map(|flag| flag.clone().unwrap_or_default())
}

fn can_bind(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn random_id() -> Result<Id<Node>> {
    let mut seed = [0; 16];
    getrandom::fill(&mut seed)
        .map_err(|error| Error::internal(format!("cannot generate random bytes: {error}")))?;
    Ok(Id::from_u128(u128::from_le_bytes(seed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_listens_on_one_address_advertises_it() {
        let (_port, place) =
            NodeAddresses::new("", "127.0.0.9:0", &JoinSettings::default()).await.unwrap();
        assert_eq!(place.advertise_addr, place.listen_addr.to_string());
    }

    #[test]
    fn only_flags_that_a_member_has_not_applied_count_as_changed() {
        let at = SocketAddr::from(([192, 0, 2, 1], 2377));
        let flags = ["eth0", "wlan0"].map(str::to_owned);
        let place = NodeAddresses {
            node_id: Id::from_u128(1),
            advertise_addr: at.to_string(),
            listen_addr: at,
            addressing: Addressing { flags, ..Addressing::fixed(at, at) },
        };
        let settings = JoinSettings {
            advertise_addr: Some("eth1".to_owned()),
            listen_addr: Some("wlan0".to_owned()),
            ..JoinSettings::default()
        };
        assert_eq!(changed_flags(Some(&place), &settings), ["eth1", ""]);
        assert_eq!(changed_flags(None, &settings), ["eth1", "wlan0"]);
    }
}
