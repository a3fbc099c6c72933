//! `skep restore stack`: deploys a stack as a backed-up state has it, after restoring its data.
//!
//! | a store or volume | without `--to`, or with `--keep-data` | with `--to` |
//! |---|---|---|
//! | exists | is kept | is replaced |
//! | is gone, or is a store whose files are missing | is restored | is restored |
//! | has no backup from that time | a warning | a warning |
//! | is a volume that the restore to `--undo` did not replace | | is kept |
//! | is a volume of another stack that exists, as the leader says | is kept | is kept, with a warning |
//! | cannot be restored | an error, or with `--abandon` a warning | the same |
//!
//! This module reads the backups. The leader performs the restore (`operation`), unless a stack that
//! exists keeps its data (`by_deploy`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use skep_api::{Id, Node, Note, OrderBy, Service, ServiceSpec, Time};
use skep_backup::layout::{Snapshot, Subject};
use skep_backup::{StateHeader, StateImage};
use skep_wire::pb;
use skep_wire::pb::store_details::State;

use super::store::StorePlan;
use super::undo::Undo;
use super::volume::{self, VolumePlan, ready_nodes};
use super::{Step, approve, maintenance, secrets};
use crate::args::RestoreStack;
use crate::backup::mounts::{self, mounted};
use crate::backup::rebuild::load_image;
use crate::backup_save::is_named;
use crate::backup_source::{Source, displaced};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// A stack in a backed-up state.
pub(super) struct SavedStack<'a> {
    pub(super) args: &'a RestoreStack,
    pub(super) source: &'a Source,
    set: &'a str,
    time: Time,
    header: StateHeader,
    pub(super) request: pb::DeployStackRequest,
    pub(super) services: Vec<ServiceSpec>,
    pub(super) runs: Vec<u8>,
    /// The stack's services now.
    pub(super) present: Vec<Service>,
    pub(super) at: Option<Time>,
    pub(super) keeps_data: bool,
}

/// The data to restore.
pub(super) struct Data {
    pub(super) stores: Vec<StorePlan>,
    pub(super) volumes: Vec<VolumePlan>,
    /// One for each volume, once they are downloaded.
    pub(super) archives: Vec<File>,
}

impl Data {
    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.stores.iter().map(|it| &it.step).chain(self.volumes.iter().map(|it| &it.step))
    }

    /// Whether any of it takes the place of present data.
    pub(super) fn replaces(&self) -> bool {
        self.steps().any(|step| step.exists)
    }

    /// Volumes are first saved for an undo to `undo_time`. With `undo`, each item gets its own undo
    /// command. `check` precedes each item.
    pub(super) async fn replace<F: Future<Output = CliResult<()>>>(
        self,
        client: &Client,
        (undo, undo_time): (Option<&Undo>, Option<Time>),
        check: impl Fn() -> F,
    ) -> CliResult<()> {
        for store in &self.stores {
            check().await?;
            if let (Some(undo), Some(name), Some(time)) = (undo, store.replaced(), undo_time) {
                undo.print("store", &name, time);
            }
            out::line(&format!("Restored store {}.", store.apply(client).await?))?;
        }
        for (volume, archive) in self.volumes.iter().zip(self.archives) {
            check().await?;
            let saved = Box::pin(volume.apply(client, archive, undo_time.map(Some))).await;
            let saved = saved.map_err(|error| CliError {
                message: format!("volume {}: {}", volume.name, error.message),
                ..error
            })?;
            if let Some((undo, time)) = undo.zip(saved) {
                undo.print("volume", &volume.destination(), time);
            } else if saved.is_none() && undo_time.is_some() && volume.step.exists {
                let name = &volume.name;
                out::warn(warnings::unsaved_volume(name));
            }
        }
        Ok(())
    }
}

