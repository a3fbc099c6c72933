//! Additions to a task's grant and to a node's assignments.
//!
//! [`Grant`](crate::Grant) is a released type that programs build field by field, so additions are
//! [items](crate::Item) of their own. Their JSON is sent and cached: give new fields a default.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{HealthRequest, Protocol, StoreSpec};

/// The part of a task's grant that [`Grant`](crate::Grant) has no field for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GrantExtension {
    /// The memory that is guaranteed to the task.
    pub reserved_memory_bytes: u64,
    /// The labels of the named volumes that the task mounts, by volume.
    pub volume_labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Host names that resolve to fixed addresses (`extra_hosts`), in lower case.
    pub hosts: Vec<(String, IpAddr)>,
    /// The host name that its service states, with templates expanded; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// The task's templated configs and secrets, if it has any.
    pub templates: Option<Box<FileTemplates>>,
    /// Whether a component is refused if it has an import that the host does not provide.
    pub strict_imports: bool,
    /// Whether a component is refused if it uses WASI 0.3.
    pub deny_wasi_0_3: bool,
    /// The stores that the task's service declares, by label.
    pub stores: BTreeMap<String, StoreSpec>,
    /// The method, headers and body of the task's HTTP health check.
    pub health_request: Box<HealthRequest>,
    /// The shell's arguments, if the health check runs there instead of the grant's probe.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub health_command: Vec<String>,
    /// The limit of `--limit-pids`, if the service states one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u64>,
    /// The owners of the task's image and volumes, and the service's earlier images.
    pub storage: Box<crate::StorageGrant>,
    /// The tenant that owns the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Box<crate::TenantGrant>>,
    /// If the service autoscales on CPU, its target per task in billionths of a CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale_nano_cpus: Option<u64>,
    /// The grace period of a stopping task from the moment it has no open connection, if that is
    /// shorter than the grant's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_stop_grace: Option<std::time::Duration>,
    /// The secrets and configs that the service exposes to components of its Spin app.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_files: Vec<crate::FileExposure>,
    /// The server to which the task forwards its ports, instead of running a component.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<Box<crate::ExternalServer>>,
    /// The bucket with the task's blobs, if they are not in a volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blobs: Option<Box<crate::BlobBucket>>,
    /// The APIs that the node serves to the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<crate::UpstreamGrant>,
    /// The endpoint for the task's calls to language models.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub llm: Option<Box<crate::LlmEndpoint>>,
    /// The task's share of its Redis, MQTT and cron triggers, if its image has some.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub triggers: Option<Box<crate::TriggerGrant>>,
    /// How long a handler of those triggers may run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_timeout: Option<std::time::Duration>,
    /// The option `stall_timeout`, if the service states it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall_timeout: Option<std::time::Duration>,
    /// The option `static_files`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub static_files: Vec<crate::StaticFiles>,
    /// The option `any_listener`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_listener: bool,
    /// How long the task's lock against updates lasts, if it can take one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_lock: Option<std::time::Duration>,
    /// The option `workers`, if the service states it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workers: Option<u32>,
    /// The option `layer_mib`, if the service states it. Zero for a read-only service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layer_mib: Option<u32>,
    /// The mount points of the volumes that are not filled from the image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nocopy: Vec<String>,
    /// Whether the editor saved the task's image. Its pages then report their errors in the preview.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_edited: bool,
    /// Whether the task may connect to the Docker API. Managers check its role at each call.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub docker_api: bool,
    /// Whether the task can publish MQTT messages, and has no other replica to share client IDs with.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_only_publisher: bool,
    /// The pool sizes and certificate authorities of the task's destinations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<crate::ConnectionSettings>,
    /// The task's labels, except a stack label that its grant implies.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The task's serial ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<crate::Device>,
    /// Whether the node reports the task's [outcomes](crate::RequestOutcomes), for a roll-out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_requests: bool,
    /// What the task of a new version must show before it runs.
    #[serde(skip_serializing_if = "StartConditions::is_empty")]
    pub start_conditions: StartConditions,
    /// The ports to which the routes of the task's version lead; 0 for its default port.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub route_ports: BTreeSet<u16>,
    /// The task's part in its slot, if the node keeps that running while it is offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<Box<crate::SlotGrant>>,
    /// When the node starts the task, if it is a standing task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Box<crate::ScheduleGrant>>,
    /// Whether the task is a command that runs only while its user is connected to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_attached: bool,
    /// The function call that such a task makes instead of running its command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invoke: Option<String>,
    /// The task's standard streams, if users can attach to it and leave again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<crate::StandardStreams>,
}

/// The faults that fail a starting task. Without its condition, a fault is only reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StartConditions {
    /// Its health check must be able to run.
    pub usable_check: bool,
    /// Its routes, and one of its published TCP ports, must reach a listener.
    pub listeners: bool,
}

impl StartConditions {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The files of a task that its node renders as Go templates.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileTemplates {
    /// Their absolute paths in the task.
    pub paths: Vec<String>,
    /// The data that they refer to: `.Service`, `.Node` and `.Task`.
    pub context: serde_json::Value,
}

impl FileTemplates {
    /// The functions that a templated file can call besides the built-in ones.
    pub const FUNCTIONS: [&str; 3] = ["env", "secret", "config"];
}

/// Assignments that concern a node as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeExtension {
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
    /// Whether grants tell a read-only service by [`GrantExtension::layer_mib`]. Those in a cache
    /// of 0.5.0 do not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_layers: bool,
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
