//! The command line: Docker's grammar, verb by verb.
//!
//! Doc comments here are the help texts. Flags have Docker's names; defaults are Swarm's.

mod access;
mod backup;
mod context;
mod dropped;
mod invite;
mod local;
#[cfg(test)]
mod manual_tests;
mod network;
mod node;
#[cfg(test)]
mod reference;
mod restore;
mod rollout;
mod route;
mod service;
mod stack;
mod store;
mod swarm;
mod system;
mod tenant;
mod up;
mod webhook;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
pub(crate) use skep_cli_base::args::{
    AddressFlags, Connect, Daemon, FormatOnly, OnNode, SwarmJoin,
};

pub(crate) use access::{Access, AccessCreate};
pub(crate) use backup::{
    BackupDrill, BackupEnable, BackupExportVolume, BackupRestore, BackupTarget, Backups,
};
pub(crate) use context::{Context, ContextSettings};
pub(crate) use invite::{Invite, InviteCreate, InviteRenew, InviteRm, InviteUpdate};
pub(crate) use local::{Build, Cp, Exec, Language, New, PortForward, Run, StarterKind};
pub(crate) use network::{Network, NetworkCreate};
pub(crate) use node::{Node, NodeUpdate};
pub(crate) use restore::{
    BackupList, BackupOrigin, Restore, RestoreData, RestoreFlags, RestoreStack,
};
pub(crate) use rollout::Rollout;
pub(crate) use route::{Maintenance, Route};
pub(crate) use service::{
    Counts, Health, LogFlags, Logs, Options, Restart, Service, ServiceCreate, ServiceRollout,
    ServiceRun, ServiceScalars, ServiceUpdate, Waiting,
};
pub(crate) use stack::{
    ComposeFiles, Dialect, NameFiles, Stack, StackDeploy, StackName, StackRollback,
};
pub(crate) use store::{RestoreStore, Store, StoreSet, StoreSql};
pub(crate) use swarm::{
    Backup, Ca, Settings, Swarm, SwarmInit, SwarmToken, SwarmUpdate, SwarmUpgrade, TokenCreate,
    UpgradeVerb,
};
pub(crate) use system::{Events, InspectAny, System, Task};
pub(crate) use tenant::{Tenant, TenantApply, TenantSettings, TenantTemplate};
#[cfg(feature = "node")]
pub(crate) use up::NodeFlags;
pub(crate) use up::{Down, Up};
pub(crate) use webhook::{Problems, ProblemsVerb, Webhook, WebhookCreate};

