//! The first part of a rebuild: choosing a backup, and restoring its images and its state.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use futures_util::StreamExt;
use serde_json::json;
use skep_api::{Digest, Error, ErrorKind, NodeRole, Time, map_of};
use skep_backup::layout::{self, Snapshot, Subject};
use skep_backup::{SecretKey, StateHeader, StateImage, Target};
use skep_wire::pb;

use super::{Chosen, warnings};
use crate::args::{AddressFlags, BackupRestore};
use crate::backup_source::{OLDER_TRIED_MAX, Object, Source, not_found, with_age, with_usable};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::transfer::{blocking, explained, upload};

/// What to do if the wanted state is damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    /// An older state has other services and secrets, so the administrator decides.
    NameOlder,
    UseOlder,
}

/// The backup to rebuild from.
pub(super) async fn choose(
    target: &Target,
    key: &SecretKey,
    set: Option<&str>,
    at: Option<Time>,
) -> CliResult<Chosen> {
    let mut chosen = Box::pin(find(target, key, set, at, OnDamage::NameOlder)).await?;
    chosen.find_descendants(target).await?;
    Ok(chosen)
}

/// Finds the one set that the key opens. Among several, only the administrator knows which is the
/// real swarm and which a drill.
async fn find(
    target: &Target,
    key: &SecretKey,
    set: Option<&str>,
    at: Option<Time>,
    on_damage: OnDamage,
) -> CliResult<Chosen> {
    let mut sets = target.sets().await?;
    if let Some(set) = set {
        if !layout::is_set(set) || !sets.iter().any(|known| known == set) {
            return Err(CliError::new(format!("the target has no backup set {set}"))
                .hint("leave out `--set` to list the sets"));
        }
        sets = vec![set.to_owned()];
    }
    let mut found = Vec::new();
    let mut foreign = None;
    let mut unusable = Vec::new();
    for set in sets {
        match open(target, key, &set, at, on_damage, &mut foreign).await {
            Ok(chosen) => found.extend(chosen),
            Err(error) => unusable.push((set, error)),
        }
    }
    if found.len() + unusable.len() > 1 {
        let unusable = unusable.iter().map(|(set, error)| format!("{set}  {error}"));
        let lines = Vec::from_iter(found.iter().map(summary).chain(unusable)).join("\n");
        return Err(CliError::new(format!("the target has several backup sets:\n{lines}"))
            .hint("choose one with `--set ID`"));
    }
    let Some(mut chosen) = found.pop() else {
        return Err(unusable.pop().map(|(_, error)| error).or(foreign).unwrap_or_else(|| {
            CliError::new("the target has no backup of a swarm")
                .hint("name it as in `skep backup enable`, with the same prefix")
        }));
    };
    chosen.source.follow(&chosen.header).await?;
    chosen.source.check_time(at)?;
    Ok(chosen)
}

/// The backups of the swarm that [`choose`] finds, even if its newest states are damaged.
pub(in crate::backup) async fn choose_source(
    target: &Target,
    key: &SecretKey,
    set: Option<&str>,
) -> CliResult<Source> {
    Ok(Box::pin(find(target, key, set, None, OnDamage::UseOlder)).await?.source)
}

/// The newest state of a set that began by `at`; `None` if the set has no state at all, or if it
/// needs another key, which is recorded in `foreign`.
async fn open(
    target: &Target,
    key: &SecretKey,
    set: &str,
    at: Option<Time>,
    on_damage: OnDamage,
    foreign: &mut Option<CliError>,
) -> CliResult<Option<Chosen>> {
    let source = Source::of_target(target, key, set).await?;
    let catalog = source.own().1;
    let Some(oldest) = catalog.series(&Subject::State).first() else { return Ok(None) };
    let state = source.find(&Subject::State, at).map(|(_, state)| state.clone());
    // Even a set that is too young must be told from one of another key.
    let object = source.object(state.as_ref().unwrap_or(oldest).name(set));
    let header = blocking(move || Ok(object.open_state().map(|(header, _)| header))).await?;
    // One damaged header also looks like another key.
    if let (Err(error), Some(state)) = (&header, &state)
        && let Some((older, header)) = usable_before(&source, state).await
    {
        if on_damage == OnDamage::NameOlder {
            return Err(with_usable(error, older.time));
        }
        out::warn(crate::warnings::older_state(error, older.time));
        return Ok(Some(Chosen::new(source, older, header, at).await));
    }
    let cause = header.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<Error>());
    if cause.is_some_and(|cause| cause.kind == ErrorKind::PermissionDenied) {
        *foreign = header.err().map(explained);
        return Ok(None);
    }
    let header = header.map_err(explained).map_err(|error| match error.hint {
        Some(_) => error,
        None => error.hint("`--to TIME` restores an earlier state"),
    })?;
    let state = state.ok_or_else(|| not_found("the swarm's state", Some(oldest.time)))?;
    Ok(Some(Chosen::new(source, state, header, at).await))
}

