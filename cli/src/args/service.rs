//! The flags of `skep service`, the verb that has the most.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};

use super::dropped::Dropped;
use super::rollout::{RollbackFlags, UpdateFlags};
use super::{Inspect, ListArgs, Names, TaskListArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum Service {
    /// Create a service
    Create(Box<ServiceCreate>),
    /// List services
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// List the tasks of services
    Ps {
        /// Refresh the list on every change until Ctrl-C
        #[arg(short, long)]
        watch: bool,
        #[command(flatten)]
        list: TaskListArgs,
        /// Service names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Show service details
    Inspect(Inspect),
    /// Show the logs of a service or task
    Logs {
        #[command(flatten)]
        logs: Logs,
        /// Show only the lines from this node (repeatable)
        #[arg(long = "node", value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Run a command with a service's image, variables, secrets, stores, networks and volumes
    ///
    /// The command gets standard input, and its exit code is returned. It publishes no ports, and
    /// is removed when it ends or is interrupted.
    Run(ServiceRun),
    /// Sample a running task, and write a file for the Firefox Profiler
    Profile {
        /// How long to sample, in whole seconds up to 5m
        #[arg(short, long, default_value = "10s", value_parser = skep_api::parse_duration)]
        duration: Duration,
        /// File to write (default: SERVICE.profile.json)
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// A service, for its first running task, or the name or ID of a task
        name: String,
    },
    /// Set the number of replicas of services
    Scale {
        #[command(flatten)]
        waiting: Waiting,
        /// SERVICE=REPLICAS
        #[arg(required = true, value_name = "SERVICE=REPLICAS")]
        scales: Vec<String>,
    },
    /// Update a service
    Update(Box<ServiceUpdate>),
    /// Replace the tasks of services, keeping their image and settings
    ///
    /// Tasks are replaced as in a rolling update. A job runs again.
    Restart {
        #[command(flatten)]
        waiting: Waiting,
        /// Service names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Roll a service back to an earlier version
    Rollback {
        /// Version from `skep service history` (default: the previous version)
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        waiting: Waiting,
        /// Service name or ID
        service: String,
    },
    /// Show, promote or abort the update of a service
    #[command(subcommand)]
    Rollout(ServiceRollout),
    /// List the versions of a service
    History {
        #[command(flatten)]
        list: ListArgs,
        /// Service name or ID
        service: String,
    },
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm(Names),
}

#[derive(Debug, Args)]
pub(crate) struct ServiceRun {
    /// Set an additional environment variable (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) env: Vec<String>,
    /// Call an exported function instead of a command, such as 'add(1, 2)', and print its result
    #[arg(long, value_name = "CALL")]
    pub(crate) invoke: Option<String>,
    /// Node to run on (default: that of the service's first task, or of its volumes)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// The service, then the command and its arguments. Options for Skep go before the service
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["SERVICE", "COMMAND"])]
    pub(crate) words: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceRollout {
    /// Show the stages, how many nodes or replicas run each version, and which failed
    Status {
        /// Format the output as `json`, `yaml` or a Go template
        #[arg(long)]
        format: Option<String>,
        /// Service name or ID
        service: String,
    },
    /// Open the next stage
    Promote {
        /// Also leave a stage that has not passed, and accept its failures
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        waiting: Waiting,
        /// Service name or ID
        service: String,
    },
    /// Return to the last version that was rolled out completely
    Abort {
        #[command(flatten)]
        waiting: Waiting,
        /// Service name or ID
        service: String,
    },
}

/// The single-valued flags of `create` and `update`.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct ServiceScalars {
    #[command(flatten)]
    pub(crate) counts: Counts,
    #[command(flatten)]
    pub(crate) limits: Limits,
    #[command(flatten)]
    pub(crate) restart: Restart,
    #[command(flatten)]
    pub(crate) update: UpdateFlags,
    #[command(flatten)]
    pub(crate) rollback: RollbackFlags,
    #[command(flatten)]
    pub(crate) health: Health,
    #[command(flatten)]
    pub(crate) options: Options,
    /// Override the program name (argument 0)
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub(crate) entrypoint: Option<String>,
    /// Time to wait for a task to stop before killing it (default 10s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) stop_grace_period: Option<String>,
    /// Accepted for Docker compatibility; components do not receive signals
    #[arg(long, value_name = "SIGNAL")]
    pub(crate) stop_signal: Option<String>,
    /// Working directory of the tasks
    #[arg(short, long, value_name = "DIR")]
    pub(crate) workdir: Option<String>,
    /// Host name of the tasks; accepts templates such as `{{.Node.Hostname}}`
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname: Option<String>,
    /// Make the image's files, volumes and binds read-only, and omit `/tmp`
    #[arg(long, num_args = 0..=1, require_equals = true)]
    pub(crate) read_only: Option<Option<bool>>,
    /// How the service's name resolves: vip or dnsrr (default vip)
    #[arg(long, value_name = "MODE")]
    pub(crate) endpoint_mode: Option<String>,
    /// Log driver: json-file (the default), local, journald, otlp or none
    #[arg(long, value_name = "DRIVER")]
    pub(crate) log_driver: Option<String>,
    /// Log driver option, such as max-size=10m or max-file=3
    #[arg(long = "log-opt", value_name = "OPTION")]
    pub(crate) log_opts: Vec<String>,
    /// Send registry credentials to the swarm's nodes
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Do not pin the tag to a digest; each node resolves it
    #[arg(long)]
    pub(crate) no_resolve_image: bool,
    #[command(flatten)]
    pub(crate) dropped: Dropped,
}

/// How many tasks.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Counts {
    /// Number of tasks, or of completions for a job (default 1)
    #[arg(long, value_name = "N")]
    pub(crate) replicas: Option<u64>,
    /// Maximum concurrent tasks of a job (default: --replicas)
    #[arg(long, value_name = "N")]
    pub(crate) max_concurrent: Option<u64>,
    /// Maximum tasks per node (default 0: unlimited)
    #[arg(long, value_name = "N")]
    pub(crate) replicas_max_per_node: Option<u64>,
}

/// Tasks' resource limits and reservations.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Limits {
    /// CPU limit per task
    #[arg(long, value_name = "CPUS")]
    pub(crate) limit_cpu: Option<String>,
    /// Memory limit per task
    #[arg(long, value_name = "BYTES")]
    pub(crate) limit_memory: Option<String>,
    /// Process limit: the task and its children, such as a shell (default 65)
    #[arg(long, value_name = "N")]
    pub(crate) limit_pids: Option<u64>,
    /// CPUs to reserve per task
    #[arg(long, value_name = "CPUS")]
    pub(crate) reserve_cpu: Option<String>,
    /// Memory to reserve per task
    #[arg(long, value_name = "BYTES")]
    pub(crate) reserve_memory: Option<String>,
}

