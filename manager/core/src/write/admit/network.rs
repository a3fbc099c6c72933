//! Networks (semantics part 1.6): creation and removal. Only a deploy updates one.

use std::net::Ipv4Addr;

use skep_api::{
    Error, ErrorKind, Id, IdGen, Ipam, Meta, Network, NetworkSpec, Result, Subject, Subnet,
};

use super::{Admitted, name};
use crate::query::needs::{Removal, Resource};
use crate::state::stack_view::INGRESS_NETWORK;
use crate::state::{Change, Key, Object, View, not_found};

/// The names of Docker's predefined host networks.
const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// The smallest network: an address for a service, and some for its tasks.
const SUBNET_BITS_MAX: u8 = 29;

/// Address blocks reserved for special purposes.
const RESERVED: [&str; 4] = ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3"];

/// Rejects the name of a predefined Docker network, with the reason and the fix.
pub fn refuse_predefined(name: &str) -> Result<()> {
    let (why, instead) = match name {
        "host" => (
            "components cannot use the host network",
            "publish its ports on the node: `--publish published=80,target=80,mode=host`",
        ),
        "bridge" => (
            "nodes have no bridge network; components do not need one for egress",
            "leave it out, or name an overlay network: `skep network create NAME`",
        ),
        "none" => (
            "to isolate a service, use an internal network or deny its egress",
            "`skep network create --internal NAME`, or `--label skep.egress=`",
        ),
        _ => return Ok(()),
    };
    Err(Error::not_found(format!("network {name} not found: {why}"))
        .hint(instead)
        .about(Subject::Network(name.to_owned())))
}

/// Admits a new network. The leader loop allocates its subnet.
pub fn admit_create_network(
    view: &View,
    mut spec: NetworkSpec,
    ids: &mut IdGen,
) -> Result<Admitted<Network>> {
    check(&mut spec)?;
    if PREDEFINED.contains(&spec.name.as_str()) || view.network_named(&spec.name).is_some() {
        let message = format!("network with name {} already exists", spec.name);
        return Err(Error::new(ErrorKind::AlreadyExists, message));
    }
    check_ipam(view, &mut spec.ipam)?;
    let id = ids.next();
    let network = Network { id, meta: Meta::default(), spec, subnet: String::new() };
    Ok(Admitted { id, changes: vec![Change::Create(Object::Network(network))] })
}

/// Checks a spec, except for its addresses, and fills in the default driver.
pub(super) fn check(spec: &mut NetworkSpec) -> Result<()> {
    name::check_dns(&spec.name)?;
    name::check_labels(&spec.labels)?;
    if spec.driver.is_empty() {
        "overlay".clone_into(&mut spec.driver);
    }
    if spec.driver != "overlay" {
        return Err(Error::invalid(format!("network driver `{}` is not supported", spec.driver))
            .hint("omit the driver, or use `overlay`"));
    }
    if spec.name == INGRESS_NETWORK && spec.attachable {
        return Err(Error::invalid("ingress network cannot be attachable"));
    }
    Ok(())
}

/// Checks a network's IPAM config. Whether the subnet is still free is decided when the leader
/// allocates it, because requests may be concurrent.
fn check_ipam(view: &View, ipam: &mut Ipam) -> Result<()> {
    let refuse = |message: String| Error::invalid(format!("ipam configuration: {message}"));
    if ipam.subnet.is_empty() {
        if ipam.ip_range.is_empty() && ipam.gateway.is_empty() {
            return Ok(());
        }
        let message = "every ip-range or gateway must have a corresponding subnet";
        return Err(Error::invalid(message).hint("add one, such as `--subnet 10.1.0.0/24`"));
    }
    let subnet = Subnet::parse(&ipam.subnet).ok_or_else(|| {
        refuse(format!("invalid subnet {}", ipam.subnet))
            .hint("use an IPv4 CIDR block, such as 10.1.0.0/24")
    })?;
    if subnet.bits() > SUBNET_BITS_MAX {
        let message = format!("subnet {subnet} is too small for a service and its tasks");
        return Err(
            refuse(message).hint(format!("use a prefix length of at most {SUBNET_BITS_MAX}"))
        );
    }
    let mut reserved = RESERVED.iter().filter_map(|block| Subnet::parse(block));
    if let Some(block) = reserved.find(|block| block.overlaps(subnet)) {
        let message = format!("subnet {subnet} is in {block}, which is reserved");
        return Err(refuse(message).hint("use a private subnet, such as 10.1.0.0/24"));
    }
    check_overlap(view, subnet)?;
    if !ipam.ip_range.is_empty() {
        let range = Subnet::parse(&ipam.ip_range).filter(|range| subnet.includes(*range));
        let range = range.ok_or_else(|| {
            refuse(format!("invalid range {}", ipam.ip_range))
                .hint(format!("it must be within the subnet, {subnet}"))
        })?;
        ipam.ip_range = range.to_string();
    }
    if !ipam.gateway.is_empty() {
        let gateway = ipam.gateway.parse::<Ipv4Addr>().ok();
        let inside = |addr: &Ipv4Addr| subnet.first() < *addr && *addr < subnet.last();
        if gateway.filter(inside).is_none() {
            return Err(refuse(format!("invalid gateway {}", ipam.gateway))
                .hint(format!("it must be an address in the subnet, {subnet}")));
        }
    }
    ipam.subnet = subnet.to_string();
    Ok(())
}

/// Rejects a subnet that another network has or requested.
fn check_overlap(view: &View, subnet: Subnet) -> Result<()> {
    for network in view.networks() {
        let own = [&network.subnet, &network.spec.ipam.subnet];
        let other = own.into_iter().find_map(|text| Subnet::parse(text));
        if let Some(other) = other.filter(|other| other.overlaps(subnet)) {
            let name = &network.spec.name;
            let message = format!("subnet {subnet} overlaps with {other} of network {name}");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("choose another subnet, or omit it to use the swarm's address pool"));
        }
    }
    Ok(())
}

/// Admits a network's removal, unless a service or one of its live tasks uses it.
pub fn admit_remove_network(view: &View, id: Id<Network>) -> Result<Vec<Change>> {
    let network = view.network(id).ok_or_else(|| not_found("network", &id.to_string()))?;
    view.needs(Resource::Network(network)).check(Removal::Named)?;
    Ok(vec![Change::Remove(Key::Network(id))])
}