/// The newest state before `damaged` that can be read to its end.
async fn usable_before(source: &Source, damaged: &Snapshot) -> Option<(Snapshot, StateHeader)> {
    let (set, catalog) = source.own();
    let states = catalog.series(&Subject::State);
    let older = &states[..states.iter().position(|it| it == damaged)?];
    for state in older.iter().rev().take(OLDER_TRIED_MAX) {
        if source.interruption.has_occurred() {
            break;
        }
        let object = source.object(state.name(set));
        let read = blocking(move || {
            let (header, mut rest) = object.open_state()?;
            io::copy(&mut rest, &mut io::sink()).map(|_| header)
        });
        if let Ok(header) = read.await {
            return Some((state.clone(), header));
        }
    }
    None
}

fn summary(chosen: &Chosen) -> String {
    let (set, time, stores) =
        (chosen.source.own().0, chosen.state.time, chosen.header.stores.len());
    let origin = chosen.header.earlier_sets.first().map(|from| format!(", restored from {from}"));
    format!("{set}  state of {time}, stores: {stores}{}", origin.unwrap_or_default())
}

/// Makes this node the only manager of the swarm, and returns the names of the images that are
/// lost. The images come first, so that a swarm that exists has all the others.
pub(super) async fn restore(
    client: &Client,
    chosen: &Chosen,
    args: &BackupRestore,
) -> CliResult<Vec<String>> {
    crate::membership::availability(&args.place.availability)?;
    crate::membership::without_effect(&args.place);
    let lost = load_images(client, chosen, &args.abandon).await?;
    let restored = restore_state(client, chosen, &args.place, Some(args));
    let node = restored.await?;
    out::line(&format!("Swarm restored: current node ({node}) is now its only manager.\n"))?;
    warnings::print_credentials(chosen, args.keep_credentials);
    match crate::swarm::join_command(client, &node, NodeRole::Worker).await {
        Ok(text) => out::line(&text)?,
        Err(error) => out::note(&format!("cannot fetch the join token: {error}")),
    }
    out::line("To add a manager, run `skep swarm join-token manager`.\n")?;
    Ok(lost)
}

/// Returns the names of the images that are missing or damaged. Another attempt would not help.
pub(super) async fn load_images(
    client: &Client,
    chosen: &Chosen,
    abandon: &[String],
) -> CliResult<Vec<String>> {
    let (set, time) = (chosen.source.own().0, with_age(chosen.state.time));
    out::line(&format!("Restoring backup set {set}, with the state of {time}."))?;
    let blobs = chosen.source.blobs(set).await?;
    let mut lost = Vec::new();
    for image in &chosen.header.images {
        let name = image.names.first().cloned().unwrap_or_else(|| image.digest.to_string());
        let is_missing = image.blobs.keys().any(|digest| !blobs.contains_key(digest));
        let is_removed = chosen.is_image_removed(image);
        let loaded = Box::pin(load_image(client, &chosen.source, &blobs, image)).await;
        let is_lost =
            is_missing || (loaded.is_err() && chosen.is_image_damaged(image, &blobs).await);
        match loaded {
            Ok(()) => {}
            Err(_) if abandon.iter().any(|it| is_named(image, it)) => {
                out::warn(crate::warnings::missing_image(name))
            }
            Err(_) if is_missing && is_removed => warnings::print_deleted(&format!("image {name}")),
            Err(error) if is_lost => {
                out::note(&format!("cannot restore image {name}: {error}"));
                lost.push(name);
            }
            Err(error) => {
                return Err(CliError::new(format!("cannot restore image {name}: {error}"))
                    .hint(format!("run this command again, or add `--abandon {name}`")));
            }
        }
    }
    Ok(lost)
}

