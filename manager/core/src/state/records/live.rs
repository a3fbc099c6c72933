//! The records of what a service's earlier live versions need.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use skep_api::{PortConfig, Protocol, Record};

use crate::state::routes::merge::RetainedVersion;

/// Stored under a service's ID. A version without an entry follows the service's spec.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RetainedConnectivity {
    /// Oldest first.
    pub(crate) entries: Vec<Connectivity>,
}

impl Record for RetainedConnectivity {
    const KIND: &'static str = "retained-connectivity";
}

/// The settings of some spec versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connectivity {
    pub(crate) versions: BTreeSet<u64>,
    /// `None` leaves the destinations to the swarm or the tenant.
    pub(crate) egress: Option<Vec<String>>,
    pub(crate) ports: BTreeSet<IngressPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct IngressPort {
    pub(crate) protocol: Protocol,
    pub(crate) published: u16,
    pub(crate) target: u16,
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_ip: Option<IpAddr>,
}

impl IngressPort {
    pub(crate) fn new(port: &PortConfig) -> Self {
        let PortConfig { name, protocol, target, published, host_ip, .. } = port.clone();
        Self { protocol, published, target, name, host_ip }
    }
}

/// The earlier routes of a service, stored under its ID.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RetainedRoutes {
    /// Oldest first. The declared routes apply to all later spec versions.
    pub(crate) versions: Vec<RetainedVersion>,
}

impl Record for RetainedRoutes {
    const KIND: &'static str = "retained-routes";
}
