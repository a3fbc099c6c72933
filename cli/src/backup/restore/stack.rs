//! `skep restore stack`: deploys a stack as a backed-up state has it, after restoring its data.
//!
//! | a store or volume | without `--to`, or with `--keep-data` | with `--to` |
//! |---|---|---|
//! | exists | is kept | is replaced |
//! | is gone | is restored | is restored |
//! | has no backup from that time | a warning | a warning |
//! | cannot be restored | an error, or with `--abandon` a warning | the same |
//!
//! Data goes back to an earlier time only while the stack is stopped: see [`stop`].

use std::collections::BTreeSet;
use std::fs::File;

use skep_api::{ServiceSpec, Time};
use skep_backup::layout::{Snapshot, Subject};
use skep_backup::{StateHeader, StateImage};
use skep_wire::pb;

use super::stop::{self, StopPlan};
use super::volume::{VolumePlan, copies, mounted, ready_nodes};
use super::{Step, approve, begin, jobs, secrets, undo};
use crate::args::RestoreStack;
use crate::backup::rebuild::load_image;
use crate::backup::save::Undo;
use crate::backup_source::Source;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::objects::print_actions;
use crate::out;
use crate::progress::{self, After};
use crate::store::restore::{StorePlan, is_named};

/// A stack in a backed-up state.
struct SavedStack<'a> {
    source: &'a Source,
    set: &'a str,
    time: Time,
    header: StateHeader,
    request: pb::DeployStackRequest,
    services: Vec<ServiceSpec>,
    at: Option<Time>,
    keeps_data: bool,
    abandon: &'a [String],
}

pub(super) async fn run(client: &Client, args: &RestoreStack) -> CliResult<()> {
    let (prefix, replaces) =
        (format!("{}/", args.name), args.flags.to.is_some() && !args.keep_data);
    let is_replaced = |store: &pb::StoreInfo| replaces && store.name.starts_with(&prefix);
    let (source, at) = Box::pin(begin(client, &args.flags, None, &is_replaced)).await?;
    let saved = find(client, &source, args, at).await?;
    let step = saved.step(client).await?;
    let stores = Box::pin(saved.stores(client)).await?;
    let volumes = Box::pin(saved.volumes(client)).await?;
    let stop = Box::pin(saved.stop(client, stores.len() + volumes.len())).await?;
    stop.iter().for_each(StopPlan::print);
    let data = stores.iter().map(|it| &it.step).chain(volumes.iter().map(|it| &it.step));
    let steps = Vec::from_iter(data.chain([&step]));
    if !approve(&steps, &args.flags)? {
        return Ok(());
    }
    let mut archives = Vec::new();
    for volume in &volumes {
        let archive = saved.or_abandon("volume", &volume.name, volume.download(&source).await)?;
        archives.extend(archive.map(|archive| (volume, archive)));
    }
    Box::pin(saved.load_images(client)).await?;
    // No data is replaced for a stack that the managers would refuse.
    let trial = pb::DeployStackRequest { dry_run: true, ..saved.request.clone() };
    client.control().deploy_stack(trial).await?;
    let (undo, mut undo_time) = (undo(&args.flags), None);
    let replaced = Vec::from_iter(stores.iter().filter_map(StorePlan::replaced));
    if steps.iter().any(|step| step.exists) {
        undo_time = undo.save(client, replaced.clone(), true).await?.map(|saved| saved.time);
    }
    let restored = Box::pin(async {
        let mut data_time = undo_time;
        if let Some(stop) = &stop {
            if let Some(command) = undo_time.map(|time| undo.command("stack", &args.name, time)) {
                out::note(&format!(
                    "If this restore is interrupted, repeat it. To go back instead, undo each store \
                     and volume that it has restored, and then run `{command}`"
                ));
            }
            stop.apply(client).await?;
            if undo_time.is_some() {
                // The tasks wrote until they stopped.
                let again = undo.save(client, replaced, false).await;
                data_time = again.map_err(|it| CliError::new(it.message))?.map(|it| it.time);
            }
        }
        replace_data(client, (&stores, archives), &undo, data_time).await?;
        if let Some(stop) = &stop {
            stop.finish(client).await?;
        }
        CliResult::Ok(client.control().deploy_stack(saved.request.clone()).await?.into_inner())
    })
    .await;
    if let Some(time) = undo_time.filter(|_| step.exists) {
        undo.print("stack", &args.name, time);
    }
    let done = restored.map_err(|error| if stop.is_some() { unfinished(error) } else { error })?;
    done.warnings.iter().for_each(|warning| out::note(warning));
    print_actions(&done.actions)?;
    let started = progress::wait_for_actions(client, &done.actions, After::Change, args.waiting);
    Box::pin(started).await
}

