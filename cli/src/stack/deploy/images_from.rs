//! `stack deploy --images-from`: the digests of another stack in place of the files' images.

use skep_api::{ExternalServer, RestartCondition, Service, UpdateState};
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::stack::files::Found;
use crate::stack::{of_stack, services_of};

/// Gives each service of `found` the pinned image of its namesake in the stack `source`.
pub(super) async fn apply(client: &Client, found: &mut Found, source: &str) -> CliResult<()> {
    let running = services_of(client, source).await?;
    let request = pb::ListRequest { labels: vec![of_stack(source)], ..Default::default() };
    let rows = client.control().list_services(request).await?.into_inner().services;
    let rows = rows.into_iter().filter(|row| row.running == 0 && row.desired > 0);
    let idle = Vec::from_iter(rows.filter_map(|row| Some(row.service?.spec?.name)));
    for (name, service) in &mut found.loaded.project.services {
        let name = format!("{source}_{name}");
        let theirs = running.iter().find(|it| it.spec.name == name);
        if service.is_external() {
            continue;
        }
        let theirs = theirs.ok_or_else(|| {
            CliError::new(format!("cannot take the image of {name}: there is no such service"))
                .hint(format!("deploy these files to {source} first"))
        })?;
        pinned_image(theirs, idle.contains(&name))?.clone_into(&mut service.image);
    }
    Ok(())
}

/// `is_idle` if it has wanted tasks, and none of them runs.
fn pinned_image(service: &Service, is_idle: bool) -> CliResult<&str> {
    let (name, image) = (&service.spec.name, &service.spec.task.component.image);
    let may_end =
        service.spec.mode.is_job() || service.spec.task.restart.condition != RestartCondition::Any;
    let why = if ExternalServer::is_bound(&service.spec) {
        "it is an external server"
    } else if !image.contains('@') {
        "it is not pinned to a digest"
    } else if !service.update_state().is_none_or(UpdateState::is_over) {
        "its update has not completed"
    } else if is_idle && !may_end {
        "none of its tasks is running"
    } else {
        return Ok(image);
    };
    Err(CliError::new(format!("cannot take the image of {name}: {why}"))
        .hint(format!("see `skep service ps --no-trunc {name}`")))
}
