//! Loads built images into the swarm, unless it has them.

use std::collections::BTreeMap;
use std::io::Cursor;

use futures_util::StreamExt;
use skep_build::{Artifact, SpinImage, Unchanged, digest_of};
use skep_wire::pb;
use tonic::Code;

use crate::client::Client;
use crate::error::CliResult;
use crate::{image, out};

pub(super) async fn load_all(
    client: &Client,
    images: BTreeMap<String, Artifact>,
    unchanged: Unchanged,
    report: fn(&str) -> CliResult<()>,
) -> CliResult<()> {
    for (tag, artifact) in images {
        report(&load(client, &tag, artifact, unchanged).await?)?;
    }
    Ok(())
}

/// Returns a line for the user.
async fn load(
    client: &Client,
    tag: &str,
    artifact: Artifact,
    unchanged: Unchanged,
) -> CliResult<String> {
    if matches!(artifact, Artifact::Archive { has_site_rules: true, .. }) {
        Box::pin(warn_of_ignored_rules(client)).await;
    }
    let loaded = match unchanged {
        Unchanged::Skip => Box::pin(loaded_image(client, tag)).await,
        Unchanged::Rebuild => None,
    };
    if loaded.as_ref().is_some_and(|image| has_content(image, &artifact)) {
        return Ok(format!("Image is up to date: {tag}"));
    }
    match artifact {
        Artifact::Component(bytes) | Artifact::Archive { bytes, .. } => {
            Box::pin(image::upload(client, tag, source(bytes))).await?;
        }
        Artifact::Interpreted(mut app) => {
            // The node refuses the update unless its image has the other layers.
            let update = source(std::mem::take(&mut app.update));
            if loaded.is_none() || Box::pin(image::upload(client, tag, update)).await.is_err() {
                Box::pin(image::upload(
                    client,
                    tag,
                    source(app.archive().map_err(skep_api::Error::from)?),
                ))
                .await?;
            }
        }
        Artifact::App(app) => Box::pin(load_app(client, tag, &app)).await?,
    }
    Ok(format!("Loaded image: {tag}"))
}

async fn warn_of_ignored_rules(client: &Client) {
    let Ok(info) = client.node().info(pb::InfoRequest {}).await else { return };
    let version = info.into_inner().version;
    if ["0.3.", "0.4."].iter().any(|old| version.starts_with(old)) {
        out::note(&format!(
            "Warning: `_headers` and `_redirects` do not apply on Skep {version}; upgrade the nodes to 0.5.0"
        ));
    }
}

/// The node's image of that name. The upload reports any error.
async fn loaded_image(client: &Client, tag: &str) -> Option<pb::Image> {
    let request = pb::ImageByName { name: tag.to_owned(), force: false };
    client.node().get_image(request).await.ok().map(tonic::Response::into_inner)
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

async fn load_app(client: &Client, tag: &str, app: &SpinImage) -> CliResult<()> {
    let chunks = image::chunks(source(app.archive(tag)?)).map(|data| pb::Chunk { data });
    let loaded = client.node().load_images(chunks).await;
    match loaded {
        // A tenant can load an archive only as a named image, which 0.2.0 does not accept.
        Err(status) if status.code() == Code::PermissionDenied => {
            image::upload(client, tag, source(app.archive(tag)?)).await.map(drop)
        }
        loaded => Ok(loaded.map(drop)?),
    }
}

fn source(bytes: Vec<u8>) -> image::Source {
    Box::new(Cursor::new(bytes))
}