/// Run WebAssembly components across a swarm of nodes
#[derive(Debug, Parser)]
#[command(name = "skep", version, disable_help_subcommand = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run or restart a node
    Daemon(Box<Daemon>),
    /// Create a Rust, Python or JavaScript project
    New(New),
    /// Build components and load them as images, or push them to a registry
    Build(Build),
    /// Run one task, stream its output and exit with its exit code
    ///
    /// With --detach and --restart, --publish or --volume, the task stays on this node until `skep rm`.
    Run(Box<Run>),
    /// Stop tasks of `skep run --detach`
    Stop {
        /// Names or IDs
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
    },
    /// Start stopped tasks of `skep run --detach`
    Start {
        /// Names or IDs
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
    },
    /// Remove tasks of `skep run --detach`; their volumes stay
    Rm {
        /// Kill a running task
        #[arg(short, long)]
        force: bool,
        /// Names or IDs
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
    },
    /// Build and run a compose file on a local node of its own
    ///
    /// The node keeps volumes, stores, the files that tasks write and compiled code until
    /// `skep down --volumes`. Other commands reach it with `--context up`.
    Up(Box<Up>),
    /// Stop the node of `skep up`
    Down(Down),
    /// Copy files or directories between a task and the local file system
    Cp(Cp),
    /// Run a command in a running task, on any node
    ///
    /// The command has the task's files, variables, secrets and network.
    Exec(Exec),
    /// Forward a port of this machine's loopback to a task, on any node
    ///
    /// The task's port need not be published. It runs until Ctrl-C.
    PortForward(PortForward),
    /// Manage the swarm
    #[command(subcommand, arg_required_else_help = true)]
    Swarm(Box<Swarm>),
    /// Manage continuous backups, and rebuild a swarm from them
    #[command(subcommand, arg_required_else_help = true)]
    Backup(Backups),
    /// Restore a store, a volume, a stack or the swarm from continuous backups
    #[command(subcommand, arg_required_else_help = true)]
    Restore(Restore),
    /// Manage access tokens and client certificates
    #[command(subcommand, arg_required_else_help = true)]
    Access(Access),
    /// Manage tenants and their quotas
    #[command(subcommand, arg_required_else_help = true)]
    Tenant(Tenant),
    /// Manage links with which visitors get their own tenants
    #[command(subcommand, arg_required_else_help = true)]
    Invite(Invite),
    /// Manage contexts (named daemon addresses)
    #[command(subcommand, arg_required_else_help = true)]
    Context(Context),
    /// Manage nodes
    #[command(subcommand, arg_required_else_help = true)]
    Node(Node),
    /// Manage services
    #[command(subcommand, arg_required_else_help = true)]
    Service(Box<Service>),
    /// Manage stacks
    #[command(subcommand, arg_required_else_help = true)]
    Stack(Stack),
    /// Manage networks
    #[command(subcommand, arg_required_else_help = true)]
    Network(Box<Network>),
    /// Manage configs
    #[command(subcommand, arg_required_else_help = true)]
    Config(Objects),
    /// Manage secrets
    #[command(subcommand, arg_required_else_help = true)]
    Secret(Objects),
    /// Manage tasks
    #[command(subcommand, arg_required_else_help = true)]
    Task(Task),
    /// Inspect the node and reclaim disk space
    #[command(subcommand, arg_required_else_help = true)]
    System(System),
    /// List this node's tasks (works without a manager)
    Ps {
        /// List the tasks of all nodes, and stopped ones of `skep run --detach` (managers only)
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: TaskListArgs,
    },
    /// Show the logs of this node's tasks
    Logs(Logs),
    /// Open the web UI
    Ui {
        /// Use this manager's own address, even if the swarm has a --ui-host
        #[arg(long)]
        local: bool,
    },
    /// Show live CPU, memory and request rates of nodes, services and tasks
    Top,
    /// List what needs a person: missing replicas, failed jobs and backups, lost nodes and more
    Problems(Problems),
    /// Manage the addresses that are notified of problems
    #[command(subcommand, arg_required_else_help = true)]
    Webhook(Webhook),
    /// Stream events from services, nodes and other objects
    Events(Events),
    /// Show details of objects of any type
    Inspect(InspectAny),
    /// Manage volumes
    #[command(subcommand, arg_required_else_help = true)]
    Volume(Volume),
    /// Show routes and their certificates, and switch maintenance
    #[command(subcommand, arg_required_else_help = true)]
    Route(Route),
    /// Manage key-value and SQLite stores
    #[command(subcommand, arg_required_else_help = true)]
    Store(Store),
    /// Manage images
    #[command(subcommand, arg_required_else_help = true)]
    Image(Image),
    /// Store credentials for a registry without checking them, reading the password from standard input
    Login {
        /// User name
        #[arg(short, long)]
        username: String,
        /// Read the password from standard input (always on)
        #[arg(long)]
        password_stdin: bool,
        /// Registry host
        registry: String,
    },
    /// Log out of a registry
    Logout {
        /// Registry host
        registry: String,
    },
    /// Show node and swarm information
    Info(FormatOnly),
    /// Show the client and daemon versions
    Version(FormatOnly),
    /// Write the Python and JavaScript interpreters and the shell, for a package
    Interpreters {
        /// Directory to write them to; `PREFIX/bin/skep` reads `PREFIX/share/skep-interpreters`
        directory: PathBuf,
    },
    /// Write a man page for each command
    Man {
        /// Directory to write the pages to
        directory: PathBuf,
    },
    /// Print a shell completion script
    Completion {
        /// Target shell
        shell: clap_complete::Shell,
    },
}

