//! Keeps the records of volumes up to date with the slots that use them.
//!
//! | situation | change |
//! |---|---|
//! | a slot has run on a node | it uses that node's copy of each of its volumes |
//! | ... and had used another copy | that one is `Left`. Its idle slots follow, unless a busy slot or a replica keeps it a volume of its own. The slot still misses the copies that it had left before. |
//! | ... for the first time, although an unused copy is elsewhere | that one is `Unknown` |
//! | ... or although an earlier task, also of a removed service or since its volume was given up, may have run unseen on another node | that node's copy is `Unknown` |
//! | a task was sent away from its data, and has not been seen running | its copy is `Unknown` |
//! | a slot without a home mounts a restored volume | it uses that |
//! | a node has joined again under a new ID | its copies keep their roles |
//! | services are removed | the oldest of their slots and records are removed |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Node, Service, Slot, Task, TaskState};

use super::copies::Copies;
use super::edit::{Edit, carry_missed, is_void};
use crate::query::mounts::{Mounts, has_volumes};
use crate::query::stop::may_write;
use crate::query::volumes::{SlotState, has_sibling, is_running, last_run, ran_at, slot_state};
use crate::state::{Change, CopyCause, EarlierCopy, StoreSurvey, View, Volume};

/// The slots of removed services that a record keeps. Each `skep run` with a volume leaves one.
/// Without its entry, a slot still finds the volume by name.
const DORMANT_SLOTS_MAX: usize = 100;
/// The records of removed nodes that no service uses, for the administrator and for each tenant.
const DORMANT_VOLUMES_MAX: usize = 1000;

/// Records the volumes that these slots use.
pub(crate) fn reconcile(view: &View, slots: &BTreeSet<(Id<Service>, Slot)>) -> Vec<Change> {
    let (mut edit, mut copies) = (Edit::new(view), Copies::new(view));
    // A command only visits the volumes of its service.
    let has_home = |id: Id<Service>| {
        view.service(id).is_some_and(|it| !crate::is_command_job(&it.spec))
            && view.specs_of(id).any(|spec| has_volumes(spec))
    };
    let mut current = None;
    for &(id, slot) in slots.iter().filter(|(_, slot)| slot.node().is_none()) {
        if current.is_none_or(|(known, _)| known != id) {
            current = Some((id, has_home(id)));
        }
        if current != Some((id, true)) {
            continue;
        }
        if let Some(task) = last_run(view, id, slot) {
            record_run(&mut edit, &mut copies, task);
        }
        if let Some(task) =
            view.newest_in(id, slot).filter(|it| it.node.is_none() && it.is_wanted())
        {
            adopt_restored(&mut edit, task);
        }
    }
    edit.changes()
}

fn record_run(edit: &mut Edit<'_>, copies: &mut Copies<'_>, task: &Task) -> Option<()> {
    let view = edit.view;
    let (mounts, node, at) = (Mounts::of(view, task)?, task.node?, ran_at(task)?.as_nanos());
    let (key, records) = (mounts.key(), mounts.records());
    let latest = records.iter().max_by_key(|it| it.since_ns(&key));
    let known_ns = latest.map_or(0, |it| it.since_ns(&key));
    let is_news = at > known_ns || is_running(view, task);
    let own = records.iter().find(|it| it.node == node).map(|it| it.hostname.clone());
    let hostname = view.node(node).map(|it| it.description.hostname.clone()).or(own);
    for name in mounts.names_on(node, &hostname.unwrap_or_else(|| node.short())) {
        let used = Vec::from_iter(records.iter().filter(|it| it.name == name));
        let is_due = match used[..] {
            // A task that waits for a missing volume may still count as running.
            [one] if one.node == node && one.is_removed => at > known_ns,
            [one] if one.node == node => {
                is_news && (one.binds(&key) || one.released.contains(&key) || one.slots[&key] == 0)
            }
            // The leader was lost between the two writes of a change.
            [_, _, ..] => is_news || latest.is_some_and(|it| it.node == node),
            _ => is_news,
        };
        if is_due {
            follow(edit, &mounts, (&name, node), at.max(known_ns + 1));
        }
        if is_due && used.iter().all(|it| it.is_removed) {
            let abandoned = copies.abandoned(&mounts, &name);
            for other in
                [unseen_runs(view, task, &name), late_runs(view, task, &name, known_ns), abandoned]
                    .concat()
            {
                suspect(edit, (&name, &key), other);
            }
        }
        let is_restored = StoreSurvey::restored_at_ns(view).is_some_and(|it| known_ns <= it);
        if ((is_due && used.is_empty()) || is_restored) && view.volume_warning(task.id).is_some() {
            for other in copies.unused(&mounts, &name).into_iter().filter(|it| *it != node) {
                suspect(edit, (&name, &key), other);
            }
        }
    }
    Some(())
}

