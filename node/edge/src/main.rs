//! The worker-only binary: the daemon, `join`, `leave` and `info`.
//!
//! Packages install it as `skep`. Its flags and commands are the full binary's own modules, and its
//! node is `skep-node` without the manager, the compiler, Docker's API and the web UI.

extern crate skep_edge_node as skep_node;

#[path = "../../../cli/src"]
#[allow(
    dead_code,
    reason = "the other commands use the rest, and the full build has the same lint"
)]
mod shared {
    pub(crate) mod args {
        mod daemon;
        mod join;

        pub(crate) use daemon::{Connect, Daemon, FormatOnly};
        pub(crate) use join::{JoinFlags, Place, SwarmJoin};
    }
    pub(crate) mod client;
    pub(crate) mod daemon;
    pub(crate) mod error;
    pub(crate) mod escape;
    pub(crate) mod info;
    pub(crate) mod membership;
    pub(crate) mod out;
    pub(crate) mod restart;
    pub(crate) mod ssh;
    pub(crate) mod tls;
}

mod node_api {
    pub(crate) use skep_node::{Connection, channel, default_socket};
}

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::args::{Connect, Daemon, FormatOnly, SwarmJoin};
use self::client::Client;
use self::error::{CliError, CliResult};
use self::shared::{args, client, daemon, error, escape, info, membership, out, restart, ssh, tls};

/// Run a worker of a Skep swarm (worker-only build)
#[derive(Debug, Parser)]
#[command(name = "skep", version, disable_help_subcommand = true, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run or restart the node
    Daemon(Box<Daemon>),
    #[command(flatten)]
    Membership(Membership),
    /// Show node and swarm information
    Info(FormatOnly),
    /// Show the versions of the client and the daemon
    #[command(hide = true)]
    Version(FormatOnly),
    /// `swarm join` is the command that managers print
    #[command(subcommand, hide = true)]
    Swarm(Swarm),
    /// `system dial-stdio` lets a full client connect with `-H ssh://`
    #[command(subcommand, hide = true)]
    System(System),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Subcommand)]
enum Membership {
    /// Join a swarm as a worker
    Join(SwarmJoin),
    /// Leave the swarm
    Leave {
        /// Accepted for compatibility; a worker can always leave
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
enum Swarm {
    #[command(flatten)]
    Membership(Membership),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Subcommand)]
enum System {
    DialStdio {
        #[arg(long)]
        announce: bool,
    },
}

fn main() -> ExitCode {
    if let Some(code) = skep_node::compile_if_asked() {
        return code;
    }
    skep_node::configure_heap();
    skep_node::use_built_in_resolvers();
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.print();
            ExitCode::from(error.code)
        }
    }
}

fn run(Cli { connect, verb }: Cli) -> CliResult<()> {
    if let Some(context) = connect.context.as_ref().filter(|name| *name != "default") {
        return Err(unsupported(&format!("--context {context}")));
    }
    match verb {
        Verb::Daemon(args) if args.verb.is_none() => daemon::run(&connect, *args),
        verb => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(request(&connect, verb))
        }
    }
}

async fn request(connect: &Connect, verb: Verb) -> CliResult<()> {
    let client = &Client::new(connect)?;
    if !matches!(
        verb,
        Verb::Version(_) | Verb::System(_) | Verb::Other(_) | Verb::Swarm(Swarm::Other(_))
    ) {
        client.check().await?;
    }
    match verb {
        Verb::Daemon(_) => restart::run(client).await,
        Verb::Membership(verb) | Verb::Swarm(Swarm::Membership(verb)) => match verb {
            Membership::Join(args) => membership::join(client, args).await,
            Membership::Leave { force } => membership::leave(client, force, &[]).await,
        },
        Verb::Info(args) => info::info(client, &args).await,
        Verb::Version(args) => info::version(client, &args).await,
        Verb::System(System::DialStdio { announce }) => ssh::dial_stdio(client, announce).await,
        Verb::Other(words) => Err(unsupported(words.first().map_or("", String::as_str))),
        Verb::Swarm(Swarm::Other(words)) => {
            Err(unsupported(&format!("swarm {}", words.first().map_or("", String::as_str))))
        }
    }
}

fn unsupported(word: &str) -> CliError {
    CliError::new(format!("the worker-only build of Skep does not have `{word}`"))
        .hint("it has daemon, join, leave and info; run other commands on a manager")
}
