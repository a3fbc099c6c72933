//! Fits the generated service to its component, which is known only after the build.
//!
//! component | service
//! --- | ---
//! an HTTP handler, or a command that listens | replicated, with a published port
//! any other command | a job that runs once
//!
//! A service that exists keeps its mode, which cannot change.

use std::collections::BTreeMap;

use skep_api::TriggerKind;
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
    let is_built = match images.get(&web.image) {
        Some(Artifact::Component(bytes)) if is_command(bytes) && !listens(bytes) => true,
        Some(_) => return Ok(()),
        None => false,
    };
    let (name, services) = (format!("{stack}_{WEB}"), list_services(client, stack).await?);
    let existing = services.iter().find(|service| service.spec.name == name);
    if existing.map_or(is_built, |service| service.spec.mode.is_job()) {
        out::note(&format!("{name} is a command, so it runs once and has no port"));
        web.ports.clear();
        "replicated-job".clone_into(&mut web.deploy.mode);
        let never = RestartPolicy { condition: "none".to_owned(), ..RestartPolicy::default() };
        web.deploy.restart_policy.get_or_insert(never);
    }
    Ok(())
}

fn is_command(component: &[u8]) -> bool {
    let (_, exports) = skep_images::interfaces_of(component).unwrap_or_default();
    match TriggerKind::of_exports(&exports).first() {
        Some((trigger, _)) => *trigger == TriggerKind::Command,
        None => exports.iter().any(|name| name == "_start"),
    }
}

fn listens(component: &[u8]) -> bool {
    let text = String::from_utf8_lossy(component);
    LISTEN.iter().any(|name| text.contains(name))
}
