//! Published ports, virtual addresses, and the addresses of tasks (semantics part 7).
//!
//! | situation | change |
//! |---|---|
//! | a service's endpoint is from another spec, or lacks an address on a network | it is updated: existing ports and addresses are kept, the rest allocated |
//! | a tenant's policy no longer allows a port that was chosen for its service | another one is chosen |
//! | a service in dnsrr mode | no virtual addresses |
//! | a new task whose service has its endpoint | PENDING, with the service's ports and an address on each network |
//! | a new task, but a port or an address is unavailable, or another service was given the port | it stays NEW with the reason; retried in every pass |
//!
//! Allocation continues after the highest value in use, so that a released value is not reused
//! immediately; at the top it takes the lowest gap. Unlike in Swarm, services get no address on the
//! ingress network: nothing would listen there, and 253 services would exhaust it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use skep_api::{
    EndpointMode, Id, Network, PortConfig, Protocol, PublishMode, Service, Task, TaskAddress,
    TaskCause, TaskError, VirtualIp,
};

use super::subnet::given_out;
use crate::query::live::connectivity;
use crate::query::tenancy::policy::allows_port;
use crate::state::{Change, Object, View, networks};

/// The range for specs that publish port 0, as in Swarm.
const DYNAMIC_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// Why an allocation failed; shown in `service ps`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Shortage {
    #[error("no dynamic {} port left between 30000 and 32767", .0.name())]
    Ports(Protocol),
    #[error("port {port}/{} is in use by service {by}", .protocol.name())]
    Taken { port: u16, protocol: Protocol, by: Id<Service> },
    #[error("no address left on network {0} ({1})")]
    Addresses(String, String),
    #[error("network {0} has no subnet: the address pool is exhausted")]
    Pool(String),
    #[error("network {0} has no subnet: another network overlaps with {1}")]
    Subnet(String, String),
    #[error("network {0} not found")]
    Network(Id<Network>),
    #[error("all ports of tenant {0} are in use")]
    TenantPorts(String),
    #[error("{}", .0.text)]
    Withheld(TaskError),
}

impl Shortage {
    fn cause(&self) -> Option<TaskCause> {
        match self {
            Self::Taken { .. } | Self::TenantPorts(_) => Some(TaskCause::Occupied),
            Self::Withheld(error) => error.cause,
            _ => None,
        }
    }
}

/// Gives a service the ports and virtual addresses of its spec.
pub(crate) fn allocate(view: &View, service: Id<Service>) -> Vec<Change> {
    let service = view.service(service);
    service.and_then(|service| plan(view, service).ok().flatten()).into_iter().collect()
}

/// A new task's allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Given {
    pub(crate) ports: Vec<PortConfig>,
    pub(crate) addresses: Vec<TaskAddress>,
}

/// The allocations of new tasks, and the reasons for failed ones.
#[derive(Debug, Default)]
pub(crate) struct Allocation {
    /// In the order of [`View::fresh`].
    pub(crate) given: Vec<(Id<Task>, Given)>,
    pub(crate) refused: Vec<Change>,
}

/// Gives new tasks their service's ports and an address on each of their networks.
pub(crate) fn allocate_tasks(view: &View) -> Allocation {
    let mut chooser = Chooser::new(view);
    let mut plans: BTreeMap<Id<Service>, Result<Vec<PortConfig>, Shortage>> = BTreeMap::new();
    let mut allocation = Allocation::default();
    let mut budget = crate::write::tenancy::tasks::Budget::default();
    for task in view.fresh().filter(|task| task.is_wanted()) {
        let Some(service) = view.service(task.service) else { continue };
        let ports = plans
            .entry(service.id)
            .or_insert_with(|| plan(view, service).map(|_| service.endpoint.ports.clone()));
        let given = ports.clone().and_then(|ports| {
            crate::query::stop::reason(view, task).map(Shortage::Withheld).map_or(Ok(()), Err)?;
            budget.charge(view, task).map_err(Shortage::Withheld)?;
            let ports = crate::query::rollout::own_ports(view, service, task).unwrap_or(ports);
            Ok(Given { ports, addresses: addresses(view, task, &mut chooser)? })
        });
        match given {
            Ok(given) => allocation.given.push((task.id, given)),
            Err(shortage) => {
                let error = TaskError::new(shortage.to_string(), shortage.cause());
                let status = task.status.clone().with_error(error);
                if status != task.status {
                    allocation.refused.push(Change::TaskStatus { task: task.id, status });
                }
            }
        }
    }
    allocation
}

