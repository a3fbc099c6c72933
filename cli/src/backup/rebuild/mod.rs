//! `skep backup restore`: rebuilds a swarm from its target and its key.
//!
//! `swarm` restores the images and the state, after which the swarm holds all tasks. The rest
//! follows from what the leader says is pending, so the command can be run again at any point.

pub(super) mod drill;
mod isolated_node;
mod losses;
mod swarm;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use skep_api::{Digest, Id, Node, StoreIdentity, Time};
use skep_backup::layout::{Snapshot, Subject};
use skep_backup::{SecretKey, StateHeader, Target};
use skep_wire::pb;
use tokio::time::Instant;

pub(super) use self::swarm::{choose_source, load_image};
use crate::args::BackupRestore;
use crate::backup_source::{Source, open_target, read_key, with_age};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::transfer::upload;

/// The interval for polling the nodes that have joined.
const POLL: Duration = Duration::from_millis(500);

/// The backup that a swarm is rebuilt from.
struct Chosen {
    source: Source,
    state: Snapshot,
    header: StateHeader,
    /// The header of the set's newest state, if that is another one and can be read.
    later: Option<StateHeader>,
    /// The newest headers of the swarms that were restored from the set, and lack a tenant of it.
    descendants: Vec<StateHeader>,
    /// The time to restore stores and volumes to.
    at: Option<Time>,
}

pub(super) async fn run(client: &Client, args: &BackupRestore) -> CliResult<()> {
    let key = read_key(&args.key_file)?;
    let target = open_target(&args.target, args.credentials_file.as_deref())?;
    let at = super::time(args.to.as_deref())?;
    let wait = args.wait.as_deref().map(|text| crate::swarm::duration("--wait", text));
    let wait = wait.transpose()?.unwrap_or_default();
    let replacements = replacements(&args.replace)?;
    let info = client.json("/info").await?;
    let is_first_run = info["Swarm"]["LocalNodeState"] == "inactive";
    let (mut chosen, lost_images) = if is_first_run {
        let chosen = swarm::choose(&target, &key, args.set.as_deref(), at).await?;
        let lost_images = Box::pin(swarm::restore(client, &chosen, args)).await?;
        (chosen, lost_images)
    } else {
        let status = advance(client, pb::AdvanceRebuildRequest::default()).await?;
        if !status.in_progress {
            return already_in_swarm(client, &target).await;
        }
        (resume(&target, &key, &status.source, args).await?, Vec::new())
    };
    crate::swarm::backup::print_backup_target(client).await?;

    let request = pb::AdvanceRebuildRequest { replacements, ..Default::default() };
    let (abandon, mut unrecorded) = apply_abandon(client, &chosen, &args.abandon).await?;
    let is_per_node =
        |store: &mut pb::PendingRestore| StoreIdentity::split_name(&store.name).1.is_some();
    for store in unrecorded.extract_if(.., is_per_node) {
        out::note(&warnings::unplaced(&store.name, chosen.at));
    }
    let mut status =
        advance(client, pb::AdvanceRebuildRequest { abandon, ..request.clone() }).await?;
    let began = Instant::now();
    if !wait.is_zero() && !status.awaited_hosts.is_empty() {
        out::line(&format!(
            "Waiting for these nodes to join: {}",
            status.awaited_hosts.join(", ")
        ))?;
    }
    while !status.awaited_hosts.is_empty() && began.elapsed() < wait {
        tokio::time::sleep(POLL).await;
        status = advance(client, request.clone()).await?;
    }
    if is_first_run {
        warnings::print_omitted(&chosen);
        warnings::print_not_set_back(&chosen, &status.pending, &args.abandon);
    }
    let pb::RebuildStatus { mut pending, holding, .. } = place(client, &chosen, &status).await?;
    pending.retain(|item| !item.node.is_empty());
    chosen.choose_remaining(at)?;
    let as_backed_up = |item: &pb::PendingRestore| pb::PendingRestore {
        lost_node: chosen.backup_node(item),
        ..item.clone()
    };
    chosen.source.pending = pending.iter().map(as_backed_up).collect();
    let failures = Box::pin(restore_data(client, &chosen, pending)).await?;
    // Managers do not know these stores, so a task that starts would create them empty.
    if holding && Box::pin(restore_data(client, &chosen, unrecorded)).await? > 0 {
        return Err(CliError::new("a store could not be restored, so no service was started")
            .hint("run this command again, or add `--abandon NAME` to start it empty"));
    }
    let status = advance(client, pb::AdvanceRebuildRequest { release: true, ..Default::default() });
    let status = status.await?;
    if args.keep_workers {
        warnings::print_unavailable(client).await?;
    }
    conclude(&status, failures, &lost_images)
}

