//! The data that a service stops using, backing up or keeping.

use std::collections::BTreeSet;
use std::path::Path;

use skep_api::{
    BLOBS_DIRECTORY, BackupPlan, ExternalServer, Mount, MountKind, Note, Service, ServiceSpec,
    Task, Warnings,
};

use super::Occasion;
use crate::query::mounts::{mounted_by, source_of};
use crate::query::nodes::suits;
use crate::query::updates::replaces_tasks;
use crate::state::labels::volumes_of;
use crate::state::{BackupSettings, NodeFaults, Pin, View, name_some, warnings};
use crate::write::admit::blobs;
use crate::write::backup::chosen_volumes;

/// The volumes and host paths that `next` no longer mounts at their targets. For a removed service,
/// only the volumes count that no other service mounts.
pub(super) fn mounts(
    after: &View,
    stored: &Service,
    next: Option<&Service>,
    occasion: Occasion<'_>,
    lost: &mut Warnings,
) {
    for mount in &stored.spec.task.component.mounts {
        let Some(source) = source(mount).filter(|_| blobs::mount(&stored.spec) != Some(mount))
        else {
            continue;
        };
        let target = &mount.target;
        let Some(next) = next else {
            let is_left = is_abandoned(after, stored, mount);
            lost.notes.extend(is_left.then(|| warnings::unused_volume(source)));
            continue;
        };
        let mut kept = next.spec.task.component.mounts.iter();
        let new = kept.find(|it| Path::new(&it.target) == Path::new(target));
        let may_have_moved =
            occasion.is_interpolated() && new.is_some_and(|it| is_moved(mount, it));
        match new.and_then(self::source) {
            Some(new) if new == source => {}
            Some(new) if may_have_moved => {
                lost.dangers.push(warnings::moved_bind(&stored.spec.name, new, source, target));
            }
            Some(new) => lost.notes.push(warnings::replaced_mount(new, source, target)),
            None => lost.notes.push(warnings::removed_mount(source, target)),
        }
    }
}

/// Whether a writable bind mount has the same name in another directory, as `./data` has when the
/// client runs in another checkout.
fn is_moved(old: &Mount, new: &Mount) -> bool {
    let name = |mount: &Mount| match &mount.kind {
        MountKind::Bind { source } => Path::new(source).file_name().map(ToOwned::to_owned),
        _ => None,
    };
    !old.read_only && name(old).is_some() && name(old) == name(new)
}

fn source(mount: &Mount) -> Option<String> {
    match &mount.kind {
        MountKind::Volume { source, .. } => {
            source.as_ref().map(|name| format!("volume {}", mount.name_in(name)))
        }
        MountKind::Bind { source } => Some(source.clone()),
        MountKind::Tmpfs { .. } => None,
    }
}

/// Whether `mount` of the removed service `stored` has a volume that no service mounts.
fn is_abandoned(after: &View, stored: &Service, mount: &Mount) -> bool {
    let names = |service: &Service, spec: &ServiceSpec| {
        BTreeSet::from_iter(mounted_by(after, (service.id, ""), spec).into_iter().map(|it| it.0))
    };
    let mut alone = ServiceSpec::clone(&stored.spec);
    alone.task.component.mounts = vec![mount.clone()];
    let own = names(stored, &alone);
    !own.is_empty() && after.services().all(|it| names(it, &it.spec).is_disjoint(&own))
}

/// The blobs that stay behind. Their default volume is named after the service, so a rename, which
/// adds one of the services in `added`, starts without them.
pub(super) fn blobs(
    stored: &Service,
    next: Option<&Service>,
    added: &[&Service],
    lost: &mut Warnings,
) {
    let Some(old) = blobs::place(&stored.spec) else { return };
    if let Some(next) = next {
        return lost.notes.extend(match blobs::place(&next.spec) {
            Some(new) if new == old => None,
            Some(new) => Some(warnings::replaced_blobs(new, old)),
            None => Some(warnings::unused_blobs(old)),
        });
    }
    let places =
        added.iter().filter_map(|it| Some((it.spec.name.clone(), blobs::place(&it.spec)?)));
    let (heirs, others): (Vec<_>, Vec<_>) = places.partition(|(_, place)| *place == old);
    let fix = match blobs::mount(&stored.spec) {
        Some(_) => format!("mount that at {BLOBS_DIRECTORY}"),
        None => "name that bucket in the option `blobs`".to_owned(),
    };
    match name_some(others.into_iter().map(|it| it.0)) {
        _ if !heirs.is_empty() => {}
        Some(new) => {
            lost.dangers.push(warnings::blobs_of_old_name(&stored.spec.name, old, new, fix))
        }
        None => lost.notes.push(warnings::unused_blobs(old)),
    }
}

