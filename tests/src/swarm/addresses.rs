//! Hosts that change their address or sit behind a NAT router.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::Result;

use super::Swarm;
use super::network::batch;
use crate::{LIMIT, process};

impl Swarm {
    /// Replaces a node's address with another of the same subnet, as a new DHCP lease does.
    pub fn readdress(&mut self, name: &str) -> Result<Ipv4Addr> {
        let [a, b, c, host] = self[name].address.octets();
        self.set_address(name, Ipv4Addr::new(a, b, c, host + 50))?;
        Ok(self[name].address)
    }

    /// Moves a node to a private network behind the new host `NAME-nat`. That router masquerades outbound
    /// connections with random ports and forwards nothing inbound.
    pub fn put_behind_nat(&mut self, name: &str) -> Result<()> {
        let (router, subnet) = (format!("{name}-nat"), self[name].address.octets()[3]);
        self.network.add(&router)?;
        let namespace = self.network.namespace(&router);
        batch(
            &self.network.namespace("switch"),
            &format!("link set dev {name} netns {namespace}\n"),
        )?;
        batch(
            &namespace,
            &format!("link set dev {name} up\naddress add 172.31.{subnet}.254/24 dev {name}\n"),
        )?;
        self.network
            .inside(&router, || Ok(std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?))?;
        self.nft(
            &router,
            "add table ip nat
             add chain ip nat outbound { type nat hook postrouting priority 100; }
             add rule ip nat outbound oifname eth0 masquerade random
             add chain ip nat firewall { type filter hook forward priority 0; }
             add rule ip nat firewall iifname eth0 ct state new drop",
        )?;
        self.set_address(name, Ipv4Addr::new(172, 31, subnet, 2))
    }

    /// Runs `ip` commands, one in each line, on a host.
    pub fn ip(&self, host: &str, commands: &str) -> Result<()> {
        batch(&self.network.namespace(host), commands)
    }

    /// Runs nftables commands on a host.
    pub fn nft(&self, host: &str, commands: &str) -> Result<()> {
        let mut nft = Command::new("ip");
        nft.args(["netns", "exec", &self.network.namespace(host), "nft", commands]);
        process::run(&mut nft, b"", LIMIT)?.ok().map(drop)
    }

    fn set_address(&mut self, name: &str, address: Ipv4Addr) -> Result<()> {
        let (old, [a, b, c, _]) =
            (std::mem::replace(&mut self[name].address, address), address.octets());
        let commands = format!(
            "address del {old}/24 dev eth0\naddress add {address}/24 dev eth0\n\
             route replace default via {a}.{b}.{c}.254\n"
        );
        batch(&self.network.namespace(name), &commands)
    }
}