/// Returns the `names` that the leader must abandon, and the unrecorded stores that remain.
async fn apply_abandon(
    client: &Client,
    chosen: &Chosen,
    names: &[String],
) -> CliResult<(Vec<String>, Vec<pb::PendingRestore>)> {
    let mut unrecorded = unrecorded_stores(client, chosen).await?;
    let mut abandon = names.to_vec();
    abandon.retain(|name| {
        !chosen.header.images.iter().any(|image| swarm::is_named(image, name))
            && unrecorded.iter().all(|store| store.name != *name)
    });
    unrecorded.retain(|store| !names.contains(&store.name));
    Ok((abandon, unrecorded))
}

/// Names the data that has no backup on purpose, and has the leader choose nodes for the rest.
async fn place(
    client: &Client,
    chosen: &Chosen,
    status: &pb::RebuildStatus,
) -> CliResult<pb::RebuildStatus> {
    if status.holding {
        warnings::print_fresh_starts(client, &chosen.header).await?;
    }
    let mut abandon = Vec::new();
    for item in &status.pending {
        match chosen.thinned_until(item) {
            Some(oldest) => warnings::print_thinned(&label(item), oldest),
            None if chosen.is_deleted(item) => warnings::print_deleted(&label(item)),
            None => continue,
        }
        abandon.push(match item.is_volume {
            true => format!("{}@{}", item.name, item.lost_host),
            false => item.name.clone(),
        });
    }
    advance(client, pb::AdvanceRebuildRequest { abandon, place: true, ..Default::default() }).await
}

fn replacements(flags: &[String]) -> CliResult<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for flag in flags {
        let pair = flag.split_once('=').filter(|(old, new)| !old.is_empty() && !new.is_empty());
        let rule = "write two host names as OLD=NEW, and name each lost node once";
        if pair.is_none_or(|(old, new)| all.insert(old.to_owned(), new.to_owned()).is_some()) {
            return Err(CliError::flag("--replace", flag, &rule));
        }
    }
    Ok(all)
}

async fn advance(
    client: &Client,
    request: pb::AdvanceRebuildRequest,
) -> CliResult<pb::RebuildStatus> {
    Ok(client.backups().advance_rebuild(request).await?.into_inner())
}

/// Succeeds only if this swarm is the result of an earlier run.
async fn already_in_swarm(client: &Client, target: &Target) -> CliResult<()> {
    let request = pb::GetBackupStatusRequest::default();
    let status = client.backups().get_backup_status(request).await?.into_inner();
    match status.earlier_sets.first() {
        Some(set) if target.check_set(set).await.is_ok() => out::line(&format!(
            "This swarm was already rebuilt from backup set {set}. Nothing was changed."
        )),
        _ => Err(CliError::new("this node is already part of a swarm").hint(
            "rebuild on a node with an empty data directory, or restore one store with `skep restore \
             store`",
        )),
    }
}

impl Chosen {
    async fn new(source: Source, state: Snapshot, header: StateHeader, at: Option<Time>) -> Self {
        let later = match source.find(&Subject::State, None).filter(|(_, it)| **it != state) {
            // Its damage may be the reason for restoring an earlier one.
            Some((set, newest)) => source.header(newest.name(set)).await.ok(),
            None => None,
        };
        Self { source, state, header, later, descendants: Vec::new(), at }
    }