/// The volumes of a service that opt out of backups from now on.
pub(super) fn backups(before: &View, after: &View, stored: &Service) -> Vec<Note> {
    let opts_out = |mount: &Mount| matches!(&mount.kind, MountKind::Volume { labels, .. } if BackupPlan::is_wanted_by(labels) == Some(false));
    // Comparing the backups reads every service for every node.
    let inputs = |spec: &ServiceSpec| {
        let mounts = spec.task.component.mounts.iter().filter(|it| opts_out(it)).cloned();
        (Vec::from_iter(mounts), volumes_of(spec))
    };
    let next = after.service(stored.id).map(|it| inputs(&it.spec)).unwrap_or_default();
    if next == inputs(&stored.spec) || BackupSettings::of(after).is_none() {
        return Vec::new();
    }
    let mut lost = BTreeSet::new();
    for node in after.nodes() {
        let [old, new] = [before, after].map(|view| chosen_volumes(view, node));
        let ended =
            old.into_iter().map(|it| it.name).filter(|it| new.iter().all(|own| own.name != *it));
        lost.extend(ended.filter(|name| source_of(before, &stored.spec, name).is_some()));
    }
    lost.iter().map(warnings::ended_backups).collect()
}

/// The addresses of external servers that `new` no longer uses, as after a failover that only
/// `service update` knows of.
pub(super) fn servers(old: &ServiceSpec, new: &ServiceSpec) -> Option<Note> {
    let [old, new] = [old, new].map(|spec| {
        let bound = ExternalServer::of(spec).into_iter().flat_map(|it| it.addresses);
        let stores = spec.options().stores.values().filter_map(|it| it.redis.as_ref());
        let stores = stores.map(|it| format!("{}:{}", it.host, it.port));
        BTreeSet::from_iter(bound.map(|it| it.to_string()).chain(stores))
    });
    let lost = name_some(old.difference(&new).cloned())?;
    Some(match name_some(new.difference(&old).cloned()) {
        Some(new) => warnings::replaced_server(lost, new),
        None => warnings::removed_server(lost),
    })
}

/// Whether `task` is certain to be stopped once its service is `next`. `None` ends all.
pub(super) fn ends(view: &View, task: &Task, next: Option<&Service>) -> bool {
    let Some(next) = next else { return true };
    let is_surplus = next.replicas() == Some(0) && !next.is_asleep();
    let is_excluded =
        task.node.and_then(|it| view.node(it)).is_some_and(|it| !suits(view, next, it));
    let is_replaced = view.spec_of(task).is_some_and(|own| replaces_tasks(own, &next.spec));
    (is_surplus || is_excluded || is_replaced) && Pin::of_task(view, task).is_none()
}

/// The tasks that end although their nodes report files in their writable layers. `next` is `None`
/// if all end.
pub(super) fn layers(view: &View, stored: &Service, next: Option<&Service>) -> Option<Note> {
    let has_written = |task: &Task| {
        let faults = task.node.and_then(|node| view.get::<NodeFaults>(&node.to_string()));
        faults.is_some_and(|it| it.written_layers.contains(&task.id))
    };
    let written = view.tasks_of(stored.id).filter(|it| it.is_active() && has_written(it));
    let (ending, others): (Vec<&Task>, Vec<&Task>) = written.partition(|it| ends(view, it, next));
    // The orchestrator chooses the tasks of a scale-down later.
    let shrinks = next.is_some_and(|it| it.replicas() < stored.replicas() && !it.is_asleep());
    let (verb, tasks) =
        if ending.is_empty() && shrinks { ("may delete", others) } else { ("deletes", ending) };
    let tasks = name_some(tasks.iter().map(|task| task.short_name(&stored.spec.name)))?;
    Some(warnings::deleted_layers(verb, tasks))
}
