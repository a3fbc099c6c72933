//! The records of volumes as Skep 0.3.0 to 0.6.0 store them: a [`VolumeHome`] for each slot, and an
//! [`OldVolume`] for each copy that has moved. Before that, only the task history tells.
//!
//! The leader's first pass [converts](migrate) them. Until then, and in the state of a backup, each
//! [`Volume`] is derived when it is read. Nothing writes these records.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use skep_api::membership::PROTOCOL_LEVEL;
use skep_api::{Id, Mode, Node};

use super::{has_sibling, last_run, ran_at, slot_of};
use crate::query::mounts::{Mounts, has_volumes};
use crate::query::moves::active;
use crate::state::labels::named_volumes;
use crate::state::{
    Change, CopyCause, EarlierCopy, HeldVolume, NodeVolumes, OldVolume, View, Volume, VolumeHome,
    copy_key,
};

/// The feature level from which a stored state has the homes of its slots.
const HOMES_SINCE: u32 = 6;

type Table = BTreeMap<(String, Id<Node>), Volume>;

/// The volumes of one name, or all.
pub(crate) fn read(view: &View, only: Option<&str>) -> Vec<Volume> {
    let (mut table, mut left) = (Table::new(), Vec::new());
    let is_wanted = |name: &str| only.is_none_or(|only| only == name);
    for (key, home) in homes(view) {
        // An emptied home keeps the slot's older tasks from bringing its volumes back.
        let removed = home.volumes.is_empty().then(|| last_home(view, &key)).flatten();
        let names = removed.as_ref().map_or(&home.volumes, |it| &it.volumes);
        for name in names.iter().filter(|it| is_wanted(it)) {
            let volume = entry(view, &mut table, name, home.node);
            (volume.stack, volume.tenant) = (home.stack.clone(), home.tenant.clone());
            volume.hostname.clone_from(&home.hostname);
            volume.is_removed = removed.is_some() && (volume.slots.is_empty() || volume.is_removed);
            volume.slots.insert(key.to_string(), home.since_ns);
            volume.bound_ns = volume.bound_ns.max(home.is_binding.then_some(home.since_ns));
            for node in home.missed.iter().chain(home.earlier.iter().rev()) {
                volume.note(*node, CopyCause::Left).slots.insert(key.to_string());
                left.push((name.clone(), *node, key.to_string()));
            }
        }
    }
    for (key, OldVolume { successor }) in view.all::<OldVolume>() {
        let Some((name, node)) = key.rsplit_once('@').filter(|it| is_wanted(it.0)) else {
            continue;
        };
        let Ok(node) = node.parse() else { continue };
        let volume = entry(view, &mut table, name, *successor);
        volume.is_removed |= volume.slots.is_empty() && is_gone(view, name, *successor);
        volume.note(node, CopyCause::Moved);
    }
    for (name, node, key) in left {
        let named = table.values().filter(|it| it.name == name);
        if view.get::<OldVolume>(&copy_key(&name, node)).is_none() && has_sibling(view, &key, named)
        {
            entry(view, &mut table, &name, node).is_removed |= is_gone(view, &name, node);
        }
    }
    for Volume { name, node, earlier, .. } in table.values_mut() {
        earlier.retain(|it| it.node != *node);
        earlier.iter_mut().for_each(|it| it.is_removed = is_gone(view, name, it.node));
    }
    table.into_values().collect()
}