/// The last readable state up to `at` that has the stack, with its own specs.
pub(super) async fn find<'a>(
    client: &Client,
    source: &'a Source,
    args: &'a RestoreStack,
    at: Option<Time>,
) -> CliResult<SavedStack<'a>> {
    let name = &args.name;
    let (mut damage, mut has_read_one) = (None, false);
    for (set, state) in source.until(at).filter(|(_, it)| it.subject == Subject::State) {
        source.interruption.clear();
        let (header, stacks) = match source.stacks(state.name(set)).await {
            Err(error) if !source.interruption.has_occurred() => {
                out::warn(warnings::unreadable_state(state.time, &error));
                damage.get_or_insert(error);
                continue;
            }
            read => read?,
        };
        has_read_one = true;
        let found = stacks.iter().find(|it| it.deploy.iter().any(|it| it.stack == *name));
        let Some(pb::BackedUpStack { deploy, tenant, runs, warnings, .. }) = found.cloned() else {
            continue;
        };
        let mut request = deploy.unwrap_or_default();
        let has_same_owner = match &tenant {
            Some(tenant) => source.tenants.contains(tenant),
            None => !is_tenant(client, name).await?,
        };
        if !has_same_owner {
            return Err(CliError::new(format!("stack {name} had another owner at {}", state.time))
                .hint("a stack is restored only for its owner; deploy it from its compose file"));
        }
        let services = request.services.drain(..).map(ServiceSpec::try_from);
        let mut services = services.collect::<Result<Vec<_>, _>>()?;
        if services.iter().any(is_interrupted) {
            continue;
        }
        at.into_iter().for_each(|at| warn_if_thinned(source, (set, state), at));
        warnings.iter().for_each(|warning| out::warn(warnings::condition(warning)));
        let present = crate::stack::list_services(client, name).await?;
        secrets::keep_current(client, &present, &mut request.secrets, &mut services).await?;
        let routes = present.iter().flat_map(|it| it.spec.options().routes.clone());
        let kept = maintenance::keep(&Vec::from_iter(routes), &mut services);
        kept.iter().for_each(|line| out::note(line));
        warn_of_unpinned(&services);
        request.services = services.iter().map(Into::into).collect();
        let (time, keeps_data) = (state.time, args.keep_data || at.is_none());
        return Ok(SavedStack {
            source,
            set,
            time,
            header,
            request,
            services,
            at,
            keeps_data,
            runs,
            present,
            args,
        });
    }
    if let Some(error) = damage.filter(|_| !has_read_one) {
        return Err(error);
    }
    let when = at.map(|at| format!(" up to {at}")).unwrap_or_default();
    Err(CliError::new(format!("stack {name} has no backup{when}"))
        .hint("`skep backup ls --key-file FILE` lists the stacks"))
}

/// Whether the spec was backed up while a client of 0.5.0 had stopped its service for a restore.
fn is_interrupted(spec: &ServiceSpec) -> bool {
    spec.task.placement.constraints.iter().any(|it| it == "node.id==restore-in-progress")
}

fn warn_of_unpinned(services: &[ServiceSpec]) {
    let with_images = services.iter().filter(|it| !skep_api::ExternalServer::is_bound(it));
    for spec in with_images.filter(|it| !it.task.component.image.contains('@')) {
        let (name, image) = (&spec.name, &spec.task.component.image);
        out::warn(warnings::unpinned_image(name, image));
    }
}

async fn is_tenant(client: &Client, name: &str) -> CliResult<bool> {
    let listed = client.hosting().list_tenants(pb::ListTenantsRequest::default()).await?;
    Ok(listed.into_inner().tenants.iter().flat_map(|tenant| &tenant.stacks).any(|it| it == name))
}

