//! What a node is started with.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use skep_api::{Bytes, Generic};
use skep_runtime::DiskReserve;

use crate::addr;

/// What a node is started with.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The folder for all that it keeps.
    pub data_root: PathBuf,
    /// Where clients reach it.
    pub listen: Vec<Listen>,
    /// Where it answers with its metrics, beside its other sockets; in clear, to everybody.
    pub metrics_addr: Option<SocketAddr>,
    /// The collector of OpenTelemetry that is told what it does, `http://collector:4318`.
    pub otlp: Option<String>,
    /// Its name; the machine's host name if not stated.
    pub node_name: Option<String>,
    /// Where published ports listen.
    pub ingress_addr: IpAddr,
    /// The group that may use the unix socket.
    pub group: Option<String>,
    /// Whether `tcp://` on loopback is served in clear.
    pub insecure_loopback: bool,
    /// Certificates for `tcp://`.
    pub tls: Option<TlsFiles>,
    /// Where the page is served, `host:port`; on loopback, and only once somebody wants to see it, if not
    /// stated.
    pub ui_addr: Option<String>,
    /// The size of each of a task's two log files.
    pub log_max: Bytes,
    /// The memory of a task that states no limit.
    pub default_task_memory: Bytes,
    /// The memory of all tasks together; three quarters of what there is if not stated.
    pub guest_memory: Option<Bytes>,
    /// The memory for compiling a component; half of what there is if not stated.
    pub compile_memory: Option<Bytes>,
    /// The registry for names without one.
    pub default_registry: Option<String>,
    /// Registries that may be used over plain http.
    pub insecure_registries: Vec<String>,
    /// Further CAs to trust registries by.
    pub registry_cas: Vec<PathBuf>,
    /// What it has besides CPUs and memory; [`crate::generic_resources`] reads it.
    pub generic_resources: BTreeMap<String, Generic>,
    /// The folders of the host that tasks may have as bind mounts, with all below them.
    pub allow_binds: Vec<PathBuf>,
    /// What tasks leave free on the disk of the data root.
    pub disk_reserve: DiskReserve,
    /// The file with the key that seals what it keeps to start by while no manager is in reach; one in
    /// the data root if not stated.
    pub seal_key_file: Option<PathBuf>,
    /// What images and their compiled code may take of the disk before those that nothing uses go.
    pub image_cache_max: Bytes,
    /// The latest feature level that it knows, as managers count: [`Self::FEATURE_LEVEL`], but for tests
    /// of upgrades.
    pub feature_level: u32,
}

impl NodeConfig {
    /// What this version can read of what managers of any version write.
    pub const FEATURE_LEVEL: u32 = skep_api::membership::FEATURE_LEVEL;
    /// Enough to see what a task did last, little enough for a thousand tasks on a small disk.
    pub const LOG_MAX_DEFAULT: Bytes = Bytes::mib(1);
    /// What a container of this size would hardly notice, and a guest's mistake must not exceed.
    pub const TASK_MEMORY_DEFAULT: Bytes = skep_runtime::MEMORY_DEFAULT;
    /// Some hundred images with their code: more than a small node runs.
    pub const IMAGE_CACHE_MAX_DEFAULT: Bytes = Bytes::mib(4096);

    /// Published ports are for everybody, as Docker's.
    pub fn default_ingress_addr() -> IpAddr {
        addr::everywhere()
    }
}

/// Settings that [`NodeConfig`], a released type, has no field for.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The TCP ports of this machine that tasks may connect to.
    pub allow_host_ports: Vec<u16>,
    /// The serial ports that tasks may request.
    pub serial_ports: Vec<skep_api::SerialPort>,
    /// The ports on which routes are served.
    pub route_ports: skep_api::RoutePorts,
    /// Where requests to routes are logged.
    pub access_log: Option<skep_worker::AccessLog>,
    /// Mirrors that are tried before their registry, each `[REGISTRY=]URL`.
    pub registry_mirrors: Vec<String>,
    /// Managers to join if the node starts outside a swarm. A member tries them when others do not respond.
    pub join: Vec<String>,
    /// The token for `join`.
    pub join_token: Option<skep_api::SecretBytes>,
    /// A file that contains it instead.
    pub join_token_file: Option<PathBuf>,
    /// The default for `--advertise-addr` of `swarm init` and `swarm join`. A member adopts a changed value.
    pub advertise_addr: Option<String>,
    /// The same for `--listen-addr`.
    pub listen_addr: Option<String>,
    /// The program that publishes ACME's DNS-01 challenges while this node is the leader.
    pub acme_dns_hook: Option<PathBuf>,
}

/// Where clients reach a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// A unix socket.
    Unix(PathBuf),
    /// `host:port`, with TLS and client certificates unless `insecure_loopback` allows otherwise.
    Tcp(String),
}

impl Listen {
    /// The Unix sockets that systemd passed to this process.
    pub fn activated() -> Vec<Self> {
        skep_worker::sockets::inherit();
        skep_worker::sockets::activated_paths().into_iter().map(Self::Unix).collect()
    }
}

/// PEM files for `tcp://`.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The CA that client certificates must be signed by.
    pub ca: PathBuf,
    /// The node's certificate for its clients.
    pub cert: PathBuf,
    /// That certificate's key.
    pub key: PathBuf,
}

/// `/run/skep/skep.sock` for root, else under `$XDG_RUNTIME_DIR`.
pub fn default_socket() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/run/skep/skep.sock".into();
    }
    match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(dir) => PathBuf::from(dir).join("skep/skep.sock"),
        None => home().join(".local/run/skep/skep.sock"),
    }
}

/// `/var/lib/skep` for root, else `~/.local/share/skep`.
pub fn default_data_root() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/var/lib/skep".into();
    }
    match std::env::var_os("XDG_DATA_HOME") {
        Some(dir) => PathBuf::from(dir).join("skep"),
        None => home().join(".local/share/skep"),
    }
}

fn home() -> PathBuf {
    std::env::var_os("HOME").map_or_else(|| "/".into(), PathBuf::from)
}
