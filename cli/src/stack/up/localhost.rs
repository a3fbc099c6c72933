//! Runs a project whose servers are on this machine, as `skep_build::stack::localhost` decides.

use std::borrow::Cow;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use skep_build::stack::localhost::{self, Servers, expected_by, forward, only_servers};

use super::override_file;
use super::warnings;
use crate::args::{self, ComposeFiles, Dialect};
use crate::out;
use crate::stack::files::{self, Found};

/// The arguments that run the project itself, if the directory's compose file only has its servers.
pub(super) fn beside_servers(args: &args::Up) -> Cow<'_, args::Up> {
    let Some((found, marker, Servers { names, ports })) = find(args) else {
        return Cow::Borrowed(args);
    };
    out::note(&format!(
        "The compose file only has servers, so Skep runs the project beside it ({marker}); \
         `docker compose up -d {}` starts them",
        names.join(" ")
    ));
    let mut args = args.clone();
    // Other commands take the stack's name from the compose file.
    args.stack = found.project_name(args.stack.as_deref()).ok().or(args.stack);
    args.files.files = vec![marker];
    for port in ports {
        if !args.node.allow_host_port.contains(&port) {
            out::note(&format!("Allowing host port {port}, which one of them publishes"));
            args.node.allow_host_port.push(port);
        }
    }
    Cow::Owned(args)
}

/// The compose file, the entry that shows the project, and the servers.
fn find(args: &args::Up) -> Option<(Found, String, Servers)> {
    let given = &args.files;
    if !given.files.is_empty() || args.write_override || given.compat == Some(Dialect::Swarm) {
        return None;
    }
    let is_compose_file = !files::is_marker(files::paths(given).ok()?.first()?);
    let found = is_compose_file.then(|| files::load_for_up(given))?.ok()?;
    let servers = only_servers(&found.loaded.project)?;
    let is_here = Path::new(&found.dir) == std::env::current_dir().ok()?;
    let marker = files::marker(&found.dir).filter(|_| is_here)?;
    // An override file either binds the servers, or has settings for the project's own services.
    let merged = override_file::added_to(given);
    let alone =
        override_file::added_to(&ComposeFiles { files: vec![marker.clone()], ..given.clone() });
    let load = |files| files::load_for_up(files).map(|it| it.loaded.project.services);
    let is_for_project = merged.files.is_empty()
        || (merged.files.last() == alone.files.last()
            && match load(&alone) {
                Ok(own) => own.keys().all(|it| !found.loaded.project.services.contains_key(it)),
                Err(_) => load(&merged).is_err(),
            });
    is_for_project.then_some((found, marker, servers))
}

/// Leads the allowed ports of `localhost` to this machine, if the stack is generated or expects a
/// server there. Warns of a compose file that leaves the project out.
pub(super) fn connect(found: &mut Found, allowed: &[u16]) {
    let ports = localhost::ports(&found.loaded.project, allowed);
    let known = Vec::from_iter(ports.keys().copied());
    let expecting =
        if found.is_generated { Vec::new() } else { expected_by(&found.stack(), &known) };
    for (service, variable) in &expecting {
        let here = if ports.is_empty() {
            ". Here, `--allow-host-port PORT` leads it to this machine"
        } else {
            ""
        };
        out::warn(warnings::names_localhost(variable, service, here));
    }
    let project = &mut found.loaded.project;
    if found.is_generated || !expecting.is_empty() {
        let forwarded = forward(project, &ports);
        for (own, port) in ports {
            // A client would only see its connection being reset.
            let is_free = || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
            if forwarded.contains(&own) {
                let other = if own == port { String::new() } else { format!("port {port} of ") };
                let doubt = if is_free() { ", where nothing listens on 127.0.0.1 yet" } else { "" };
                out::note(&format!(
                    "In a task, localhost:{own} leads to {other}this machine{doubt}"
                ));
            } else if own == port {
                out::note(&format!(
                    "In a task, port {port} of this machine is only at host.docker.internal"
                ));
            }
        }
    } else if project.services.values().all(skep_compose::Service::is_external)
        && let Some(marker) = files::marker(&found.dir)
    {
        out::warn(warnings::only_external(marker));
    }
}
