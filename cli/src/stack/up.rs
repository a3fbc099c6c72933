//! `skep up`: builds a compose file and runs it on a temporary node, in the foreground.
//!
//! The node runs in this process and keeps its data in a temporary directory; Ctrl-C removes both.
//! With `--watch`, an error is printed and the next change starts another attempt.

mod node;
mod show;
mod watch;

use std::path::{Path, PathBuf, absolute};

use skep_compose::Interpolation;
use skep_wire::pb;

use self::node::Node;
use self::watch::Watcher;
use super::files::{self, Found};
use super::{build, print_actions};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{args, out, registry_auth};

pub(super) fn run(args: &args::Up) -> CliResult<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let stopped = skep_node::stop_signal()?;
        let mut node = None;
        let result = tokio::select! {
            result = Box::pin(serve(args, &mut node)) => result,
            () = stopped => {
                out::note("\nStopping");
                Ok(())
            }
        };
        // If the node failed, its error is the cause.
        node.map_or(Ok(()), Node::stop).and(result)
    })
}

/// Runs until an error. The caller owns the node, so that it can stop it after a cancellation.
async fn serve(args: &args::Up, node: &mut Option<Node>) -> CliResult<()> {
    let mut watcher = args.watch.then(|| start_watching(&args.files)).transpose()?;
    let found = match &mut watcher {
        Some(watcher) => load_when_valid(&args.files, watcher).await,
        None => files::load(&args.files, Interpolation::On)?,
    };
    let stack = found.project_name(args.stack.as_deref())?;
    let route_ports = skep_api::RoutePorts { http: args.http_port, https: args.https_port };
    let node =
        node.insert(Node::start(args.ingress_addr, route_ports, PathBuf::from(&found.folder))?);
    let client = node.client().await?;
    let output = show::run(&client, &stack, args.ingress_addr, route_ports);
    let Some(mut watcher) = watcher else {
        deploy(&client, &stack, found).await?;
        return output.await;
    };
    let redeploy = async {
        let mut found = found;
        loop {
            if let Err(error) = deploy(&client, &stack, found).await {
                report(&error);
            }
            watcher.changed().await;
            found = load_when_valid(&args.files, &mut watcher).await;
        }
    };
    tokio::select! {
        result = output => result,
        result = redeploy => result,
    }
}

fn start_watching(compose: &args::ComposeFiles) -> CliResult<Watcher> {
    let paths = files::paths(compose)?;
    let mut watcher = Watcher::default();
    for path in paths.iter().chain(&compose.env_files) {
        if path == "-" {
            return Err(CliError::new("--watch cannot read a compose file from standard input")
                .hint("save it to a file and pass that with -c"));
        }
        std::fs::metadata(path).map_err(|error| CliError::io("open", path.as_ref(), &error))?;
        watcher.add(absolute(path)?);
    }
    let directory = absolute(&paths[0])?.with_file_name("");
    watcher.add(directory.join(".env"));
    watcher.add(directory);
    out::line(&watch::banner())?;
    Ok(watcher)
}

/// Loads the compose files, retrying after each change, and watches the paths that they name.
async fn load_when_valid(compose: &args::ComposeFiles, watcher: &mut Watcher) -> Found {
    let found = loop {
        match files::load(compose, Interpolation::On) {
            Ok(found) => break found,
            Err(error) => report(&error),
        }
        watcher.changed().await;
    };
    let services = || found.loaded.project.services.values();
    for context in services().filter_map(|service| build::context(&found.folder, &service.build)) {
        watcher.add(context);
    }
    for mount in services().flat_map(|service| &service.volumes) {
        if mount.kind == "bind" && !mount.read_only {
            watcher.exclude(Path::new(&found.folder).join(&mount.source));
        }
    }
    found
}

fn report(error: &CliError) {
    error.print();
    out::note("Waiting for a change");
}

async fn deploy(client: &Client, stack: &str, mut found: Found) -> CliResult<()> {
    build::services(client, &mut found, stack).await?;
    for warning in &found.loaded.warnings {
        out::note(warning.to_string().trim_end_matches('\n'));
    }
    let request = pb::DeployStackRequest {
        prune: true,
        resolve_image: "always".to_owned(),
        ..found.request(stack, registry_auth::for_image)?
    };
    let done = client.control().deploy_stack(request).await?.into_inner();
    done.warnings.iter().for_each(|warning| out::note(warning));
    print_actions(&done.actions)
}
