//! The assignments that concern a node as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::Protocol;

/// The settings that managers assign to a node. Their JSON is cached, so a new field needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    /// The published ports that listen on one address only.
    pub port_addresses: Vec<PortAddress>,
    /// The proxies whose forwarding headers the node believes.
    pub trusted_proxies: crate::TrustedProxies,
    /// The plan for continuous backups, if they are enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::BackupPlan>,
    /// The host at which the node serves the web UI; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub web_ui_host: String,
    /// The domain under which a host without a route gets the page for expired demos; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tenant_domain: String,
    /// The services on the node's networks that tasks reach only on their own node.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub local_services: BTreeSet<crate::Id<crate::Service>>,
    /// The pinned image of the shell, which the node fetches when a task first needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    /// The ID and the subnet of the ingress network, which a worker lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_network: Option<(crate::Id<crate::Network>, String)>,
    /// The services whose updates the node may delay. Unlike a grant, this outlasts the order to stop.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub update_guards: BTreeMap<crate::Id<crate::Service>, crate::UpdateGuard>,
    /// The services of the swarm's standalone tasks. A node keeps the files of these alone.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub standalone: BTreeSet<crate::Id<crate::Service>>,
}

/// The host address of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortAddress {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The address and the published port.
    pub at: SocketAddr,
}
