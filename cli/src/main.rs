//! `skep`: the daemon and its client, in one binary.
//!
//! Each command has a module. The client uses only the daemon's public API: lists and changes go
//! over gRPC, and `inspect`, `info` and `version` show the daemon's Docker JSON.
//!
//! Only modules behind the `node` feature may use `skep_node` or Linux's own system calls. The
//! others also make up the client-only build, and take what they need from `node_api`.
//!
//! `cli/base` has the modules that the worker-only binary shares. No modules import each other in a
//! cycle, except a parent and its children; a repository test checks that.

mod access;
mod ago;
mod all_nodes;
mod archive;
mod args;
mod backup;
mod backup_save;
mod backup_source;
mod context;
mod cp;
mod enrolment;
mod events;
mod filter;
mod flags;
mod habits;
mod image;
mod inspect;
mod interrupt;
mod invite;
mod local_tasks;
mod logs;
mod losses;
mod network;
mod new;
mod node;
mod node_api;
mod objects;
mod output_file;
mod pretty;
mod problems;
mod progress;
#[cfg(feature = "node")]
mod project;
mod queries;
mod registry_auth;
mod route;
mod run;
mod service;
mod service_calls;
mod shell;
mod spec;
mod stack;
mod store;
mod swarm;
mod system;
mod task;
mod tasks;
mod tenant;
mod top;
mod transfer;
mod ui;
mod user_file;
mod volume;
mod waits;
mod warnings;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
#[cfg(feature = "node")]
use skep_cli_base::daemon;
use skep_cli_base::{client, connection, error, escape, info, membership, out, relay, restart};

use args::{Cli, Verb};
use client::Client;
use error::{CliError, CliResult};
use interrupt::until_interrupted;

#[cfg(all(
    not(any(feature = "compiler", feature = "worker")),
    any(feature = "node", not(feature = "client"))
))]
compile_error!("a build without the compiler needs `--features worker` or `--features client`");

fn main() -> ExitCode {
    #[cfg(feature = "node")]
    {
        if let Some(done) = skep_node::compile_if_asked() {
            return done;
        }
        skep_node::configure_heap();
        skep_node::use_built_in_resolvers();
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return usage(&error),
    };
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.print();
            ExitCode::from(error.code)
        }
    }
}

/// Docker's exit codes: 125 for a flag that is unknown or has a bad value, 1 for anything else that
/// is wrong with the command line.
fn usage(error: &clap::Error) -> ExitCode {
    if let Some(known) = habits::explain(error) {
        known.print();
        return ExitCode::from(known.code);
    }
    // A failure cannot be reported when the terminal is gone.
    let _ = error.print();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
        ErrorKind::UnknownArgument
        | ErrorKind::InvalidValue
        | ErrorKind::ValueValidation
        | ErrorKind::NoEquals
        | ErrorKind::TooManyValues => ExitCode::from(125),
        _ => ExitCode::FAILURE,
    }
}

fn run(cli: Cli) -> CliResult<()> {
    let Cli { connect, verb } = cli;
    match verb {
        #[cfg(feature = "node")]
        Verb::Daemon(args) if args.verb.is_none() => {
            return daemon::run(skep_node::EDITION, &connect, *args);
        }
        #[cfg(feature = "node")]
        Verb::Up(mut args) => {
            let is_file =
                |name: &mut String| name.ends_with(".wasm") && args.files.files.is_empty();
            let component = args.stack.take_if(is_file);
            args.files.files.extend(component);
            return stack::up::run(&connect, &args);
        }
        #[cfg(feature = "node")]
        Verb::Down(args) => return stack::up::down::run(&args),
        #[cfg(not(feature = "node"))]
        Verb::Daemon(args) if args.verb.is_none() => return Err(node_api::cannot_run_a_node()),
        #[cfg(not(feature = "node"))]
        Verb::Up(_) | Verb::Down(_) => return Err(node_api::cannot_run_a_node()),
        Verb::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "skep", &mut script);
            return out::raw(&script);
        }
        Verb::Interpreters { directory } => {
            let exported = skep_build::export_interpreters(&directory, out::note);
            return Ok(exported.map_err(skep_api::Error::from)?);
        }
        Verb::Man { directory } => {
            return std::fs::create_dir_all(&directory)
                .and_then(|()| clap_mangen::generate_to(Cli::command(), &directory))
                .and_then(|()| output_file::sync_tree(&directory))
                .map_err(|error| CliError::io("write", &directory, &error));
        }
        Verb::Login { username, registry, .. } => {
            return registry_auth::login(&username, &registry);
        }
        Verb::Logout { registry } => return registry_auth::logout(&registry),
        Verb::Build(args) if args.plan => return stack::builds::print_plans(&args),
        Verb::Build(args) if args.push => return stack::builds::and_push(&args),
        Verb::New(args) => return new::run(&args),
        Verb::Backup(args::Backups::Keygen { output }) => return backup::keygen(&output),
        Verb::Context(verb) => return context::run(&connect, verb),
        #[cfg(not(feature = "node"))]
        Verb::Restore(
            args::Restore::Store(_) | args::Restore::Stack(_) | args::Restore::Swarm(_),
        )
        | Verb::Store(args::Store::Restore(_))
        | Verb::Backup(args::Backups::Verify { .. } | args::Backups::Restore(_)) => {
            return Err(node_api::needs_sqlite().into());
        }
        _ => {}
    }
    let connect = match verb {
        Verb::System(args::System::DialStdio { .. })
        | Verb::Stack(args::Stack::Config { stack: None, .. }) => context::local(connect),
        _ => context::resolve(connect, || matches!(stack::name_from_files(), Ok(None)))?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let client = Client::new(&connect)?;
        if needs_daemon(&verb) && !reads_only_a_target(&verb) {
            client.check().await?;
        }
        ask(&client, verb).await
    })
}