    /// Lets a later run choose a time for the data that remains, and thereby one side of a branch.
    /// A first run's time stays, so that a repeated `5 minutes ago` does not move it.
    fn choose_remaining(&mut self, at: Option<Time>) -> CliResult<()> {
        let (None, Some(time)) = (self.at, at) else { return Ok(()) };
        self.source.check_time(at)?;
        self.at = at;
        out::line(&format!("Restoring the remaining data to {time}."))
    }

    /// The credentials of the set's newest state, unless that is damaged or does not list them.
    fn newest_credentials(&self) -> Option<&BTreeSet<Digest>> {
        let newest = self.source.find(&Subject::State, None);
        let is_newest = newest.is_some_and(|(_, state)| *state == self.state);
        self.later.as_ref().or(is_newest.then_some(&self.header))?.credentials.as_ref()
    }

    /// The node with the newest backup of a volume. Until the first one after a move, that is its source.
    fn backup_node(&self, item: &pb::PendingRestore) -> String {
        let moved = self.header.moves.get(&item.name).and_then(|moves| {
            let lost: Id<Node> = item.lost_node.parse().ok()?;
            self.source
                .newest_copies((&item.name, self.at), moves, &Default::default())
                .get(&lost)?
                .1
                .node
        });
        moved.map_or_else(|| item.lost_node.clone(), |node| node.to_string())
    }

    /// The backup of a pending volume, and its set.
    fn volume(&self, item: &pb::PendingRestore) -> CliResult<(&str, &Snapshot)> {
        self.source.find_volume(&item.name, Some(&self.backup_node(item)), self.at)
    }

    /// The stores that were first used after the state was uploaded.
    fn unlisted_stores(&self) -> BTreeSet<String> {
        let own = self.source.until(self.at).filter(|(set, _)| *set == self.source.own().0);
        own.filter(|(_, it)| it.ordinal > self.state.ordinal)
            .filter_map(|(_, it)| match &it.subject {
                Subject::Store(name) if !self.header.stores.contains(name) => Some(name.clone()),
                _ => None,
            })
            .collect()
    }

    /// What the swarm remembers of this choice: the state's name, and the time if there is one.
    fn describe(&self) -> String {
        let name = self.state.name(self.source.own().0);
        self.at.map_or_else(|| name.clone(), |at| format!("{name} {}", at.as_nanos()))
    }
}

/// The inverse of [`Chosen::describe`].
async fn resume(
    target: &Target,
    key: &SecretKey,
    description: &str,
    args: &BackupRestore,
) -> CliResult<Chosen> {
    // A record that 0.3.0 has stored has further lines, which name the target.
    let description = description.lines().next().unwrap_or_default();
    let (name, at) = description.split_once(' ').unwrap_or((description, ""));
    let at = at.parse().ok().map(Time::from_nanos);
    let set = name.split('/').next().unwrap_or_default();
    let state = Snapshot::parse(set, name);
    let state = state.filter(|_| args.set.as_deref().is_none_or(|asked| asked == set));
    let state = state.ok_or_else(|| {
        CliError::new(format!("this swarm is being rebuilt from backup set {set}"))
            .hint("leave out `--set`, or start again with an empty data directory")
    })?;
    let mut source = Source::of_target(target, key, set).await?;
    let header = source.header(name.to_owned()).await?;
    source.follow(&header).await?;
    let time = at.map_or_else(|| "its newest backups".to_owned(), |at| at.to_string());
    out::line(&format!("Continuing the rebuild from set {set}, to {time}."))?;
    let mut chosen = Chosen::new(source, state, header, at).await;
    chosen.find_descendants(target).await?;
    Ok(chosen)
}

/// Returns the number of items that could not be restored.
async fn restore_data(
    client: &Client,
    chosen: &Chosen,
    items: Vec<pb::PendingRestore>,
) -> CliResult<usize> {
    let mut failures = 0;
    for item in items {
        let restored = match item.is_volume {
            true => restore_volume(client, chosen, &item).await,
            false => Box::pin(restore_store(client, chosen, &item)).await,
        };
        failures += usize::from(!report("Restored", &item, restored)?);
    }
    Ok(failures)
}

