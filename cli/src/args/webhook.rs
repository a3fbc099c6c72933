//! The flags of `skep problems` and `skep webhook`.

use clap::{Args, Subcommand};

use super::FormatOnly;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Problems {
    #[command(subcommand)]
    pub(crate) verb: Option<ProblemsVerb>,
    /// Also list acknowledged problems
    #[arg(short, long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) output: FormatOnly,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProblemsVerb {
    /// Hide known problems from the list, the metrics and webhooks
    #[command(visible_alias = "acknowledge")]
    Ack {
        /// How long to hide them, such as `12h` (default: until a problem changes or ends)
        #[arg(long = "for", value_name = "DURATION")]
        duration: Option<String>,
        /// Objects or IDs of problems
        #[arg(required = true, value_name = "PROBLEM")]
        names: Vec<String>,
    },
    /// Show acknowledged problems again
    Unack {
        /// Objects or IDs of problems
        #[arg(required = true, value_name = "PROBLEM")]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Webhook {
    /// Send the swarm's problems, or a heartbeat, to an address
    ///
    /// The address is a secret, so it is read from a file and never shown again. For the type
    /// `json`, this prints the signing key, once.
    Create(WebhookCreate),
    /// List webhooks and their last errors
    #[command(visible_alias = "list")]
    Ls(FormatOnly),
    /// Have the leader send a test message, and report the receiver's response
    Test(WebhookNames),
    /// Resume webhooks, which are paused in a restored swarm
    Resume(WebhookNames),
    /// Remove webhooks
    #[command(visible_alias = "remove")]
    Rm(WebhookNames),
}

#[derive(Debug, Args)]
pub(crate) struct WebhookCreate {
    /// What the address expects
    #[arg(long = "type", value_name = "TYPE", value_parser = ["json", "slack", "discord", "ntfy", "heartbeat"])]
    pub(crate) kind: String,
    /// How long a problem must last before it is sent (default: 1m)
    #[arg(long, value_name = "DURATION")]
    pub(crate) delay: Option<String>,
    /// Time between two heartbeats (default: 1m)
    #[arg(long, value_name = "DURATION")]
    pub(crate) interval: Option<String>,
    /// Also send the problems of tenants' stacks
    #[arg(long)]
    pub(crate) tenants: bool,
    /// Webhook name
    pub(crate) name: String,
    /// File with the address, or `-` for standard input
    pub(crate) file: String,
}

#[derive(Debug, Args)]
pub(crate) struct WebhookNames {
    /// Webhook names
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}