impl SavedStack<'_> {
    /// Names an item that cannot be restored. Only the user may let services start without it.
    fn or_abandon<T>(&self, kind: &str, name: &str, outcome: CliResult<T>) -> CliResult<Option<T>> {
        let Err(error) = outcome else { return outcome.map(Some) };
        let message = format!("cannot restore {kind} {name}: {}", error.message);
        if self.args.abandon.iter().any(|it| it == name) {
            out::warn(warnings::abandoned(message));
            return Ok(None);
        }
        let fix = error.hint.map(|hint| format!("{hint}; or ")).unwrap_or_default();
        Err(CliError::new(message).hint(format!("{fix}add `--abandon {name}` to restore the rest")))
    }

    /// Whether any data returns to an earlier time.
    pub(super) fn goes_back(&self, data: &Data) -> bool {
        self.at.is_some() && data.steps().next().is_some()
    }

    /// Shows the plan. If it is approved, fetches the volumes and images, and returns true.
    pub(super) async fn prepare(&self, client: &Client, data: &mut Data) -> CliResult<bool> {
        let pb::DeployStackRequest { stack, services, secrets, configs, .. } = &self.request;
        let (services, secrets, configs) = (services.len(), secrets.len(), configs.len());
        let what =
            format!("stack {stack} (services: {services}, secrets: {secrets}, configs: {configs})");
        let step = Step { what, exists: !self.present.is_empty(), time: self.time };
        if !approve(&Vec::from_iter(data.steps().chain([&step])), &self.args.flags)? {
            return Ok(false);
        }
        for volume in std::mem::take(&mut data.volumes) {
            let downloaded = volume.download(self.source).await;
            if let Some(archive) = self.or_abandon("volume", &volume.name, downloaded)? {
                data.volumes.push(volume);
                data.archives.push(archive);
            }
        }
        Box::pin(self.load_images(client)).await?;
        Ok(true)
    }

    pub(super) async fn stores(&self, client: &Client) -> CliResult<Vec<StorePlan>> {
        let mut listed = crate::store::list(client).await?;
        listed.retain(|it| !matches!(it.state(), State::Missing | State::Unclaimed));
        let existing = Vec::from_iter(listed.into_iter().filter_map(|it| it.info));
        let mut names = self.header.stores.clone();
        // A store may have been first used after the state was uploaded.
        names.extend(self.source.until(self.at).filter_map(|(_, it)| match &it.subject {
            Subject::Store(name) if it.time > self.time => Some(name.clone()),
            _ => None,
        }));
        let prefix = format!("{}/", self.request.stack);
        let mut plans = Vec::new();
        for name in names.iter().filter(|name| name.starts_with(&prefix)) {
            if let Some(kept) = existing.iter().find(|it| self.keeps_data && is_named(it, name)) {
                let remark = if kept.available { "" } else { ", whose node is not available" };
                out::note(&format!("Keep store {name}{remark}"));
                kept.warnings.iter().for_each(|it| out::warn(warnings::condition(it)));
            } else if self.source.find(&Subject::Store(name.clone()), self.at).is_none() {
                out::note(&without_backup("store", name));
            } else {
                let plan = StorePlan::new(client, self.source, name, self.at, name, None).await;
                plans.extend(self.or_abandon("store", name, plan)?);
            }
        }
        for store in existing.iter().filter(|it| it.name.starts_with(&prefix)) {
            if !self.keeps_data && !names.iter().any(|name| is_named(store, name)) {
                out::warn(warnings::later_store(&store.name));
            }
        }
        Ok(plans)
    }

    /// The volumes that have a backup or exist and that `specs` mount, each with its source in the mount.
    async fn sources<'s>(
        &self,
        client: &Client,
        specs: impl Iterator<Item = &'s ServiceSpec>,
        present: &[pb::Volume],
    ) -> CliResult<BTreeMap<String, String>> {
        let saved = self.source.snapshots().filter_map(|(_, it)| match &it.subject {
            Subject::Volume(name, _) => Some(name),
            _ => None,
        });
        let listed = self.header.volumes.iter().map(|(name, _)| name);
        let names = saved.chain(listed).chain(present.iter().map(|it| &it.name)).cloned();
        mounts::sources(client, &Vec::from_iter(specs), names).await
    }

    /// Those of the `own` volumes that were backed up at that time, each with its nodes.
    fn saved_volumes(
        &self,
        own: &BTreeMap<String, String>,
    ) -> BTreeMap<String, BTreeSet<Id<Node>>> {
        let is_own = |name: &str| own.contains_key(name);
        let mut saved = self.header.volumes.clone();
        saved.retain(|(name, _)| is_own(name));
        for backup in self.source.until(self.at).filter(|(_, it)| it.time > self.time) {
            if let Subject::Volume(name, node) = &backup.1.subject
                && (is_own(name) || (self.args.undo && self.was_replaced(backup)))
            {
                saved.extend([(name.clone(), *node)]);
            }
        }
        let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, node) in &saved - &self.header.earlier {
            nodes.entry(name).or_default().insert(node);
        }
        nodes
    }

    /// The nodes of the separate volumes that were backed up on `nodes`. Leftovers come last, because
    /// a task on yet another node follows the first volume that is restored.
    fn holders(
        &self,
        name: &str,
        nodes: &BTreeSet<Id<Node>>,
        moves: &BTreeMap<Id<Node>, Id<Node>>,
    ) -> Vec<Id<Node>> {
        let (mut nodes, mut seen) = (Vec::from_iter(nodes), BTreeSet::new());
        nodes.order_by_key(|node| self.header.leftovers.contains(&(name.to_owned(), **node)));
        let moved = nodes.into_iter().map(|node| *moves.get(node).unwrap_or(node));
        moved.filter(|node| seen.insert(*node)).collect()
    }

    /// Whether `backup` has the files that the restore at that time replaced.
    fn was_replaced(&self, backup: (&str, &Snapshot)) -> bool {
        self.source.undo_for(backup, self.at) == Some(true)
    }

    pub(super) async fn volumes(&self, client: &Client) -> CliResult<Vec<VolumePlan>> {
        let ready = Vec::from_iter(ready_nodes(client).await?.iter().map(|it| it.id.to_string()));
        let present = volume::present(client).await?;
        let own = self.sources(client, self.services.iter(), &present).await?;
        let saved = self.saved_volumes(&own);
        let (mut plans, foreign) = (Vec::<VolumePlan>::new(), self.foreign(client).await?);
        for (name, nodes) in &saved {
            let mut moves = crate::volume::moved_to(client, name).await?;
            // The swarm forgets the moves of a volume with its last copy.
            if moves.is_empty() && present.iter().all(|it| it.name != *name) {
                moves = self.header.moves.get(name).cloned().unwrap_or_default();
            }
            let current = crate::volume::current_nodes(client, name).await?;
            let displaced = displaced(&self.header, name, &moves);
            let ignored = displaced.clone().unwrap_or_default();
            let backups = self.source.newest_copies((name, self.at), &moves, &ignored);
            let copies = Vec::from_iter(present.iter().filter(|it| it.name == *name).cloned());
            let holders = self.holders(name, nodes, &moves);
            for node in &holders {
                let found = backups.get(node).copied();
                let is_spared = self.args.undo && !found.is_some_and(|it| self.was_replaced(it));
                let exists =
                    is_held(&current.get(node).unwrap_or(node).to_string(), &copies, &ready);
                let rival = foreign.get(name).filter(|_| exists && !self.args.undo);
                if (self.keeps_data || is_spared) && exists {
                    out::note(&format!("Keep volume {name}"));
                } else if let Some(owner) = rival {
                    out::warn(warnings::shared_volume(name, owner));
                } else if let Some(backup) = found {
                    let plan = Box::pin(self.volume(client, name, backup)).await;
                    let Some(mut plan) = self.or_abandon("volume", name, plan)? else { continue };
                    let others = holders.iter().filter(|it| *it != node);
                    plan.separate.extend(others.map(|it| current.get(it).unwrap_or(it)));
                    let earlier = plans.iter().filter(|it| it.name == *name);
                    plan.separate.extend(earlier.map(|it| it.node));
                    if displaced.is_none() || plans.iter().any(|it| plan.has_destination_of(it)) {
                        return Err(several_backups(name));
                    }
                    plans.push(plan);
                } else {
                    out::note(&without_backup("volume", name));
                }
            }
        }
        let known = saved.keys().chain(present.iter().map(|it| &it.name));
        let known = BTreeSet::from_iter(known.filter_map(|name| own.get(name)).map(String::as_str));
        let missing = &BTreeSet::from_iter(self.services.iter().flat_map(mounted)) - &known;
        missing.iter().for_each(|source| out::note(&without_backup("volume", source)));
        if !self.keeps_data && !self.args.undo {
            let is_told = |name: &str| saved.contains_key(name) && foreign.contains_key(name);
            let rest = Vec::from_iter(present.iter().filter(|it| !is_told(&it.name)).cloned());
            self.warn_of_later_files(client, &rest, &plans).await?;
        }
        Ok(plans)
    }

    /// The volumes that keep their data, each with the service or stack outside that it is kept for.
    async fn foreign(&self, client: &Client) -> CliResult<BTreeMap<String, String>> {
        let mut request = pb::ListForeignVolumesRequest::default();
        (request.stack, request.services) = (self.args.name.clone(), self.request.services.clone());
        let listed = client.backups().list_foreign_volumes(request).await?;
        Ok(listed.into_inner().owners.into_iter().collect())
    }

    async fn volume(
        &self,
        client: &Client,
        name: &str,
        backup: (&str, &Snapshot),
    ) -> CliResult<VolumePlan> {
        self.source.check_branch(backup, self.at)?;
        let mut plan = VolumePlan::new(client, backup, name, None, &self.request.services).await?;
        plan.step.time = self.source.volume_time(backup, self.at);
        Ok(plan)
    }

    /// Names each of the stack's volumes that does not go back with the others.
    async fn warn_of_later_files(
        &self,
        client: &Client,
        present: &[pb::Volume],
        plans: &[VolumePlan],
    ) -> CliResult<()> {
        let nodes = ready_nodes(client).await?;
        let specs = self.services.iter().chain(self.present.iter().map(|it| &*it.spec));
        let own = self.sources(client, specs, present).await?;
        for pb::Volume { name, node, .. } in present {
            let is_replaced = plans.iter().any(|it| it.destination() == format!("{name}@{node}"));
            if !is_replaced && own.contains_key(name) {
                let moves = crate::volume::current_nodes(client, name).await?;
                if moves.keys().any(|old| old.to_string() == *node) {
                    continue;
                }
                let host = nodes.iter().find(|it| it.id.to_string() == *node);
                let host = host.map_or(node, |it| &it.description.hostname);
                out::warn(warnings::copy_not_restored(name, host));
            }
        }
        Ok(())
    }

    /// Loads the stack's images that are gone, and moves no tag that exists.
    async fn load_images(&self, client: &Client) -> CliResult<()> {
        let blobs = self.source.blobs(self.set).await?;
        let exists = async |name: &str| client.json(&format!("/images/{name}/json")).await.is_ok();
        for image in &self.header.images {
            let digest = image.digest.to_string();
            let mut used = self.services.iter().map(|spec| &spec.task.component.image);
            if !used.any(|it| it.ends_with(&digest) || image.names.contains(it))
                || exists(&digest).await
            {
                continue;
            }
            let mut names = Vec::new();
            for name in &image.names {
                if !exists(name).await {
                    names.push(name.clone());
                }
            }
            let name = image.names.first().unwrap_or(&digest);
            let image = StateImage::new(image.digest, names, image.blobs.clone());
            self.or_abandon("image", name, load_image(client, self.source, &blobs, &image).await)?;
        }
        Ok(())
    }
}