/// Each item gets its own undo command, which touches nothing that was kept or not yet replaced.
async fn replace_data(
    client: &Client,
    (stores, volumes): (&[StorePlan], Vec<(&VolumePlan, File)>),
    undo: &Undo,
    undo_time: Option<Time>,
) -> CliResult<()> {
    for store in stores {
        if let Some((name, time)) = store.replaced().zip(undo_time) {
            undo.print("store", &name, time);
        }
        out::line(&format!("Restored store {}.", store.apply(client).await?))?;
    }
    for (volume, archive) in volumes {
        let saved = Box::pin(volume.apply(client, archive, undo_time.map(Some))).await?;
        if let Some(time) = saved {
            undo.print("volume", &volume.destination(), time);
        } else if undo_time.is_some() && volume.step.exists {
            let name = &volume.name;
            out::note(&format!(
                "warning: volume {name} was not saved, because its node needs an upgrade"
            ));
        }
    }
    Ok(())
}

fn unfinished(error: CliError) -> CliError {
    let fix = error.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
    error.hint(format!("{fix}stopped services stay so until you repeat or undo this restore"))
}

/// The last readable state up to `at` that has the stack, and not in the middle of a restore.
async fn find<'a>(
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
                out::note(&format!("warning: skipping the state of {}: {error}", state.time));
                damage.get_or_insert(error);
                continue;
            }
            read => read?,
        };
        has_read_one = true;
        let found = stacks.into_iter().find(|(request, _)| request.stack == *name);
        let Some((mut request, tenant)) = found else { continue };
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
        if services.iter().any(stop::is_interrupted) {
            continue;
        }
        at.into_iter().for_each(|at| warn_if_thinned(source, (set, state), at));
        let existing = crate::stack::list_services(client, name).await?;
        secrets::keep_current(client, &existing, &mut request.secrets, &mut services).await?;
        let existing = Vec::from_iter(existing.iter().map(|it| it.spec.name.as_str()));
        let (deployed, notes) = jobs::without_runs(&services, &existing);
        notes.iter().for_each(|note| out::note(note));
        for spec in deployed.iter().filter(|it| !it.task.component.image.contains('@')) {
            let (name, image) = (&spec.name, &spec.task.component.image);
            out::note(&format!(
                "warning: service {name} had no digest, so it runs today's {image}"
            ));
        }
        request.services = deployed.iter().map(Into::into).collect();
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
            abandon: &args.abandon,
        });
    }
    if let Some(error) = damage.filter(|_| !has_read_one) {
        return Err(error);
    }
    let when = at.map(|at| format!(" up to {at}")).unwrap_or_default();
    Err(CliError::new(format!("stack {name} has no backup{when}"))
        .hint("`skep backup ls --key-file FILE` lists the stacks"))
}

async fn is_tenant(client: &Client, name: &str) -> CliResult<bool> {
    let listed = client.tenants().list_tenants(pb::ListTenantsRequest::default()).await?;
    Ok(listed.into_inner().tenants.iter().flat_map(|tenant| &tenant.stacks).any(|it| it == name))
}