/// How a list is printed.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListArgs {
    /// Filter, as KEY=VALUE
    #[arg(short, long = "filter", value_name = "FILTER")]
    pub(crate) filters: Vec<String>,
    /// Output format: `json`, `yaml`, `table TEMPLATE` or a Go template
    #[arg(long, value_name = "TEMPLATE")]
    pub(crate) format: Option<String>,
    /// Print only IDs (names for volumes and stacks)
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// How a list of tasks is printed.
#[derive(Debug, Clone, Args)]
pub(crate) struct TaskListArgs {
    #[command(flatten)]
    pub(crate) list: ListArgs,
    /// Print IDs instead of names
    #[arg(long)]
    pub(crate) no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Inspect {
    /// Output format: `json`, `yaml` or a Go template
    #[arg(short, long, value_name = "TEMPLATE", conflicts_with = "pretty")]
    pub(crate) format: Option<String>,
    /// Print in a human-readable format
    #[arg(long)]
    pub(crate) pretty: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Names {
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

/// The verbs of configs and secrets, which are the same.
#[derive(Debug, Subcommand)]
pub(crate) enum Objects {
    /// Create from a file or standard input
    Create {
        /// Set a label, as KEY=VALUE
        #[arg(short, long = "label", value_name = "LABEL")]
        labels: Vec<String>,
        /// Render the content as a template for each task
        #[arg(long, value_name = "DRIVER", value_parser = ["golang"])]
        template_driver: Option<String>,
        /// Name
        name: String,
        /// File to read, or `-` for standard input
        file: String,
    },
    /// List names and metadata
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show details
    Inspect(Inspect),
    /// Remove by name or ID
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Replace the content and update every service that uses it
    ///
    /// Content is immutable, so this creates a new version, such as `NAME-v2`. `skep service
    /// rollback` returns a service to a config's previous version. It restores a replaced secret
    /// only after `skep swarm update --compat swarm`.
    Rotate {
        #[command(flatten)]
        waiting: Waiting,
        /// Name
        name: String,
        /// File with the new content, or `-` for standard input
        file: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Volume {
    /// Stop waiting for a volume, and let its tasks start without it (managers only)
    ///
    /// Use it if a volume is missing from its disk, or its node will not return. No file is deleted.
    Abandon {
        /// The node of the copy to give up (default: the only one that is awaited)
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Volume name
        name: String,
    },
    /// Create a volume (services create theirs automatically)
    Create {
        /// Set a label, as KEY=VALUE
        #[arg(short, long = "label", value_name = "LABEL")]
        labels: Vec<String>,
        #[command(flatten)]
        on: OnNode,
        /// Volume name (default: random)
        name: Option<String>,
    },
    /// Write a volume's files to a tar archive
    Export {
        /// Output file, or `-` for standard output
        #[arg(short, long, value_name = "FILE", default_value = "-")]
        output: PathBuf,
        /// Export this node's copy even if it is not the current one
        #[arg(long)]
        earlier: bool,
        #[command(flatten)]
        on: OnNode,
        /// Volume name
        name: String,
    },
    /// Extract a tar archive into a volume that is not in use
    ///
    /// Creates the volume if necessary. Replaces files of the same name and keeps the others.
    Import {
        #[command(flatten)]
        on: OnNode,
        /// Volume name
        name: String,
        /// A .tar or .tar.gz file, or `-` for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Move a volume and its tasks to another node (managers only)
    ///
    /// Stops the tasks that use it, copies and verifies it, and starts them on the other node. Their
    /// other volumes move too. The old copy stays until you remove it.
    Move(VolumeMove),
    /// Remove unused volumes
    Prune {
        /// Include named volumes
        #[arg(short, long)]
        all: bool,
        /// Filter, as `label=KEY[=VALUE]`
        #[arg(long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        on: OnNode,
    },
    /// List the node's volumes
    #[command(visible_alias = "list")]
    Ls {
        /// List the volumes of all nodes (managers only)
        #[arg(short, long, conflicts_with = "node")]
        all: bool,
        #[command(flatten)]
        on: OnNode,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Show volume details
    Inspect {
        #[command(flatten)]
        on: OnNode,
        #[command(flatten)]
        args: Inspect,
    },
    /// Remove volumes
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove a service's only data too, and ignore absent volumes and managers
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        on: OnNode,
        #[command(flatten)]
        names: Names,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeMove {
    /// The node whose copy moves (default: the one in use)
    #[arg(long, value_name = "NODE")]
    pub(crate) from: Option<String>,
    /// Use this copy in place of other data of that name, which is kept
    #[arg(long)]
    pub(crate) replace: bool,
    /// Do not wait for the move
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Give up a move that is unfinished or has failed
    #[arg(long, conflicts_with_all = ["node", "replace", "detach"])]
    pub(crate) cancel: bool,
    /// Volume name
    pub(crate) name: String,
    /// The node that gets the volume
    #[arg(required_unless_present = "cancel")]
    pub(crate) node: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Image {
    /// Load a component or an image archive
    Load {
        /// Image name for a component, such as `web:1.0` (archives carry their own names)
        #[arg(short, long, value_name = "NAME")]
        tag: Option<String>,
        /// Add a local directory or file to the image, at this path
        #[arg(long, value_name = "DIR:/PATH", requires = "tag")]
        files: Vec<skep_images::FilesSource>,
        /// File to read, or `-` for standard input
        file: PathBuf,
    },
    /// Save images to a tar archive in OCI layout
    Save {
        /// Output file (default: standard output)
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Image names
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Add a tag to an image
    Tag {
        /// Image name
        source: String,
        /// New name
        target: String,
    },
    /// Remove unused images
    Prune {
        /// Include tagged images
        #[arg(short, long)]
        all: bool,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
    },
    /// Pull an image from a registry
    Pull {
        /// Suppress progress output
        #[arg(short, long)]
        quiet: bool,
        /// Image name
        image: String,
    },
    /// Push an image to a registry
    Push {
        /// Suppress progress output
        #[arg(short, long)]
        quiet: bool,
        /// Image name
        image: String,
    },
    /// Let every tenant run loaded images, or list those that are shared
    Share {
        /// Image names (default: list the shared images)
        #[arg(value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Stop sharing images; services keep those that they run
    Unshare(Names),
    /// Load the shell that `exec`, health scripts and entry scripts need
    Shell,
    /// List images
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show image details: imports, exports, size, digest and kind
    Inspect(Inspect),
    /// Remove images
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove the image even if it has several tags
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        names: Names,
    },
}
