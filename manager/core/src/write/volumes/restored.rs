//! Warns when a restored state may have returned a slot to an older copy of its volumes.
//!
//! The slot may have moved after the state was saved, and nodes do not know which copy was used
//! last. So a slot whose home predates the restore gets a warning about a copy that no slot uses:
//!
//! | the copy | the warning goes to |
//! |---|---|
//! | is known | the slot's tasks, up to the first one that is created after the restore and runs |
//! | is new in its node's report | the slot's current task |
//!
//! A copy that came or changed after the state was saved is a *rival*. Unless the slot only prefers its
//! volumes, it [waits](crate::query::stop) until an operator has chosen one of the two.

use std::collections::BTreeSet;

use skep_api::{Id, Node, Service, Slot, Task, Time};

use super::copies::Copies;
use super::edit::Edit;
use super::home::suspect;
use super::inventory::Reported;
use super::warning::{self, Location};
use crate::query::mounts::{Mounts, has_volumes};
use crate::query::volumes::{Home, ran_at};
use crate::state::{Change, CopyCause, HeldVolume, StoreSurvey, View, Volume};

/// The warnings about known copies, for the tasks in these slots that already have a node.
pub(crate) fn reconcile(view: &View, slots: &BTreeSet<(Id<Service>, Slot)>) -> Vec<Change> {
    if StoreSurvey::restored_at_ns(view).is_none() {
        return Vec::new();
    }
    let mut copies = Copies::new(view);
    let tasks = slots.iter().flat_map(|&(service, slot)| view.tasks_in(service, slot));
    let warnings = tasks.filter_map(|task| {
        let message = about_known_copy(view, &mut copies, task, task.node?)?;
        warning::record(view, task, message)
    });
    warnings.collect()
}

/// The warning about a known copy, for a task on `node`.
pub(crate) fn about_known_copy(
    view: &View,
    copies: &mut Copies<'_>,
    task: &Task,
    node: Id<Node>,
) -> Option<String> {
    let restored_ns = StoreSurvey::restored_at_ns(view)?;
    let (mounts, home) = at_restored_home(view, task, node, restored_ns)?;
    let has_run_since = |other: &Task| {
        other.id != task.id
            && other.meta.created_at.as_nanos() > restored_ns
            && ran_at(other).is_some()
    };
    if view.tasks_in(task.service, task.slot).any(has_run_since) {
        return None;
    }
    let holders = copies.holders(&mounts);
    let rival = holders.into_iter().find(|holder| {
        holder.node.id != home.node
            && holder.volumes.iter().any(|name| copies.is_unused(name, holder.node.id))
    })?;
    Some(message(view, &home, rival.node))
}

/// The warnings about the volumes that `node` reports for the first time.
pub(super) fn after_report(edit: &mut Edit<'_>, node: &Node, added: &Reported<'_>) -> Vec<Change> {
    let view = edit.view;
    let restored_ns = StoreSurvey::restored_at_ns(view).filter(|_| !added.is_empty());
    let Some(restored_ns) = restored_ns else { return Vec::new() };
    let mut copies = Copies::new(view);
    let services = view.services().filter(|service| has_volumes(&service.spec));
    let warnings = services.flat_map(|service| view.tasks_of(service.id)).filter_map(|task| {
        let (mounts, home) = at_restored_home(view, task, task.node?, restored_ns)?;
        let is_rival = |name: &String| {
            let held = added.get(name);
            held.is_some_and(|it| mounts.may_open(it.stack.as_deref(), it.tenant.as_deref()))
                && copies.is_unused(name, node.id)
        };
        let names = mounts.names_on(node.id, &node.description.hostname);
        let rival = names.into_iter().find(is_rival).filter(|_| home.node != node.id)?;
        suspect(edit, (&rival, &mounts.key()), node.id);
        warning::record(view, task, message(view, &home, node))
    });
    warnings.collect()
}

/// Notes the rivals among the volumes that differ in the first report of `node` after the restore.
pub(super) fn note_rivals(edit: &mut Edit<'_>, node: Id<Node>, changed: &Reported<'_>) {
    let view = edit.view;
    let Some(restored_ns) = StoreSurvey::restored_at_ns(view) else { return };
    let restored_at = view.date_of_past(Time::from_nanos(restored_ns));
    let (mut copies, content) = (Copies::new(view), |it: &HeldVolume| (it.created_secs, it.moves));
    for (name, held) in changed {
        let known = view.reported_volume(name, node).or_else(|| view.missing_volume(name, node));
        let is_rival = known.map(content) != Some(content(held))
            && (held.moves > 0 || Time::from_secs(held.created_secs) <= restored_at)
            && copies.is_unused(name, node);
        let is_in_doubt = |it: &&mut Volume| {
            (it.node != node && it.tenant == held.tenant && !it.is_removed)
                && !it.slots.is_empty()
                && it.slots.keys().all(|key| it.since_ns(key) <= restored_ns)
        };
        for volume in edit.named(name).iter_mut().filter(|it| is_rival && is_in_doubt(it)) {
            let slots = volume.slots.keys().cloned().collect();
            let copy = volume.note(node, CopyCause::Unknown);
            (copy.slots, copy.is_rival) = (slots, true);
        }
    }
}

/// The volumes and the home of an active task without a warning, if `node` is a home that the
/// restored state had.
fn at_restored_home<'a>(
    view: &'a View,
    task: &Task,
    node: Id<Node>,
    restored_ns: u64,
) -> Option<(Mounts<'a>, Home)> {
    if !task.is_active() || view.volume_warning(task.id).is_some() {
        return None;
    }
    let mounts = Mounts::of(view, task)?;
    let home = mounts.home()?;
    (home.since_ns <= restored_ns && node == home.node).then_some((mounts, home))
}

fn message(view: &View, home: &Home, rival: &Node) -> String {
    let node = view.node(home.node);
    let location = Location { volumes: &home.volumes, hostname: &home.hostname, node };
    location.may_be_older_than(rival)
}
