//! `skep backup verify`: restores the newest backup of everything into temporary files.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use sha2::{Digest as _, Sha256};
use skep_api::Digest;
use skep_backup::layout::Subject;
use skep_backup::{StateHeader, StateImage};

use crate::backup_source::{Source, not_found};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::transfer::blocking;

pub(super) async fn run(client: &Client, key_file: &Path) -> CliResult<()> {
    let source = Source::of_swarm(client, key_file).await?;
    let found = source.find(&Subject::State, None);
    let (set, state) = found.ok_or_else(|| not_found("the swarm's state", None))?;
    let object = source.object(state.name(set));
    let header: StateHeader = blocking(move || {
        let (header, mut file) = object.open_state()?;
        io::copy(&mut file, &mut io::sink())?;
        Ok(header)
    })
    .await?;
    let mut failures = 0;
    let mut report = |what: String, outcome: CliResult<()>| match outcome {
        Ok(()) => out::line(&format!("{what}: OK")),
        Err(error) => {
            failures += 1;
            out::line(&format!("{what}: FAILED: {error}"))
        }
    };
    report(format!("state of {}", state.time), Ok(()))?;
    let blobs = source.blobs(set).await?;
    for image in &header.images {
        let name = image.names.first().cloned().unwrap_or_else(|| image.digest.to_string());
        report(format!("image {name}"), check_image(&source, &blobs, image).await)?;
    }
    for name in &header.stores {
        report(format!("store {name}"), Box::pin(check_store(&source, name)).await)?;
    }
    for (name, node) in &header.volumes {
        let checked = check_volume(&source, name, &node.to_string()).await;
        report(format!("volume {name} of node {node}"), checked)?;
    }
    match failures {
        0 => Ok(()),
        _ => Err(CliError::new(format!("{failures} of the backups cannot be restored")).hint(
            "delete the damaged snapshots or blobs from the target, and run `skep backup now`",
        )),
    }
}

async fn check_image(
    source: &Source,
    blobs: &BTreeMap<Digest, String>,
    image: &StateImage,
) -> CliResult<()> {
    for digest in image.blobs.keys() {
        let name = blobs.get(digest).ok_or_else(|| not_found(&format!("blob {digest}"), None))?;
        let object = source.object(name.clone());
        if blocking(move || hash(object.open()?)).await? != *digest {
            return Err(CliError::new(format!("{name} does not match its digest")));
        }
    }
    Ok(())
}

fn hash(mut content: impl Read) -> io::Result<Digest> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(Digest(hasher.finalize().into())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

async fn check_store(source: &Source, name: &str) -> CliResult<()> {
    let (directory, _) = crate::store::restore::rebuild(source, name, None).await?;
    crate::store::pack(directory.path()).await.map(drop)
}

async fn check_volume(source: &Source, name: &str, node: &str) -> CliResult<()> {
    let object = source.object(source.volume(name, Some(node), None)?);
    blocking(move || {
        let mut archive = tar::Archive::new(object.open()?);
        for entry in archive.entries()? {
            io::copy(&mut entry?, &mut io::sink())?;
        }
        io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
    })
    .await
}
