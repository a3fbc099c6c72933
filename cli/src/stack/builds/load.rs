//! Loads built images into the swarm, unless it has them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

use futures_util::StreamExt;
use skep_api::Reference;
use skep_build::{Artifact, SpinImage, Unchanged, digest_of};
use skep_wire::pb;
use tonic::Code;

use crate::client::Client;
use crate::error::CliResult;
use crate::stack::warnings;
use crate::{image, out};

/// The tag under which a dry run loads an image for the managers to check.
const TRIAL_TAG: &str = "skep-dry-run";

/// What images are built for.
#[derive(Clone, Copy)]
pub(in crate::stack) enum Purpose<'a> {
    /// Every stack that names their tags.
    Any,
    /// An invitation, whose link is the command's only output.
    Starter,
    /// A deploy of that stack.
    Deploy(&'a str),
    /// Its dry run, which leaves their tags as they are.
    DryRun(&'a str),
}

/// Returns the name and digest with which to deploy each tag.
pub(super) async fn load_all(
    client: &Client,
    images: BTreeMap<String, Artifact>,
    unchanged: Unchanged,
    purpose: Purpose<'_>,
) -> CliResult<BTreeMap<String, String>> {
    let mut pinned = BTreeMap::new();
    for (tag, artifact) in images {
        let stack = match purpose {
            Purpose::Starter => {
                out::note(&load(client, &tag, artifact, unchanged).await?.0);
                continue;
            }
            Purpose::DryRun(stack) => {
                let image = Box::pin(trial_image(client, stack, &tag, artifact)).await?;
                pinned.insert(tag, image);
                continue;
            }
            Purpose::Deploy(stack) => stack,
            Purpose::Any => "",
        };
        let (line, digest) = load(client, &tag, artifact, unchanged).await?;
        let mut request = pb::RecordBuildRequest::default();
        (request.stack, request.name, request.digest) = (stack.to_owned(), tag.clone(), digest);
        match client.stacks().record_build(request).await {
            Ok(recorded) => drop(pinned.insert(tag, recorded.into_inner().pinned)),
            // A node that is not a manager loads images too.
            Err(_) if stack.is_empty() => {}
            Err(status) => return Err(status.into()),
        }
        out::line(&line)?;
    }
    Ok(pinned)
}

/// The image with the content of `artifact`: one that the swarm has, or else a temporary one.
async fn trial_image(
    client: &Client,
    stack: &str,
    tag: &str,
    artifact: Artifact,
) -> CliResult<String> {
    let (repository, version) = Reference::split_tag(tag);
    let services = crate::stack::list_services(client, stack).await?;
    for name in services.iter().map(|it| it.spec.task.component.image.as_str()).chain([tag]) {
        if let Some(image) = loaded_image(client, name).await
            && has_content(&image, &artifact)
        {
            return Ok(format!("{repository}:{}@{}", version.unwrap_or("latest"), image.digest));
        }
    }
    let name = format!("{repository}:{TRIAL_TAG}");
    let (_, digest) = load(client, &name, artifact, Unchanged::Skip).await?;
    Ok(format!("{name}@{digest}"))
}

/// Removes the temporary images among the results of [`load_all`].
pub(in crate::stack) async fn remove_trial_images(
    client: &Client,
    built: &BTreeMap<String, String>,
) {
    let names = built.values().filter_map(|pinned| pinned.split('@').next());
    for name in BTreeSet::from_iter(names.filter(|name| name.ends_with(TRIAL_TAG))) {
        let request = pb::ImageByName { name: name.to_owned(), force: false };
        if let Err(status) = client.node().remove_image(request).await {
            out::warn(warnings::trial_image_stays(name, status.message()));
        }
    }
}

/// Returns a line for the user, and the image's digest.
async fn load(
    client: &Client,
    tag: &str,
    artifact: Artifact,
    unchanged: Unchanged,
) -> CliResult<(String, String)> {
    let loaded = match unchanged {
        Unchanged::Skip => Box::pin(loaded_image(client, tag)).await,
        Unchanged::Rebuild => None,
    };
    if let Some(image) = loaded.as_ref().filter(|image| has_content(image, &artifact)) {
        return Ok((format!("Image is up to date: {tag}"), image.digest.clone()));
    }
    let digest = match artifact {
        Artifact::Component(bytes) | Artifact::Archive { bytes, .. } => {
            Box::pin(image::upload(client, tag, source(bytes))).await?
        }
        Artifact::Interpreted(mut app) => {
            // The node refuses the update unless its image has the other layers.
            let update = source(std::mem::take(&mut app.update));
            if loaded.is_some()
                && let Ok(digest) = Box::pin(image::upload(client, tag, update)).await
            {
                digest
            } else {
                let archive = source(app.archive().map_err(skep_api::Error::from)?);
                Box::pin(image::upload(client, tag, archive)).await?
            }
        }
        Artifact::App(app) => Box::pin(load_app(client, tag, &app)).await?,
    };
    Ok((format!("Loaded image: {tag}"), digest))
}

/// The node's image of that name. The upload reports any error.
pub(super) async fn loaded_image(client: &Client, tag: &str) -> Option<pb::Image> {
    let request = pb::ImageByName { name: tag.to_owned(), force: false };
    client.node().get_image(request).await.ok()?.into_inner().image
}

fn has_content(image: &pb::Image, artifact: &Artifact) -> bool {
    match artifact {
        Artifact::Interpreted(app) => image.digest == app.digest.to_string(),
        Artifact::App(app) => image.digest == app.digest(),
        Artifact::Archive { digest, .. } => image.digest == digest.to_string(),
        // An image with files is larger.
        Artifact::Component(wasm) => {
            image.size == wasm.len() as u64 && image.component == digest_of(wasm).to_string()
        }
    }
}

async fn load_app(client: &Client, tag: &str, app: &SpinImage) -> CliResult<String> {
    let chunks = image::chunks(source(app.archive(tag)?)).map(|data| pb::Chunk { data });
    let loaded = client.node().load_images(chunks).await;
    match loaded {
        // A tenant can load an archive only as a named image.
        Err(status) if status.code() == Code::PermissionDenied => {
            image::upload(client, tag, source(app.archive(tag)?)).await
        }
        loaded => Ok(loaded?.into_inner().images.pop().unwrap_or_default().digest),
    }
}

fn source(bytes: Vec<u8>) -> image::Source {
    Box::new(Cursor::new(bytes))
}
