//! Which ports of which services the clients of routes may reach through other nodes.

use std::collections::BTreeSet;

use skep_api::{Id, Protocol, Service};

use super::Fabric;
use crate::mesh::Origin;

impl Fabric {
    /// Sets the target ports of a service's routes. Port 0 is the task's default port.
    pub(crate) fn set_routed_ports(&self, service: Id<Service>, ports: BTreeSet<u16>) {
        match ports.is_empty() {
            true => self.state.write().routed.remove(&service),
            false => self.state.write().routed.insert(service, ports),
        };
        self.tables.send_replace(());
    }
}

impl Origin {
    /// Whether this is the client of a route, which has no published port.
    pub(crate) fn is_routed(&self) -> bool {
        matches!(self, Self::Client { protocol: Protocol::Tcp, published: 0, .. })
    }
}
