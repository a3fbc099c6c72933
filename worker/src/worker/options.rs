//! The settings that were added to a worker after its first release.

use std::collections::BTreeSet;

use tokio::sync::watch;
use tonic::transport::Channel;

#[cfg(doc)]
use super::WorkerConfig;
use crate::agent::detour::DetourDialer;
use crate::ingress::routes::AccessLog;
use crate::mesh::RelayDialer;

/// Settings that [`WorkerConfig`], a released type, has no field for.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct WorkerOptions {
    /// The TCP ports of this machine that tasks may connect to.
    pub host_ports: BTreeSet<u16>,
    /// The serial ports that tasks may request.
    pub serial_ports: Vec<skep_api::SerialPort>,
    #[doc(hidden)]
    pub buses: crate::Buses,
    /// The TCP ports that this node uses for the swarm. Tasks can neither reach nor publish them.
    pub swarm_ports: BTreeSet<u16>,
    /// Replaces [`WorkerConfig::addr`] for a node whose address may change.
    pub addr: Option<watch::Receiver<String>>,
    /// Without it, the mesh uses only direct connections.
    pub relay: Option<RelayDialer>,
    /// Without it, heartbeats use only the connection of the session.
    pub detours: Option<DetourDialer>,
    /// The ports on which routes are served.
    pub route_ports: skep_api::RoutePorts,
    /// Where requests to routes are logged.
    pub access_log: Option<AccessLog>,
    /// A separate channel to the managers, for requests to the web UI's host.
    pub web_ui: Option<Channel>,
    /// The node's conditions, which the worker reports to the managers.
    pub conditions: skep_api::NodeConditions,
    /// Whether managers compile for the node even if this build has a compiler.
    pub never_compiles: bool,
    /// Whether users' streams into tasks are refused.
    #[doc(hidden)]
    pub no_exec: bool,
    /// Whether a stack's tasks pass their files on to the next ones, as on the node of `skep up`.
    pub keeps_files_of_stacks: bool,
    /// Serves the tasks that are granted the Docker API.
    #[doc(hidden)]
    pub docker_api: Option<crate::DockerApiServer>,
}
