//! `stack deploy --images-from`: the digests of another stack in place of the files' images.

use skep_api::{DeployVerdict, ExternalServer, Service, ServiceVerdict};
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::progress::no_verdict;
use crate::stack::files::Found;
use crate::stack::{nothing_found, of_stack};

/// Gives each service of `found` the pinned image of its namesake in the stack `source`.
pub(super) async fn apply(client: &Client, found: &mut Found, source: &str) -> CliResult<()> {
    let request = pb::ListRequest { labels: vec![of_stack(source)], ..Default::default() };
    let mut running = Vec::new();
    for mut row in client.control().list_services(request).await?.into_inner().services {
        let service = Service::try_from(row.service.take().unwrap_or_default())?;
        check_deploy(&service.spec.name, &row)?;
        running.push(service);
    }
    if running.is_empty() {
        return Err(nothing_found(client, source));
    }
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
        pinned_image(theirs)?.clone_into(&mut service.image);
    }
    Ok(())
}

/// One failed service refuses the whole stack, because the others alone are part of a release.
fn check_deploy(name: &str, row: &pb::ServiceRow) -> CliResult<()> {
    let why = match DeployVerdict::from(row.deploy) {
        DeployVerdict::Unknown => return Err(no_verdict(name)),
        DeployVerdict::Succeeded if ServiceVerdict::FailingRequests == row.verdict.into() => {
            "most of its requests fail".to_owned()
        }
        DeployVerdict::Succeeded => return Ok(()),
        verdict => format!("its last deploy {}", verdict.words()),
    };
    let cause = row.deploy_fault.as_ref().map(|it| format!("\n{}", it.cause)).unwrap_or_default();
    Err(refusal(name, &format!("{why}{cause}")))
}

fn pinned_image(service: &Service) -> CliResult<&str> {
    let (name, image) = (&service.spec.name, &service.spec.task.component.image);
    if ExternalServer::is_bound(&service.spec) {
        Err(refusal(name, "it is an external server"))
    } else if !image.contains('@') {
        Err(refusal(name, "it is not pinned to a digest"))
    } else {
        Ok(image)
    }
}

fn refusal(name: &str, why: &str) -> CliError {
    CliError::new(format!("cannot take the image of {name}: {why}"))
        .hint(format!("see `skep service ps --no-trunc {name}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deploy_that_has_succeeded_is_promoted() {
        let is_taken =
            |deploy| check_deploy("web", &pb::ServiceRow { deploy, ..Default::default() }).is_ok();
        assert_eq!(
            Vec::from_iter((0..9).filter(|it| is_taken(*it))),
            [DeployVerdict::Succeeded as u32]
        );
    }
}
