//! `skep backup verify`: restores the newest backup of everything into temporary files.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use skep_api::{Digest, ErrorKind, map_of};
use skep_backup::StateImage;
use skep_backup::layout::{Snapshot, Subject};
use skep_backup::volume::Flaws;

use crate::backup_source::{Source, not_found, read_key};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::store::temporary_directory;
use crate::transfer::blocking;
use crate::{node_api, out, warnings};

/// Checks again after each `pause`, whatever the outcome. The status shows it.
pub(super) async fn repeat(client: &Client, key_file: &Path, pause: Duration) -> CliResult<()> {
    read_key(key_file)?;
    loop {
        if let Err(error) = Box::pin(run(client, key_file)).await {
            out::warn(warnings::condition(error));
        }
        tokio::time::sleep(pause).await;
    }
}

pub(super) async fn run(client: &Client, key_file: &Path) -> CliResult<()> {
    let mut source = Source::with_key(client, read_key(key_file)?).await?;
    source.ignore_branches();
    let found = source.find(&Subject::State, None);
    let (set, state) = found.ok_or_else(|| not_found("the swarm's state", None))?;
    let read = source.stacks(state.name(set)).await;
    let (header, _) = source.or_older(&state.name(set), read).await?;
    // An unusable TMPDIR must not be reported as damage.
    drop(temporary_directory()?);
    let (mut failures, mut unchecked) = (0, 0);
    let mut report = |what: String, outcome: CliResult<()>| {
        let verdict = match outcome {
            Ok(()) => "OK".to_owned(),
            Err(error) if source.interruption.has_occurred() => {
                unchecked += 1;
                format!("NOT CHECKED: {error}")
            }
            Err(error) => {
                failures += 1;
                format!("FAILED: {error}")
            }
        };
        source.interruption.clear();
        out::line(&format!("{what}: {verdict}"))
    };
    report(format!("state of {}", state.time), Ok(()))?;
    let (own, catalog) = source.own();
    for lost in source.lost(own, catalog) {
        if catalog.newest(&lost.subject, None).is_none_or(|it| it.ordinal < lost.ordinal) {
            report(lost.name(own), Err(CliError::new("the target has lost this backup")))?;
        }
    }
    let blobs = source.blobs(set).await?;
    for image in &header.images {
        let name = image.names.first().cloned().unwrap_or_else(|| image.digest.to_string());
        report(format!("image {name}"), check_image(&source, &blobs, image).await)?;
    }
    let mut proofs = map_of([(state.name(set), true)]);
    for name in &header.stores {
        let checked = Box::pin(check_store(&source, name)).await;
        proofs.extend(proof(&source, source.find(&Subject::Store(name.clone()), None), &checked));
        report(format!("store {name}"), checked)?;
    }
    let mut flawed = Vec::new();
    for (name, node) in &header.volumes {
        let (node, what) = (node.to_string(), format!("volume {name} of node {node}"));
        let checked = check_volume(&source, name, &node).await;
        let flaws = checked.as_ref().ok().filter(|it| it.count > 0).map(Flaws::to_string);
        let checked = checked.map(drop);
        proofs.extend(proof(&source, source.find_volume(name, Some(&node), None).ok(), &checked));
        match flaws {
            Some(flaws) => {
                out::line(&format!("{what}: INCOMPLETE: {flaws}"))?;
                flawed.push(name.as_str());
            }
            None => report(what, checked)?,
        }
    }
    super::lineage::record_proofs(client, proofs).await;
    conclude(failures, unchecked, &flawed)
}

fn conclude(failures: usize, unchecked: usize, flawed: &[&str]) -> CliResult<()> {
    match (failures, unchecked) {
        (0, 0) => super::status::check_flaws(flawed),
        (0, _) => Err(CliError::new(format!("{unchecked} of the backups could not be checked"))
            .hint(
                "no damage was found; check the connection and the room in TMPDIR, and try again",
            )),
        _ => Err(CliError::new(format!("{failures} of the backups cannot be restored")).hint(
            "run `skep backup now`; if one is still FAILED while the swarm has its data, move its \
             snapshot or blob out of the target and repeat that",
        )),
    }
}

/// What a check says about a snapshot. An interrupted one says nothing.
fn proof(
    source: &Source,
    found: Option<(&str, &Snapshot)>,
    checked: &CliResult<()>,
) -> Option<(String, bool)> {
    let (set, snapshot) =
        found.filter(|_| checked.is_ok() || !source.interruption.has_occurred())?;
    Some((snapshot.name(set), checked.is_ok()))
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
    let (directory, _) = super::store_files::rebuild(source, name, None).await?;
    crate::store::pack(directory.path()).await.map(drop)
}

async fn check_volume(source: &Source, name: &str, node: &str) -> CliResult<Flaws> {
    let (set, snapshot) = source.find_volume(name, Some(node), None)?;
    let archive = source.archive((set, snapshot));
    let (scratch, interruption) = (temporary_directory()?, source.interruption.clone());
    let extracted = blocking(move || {
        let mut archive = archive.open_with_trailer()?;
        node_api::extract_volume(&mut archive, scratch.path()).map_err(|error| {
            // The importer's kind for a full disk.
            if error.kind == ErrorKind::FailedPrecondition {
                interruption.record();
            }
            io::Error::other(error)
        })?;
        Ok(archive.take_trailer().unwrap_or_default().flaws)
    });
    source.or_older(&snapshot.name(set), extracted.await).await
}
