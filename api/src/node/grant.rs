//! The grant: everything that one task may access.
//!
//! Managers compute it from the task's spec; a worker adds the bytes and directories that the grant
//! names and gives both to the runtime, which knows nothing else. A task can access nothing outside
//! its grant.

use std::net::IpAddr;
use std::time::Duration;

use crate::{
    Bytes, Config, Destination, HealthGrant, Id, LogGrant, NanoCpus, Network, Secret, Subnet,
};

/// The default size of `/tmp`.
pub const SCRATCH_DEFAULT: Bytes = Bytes::mib(16);

/// Everything that one task may access.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Grant {
    /// The image with its digest.
    pub image: String,
    /// The arguments; the first one is the program's name.
    pub args: Vec<String>,
    /// The variables, each name once.
    pub env: Vec<(String, String)>,
    /// The working directory.
    pub cwd: String,
    /// Read-only files from the managers' memory.
    pub files: Vec<FileGrant>,
    /// Directories.
    pub dirs: Vec<DirGrant>,
    /// The networks whose names it resolves and whose services it may connect to.
    pub networks: Vec<NetworkGrant>,
    /// The stack whose services take precedence when it resolves short names; empty if none.
    pub stack: String,
    /// Allowed external destinations; empty blocks all egress.
    pub egress: Vec<Destination>,
    /// Resource limits.
    pub limits: Limits,
    /// Whether standard input stays open, without data, until the task is asked to stop. Otherwise
    /// it is at EOF from the start.
    pub open_stdin: bool,
    /// Whether one instance serves successive requests, or each request gets its own. `None`: the
    /// component's default.
    pub instance_reuse: Option<bool>,
    /// Its health check, if any.
    pub health: Option<HealthGrant>,
    /// The grace period for stopping.
    pub stop_grace: Duration,
    /// How long its node may start it with secrets cached on disk while no manager is reachable.
    /// `None` keeps secrets in memory only.
    pub offline_secrets: Option<Duration>,
    /// The destination of its logs.
    pub log: LogGrant,
}

/// A read-only file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileGrant {
    /// Its absolute path in the task.
    pub path: String,
    /// Its mode; a file without a read bit can't be opened.
    pub mode: u32,
    /// Where its bytes come from.
    pub source: FileSource,
}

/// Where a file's bytes come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileSource {
    /// A config.
    Config(Id<Config>),
    /// A secret: its memory is zeroed when the task ends.
    Secret(Id<Secret>),
}

/// A directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirGrant {
    /// Its absolute path in the task.
    pub path: String,
    /// Its backing storage.
    pub source: DirSource,
    /// Whether the task may only read.
    pub read_only: bool,
    /// How much a volume may hold; none if only the disk limits it.
    pub size: Option<Bytes>,
}

/// The backing storage of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirSource {
    /// A named volume of the node.
    Volume(String),
    /// A volume private to this task, removed with it.
    Anonymous,
    /// Memory of this size, shared by the task's instances.
    Memory(Bytes),
    /// A host directory, if the node allows it.
    Host(String),
}

/// A network a task is on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkGrant {
    /// Its id.
    pub id: Id<Network>,
    /// Its name.
    pub name: String,
    /// The task's address there.
    pub addr: IpAddr,
    /// Whether it blocks egress.
    pub internal: bool,
    /// Its subnet, whose addresses are never routed outside the swarm.
    pub subnet: Option<Subnet>,
}

/// A task's resource limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// All linear memories and tables of the task together; zero if the service states none.
    pub memory: Bytes,
    /// CPU time; zero if the service states none.
    pub cpus: NanoCpus,
    /// Reserved CPU time, which is its weight under contention; zero if unset.
    pub reserved_cpus: NanoCpus,
    /// The most concurrent requests of an HTTP task; zero if unset.
    pub requests: u32,
    /// Handles (files, sockets, streams, requests) one instance may hold at once.
    pub handles: u32,
    /// Sockets the task may hold at once.
    pub sockets: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: Bytes(0),
            cpus: NanoCpus(0),
            reserved_cpus: NanoCpus(0),
            requests: 0,
            // A std server holds about four handles a connection.
            handles: 8192,
            sockets: 2048,
        }
    }
}
