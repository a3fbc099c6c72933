//! The flags for joining a swarm, and for a node's addresses there.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct JoinFlags {
    /// Manager to join if this node is not in a swarm, retrying until it is reachable
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) join: Vec<String>,
    /// Token for --join; prefer the config file, because other users can see a command line
    #[arg(long, value_name = "TOKEN")]
    pub(crate) join_token: Option<String>,
    /// File that contains the token for --join
    #[arg(long, value_name = "FILE")]
    pub(crate) join_token_file: Option<PathBuf>,
    /// IP address, interface or DNS name to advertise to other nodes
    #[arg(long, value_name = "IP|IF|NAME[:PORT]")]
    pub(crate) advertise_addr: Option<String>,
    /// Listen address for swarm traffic (default 0.0.0.0:2377)
    #[arg(long, value_name = "IP|IF[:PORT]")]
    pub(crate) listen_addr: Option<String>,
}

/// Where this node is in the swarm.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Place {
    /// IP address, interface or DNS name to advertise to other nodes
    #[arg(long, value_name = "IP|IF|NAME[:PORT]")]
    pub(crate) advertise_addr: Option<String>,
    /// Listen address for swarm traffic (default 0.0.0.0:2377)
    #[arg(long, value_name = "IP|IF[:PORT]")]
    pub(crate) listen_addr: Option<String>,
    /// Node availability: active, pause or drain
    #[arg(long, value_name = "AVAILABILITY", default_value = "active")]
    pub(crate) availability: String,
    /// Accepted for Docker compatibility; has no effect
    #[arg(long, value_name = "IP|IF", hide = true)]
    pub(crate) data_path_addr: Option<String>,
}

/// Which swarm is joined.
#[derive(Debug, Clone, Args)]
pub(crate) struct SwarmJoin {
    #[command(flatten)]
    pub(crate) place: Place,
    /// Join token from `skep swarm join-token`
    #[arg(long, value_name = "TOKEN")]
    pub(crate) token: Option<String>,
    /// Address of a manager
    #[arg(value_name = "HOST:PORT")]
    pub(crate) remote: String,
}