/// The service with the endpoint of its spec, or nothing if it has it.
fn plan(view: &View, service: &Service) -> Result<Option<Change>, Shortage> {
    let with_address: Vec<_> = match service.spec.endpoint.mode {
        EndpointMode::Vip => networks(&service.spec).collect(),
        EndpointMode::DnsRoundRobin => Vec::new(),
    };
    let endpoint = &service.endpoint;
    let has = endpoint.virtual_ips.iter().map(|vip| vip.network);
    let keeps_ports = endpoint.spec.ports.iter().zip(&endpoint.ports).all(|(stated, given)| {
        stated.published == given.published || allows_port(view, service, given.published)
    });
    if endpoint.spec == service.spec.endpoint && keeps_ports && has.eq(with_address.iter().copied())
    {
        return Ok(None);
    }
    let mut chooser = Chooser::new(view);
    let ports = ports(service, &mut chooser)?;
    let mut virtual_ips = Vec::with_capacity(with_address.len());
    for network in with_address {
        let kept = endpoint.virtual_ips.iter().find(|vip| vip.network == network);
        virtual_ips.push(match kept {
            Some(vip) => *vip,
            None => VirtualIp { network, addr: chooser.address(network)? },
        });
    }
    let mut service = service.clone();
    service.endpoint =
        skep_api::Endpoint { spec: service.spec.endpoint.clone(), ports, virtual_ips };
    Ok(Some(Change::Update(Object::Service(service))))
}

/// The ports of a spec with numbers. A port without one keeps the number it had.
fn ports(service: &Service, chooser: &mut Chooser<'_>) -> Result<Vec<PortConfig>, Shortage> {
    let mut had = service.endpoint.ports.clone();
    had.retain(|old| allows_port(chooser.view, service, old.published));
    let mut ports = Vec::with_capacity(service.spec.endpoint.ports.len());
    for port in &service.spec.endpoint.ports {
        let mut port = port.clone();
        if port.published == 0 && port.mode == PublishMode::Ingress {
            let same = |old: &PortConfig| PortConfig { published: 0, ..old.clone() } == port;
            port.published = match had.iter().position(same) {
                Some(old) => had.remove(old).published,
                None => chooser.port(service, port.protocol)?,
            };
        }
        if let Some(by) = holder(chooser.view, service, &port) {
            let (port, protocol) = (port.published, port.protocol);
            return Err(Shortage::Taken { port, protocol, by });
        }
        ports.push(port);
    }
    Ok(ports)
}

/// The other service that holds a port of this spec. Concurrent requests are admitted
/// independently, so both may name it. The scheduler handles host ports.
fn holder(view: &View, service: &Service, port: &PortConfig) -> Option<Id<Service>> {
    let others = view.publishers(port.protocol, port.published).map(|(_, other)| other);
    let given = |other: &Service| {
        other.endpoint.ports.iter().any(|held| {
            (held.protocol, held.published) == (port.protocol, port.published)
                && [held.mode, port.mode].contains(&PublishMode::Ingress)
        })
    };
    let mut others = others.filter(|other| *other != service.id);
    others.find(|other| port.published != 0 && view.service(*other).is_some_and(given))
}

