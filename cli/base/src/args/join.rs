//! The flags for joining a swarm, and for a node's addresses there.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Clone, Default, Args)]
pub struct JoinFlags {
    /// Manager to join if this node is not in a swarm, retrying until it is reachable
    #[arg(long, value_name = "HOST[:PORT]")]
    pub join: Vec<String>,
    /// Token for --join; prefer the config file, because other users can see a command line
    #[arg(long, value_name = "TOKEN")]
    pub join_token: Option<String>,
    /// File that contains the token for --join
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// IP address, interface or DNS name to advertise to other nodes
    #[arg(long, value_name = "IP|IF|NAME[:PORT]")]
    pub advertise_addr: Option<String>,
    /// Listen address for swarm traffic (default 0.0.0.0:2377)
    #[arg(long, value_name = "IP|IF[:PORT]")]
    pub listen_addr: Option<String>,
}

/// Where this node is in the swarm.
#[derive(Debug, Clone, Default, Args)]
pub struct AddressFlags {
    /// IP address, interface or DNS name to advertise to other nodes
    #[arg(long, value_name = "IP|IF|NAME[:PORT]")]
    pub advertise_addr: Option<String>,
    /// Listen address for swarm traffic (default 0.0.0.0:2377)
    #[arg(long, value_name = "IP|IF[:PORT]")]
    pub listen_addr: Option<String>,
    /// Node availability: active, pause or drain
    #[arg(long, value_name = "AVAILABILITY", default_value = "active")]
    pub availability: String,
    /// Accepted for Docker compatibility; has no effect
    #[arg(long, value_name = "IP|IF", hide = true)]
    pub data_path_addr: Option<String>,
}

/// Which swarm is joined.
#[derive(Debug, Clone, Args)]
pub struct SwarmJoin {
    #[command(flatten)]
    pub place: AddressFlags,
    /// Join token from `skep swarm join-token` on a manager
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Address of a manager
    #[arg(value_name = "HOST:PORT")]
    pub remote: String,
}