/// When tasks that ended are replaced.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Restart {
    /// When to restart a task: none, on-failure or any (default any)
    #[arg(long, value_name = "CONDITION")]
    pub(crate) restart_condition: Option<String>,
    /// Delay before a restart (default 5s, which grows to 10m in a crash loop)
    #[arg(long, value_name = "DURATION")]
    pub(crate) restart_delay: Option<String>,
    /// Maximum restart attempts (default: unlimited)
    #[arg(long, value_name = "N")]
    pub(crate) restart_max_attempts: Option<u64>,
    /// Window in which restart attempts are counted
    #[arg(long, value_name = "DURATION")]
    pub(crate) restart_window: Option<String>,
}

/// How the health of tasks is found out.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Health {
    /// Health check command
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_cmd: Option<String>,
    /// Interval between health checks (default 30s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) health_interval: Option<String>,
    /// Health check timeout (default 30s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) health_timeout: Option<String>,
    /// Consecutive failures before a task is unhealthy (default 3)
    #[arg(long, value_name = "N")]
    pub(crate) health_retries: Option<u32>,
    /// Startup period in which failed checks do not count (default 0s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) health_start_period: Option<String>,
    /// Interval between health checks during the start period (default 5s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) health_start_interval: Option<String>,
    /// Disable health checks
    #[arg(long)]
    pub(crate) no_healthcheck: bool,
}

