//! Fits the generated service to its component, which is known only after the build.
//!
//! component | service
//! --- | ---
//! an HTTP handler | replicated, with a published port
//! a command that can listen | the same, but it restarts only after a failure
//! any other command | a job that runs once
//! a library | no replicas and no port
//!
//! A command's service that exists keeps its mode, which cannot change, and its restart policy.

use std::collections::BTreeMap;

use skep_api::{RestartCondition, TriggerKind};
use skep_build::Artifact;
use skep_compose::RestartPolicy;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;
use crate::stack::files::Found;
use crate::stack::list_services;

const WEB: &str = "web";
/// The names under which a component imports `listen`, in WASI 0.2 and 0.3.
const LISTEN: [&str; 2] = ["[method]tcp-socket.start-listen", "[method]tcp-socket.listen"];

/// `images` has the results of the build, by tag.
pub(in crate::stack) async fn follow_exports(
    client: &Client,
    found: &mut Found,
    stack: &str,
    images: &BTreeMap<String, Artifact>,
) -> CliResult<()> {
    let web = found.loaded.project.services.get_mut(WEB);
    let Some(web) = web.filter(|it| found.is_generated && it.deploy.mode.is_empty()) else {
        return Ok(());
    };
    let role = match images.get(&web.image) {
        Some(Artifact::Component(bytes)) => Some(Role::of(bytes)),
        Some(_) => return Ok(()),
        None => None,
    };
    let name = format!("{stack}_{WEB}");
    let role = match role {
        Some(Role::Handler | Role::Library) => role,
        _ => match list_services(client, stack).await?.iter().find(|it| it.spec.name == name) {
            Some(service) if service.spec.mode.is_job() => Some(Role::Job),
            Some(service) => (service.spec.task.restart.condition == RestartCondition::OnFailure)
                .then_some(Role::Server),
            None => role,
        },
    };
    let restart =
        |when: &str| RestartPolicy { condition: when.to_owned(), ..RestartPolicy::default() };
    match role {
        Some(Role::Server) => _ = web.deploy.restart_policy.get_or_insert(restart("on-failure")),
        Some(Role::Job) => {
            out::note(&format!("{name} is a command, so it runs once and has no port"));
            web.ports.clear();
            "replicated-job".clone_into(&mut web.deploy.mode);
            web.deploy.restart_policy.get_or_insert(restart("none"));
        }
        Some(Role::Library) => {
            out::note(&format!(
                "{name} only exports functions; call one with `skep service run --invoke 'NAME()' {name}`"
            ));
            web.ports.clear();
            web.deploy.replicas = Some(0);
        }
        Some(Role::Handler) | None => {}
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Role {
    Handler,
    Server,
    Job,
    Library,
}

impl Role {
    fn of(component: &[u8]) -> Self {
        let (_, exports) = skep_images::interfaces_of(component).unwrap_or_default();
        match TriggerKind::of_exports(&exports).first() {
            Some((TriggerKind::Command, _)) => {
                let text = String::from_utf8_lossy(component);
                if LISTEN.iter().any(|name| text.contains(name)) { Self::Server } else { Self::Job }
            }
            None if exports.iter().any(|name| name == "_start") => Self::Job,
            None if TriggerKind::is_library(&exports) => Self::Library,
            _ => Self::Handler,
        }
    }
}