/// The other nodes on which a task of this slot may have written to an unrecorded volume `name`. A
/// node that crashes or is partitioned reports that late, or never.
pub(crate) fn unseen_runs(view: &View, task: &Task, name: &str) -> Vec<Id<Node>> {
    let is_unseen = |it: &&Task| {
        ran_at(it).is_none() && !matches!(it.status.state, TaskState::Rejected | TaskState::Failed)
    };
    let nodes = view.tasks_in(task.service, task.slot).filter(is_unseen).filter_map(|it| {
        it.node
            .filter(|node| view.holds_volume(name, *node) || may_write(it) || view.is_lost(*node))
    });
    nodes.filter(|node| view.volume(name, *node).is_none()).collect()
}

/// The same for the tasks whose runs since `known_ns` were reported together with that of `task`.
fn late_runs(view: &View, task: &Task, name: &str, known_ns: u64) -> Vec<Id<Node>> {
    let tasks = view.tasks_in(task.service, task.slot);
    let late = tasks.filter(|it| ran_at(it).is_some_and(|at| at.as_nanos() > known_ns));
    late.filter_map(|it| it.node).filter(|node| view.volume(name, *node).is_none()).collect()
}

/// Makes the copy of `name` on `node` the one that a slot uses.
fn follow(edit: &mut Edit<'_>, mounts: &Mounts<'_>, (name, node): (&str, Id<Node>), since: u64) {
    let (view, key) = (edit.view, mounts.key());
    let is_replica = has_sibling(view, &key, edit.named(name).iter());
    let mut volume = edit.take_or_new(name, node);
    if !mounts.may_use(&volume) {
        volume = Volume::new(view, name, node);
    }
    if volume.slots.is_empty() && volume.stack.is_none() && volume.tenant.is_none() {
        (volume.stack, volume.tenant) = mounts.owner();
    }
    let is_own = |it: &mut Volume| it.slots.contains_key(&key) && mounts.may_use(it);
    for mut left in Vec::from_iter(edit.named(name).extract_if(.., is_own)) {
        let is_adopted = left.slots.remove(&key) == Some(0);
        left.released.remove(&key);
        let (from, is_removed) = (left.node, left.is_removed);
        let is_shared = left.slots.keys().any(|it| slot_state(view, it) == SlotState::Busy);
        let mut earlier = left.earlier.iter_mut().filter(|it| it.node == node);
        let is_back = earlier.any(|it| it.slots.remove(&key));
        if is_removed || !(is_shared || is_replica) {
            let cause = if is_removed { CopyCause::Replaced } else { CopyCause::Left };
            volume.absorb(left, cause, view.time().as_nanos());
        } else {
            left.earlier.retain(|it| it.node != node || !it.slots.is_empty());
            carry_missed(view, &key, &mut left, &mut volume);
            edit.put(left);
        }
        if !(is_removed || ((is_back || is_adopted) && is_shared)) {
            volume.note(from, CopyCause::Left).slots.insert(key.clone());
        }
    }
    for other in edit.named(name) {
        other.earlier.retain(|it| it.node != node || it.is_missed());
    }
    let since = since.max(volume.bound_ns.map_or(0, |it| it + 1));
    volume.released.remove(&key);
    volume.slots.insert(key, since);
    edit.put(volume);
}