/// `stack config` only reads files. `version` and `dial-stdio` report a missing daemon themselves.
fn needs_daemon(verb: &Verb) -> bool {
    !matches!(
        verb,
        Verb::Version(_)
            | Verb::Backup(args::Backups::Drill(_))
            | Verb::System(args::System::DialStdio { .. })
            | Verb::Stack(args::Stack::Config { stack: None, .. })
    )
}

fn reads_only_a_target(verb: &Verb) -> bool {
    match verb {
        Verb::Backup(args::Backups::Ls(args)) => args.origin.from.is_some(),
        Verb::Restore(args::Restore::Store(args) | args::Restore::Volume(args)) => {
            args.flags.origin.from.is_some() && args.output.is_some()
        }
        _ => false,
    }
}

async fn ask(client: &Client, verb: Verb) -> CliResult<()> {
    match verb {
        Verb::Run(args) => Box::pin(run::run(client, *args)).await,
        Verb::Stop { tasks } => run::apply(client, run::Action::Stop, &tasks).await,
        Verb::Start { tasks } => run::apply(client, run::Action::Start, &tasks).await,
        Verb::Rm { force, tasks } => {
            run::apply(client, run::Action::Remove { force }, &tasks).await
        }
        Verb::Build(args) => Box::pin(stack::builds::run(client, &args)).await,
        Verb::Cp(args) => cp::run(client, &args).await,
        Verb::Exec(args) => until_interrupted(Box::pin(run::exec::run(client, args))).await,
        Verb::PortForward(args) => {
            until_interrupted(Box::pin(run::port_forward::run(client, args))).await
        }
        Verb::Swarm(verb) => swarm::run(client, *verb).await,
        Verb::Access(verb) => access::run(client, verb).await,
        Verb::Tenant(verb) => Box::pin(tenant::run(client, verb)).await,
        Verb::Invite(verb) => Box::pin(invite::run(client, verb)).await,
        Verb::Node(verb) => node::run(client, verb).await,
        Verb::Service(verb) => Box::pin(service::run(client, *verb)).await,
        Verb::Stack(verb) => Box::pin(stack::run(client, verb)).await,
        Verb::Network(verb) => network::run(client, *verb).await,
        Verb::Config(verb) => objects::run(client, objects::Kind::Config, verb).await,
        Verb::Secret(verb) => objects::run(client, objects::Kind::Secret, verb).await,
        Verb::Task(verb) => task::run(client, verb).await,
        Verb::System(verb) => system::run(client, verb).await,
        Verb::Ui { local: true } => ui::open_local(client).await,
        Verb::Ui { local: false } => ui::open(client).await,
        Verb::Top => top::run(client).await,
        Verb::Problems(args) => Box::pin(problems::run(client, args)).await,
        Verb::Webhook(verb) => Box::pin(problems::webhook(client, verb)).await,
        Verb::Events(args) => events::run(client, &args).await,
        Verb::Inspect(args) => inspect::any(client, &args).await,
        Verb::Route(verb) => route::run(client, verb).await,
        Verb::Store(verb) => store::run(client, verb, backup::restore::store::run).await,
        Verb::Backup(verb) => Box::pin(backup::run(client, verb)).await,
        Verb::Restore(verb) => Box::pin(backup::restore::run(client, verb)).await,
        Verb::Volume(verb) => volume::run(client, verb).await,
        Verb::Image(verb) => image::run(client, verb).await,
        Verb::Info(args) => info::info(client, &args).await,
        Verb::Version(args) => info::version(client, &args).await,
        Verb::Ps { all, list } => local_tasks::ps(client, &list, all).await,
        Verb::Logs(args) => local_tasks::read_logs(client, &args).await,
        Verb::Daemon(args) => restart::run(client, &args).await,
        Verb::Up(_)
        | Verb::Down(_)
        | Verb::New(_)
        | Verb::Context(_)
        | Verb::Completion { .. }
        | Verb::Interpreters { .. }
        | Verb::Man { .. }
        | Verb::Login { .. }
        | Verb::Logout { .. } => Err(CliError::new("this command needs no daemon")),
    }
}
