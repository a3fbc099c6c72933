//! `skep stack`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgAction, Args, Subcommand, ValueEnum};

use super::{FormatOnly, ListArgs, LogFlags, TaskListArgs, Waiting};

#[derive(Debug, Subcommand)]
pub(crate) enum Stack {
    /// Create or update a stack from compose files and wait for it to converge
    ///
    /// Exit codes: 0 converged; 1 rejected, nothing changed; 2 applied, but a service failed or was
    /// rolled back; 4 nodes wait for their update windows; 124 timed out.
    #[command(visible_alias = "up")]
    Deploy(Box<StackDeploy>),
    /// Print the resolved compose file, or the configuration of a deployed stack
    Config {
        #[command(flatten)]
        files: ComposeFiles,
        /// Do not interpolate variables
        #[arg(long)]
        skip_interpolation: bool,
        /// Deployed stack to print instead of compose files
        #[arg(conflicts_with = "files")]
        stack: Option<String>,
    },
    /// List the revisions of a stack
    History {
        /// Show the settings that each revision changed
        #[arg(long, conflicts_with_all = ["format", "quiet"])]
        diff: bool,
        #[command(flatten)]
        list: ListArgs,
        #[command(flatten)]
        stack: StackName,
    },
    /// Show the logs of a stack's services
    Logs {
        #[command(flatten)]
        flags: LogFlags,
        /// Show only the lines from this node (repeatable)
        #[arg(long = "node", value_name = "NODE")]
        nodes: Vec<String>,
        /// Show only this service, named as in the compose file (repeatable)
        #[arg(short, long = "service", value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        stack: StackName,
    },
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(FormatOnly),
    /// List the tasks of a stack
    Ps {
        #[command(flatten)]
        list: TaskListArgs,
        #[command(flatten)]
        stack: StackName,
    },
    /// Remove stacks and wait for their tasks to stop
    #[command(visible_aliases = ["down", "remove"])]
    Rm {
        /// Do not wait for the tasks to stop
        #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, default_value = "false",
            default_missing_value = "true", require_equals = true, value_name = "BOOL",
            hide_default_value = true)]
        detach: bool,
        #[command(flatten)]
        files: NameFiles,
        /// Stack names (default: `name:` in the compose file)
        #[arg(value_name = "STACK")]
        stacks: Vec<String>,
    },
    /// Roll a stack back to the last different revision that worked
    Rollback(StackRollback),
    /// List the services of a stack
    Services {
        #[command(flatten)]
        list: ListArgs,
        #[command(flatten)]
        stack: StackName,
    },
}

/// A stack that is named on the command line or in a compose file.
#[derive(Debug, Clone, Args)]
pub(crate) struct StackName {
    #[command(flatten)]
    pub(crate) files: NameFiles,
    /// Stack name (default: `name:` in the compose file)
    #[arg(value_name = "STACK")]
    pub(crate) name: Option<String>,
}

/// The files from which a stack's name is read.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct NameFiles {
    /// Compose file that names the stack (repeatable; default: compose.yaml)
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    pub(crate) files: Vec<String>,
    /// Read variables from this file instead of .env (repeatable)
    #[arg(long = "env-file", value_name = "FILE")]
    pub(crate) env_files: Vec<String>,
}

impl From<&NameFiles> for ComposeFiles {
    fn from(NameFiles { files, env_files }: &NameFiles) -> Self {
        Self { files: files.clone(), env_files: env_files.clone(), ..Self::default() }
    }
}

/// Which compose files, and how they are read.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ComposeFiles {
    /// Compose file, or `-` for standard input (repeatable; default: compose.yaml)
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    pub(crate) files: Vec<String>,
    /// Use only this compose dialect (default: spec for `skep up`, else swarm with additions)
    #[arg(long, value_enum, value_name = "DIALECT")]
    pub(crate) compat: Option<Dialect>,
    /// Enable a profile, or `*` for all (repeatable)
    #[arg(long = "profile", value_name = "PROFILE")]
    pub(crate) profiles: Vec<String>,
    /// Read variables from this file instead of .env (repeatable)
    #[arg(long = "env-file", value_name = "FILE")]
    pub(crate) env_files: Vec<String>,
}

/// How compose files are read, instead of by the command's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Dialect {
    /// The format of `docker stack deploy`
    Swarm,
    /// The Compose Specification
    Spec,
}

#[derive(Debug, Args)]
pub(crate) struct StackDeploy {
    #[command(flatten)]
    pub(crate) files: ComposeFiles,
    /// First build and load the images of services that have `build:`
    #[arg(long, conflicts_with = "resolve_image")]
    pub(crate) build: bool,
    /// Give each service exactly the image that its namesake in that stack runs
    #[arg(long, value_name = "STACK", conflicts_with_all = ["build", "resolve_image"])]
    pub(crate) images_from: Option<String>,
    /// Describe the revision (default: the subject of the project's last commit)
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) message: Option<String>,
    /// Remove services that are no longer in the files
    #[arg(long)]
    pub(crate) prune: bool,
    /// Remove the stack after a duration (2h, 7d) or at a time; `never` cancels that
    #[arg(long, value_name = "WHEN")]
    pub(crate) expires: Option<String>,
    /// When to resolve tags to digests: always, changed or never
    #[arg(long, default_value = "always", value_name = "WHEN")]
    pub(crate) resolve_image: String,
    /// Send registry credentials to the swarm's nodes
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Validate and show the changes without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print a dry run with the old and new values: `json`, `yaml` or a Go template
    #[arg(long, value_name = "TEMPLATE", requires = "dry_run")]
    pub(crate) format: Option<String>,
    /// Exit with 3 if a dry run finds changes
    #[arg(long, requires = "dry_run")]
    pub(crate) exit_code: bool,
    /// Roll the stack back if a service fails to converge
    #[arg(long, conflicts_with_all = ["dry_run", "detach"])]
    pub(crate) rollback_on_failure: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    /// Stack name (default: `name:` in the compose file)
    pub(crate) stack: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StackRollback {
    /// Roll back to the revision with this number or ID in `skep stack history`
    #[arg(long, value_name = "REVISION", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) to: Option<String>,
    /// Remove all services that were added since
    #[arg(long)]
    pub(crate) prune: bool,
    /// Validate and show the changes without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    #[command(flatten)]
    pub(crate) stack: StackName,
}