/// Gives a waiting task the restored volumes that no other slot uses.
fn adopt_restored(edit: &mut Edit<'_>, task: &Task) -> Option<()> {
    let view = edit.view;
    let mounts = Mounts::of(view, task)?;
    let (key, volumes) = (mounts.key(), mounts.volumes());
    let is_new = mounts.records().is_empty();
    let is_restored = |it: &Volume| {
        // The restore of a removed service cannot tell which of its slots the backup came from.
        let has_replaced = it.earlier.first().is_some_and(|it| it.cause == CopyCause::Replaced);
        let idle = if is_new && has_replaced { SlotState::Leftover } else { SlotState::Gone };
        it.bound_ns.is_some()
            && !it.is_removed
            && mounts.may_use(it)
            && it.slots.keys().all(|key| it.binds(key) && slot_state(view, key) <= idle)
    };
    for name in mounts.portable_names() {
        if volumes.iter().all(|it| it.name != name)
            && view.volumes_named(&name).iter().any(|it| is_restored(it))
        {
            edit.named(&name).iter_mut().find(|it| is_restored(it))?.slots.insert(key.clone(), 0);
        }
    }
    Some(())
}

/// The changes that precede the `placed` ones. A task that is sent away from its data may write
/// without ever reporting that it ran.
pub(crate) fn before_placing(view: &View, placed: &[Change]) -> Vec<Change> {
    let mut edit = Edit::new(view);
    for change in placed.iter().take_while(|_| view.all::<Volume>().next().is_some()) {
        let Change::TaskAssign { task, node: Some(node), .. } = change else { continue };
        let Some(mounts) = view.task(*task).and_then(|it| Mounts::of(view, it)) else { continue };
        for volume in mounts.records().iter().filter(|_| mounts.is_portable()) {
            if view.volume(&volume.name, *node).is_none() {
                suspect(&mut edit, (&volume.name, &mounts.key()), *node);
            }
        }
    }
    edit.changes()
}

/// Notes that the copy on `node` may have data that the slot's volume lacks, unless more is known.
pub(super) fn suspect(edit: &mut Edit<'_>, (name, key): (&str, &str), node: Id<Node>) {
    // A task creates a new volume in place of a superseded one that is missing.
    let is_gone = edit.view.is_superseded(name, node) && !edit.view.holds_volume(name, node);
    let is_void = |it: &EarlierCopy| is_gone || it.is_removed || it.cause == CopyCause::Blank;
    let used = edit.named(name).iter_mut().filter(|it| it.slots.contains_key(key));
    for volume in used.filter(|it| it.node != node) {
        if volume.copy_on(node).is_none_or(is_void) {
            volume.note(node, CopyCause::Unknown).slots.insert(key.to_owned());
        }
    }
}

/// Hands the copies of nodes that have joined again to their new IDs.
pub(crate) fn follow_rejoins(view: &View) -> Vec<Change> {
    let mut edit = Edit::new(view);
    for (node, reported) in view.all_volume_pages() {
        for former in reported.former_ids.iter().filter(|it| view.is_lost(**it) && **it != node) {
            let names = view.volume_pages(node).flat_map(|page| page.volumes.keys());
            names.for_each(|name| edit.follow_node(name, *former, node));
        }
    }
    edit.changes()
}

/// Applies the last row of the module's table.
pub(crate) fn prune(view: &View) -> Vec<Change> {
    let (mut edit, mut dormant) = (Edit::new(view), BTreeMap::<_, Vec<_>>::new());
    let all = view.volumes();
    for volume in &all {
        let gone = volume.slots.iter().filter(|it| slot_state(view, it.0) == SlotState::Gone);
        let mut gone = Vec::from_iter(gone.map(|(key, since)| (*since, key)));
        gone.sort_unstable();
        if is_void(view, volume) {
            edit.take(&volume.name, volume.node);
        } else if view.node(volume.node).is_none() && gone.len() == volume.slots.len() {
            let since = gone.last().map(|it| it.0);
            dormant.entry(&volume.tenant).or_default().push((since, &volume.name, volume.node));
        } else if gone.len() > DORMANT_SLOTS_MAX {
            let mut kept = Volume::clone(volume);
            for (_, key) in &gone[..gone.len() - DORMANT_SLOTS_MAX] {
                kept.slots.remove(*key);
            }
            edit.take(&volume.name, volume.node);
            edit.put(kept);
        }
    }
    for mut volumes in dormant.into_values() {
        volumes.sort_unstable();
        for (_, name, node) in &volumes[..volumes.len().saturating_sub(DORMANT_VOLUMES_MAX)] {
            edit.take(name, *node);
        }
    }
    edit.changes()
}