/// Whether `name` is one of an image's names, or its digest.
pub(super) fn is_named(image: &StateImage, name: &str) -> bool {
    image.names.iter().any(|it| it == name) || image.digest.to_string() == name
}

/// Returns the node's ID. The swarm continues its backups only with `args`, which a drill lacks.
pub(super) async fn restore_state(
    client: &Client,
    chosen: &Chosen,
    place: &AddressFlags,
    args: Option<&BackupRestore>,
) -> CliResult<String> {
    let writable = args.map(|it| &it.target);
    let keep_workers = args.is_some_and(|it| it.keep_workers);
    let availability = crate::membership::availability(&place.availability)?;
    let mut first = Some(pb::RestoreSwarmRequest {
        key: chosen.header.key.clone(),
        advertise_addr: place.advertise_addr.clone().unwrap_or_default(),
        listen_addr: place.listen_addr.clone().unwrap_or_default(),
        availability: availability.into(),
        keep_credentials: args.is_some_and(|it| it.keep_credentials),
        data: Vec::new(),
    });
    // A kept worker may still have such a store, and reports it.
    let unlisted = (!keep_workers).then(|| chosen.unlisted_stores());
    let credentials = chosen.newest_credentials().into_iter().flatten();
    // Only the first message needs them: with 30,000 nodes and tokens, they have 2 MB.
    let mut options = Some(pb::RebuildOptions {
        source: chosen.describe(),
        keep_workers,
        target: writable.map(|it| it.target.clone()).unwrap_or_default(),
        endpoint: writable.and_then(|it| it.endpoint.clone()).unwrap_or_default(),
        unlisted_stores: unlisted.into_iter().flatten().collect(),
        credentials: credentials.map(Digest::to_string).collect(),
    });
    let message = move |data: Vec<u8>| {
        let restore = Some(pb::RestoreSwarmRequest { data, ..first.take().unwrap_or_default() });
        pb::RebuildSwarmRequest { restore, options: options.take() }
    };
    let name = chosen.state.name(chosen.source.own().0);
    let object = chosen.source.object(name.clone());
    let mut daemon = client.rebuild();
    let restored = upload(
        move |output| io::copy(&mut object.open_state()?.1, output).map(drop),
        |pieces| async move { daemon.rebuild_swarm(pieces.map(message)).await },
    );
    Ok(chosen.source.or_older(&name, Box::pin(restored).await).await?.node_id)
}

pub(in crate::backup) async fn load_image(
    client: &Client,
    source: &Source,
    stored: &BTreeMap<Digest, String>,
    image: &StateImage,
) -> CliResult<()> {
    let mut blobs = Vec::new();
    for (digest, size) in &image.blobs {
        let name = stored.get(digest).ok_or_else(|| not_found(&format!("blob {digest}"), None))?;
        blobs.push((*digest, *size, source.object(name.clone())));
    }
    let index = index(image);
    let mut daemon = client.node();
    let loaded = upload(
        move |output| write_archive(output, &index, blobs),
        |pieces| async move { daemon.load_images(pieces.map(|data| pb::Chunk { data })).await },
    );
    loaded.await.map(drop)
}

/// The index of an OCI layout that lists the image under each of its names.
fn index(image: &StateImage) -> Vec<u8> {
    let entry = |name: Option<&String>| {
        let annotations = name.map(|name| ("io.containerd.image.name", name));
        json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": image.digest.to_string(),
            "size": image.blobs.get(&image.digest),
            "annotations": map_of(annotations),
        })
    };
    let named = image.names.iter().map(|name| entry(Some(name)));
    let manifests = Vec::from_iter(named.chain(image.names.is_empty().then(|| entry(None))));
    json!({"schemaVersion": 2, "manifests": manifests}).to_string().into_bytes()
}

/// Writes the archive that `skep image save` would. The daemon checks each blob's digest.
fn write_archive(
    output: &mut dyn Write,
    index: &[u8],
    blobs: Vec<(Digest, u64, Object)>,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    let mut append = |path: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, Read::take(content, size))
    };
    append("index.json", index.len() as u64, &mut &*index)?;
    for (digest, size, object) in blobs {
        append(&format!("blobs/sha256/{}", digest.hex()), size, &mut object.open()?)?;
    }
    archive.finish()
}