/// Options that Swarm lacks, stored as labels `skep.*` of the service.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Options {
    /// Stand for a server outside the swarm, instead of running the image (repeatable)
    #[arg(long, value_name = "[PORT=]HOST:PORT")]
    pub(crate) external: Vec<String>,
    /// Gradually move tasks to new or recovered nodes
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    pub(crate) rebalance: Option<Option<bool>>,
    /// Scale to zero when idle and up to a maximum under load, such as idle=60s,max=4
    #[arg(long, value_name = "idle=DURATION[,max=N]")]
    pub(crate) scale_to_zero: Option<String>,
    /// Fail an updated task that is not running within this time; 0s disables (default 10m)
    #[arg(long, value_name = "DURATION")]
    pub(crate) start_deadline: Option<String>,
    /// Placement strategy: spread, or binpack to fill one node at a time (default spread)
    #[arg(long, value_name = "STRATEGY")]
    pub(crate) strategy: Option<String>,
}

/// How a command waits for the services that it changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Args)]
pub(crate) struct Waiting {
    /// Do not wait for services to converge
    #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, default_value = "false",
        default_missing_value = "true", require_equals = true, value_name = "BOOL", hide_default_value = true)]
    pub(crate) detach: bool,
    /// Maximum time to wait; `0s` sets no limit (default: as long as there is progress)
    #[arg(long, value_name = "DURATION", value_parser = skep_api::parse_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ServiceCreate {
    /// Service name (default: random)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Service mode: replicated, global, replicated-job or global-job
    #[arg(long, default_value = "replicated")]
    pub(crate) mode: String,
    #[command(flatten)]
    pub(crate) scalars: ServiceScalars,
    /// Publish a port: [PUBLISHED:]TARGET[/PROTOCOL], or published=,target=,protocol=,mode=
    #[arg(short, long = "publish", value_name = "PORT")]
    pub(crate) ports: Vec<String>,
    /// Set an environment variable: KEY=VALUE, or KEY to copy it from your environment
    #[arg(short, long = "env", value_name = "ENV")]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long = "env-file", value_name = "FILE")]
    pub(crate) env_files: Vec<PathBuf>,
    /// Set a service label
    #[arg(short, long = "label", value_name = "LABEL")]
    pub(crate) labels: Vec<String>,
    /// Set a task label
    #[arg(long = "container-label", value_name = "LABEL")]
    pub(crate) container_labels: Vec<String>,
    /// Add a mount: type=volume|tmpfs|bind,source=,target=[,readonly]
    #[arg(long = "mount", value_name = "MOUNT")]
    pub(crate) mounts: Vec<String>,
    /// Use a serial port or bus device that a node offers: `SOURCE[:TARGET][:PERMISSIONS]`
    #[arg(long = "device", value_name = "DEVICE")]
    pub(crate) devices: Vec<String>,
    /// Mount a secret: NAME, or source=,target=,mode=
    #[arg(long = "secret", value_name = "SECRET")]
    pub(crate) secrets: Vec<String>,
    /// Mount a config: NAME, or source=,target=,mode=
    #[arg(long = "config", value_name = "CONFIG")]
    pub(crate) configs: Vec<String>,
    /// Attach to a network: NAME, or name=,alias=
    #[arg(long = "network", value_name = "NETWORK")]
    pub(crate) networks: Vec<String>,
    /// Placement constraint, such as `node.labels.zone == a`
    #[arg(long = "constraint", value_name = "CONSTRAINT")]
    pub(crate) constraints: Vec<String>,
    /// Placement preference, such as spread=node.labels.zone
    #[arg(long = "placement-pref", value_name = "PREFERENCE")]
    pub(crate) preferences: Vec<String>,
    /// Reserve generic resources per task, as KIND=NUMBER
    #[arg(long = "generic-resource", value_name = "RESOURCE")]
    pub(crate) generic: Vec<String>,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    /// The image, then the arguments for the component. Options for Skep go before the image
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["IMAGE", "ARG"])]
    pub(crate) image_and_args: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct ServiceUpdate {
    /// New image
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// New arguments, as one string
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) args: Option<String>,
    /// Replace all tasks even if nothing changed
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) scalars: ServiceScalars,
    /// Publish a port
    #[arg(long = "publish-add", value_name = "PORT")]
    pub(crate) ports_add: Vec<String>,
    /// Remove a published port by its target port
    #[arg(long = "publish-rm", value_name = "TARGET")]
    pub(crate) ports_rm: Vec<String>,
    /// Set an environment variable
    #[arg(long = "env-add", value_name = "ENV")]
    pub(crate) env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long = "env-rm", value_name = "KEY")]
    pub(crate) env_rm: Vec<String>,
    /// Set a service label
    #[arg(long = "label-add", value_name = "LABEL")]
    pub(crate) labels_add: Vec<String>,
    /// Remove a service label
    #[arg(long = "label-rm", value_name = "KEY")]
    pub(crate) labels_rm: Vec<String>,
    /// Set a task label
    #[arg(long = "container-label-add", value_name = "LABEL")]
    pub(crate) container_labels_add: Vec<String>,
    /// Remove a task label
    #[arg(long = "container-label-rm", value_name = "KEY")]
    pub(crate) container_labels_rm: Vec<String>,
    /// Add a mount
    #[arg(long = "mount-add", value_name = "MOUNT")]
    pub(crate) mounts_add: Vec<String>,
    /// Remove a mount by its target path
    #[arg(long = "mount-rm", value_name = "TARGET")]
    pub(crate) mounts_rm: Vec<String>,
    /// Add a serial port or bus device
    #[arg(long = "device-add", value_name = "DEVICE")]
    pub(crate) devices_add: Vec<String>,
    /// Remove a serial port or bus device by its source or target
    #[arg(long = "device-rm", value_name = "PATH")]
    pub(crate) devices_rm: Vec<String>,
    /// Mount a secret
    #[arg(long = "secret-add", value_name = "SECRET")]
    pub(crate) secrets_add: Vec<String>,
    /// Remove a secret by name
    #[arg(long = "secret-rm", value_name = "NAME")]
    pub(crate) secrets_rm: Vec<String>,
    /// Mount a config
    #[arg(long = "config-add", value_name = "CONFIG")]
    pub(crate) configs_add: Vec<String>,
    /// Remove a config by name
    #[arg(long = "config-rm", value_name = "NAME")]
    pub(crate) configs_rm: Vec<String>,
    /// Attach to a network
    #[arg(long = "network-add", value_name = "NETWORK")]
    pub(crate) networks_add: Vec<String>,
    /// Detach from a network
    #[arg(long = "network-rm", value_name = "NETWORK")]
    pub(crate) networks_rm: Vec<String>,
    /// Add a placement constraint
    #[arg(long = "constraint-add", value_name = "CONSTRAINT")]
    pub(crate) constraints_add: Vec<String>,
    /// Remove a placement constraint
    #[arg(long = "constraint-rm", value_name = "CONSTRAINT")]
    pub(crate) constraints_rm: Vec<String>,
    /// Append a placement preference
    #[arg(long = "placement-pref-add", value_name = "PREFERENCE")]
    pub(crate) preferences_add: Vec<String>,
    /// Remove a placement preference
    #[arg(long = "placement-pref-rm", value_name = "PREFERENCE")]
    pub(crate) preferences_rm: Vec<String>,
    /// Reserve generic resources per task, as KIND=NUMBER
    #[arg(long = "generic-resource-add", value_name = "RESOURCE")]
    pub(crate) generic_add: Vec<String>,
    /// Remove a generic resource reservation by kind
    #[arg(long = "generic-resource-rm", value_name = "KIND")]
    pub(crate) generic_rm: Vec<String>,
    /// Roll back to the previous version (cannot be combined with other changes)
    #[arg(long)]
    pub(crate) rollback: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    /// Service name or ID
    pub(crate) service: String,
}

/// The arguments of `skep logs` and `skep service logs`.
#[derive(Debug, Args)]
pub(crate) struct Logs {
    #[command(flatten)]
    pub(crate) flags: LogFlags,
    /// Service or task
    pub(crate) name: String,
}

/// Which log lines are shown, and how.
#[derive(Debug, Args)]
pub(crate) struct LogFlags {
    /// Follow new output
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Start time: RFC 3339, a Unix timestamp, or a duration ago such as `10m`
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
    /// Number of recent lines per task, or `all`
    #[arg(short = 'n', long, default_value = "all", value_name = "N")]
    pub(crate) tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// Print lines without prefixes
    #[arg(long)]
    pub(crate) raw: bool,
    /// Omit task IDs
    #[arg(long)]
    pub(crate) no_task_ids: bool,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Print IDs instead of names
    #[arg(long)]
    pub(crate) no_resolve: bool,
}