fn addresses(
    view: &View,
    task: &Task,
    chooser: &mut Chooser<'_>,
) -> Result<Vec<TaskAddress>, Shortage> {
    let Some(spec) = view.spec_of(task) else { return Ok(Vec::new()) };
    let one = |network| Ok(TaskAddress { network, addr: chooser.address(network)? });
    networks(spec).map(one).collect()
}

/// Allocates free values and remembers them.
struct Chooser<'a> {
    view: &'a View,
    addresses: BTreeSet<Ipv4Addr>,
    ports: BTreeSet<(Protocol, u16)>,
}

impl<'a> Chooser<'a> {
    fn new(view: &'a View) -> Self {
        Self { view, addresses: BTreeSet::new(), ports: BTreeSet::new() }
    }

    fn address(&mut self, network: Id<Network>) -> Result<IpAddr, Shortage> {
        let network = self.view.network(network).ok_or(Shortage::Network(network))?;
        let name = || network.spec.name.clone();
        let ipam = &network.spec.ipam;
        let (first, last) = given_out(network).ok_or_else(|| match ipam.subnet.as_str() {
            "" => Shortage::Pool(name()),
            subnet => Shortage::Subnet(name(), subnet.to_owned()),
        })?;
        let gateway = ipam.gateway.parse().map(Ipv4Addr::to_bits).ok();
        let is_free = |addr: &u32| Some(*addr) != gateway;
        let end = (IpAddr::V4(last), Id::from_u128(u128::MAX));
        let stored = match self.view.addresses().last_to(&end) {
            Some((IpAddr::V4(highest), _)) => Some(*highest),
            _ => None,
        };
        let chosen = self.addresses.range(..=last).next_back().copied();
        let highest = stored.max(chosen).filter(|highest| *highest >= first);
        let next = highest.map_or(first.to_bits(), |highest| highest.to_bits() + 1);
        let next = (next..=last.to_bits()).find(is_free);
        let mut all = (first.to_bits()..=last.to_bits()).filter(is_free);
        let gap = || all.find(|addr| !self.is_taken(*addr));
        let addr = next
            .or_else(gap)
            .map(Ipv4Addr::from_bits)
            .ok_or_else(|| Shortage::Addresses(name(), network.subnet.clone()))?;
        self.addresses.insert(addr);
        Ok(IpAddr::V4(addr))
    }

    fn is_taken(&self, addr: u32) -> bool {
        let addr = Ipv4Addr::from_bits(addr);
        let from = (IpAddr::V4(addr), Id::from_u128(0));
        let stored = self.view.addresses().from(&from).next();
        self.addresses.contains(&addr) || stored.is_some_and(|(other, _)| *other == addr)
    }

    fn port(&mut self, service: &Service, protocol: Protocol) -> Result<u16, Shortage> {
        let is_free = |port: u16| {
            self.view.publishers(protocol, port).next().is_none()
                && !self.ports.contains(&(protocol, port))
                && !connectivity::is_held_by_other(self.view, service.id, protocol, port)
        };
        if let Some(tenant) = self.view.tenant_of_stack(&service.meta.stack) {
            let mut own = tenant.policy.ports.iter().flat_map(|(first, last)| *first..=*last);
            let port =
                own.find(|port| is_free(*port) && !crate::SWARM_PORTS.contains(&(protocol, *port)));
            let none = || Shortage::TenantPorts(tenant.name.clone());
            self.ports.extend(port.map(|port| (protocol, port)));
            return port.ok_or_else(none);
        }
        let (first, last) = DYNAMIC_PORTS.into_inner();
        let highest = self.view.last_published(protocol, last).filter(|port| *port >= first);
        let upper = highest.map_or(first, |port| port + 1)..=last;
        let port = upper.chain(DYNAMIC_PORTS).find(|port| is_free(*port));
        let port = port.ok_or(Shortage::Ports(protocol))?;
        self.ports.insert((protocol, port));
        Ok(port)
    }
}