/// Whether the volume that `node` had exists. Another node's counts only if `node` is not ready,
/// because an interrupted restore may have brought back some of the copies.
fn is_held(node: &String, copies: &[pb::Volume], ready: &[String]) -> bool {
    copies.iter().any(|copy| copy.node == *node || !ready.contains(node))
}

fn warn_if_thinned(source: &Source, (set, state): (&str, &Snapshot), at: Time) {
    let own = source.snapshots().filter(|it| it.0 == set).map(|it| it.1);
    if may_lack_later_state(own, state, at) {
        out::warn(warnings::thinned_states(state.time, at));
    }
}

/// Whether retention may have thinned out a state that followed `state` before `at`. Each upload to
/// a set takes the next ordinal, so a deleted one leaves a gap.
fn may_lack_later_state<'a>(
    set: impl Iterator<Item = &'a Snapshot>,
    state: &Snapshot,
    at: Time,
) -> bool {
    let mut later = Vec::from_iter(set.filter(|it| it.ordinal >= state.ordinal));
    later.order_by_key(|it| it.ordinal);
    later.windows(2).any(|two| two[0].time < at && two[1].ordinal > two[0].ordinal + 1)
}

fn several_backups(name: &str) -> CliError {
    CliError::new(format!("several backups of volume {name} would go to one node"))
        .hint(format!("run `skep restore volume {name}@HOST`, then add `--keep-data`"))
}

fn without_backup(kind: &str, name: &str) -> Note {
    let fate = if kind == "volume" { "see `skep problems`" } else { "it starts empty" };
    warnings::without_backup(kind, name, fate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_in_the_ordinals_before_the_time_may_hide_a_state() {
        let set =
            [1, 3, 4, 7].map(|it| Snapshot::new(Subject::State, it, Time::from_secs(it * 10)));
        let may_lack = |index: usize, at| {
            may_lack_later_state(set.iter().rev(), &set[index], Time::from_secs(at))
        };
        assert!(may_lack(0, 11) && may_lack(2, 69));
        assert!(!may_lack(0, 10) && !may_lack(1, 39) && !may_lack(3, 99));
    }

    #[test]
    fn a_repeated_restore_brings_back_the_remaining_copies_of_a_volume() {
        let nodes = ["restored", "remaining", "lost"].map(str::to_owned);
        let copies = [pb::Volume { node: nodes[0].clone(), ..Default::default() }];
        let held = nodes.each_ref().map(|node| is_held(node, &copies, &nodes[..2]));
        assert_eq!(held, [true, false, true]);
    }
}
