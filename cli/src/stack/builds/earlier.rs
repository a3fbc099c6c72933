//! Asks the daemon whether a project's last image was built from its Dockerfile.

use std::collections::BTreeMap;

use skep_api::{Reference, Service};
use skep_build::LocalDisk;
use skep_build::stack::earlier::{LABEL, is_newly_named, is_undecided, keep, keep_following};
use skep_compose::Build;
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::stack::files::Found;

/// How a project was built before.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Earlier {
    WithoutDockerfile,
    /// Its service exists, and may have data at the Dockerfile's paths.
    WithDockerfile,
    /// It is new, or the user has changed its build since.
    Open,
}

/// Marks those builds of the stack. Unless it `builds`, the deploy takes the images as they are.
pub(in crate::stack) async fn keep_builds(
    client: &Client,
    found: &mut Found,
    stack: &str,
    builds: bool,
) -> CliResult<()> {
    let mut users = BTreeMap::<String, Vec<String>>::new();
    for (name, service) in &found.loaded.project.services {
        let context = super::context(&found.dir, &service.build);
        if context.is_some_and(|it| is_undecided(&LocalDisk, &it, &service.build)) {
            users.entry(super::tag_of(found, stack, name)).or_default().push(name.clone());
        }
    }
    for (tag, names) in users {
        let full = Vec::from_iter(names.iter().map(|name| format!("{stack}_{name}")));
        let build = &found.loaded.project.services[&names[0]].build;
        let earlier = earlier_build(client, (&tag, build), &full, builds).await?;
        for (_, service) in
            found.loaded.project.services.iter_mut().filter(|it| names.contains(it.0))
        {
            match earlier {
                Earlier::WithoutDockerfile => keep(&mut service.build),
                Earlier::WithDockerfile => keep_following(service),
                Earlier::Open => {}
            }
        }
    }
    Ok(())
}

/// The same for `skep build --tag`. Earlier releases had no `--file`, so that is a choice.
pub(super) async fn keep_single(client: &Client, image: &mut super::Image) -> CliResult<()> {
    if image.build.dockerfile.is_empty()
        && is_undecided(&LocalDisk, &image.context, &image.build)
        && earlier_build(client, (&image.tag, &image.build), &[], true).await?
            == Earlier::WithoutDockerfile
    {
        keep(&mut image.build);
    }
    Ok(())
}

/// Asks the image of the service with one of these `names`, or else that of the tag, or of a service
/// with another version of it.
async fn earlier_build(
    client: &Client,
    (tag, build): (&str, &Build),
    names: &[String],
    builds: bool,
) -> CliResult<Earlier> {
    let rows = match client.control().list_services(pb::ListRequest::default()).await {
        Ok(listed) => listed.into_inner().services,
        // A node that is not a manager builds too, and a deploy lists the services again.
        Err(_) => Vec::new(),
    };
    let all = rows.into_iter().map(|row| Service::try_from(row.service.unwrap_or_default()));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    let mut known = settings(client, tag).await;
    if let Some(own) = all.iter().find(|it| names.contains(&it.spec.name)) {
        let running = settings(client, &own.spec.task.component.image).await;
        let known = known.filter(|_| !builds).or(running);
        return Ok(if own.spec.labels.contains_key(LABEL) {
            Earlier::WithDockerfile
        } else if known == Some(true) || is_newly_named(&own.spec.labels, build) {
            Earlier::Open
        } else {
            Earlier::WithoutDockerfile
        });
    }
    for service in &all {
        let image = &service.spec.task.component.image;
        if known.is_none() && Reference::split_tag(image).0 == Reference::split_tag(tag).0 {
            known = settings(client, image).await;
        }
    }
    Ok(if known == Some(false) { Earlier::WithoutDockerfile } else { Earlier::Open })
}

/// Whether the image has a Dockerfile's settings, if the node can tell.
async fn settings(client: &Client, image: &str) -> Option<bool> {
    let request = pb::ImageByName { name: image.to_owned(), force: false };
    client.node().get_image(request).await.ok()?.into_inner().has_dockerfile
}