impl SavedStack<'_> {
    /// Names an item that cannot be restored. Only the user may let services start without it.
    fn or_abandon<T>(&self, kind: &str, name: &str, outcome: CliResult<T>) -> CliResult<Option<T>> {
        let Err(error) = outcome else { return outcome.map(Some) };
        let message = format!("cannot restore {kind} {name}: {}", error.message);
        if self.abandon.iter().any(|it| it == name) {
            out::note(&format!("warning: {message}; the stack is restored without this backup"));
            return Ok(None);
        }
        let fix = error.hint.map(|hint| format!("{hint}; or ")).unwrap_or_default();
        Err(CliError::new(message).hint(format!("{fix}add `--abandon {name}` to restore the rest")))
    }

    async fn step(&self, client: &Client) -> CliResult<Step> {
        let pb::DeployStackRequest { stack, services, secrets, configs, .. } = &self.request;
        let (services, secrets, configs) = (services.len(), secrets.len(), configs.len());
        let what =
            format!("stack {stack} (services: {services}, secrets: {secrets}, configs: {configs})");
        let exists = !crate::stack::list_services(client, stack).await?.is_empty();
        Ok(Step { what, exists, time: self.time })
    }

    /// Plans the stop, if any of these `items` goes back in time or a restore was interrupted.
    async fn stop(&self, client: &Client, items: usize) -> CliResult<Option<StopPlan>> {
        let stack = &self.request.stack;
        let present = crate::stack::list_services(client, stack).await?;
        let is_interrupted = present.iter().any(|it| stop::is_interrupted(&it.spec));
        if is_interrupted {
            out::note(
                "warning: an interrupted restore may have replaced some data already; only the undo \
                 commands that it printed bring that data back",
            );
        }
        let goes_back = items > 0 && self.at.is_some() && !present.is_empty();
        if !goes_back && !is_interrupted {
            return Ok(None);
        }
        let deployed = Vec::from_iter(self.request.services.iter().map(|it| it.name.as_str()));
        StopPlan::new(client, stack, (&self.services, &deployed), self.abandon).await.map(Some)
    }

    async fn stores(&self, client: &Client) -> CliResult<Vec<StorePlan>> {
        let existing = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner();
        let mut names = self.header.stores.clone();
        // A store may have been first used after the state was uploaded.
        names.extend(self.source.until(self.at).filter_map(|(_, it)| match &it.subject {
            Subject::Store(name) if it.time > self.time => Some(name.clone()),
            _ => None,
        }));
        let prefix = format!("{}/", self.request.stack);
        let mut plans = Vec::new();
        for name in names.iter().filter(|name| name.starts_with(&prefix)) {
            if self.keeps_data && existing.stores.iter().any(|store| is_named(store, name)) {
                out::note(&format!("Keep store {name}"));
            } else if self.source.find(&Subject::Store(name.clone()), self.at).is_none() {
                out::note(&without_backup("store", name));
            } else {
                let plan = StorePlan::new(client, self.source, name, self.at, name, None).await;
                plans.extend(self.or_abandon("store", name, plan)?);
            }
        }
        for store in existing.stores.iter().filter(|it| it.name.starts_with(&prefix)) {
            if !self.keeps_data && !names.iter().any(|name| is_named(store, name)) {
                out::note(&format!("warning: store {} is newer, and keeps its data", store.name));
            }
        }
        Ok(plans)
    }

    async fn volumes(&self, client: &Client) -> CliResult<Vec<VolumePlan>> {
        let ready = Vec::from_iter(ready_nodes(client).await?.iter().map(|it| it.id.to_string()));
        let named = self.services.iter().flat_map(mounted);
        let mut plans = Vec::new();
        for pattern in BTreeSet::from_iter(named) {
            let mut saved = self.header.volumes.clone();
            saved.extend(self.source.until(self.at).filter_map(|(_, it)| match &it.subject {
                Subject::Volume(name, node) if it.time > self.time => Some((name.clone(), *node)),
                _ => None,
            }));
            saved.retain(|(name, _)| is_instance(pattern, name, &self.request.stack));
            if saved.is_empty() && (!self.keeps_data || copies(client, pattern).await?.is_empty()) {
                out::note(&without_backup("volume", pattern));
            }
            for (name, node) in &saved {
                let found = self.source.find(&Subject::Volume(name.clone(), *node), self.at);
                if self.keeps_data
                    && is_held(&node.to_string(), &copies(client, name).await?, &ready)
                {
                    out::note(&format!("Keep volume {name}"));
                } else if let Some(backup) = found {
                    let plan = match self.source.check_branch(backup, self.at) {
                        Ok(()) => VolumePlan::new(client, backup, name, None).await,
                        Err(error) => Err(error),
                    };
                    let Some(plan) = self.or_abandon("volume", name, plan)? else { continue };
                    if plans.iter().any(|other| plan.has_destination_of(other)) {
                        return Err(CliError::new(format!(
                            "several backups of volume {name} would go to one node"
                        ))
                        .hint(format!(
                            "run `skep restore volume {name}@HOST`, then add `--keep-data`"
                        )));
                    }
                    plans.push(plan);
                } else {
                    out::note(&without_backup("volume", name));
                }
            }
        }
        Ok(plans)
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

/// Whether a mount's source, which may be a template, names this volume of the stack.
fn is_instance(source: &str, volume: &str, stack: &str) -> bool {
    let (Some((start, _)), Some((_, end))) = (source.split_once("{{"), source.rsplit_once("}}"))
    else {
        return source == volume;
    };
    volume.starts_with(if start.is_empty() { stack } else { start }) && volume.ends_with(end)
}

fn warn_if_thinned(source: &Source, (set, state): (&str, &Snapshot), at: Time) {
    let own = source.snapshots().filter(|it| it.0 == set).map(|it| it.1);
    if may_lack_later_state(own, state, at) {
        out::note(&format!(
            "warning: the backups may no longer have every state between {} and {at}; a deploy in \
             that time is not restored, although its data is",
            state.time
        ));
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
    later.sort_by_key(|it| it.ordinal);
    later.windows(2).any(|two| two[0].time < at && two[1].ordinal > two[0].ordinal + 1)
}

fn without_backup(kind: &str, name: &str) -> String {
    format!("warning: {kind} {name} has no backup from that time; if it is gone, it starts empty")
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
