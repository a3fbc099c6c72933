//! The flags of `skep up` and `skep down`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{Arg, Args};
use serde::{Deserialize, Serialize};

use super::{ComposeFiles, NameFiles};

#[derive(Clone, Debug, Args)]
#[command(mut_arg("files", as_in_compose))]
pub(crate) struct Up {
    #[command(flatten)]
    pub(crate) files: ComposeFiles,
    /// Wait for the services to start, then leave them running in the background
    #[arg(short, long, conflicts_with = "watch")]
    pub(crate) detach: bool,
    /// Rebuild and redeploy a service when its files change
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Write the override file that leaves Linux containers to Docker Compose, and exit
    #[arg(long)]
    pub(crate) write_override: bool,
    /// Entry point, `static:DIRECTORY`, `spa:DIRECTORY`, Cargo target, Go package or Spin profile
    #[arg(long)]
    pub(crate) target: Option<String>,
    /// Supply an external secret from a file, or from the environment variable NAME (repeatable)
    #[arg(long = "secret", value_name = "NAME[=FILE]")]
    pub(crate) secrets: Vec<String>,
    /// Supply an external config in the same way (repeatable)
    #[arg(long = "config", value_name = "NAME[=FILE]")]
    pub(crate) configs: Vec<String>,
    /// Accepted as in Compose; changed projects are always built
    #[arg(long, hide = true)]
    pub(crate) build: bool,
    /// Run the node whose state is in this directory; `skep up` starts itself this way
    #[arg(long, hide = true, value_name = "DIR")]
    pub(crate) serve: Option<PathBuf>,
    /// Stack name (default: `name:` in the compose file, or the directory name), or a `.wasm` file to run
    pub(crate) stack: Option<String>,
    #[command(flatten, next_help_heading = "Node options")]
    pub(crate) node: NodeFlags,
}

#[derive(Debug, Args)]
#[command(mut_arg("files", as_in_compose))]
pub(crate) struct Down {
    #[command(flatten)]
    pub(crate) files: NameFiles,
    /// Also delete the node's data: volumes, stores, secrets, images and compiled code
    #[arg(short, long)]
    pub(crate) volumes: bool,
    /// Stack name (default: `name:` in the compose file, or the directory name)
    pub(crate) stack: Option<String>,
}

/// The daemon's flags that `skep up` takes. They are serialised as the keys of its settings file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct NodeFlags {
    /// TCP port of this machine that tasks may reach as host.docker.internal, and as localhost if the project expects that (repeatable)
    #[arg(long, value_name = "PORT", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) allow_host_port: Vec<u16>,
    /// Allow bind mounts of this directory, besides the project's (repeatable)
    #[arg(long, value_name = "PATH")]
    pub(crate) allow_bind: Vec<PathBuf>,
    /// Offer this serial port or bus device to tasks, with settings as for `skep daemon` (repeatable)
    #[arg(long, value_name = "PATH[,SETTING=VALUE]")]
    pub(crate) allow_device: Vec<String>,
    /// Address that published ports listen on (default 127.0.0.1)
    #[arg(long, value_name = "IP")]
    pub(crate) ingress_addr: Option<IpAddr>,
    /// Port for routes over HTTP; 0 disables it (default 80, or 8880 if 80 is privileged)
    #[arg(long, value_name = "PORT")]
    pub(crate) http_port: Option<u16>,
    /// Port for routes over HTTPS; 0 disables it (default 443, or 8443 if 443 is privileged)
    #[arg(long, value_name = "PORT")]
    pub(crate) https_port: Option<u16>,
    /// Log requests as JSON lines to this file, or `-` for standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) access_log: Option<PathBuf>,
    /// OTLP/HTTP collector for traces, such as `http://localhost:4318`
    #[arg(long, value_name = "URL")]
    pub(crate) otlp: Option<String>,
    /// Serve Prometheus metrics at `/metrics` on this address
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) metrics_addr: Option<SocketAddr>,
    /// Web UI address, as `host:port` (default: loopback, started by `skep ui`)
    #[arg(long, value_name = "ADDR")]
    pub(crate) ui_addr: Option<String>,
    /// Memory limit for tasks that set none (default 256m)
    #[arg(long, value_name = "SIZE")]
    pub(crate) default_task_memory: Option<String>,
    /// Memory limit for all tasks combined (default: 75% of the machine or cgroup)
    #[arg(long, value_name = "SIZE")]
    pub(crate) guest_memory: Option<String>,
    /// Memory limit for compiling a component (default: 50% of the machine or cgroup)
    #[arg(long, value_name = "SIZE")]
    pub(crate) compile_memory: Option<String>,
    /// Disk space that tasks cannot use: a size, or a percentage with a 256 MB minimum (default 256m)
    #[arg(long, value_name = "SIZE|PERCENT")]
    pub(crate) disk_reserve: Option<String>,
    /// Registry for unqualified image names that are not in the local store
    #[arg(long, value_name = "HOST")]
    pub(crate) default_registry: Option<String>,
    /// Allow plain HTTP or an unverified certificate for this registry (repeatable)
    #[arg(long, value_name = "HOST")]
    pub(crate) insecure_registry: Vec<String>,
    /// Additional CA certificates for registries (repeatable)
    #[arg(long, value_name = "FILE")]
    pub(crate) registry_ca: Vec<PathBuf>,
    /// Mirror to try before a registry (repeatable; default registry: docker.io)
    #[arg(long, value_name = "[REGISTRY=]URL")]
    pub(crate) registry_mirror: Vec<String>,
    /// Advertise a generic resource: KIND=NUMBER or KIND=ID (repeatable)
    #[arg(long, value_name = "RESOURCE")]
    pub(crate) node_generic_resource: Vec<String>,
}

/// Gives `--compose-file` the names that Docker Compose uses.
fn as_in_compose(files: Arg) -> Arg {
    files.short('f').visible_short_alias('c').visible_alias("file")
}