/// Prints the age of an item's data, or its error. Returns whether it succeeded.
fn report(verb: &str, item: &pb::PendingRestore, outcome: CliResult<Time>) -> CliResult<bool> {
    match &outcome {
        Ok(time) => out::line(&format!("{verb} {} as of {}.", label(item), with_age(*time)))?,
        Err(error) => out::note(&format!("cannot restore {}: {error}", label(item))),
    }
    Ok(outcome.is_ok())
}

/// The unlisted stores that the managers have no record of.
async fn unrecorded_stores(client: &Client, chosen: &Chosen) -> CliResult<Vec<pb::PendingRestore>> {
    let existing = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    let mut names = chosen.unlisted_stores();
    names.retain(|name| existing.iter().all(|store| store.name != *name));
    let item =
        |name: String| pb::PendingRestore { new_name: name.clone(), name, ..Default::default() };
    Ok(names.into_iter().map(item).collect())
}

async fn restore_store(
    client: &Client,
    chosen: &Chosen,
    item: &pb::PendingRestore,
) -> CliResult<Time> {
    let (directory, time) =
        super::store_files::rebuild(&chosen.source, &item.name, chosen.at).await?;
    // Only a record whose home is lost is replaced.
    let force = !item.lost_node.is_empty() && item.new_name == item.name;
    let (name, node) = (item.new_name.clone(), item.node.clone());
    let header = pb::ImportStoreRequest { name, node, force, chunk: None };
    crate::store::import_directory(client, header, directory.path()).await.map(|_| time)
}

async fn restore_volume(
    client: &Client,
    chosen: &Chosen,
    item: &pb::PendingRestore,
) -> CliResult<Time> {
    let (set, snapshot) = chosen.volume(item)?;
    let archive = chosen.source.archive((set, snapshot));
    let (name, lost_node) = (item.name.clone(), item.lost_node.clone());
    let message = move |data: Vec<u8>| {
        let (name, lost_node) = (name.clone(), lost_node.clone());
        pb::RestoreVolumeRequest {
            name,
            lost_node,
            last: data.is_empty(),
            data,
            ..Default::default()
        }
    };
    let mut backups = client.backups();
    let restored = upload(
        move |output| io::copy(&mut archive.open()?, output).map(drop),
        |pieces| async move { backups.restore_volume(pieces.map(message)).await },
    );
    let restored =
        Box::pin(restored).await.map(|_| chosen.source.volume_time((set, snapshot), chosen.at));
    chosen.source.or_older(&snapshot.name(set), restored).await
}

/// An item as `--abandon` takes it.
fn label(item: &pb::PendingRestore) -> String {
    match StoreIdentity::split_name(&item.name) {
        _ if item.is_volume => format!("volume {}@{}", item.name, item.lost_host),
        (shared, Some(_)) if !item.lost_host.is_empty() => {
            format!("store {shared}@{}", item.lost_host)
        }
        _ => format!("store {}", item.name),
    }
}

fn conclude(status: &pb::RebuildStatus, failures: usize, lost_images: &[String]) -> CliResult<()> {
    for item in status.pending.iter().filter(|item| item.node.is_empty()) {
        out::warn(crate::warnings::waits_for_node(label(item)));
    }
    if failures > 0 {
        return Err(CliError::new(format!(
            "{failures} of the stores and volumes could not be restored; their services wait"
        ))
        .hint(
            "run this command again, with the `--to` that an error names, or with `--to now` for \
             the later data of a branch; `--abandon NAME` starts them without that data",
        ));
    }
    if !lost_images.is_empty() {
        let names = lost_images.join(", ");
        return Err(CliError::new(format!("the swarm is rebuilt without these images: {names}"))
            .hint("build or load them again, unless a registry has them"));
    }
    if !status.in_progress {
        return out::line("The swarm is rebuilt, and its services are starting.");
    }
    out::line(&format!(
        "The swarm is rebuilt, and the services whose data is complete are starting.\n\nThese lost \
         nodes have no replacement yet: {}\nJoin nodes with their host names and run this command \
         again, to restore their data and labels.\nFor another name, pass `--replace OLD=NEW`. \
         Use `--abandon OLD` for a node that will not return.\nUntil then, services that had data \
         on each node start on no other new node.",
        status.awaited_hosts.join(", ")
    ))
}