/// Stores the derived volumes, and then removes the earlier records. It can be repeated after any
/// of its changes. A copy that those records do not explain is noted as `Unknown`.
pub(crate) fn migrate(view: &View) -> Vec<Change> {
    let is_due = view.level() < HOMES_SINCE
        || view.all::<VolumeHome>().next().is_some()
        || view.all::<OldVolume>().next().is_some();
    if !is_due {
        return Vec::new();
    }
    let (all, mut changes) = (view.volumes(), Vec::new());
    let mut unexplained = BTreeMap::<&str, Vec<(Id<Node>, &HeldVolume)>>::new();
    let known = all.iter().flat_map(|volume| {
        let nodes = volume.earlier.iter().map(|it| it.node).chain([volume.node]);
        nodes.map(|node| (volume.name.as_str(), node))
    });
    let known = BTreeSet::from_iter(known);
    let global =
        view.services().filter(|it| matches!(it.spec.mode, Mode::Global | Mode::GlobalJob));
    let per_node = BTreeSet::from_iter(global.flat_map(|it| named_volumes(&it.spec)));
    for (node, reported) in view.all::<NodeVolumes>() {
        let Ok(node) = node.parse() else { continue };
        for (name, held) in &reported.volumes {
            let mut ids = reported.former_ids.iter().chain([&node]);
            if !per_node.contains(name.as_str())
                && !ids.any(|it| known.contains(&(name.as_str(), *it)))
            {
                unexplained.entry(name).or_default().push((node, held));
            }
        }
    }
    for volume in all.iter().filter(|it| matches!(it, Cow::Owned(_))) {
        let mut volume = Volume::clone(volume);
        for (node, held) in unexplained.get(volume.name.as_str()).into_iter().flatten() {
            if held.tenant == volume.tenant && !volume.is_removed {
                volume.earlier.push(EarlierCopy::new(*node, CopyCause::Unknown));
            }
        }
        changes.push(view.put_record(&volume.key(), "", &volume));
    }
    changes.extend(view.remove_records::<OldVolume>(|_, _| true));
    changes.extend(view.remove_records::<VolumeHome>(|_, _| true));
    changes
}

/// The volumes that tasks have used on a node of an earlier release, which may never have reported them.
pub(super) fn unreported(view: &View, node: Id<Node>) -> BTreeMap<String, HeldVolume> {
    let reports = |node: &&Node| node.description.level >= PROTOCOL_LEVEL;
    let mut volumes = BTreeMap::new();
    let Some(node) = view.node(node).filter(|node| !reports(node)) else { return volumes };
    for volume in view.volumes().iter().filter(|it| it.node == node.id && !it.is_removed) {
        volumes.insert(volume.name.clone(), volume.held());
    }
    let ran = view.tasks_on(node.id).filter(|task| ran_at(task).is_some());
    for mounts in ran.filter_map(|task| Mounts::of(view, task)) {
        let names = mounts.names_on(node.id, &node.description.hostname);
        volumes.extend(names.into_iter().map(|name| (name, HeldVolume::owned_by(mounts.owner()))));
    }
    volumes
}

fn entry<'a>(view: &View, table: &'a mut Table, name: &str, node: Id<Node>) -> &'a mut Volume {
    table.entry((name.to_owned(), node)).or_insert_with(|| Volume::new(view, name, node))
}

/// Whether a node has reported that it lacks a volume, which no move is bringing either.
fn is_gone(view: &View, name: &str, node: Id<Node>) -> bool {
    view.get_by_id::<NodeVolumes>(node).is_some_and(|it| !it.volumes.contains_key(name))
        && !active(view).any(|it| it.to == Some(node) && it.volumes.contains(name))
}

fn homes(view: &View) -> Vec<(Cow<'_, str>, Cow<'_, VolumeHome>)> {
    if view.level() >= HOMES_SINCE {
        return view.all::<VolumeHome>().map(|it| (it.0.into(), Cow::Borrowed(it.1))).collect();
    }
    let services = view.services().filter(|it| has_volumes(&it.spec));
    let services = services.filter(|it| view.service_settings(it).command_of.is_none());
    let tasks = services.flat_map(|it| view.tasks_of(it.id)).filter(|it| it.slot.node().is_none());
    let keys = BTreeSet::from_iter(tasks.filter_map(|it| Some(Mounts::of(view, it)?.key())));
    let homes = keys.into_iter().filter_map(|key| Some((last_home(view, &key)?, key)));
    homes.map(|(home, key)| (key.into(), Cow::Owned(home))).collect()
}

/// The home of a slot according to its tasks.
fn last_home(view: &View, key: &str) -> Option<VolumeHome> {
    let (service, slot) = slot_of(view, key)?;
    let task = last_run(view, service.id, slot)?;
    let (mounts, mut volume) = (Mounts::of(view, task)?, Volume::new(view, "", task.node?));
    (volume.stack, volume.tenant) = mounts.owner();
    let volumes = mounts.names_on(volume.node, &volume.hostname);
    let Volume { node, hostname, stack, tenant, .. } = volume;
    let since_ns = ran_at(task)?.as_nanos();
    let (earlier, missed, is_binding) = Default::default();
    Some(VolumeHome {
        node,
        hostname,
        volumes,
        since_ns,
        stack,
        tenant,
        earlier,
        missed,
        is_binding,
    })
}
