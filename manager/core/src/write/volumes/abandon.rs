//! Admits `skep volume abandon`, with which an operator ends the wait for a copy. It deletes no file.
//!
//! | the copy | is given up, and its slots |
//! |---|---|
//! | is missing from its node's disk | start on an empty volume |
//! | is on a node that cannot take its slots | start once as under `volume_affinity: preferred` |
//! | is on a removed node, which the operator names, and no task waits | start on an empty volume |
//! | is a [rival](super::restored) | continue with the copy that the restored state names |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Error, Id, Node, Result, excerpt};

use super::edit::Edit;
use super::home::suspect;
use super::inventory::Pages;
use super::warning::waits_for_volume;
use crate::query::mounts::Mounts;
use crate::query::moves::{hostname, is_plain_word};
use crate::state::{Change, CopyCause, View, name_some, refused};

/// A row of the module's table.
enum Wait {
    Missing,
    /// With the slots that wait.
    Away(BTreeSet<String>),
    Rival,
    Lost,
}

/// The changes that give up the copy of `name` on `node`, or the only one that is awaited, and what
/// follows from them. A removed node is named by its ID or its last host name.
pub fn admit_abandon(view: &View, name: &str, node: Option<&str>) -> Result<(Vec<Change>, String)> {
    view.check_volume_at_rest(name)?;
    let mut waits = waits(view, name);
    let host = |id: Id<Node>| holder_name(view, name, id);
    if let Some(named) = node {
        for volume in view.volumes_named(name) {
            if !volume.is_removed && view.node(volume.node).is_none() {
                waits.entry(volume.node).or_insert(Wait::Lost);
            }
        }
        let member = view.find_node(named).map(|it| it.id).ok();
        waits.retain(|id, _| member == Some(*id) || host(*id) == named || id.to_string() == named);
    }
    if waits.len() > 1 {
        let hosts = name_some(waits.keys().map(|id| host(*id))).unwrap_or_default();
        return Err(refused(format!("several copies of volume {name} are awaited: {hosts}"))
            .hint("name one with `--node`"));
    }
    let Some((node, wait)) = waits.pop_first() else {
        let place = node.map(|it| format!(" on {}", excerpt(it))).unwrap_or_default();
        return Err(Error::not_found(format!("no task waits for volume {}{place}", excerpt(name)))
            .hint("`skep problems` lists the waits, and `skep volume rm` deletes a volume"));
    };
    let (mut edit, mut pages, host) = (Edit::new(view), Pages::of(view, node), host(node));
    let outcome = match wait {
        Wait::Missing => {
            edit.forget(name, node);
            pages.forget(name);
            // A task that has waited there now creates the volume, and its node may never report that.
            let waiting = view.tasks_on(node).filter(|task| task.is_active());
            for mounts in waiting.filter_map(|task| Mounts::of(view, task)) {
                suspect(&mut edit, (name, &mounts.key()), node);
            }
            let tasks = match view.is_earlier_copy(name, node) {
                true => "keep the current copy",
                false => "start on an empty one",
            };
            format!("Gave up the missing volume {name} of {host}. Its tasks {tasks}.")
        }
        Wait::Away(slots) => {
            let tasks = name_some(slots.iter().cloned()).unwrap_or_default();
            let mut volume = edit.take_or_new(name, node);
            volume.released.extend(slots);
            edit.put(volume);
            format!("{tasks} may start without the volumes on {host}. Their files stay there.")
        }
        Wait::Lost => {
            edit.forget(name, node);
            format!("Gave up the volume {name} of {host}. Its tasks start on an empty one.")
        }
        Wait::Rival => {
            for volume in edit.named(name).iter_mut().filter(|it| view.rival_of(it) == Some(node)) {
                volume.note(node, CopyCause::Replaced);
            }
            format!(
                "The copy of volume {name} on {host} is now an earlier one. Its files stay there."
            )
        }
    };
    Ok(([edit.changes(), pages.changes()?].concat(), outcome))
}

/// The name by which this command finds the node of a copy, even if it is removed.
pub(crate) fn holder_name(view: &View, name: &str, node: Id<Node>) -> String {
    let removed = view.volume(name, node).filter(|_| view.node(node).is_none());
    let former = removed.map(|it| it.hostname.clone()).filter(|it| view.find_node(it).is_err());
    former.filter(|it| is_plain_word(it)).unwrap_or_else(|| hostname(view, node))
}

fn waits(view: &View, name: &str) -> BTreeMap<Id<Node>, Wait> {
    let mut slots = BTreeMap::<_, BTreeSet<_>>::new();
    let waiting = view.unplaced().filter(|task| task.is_wanted() && waits_for_volume(task));
    for mounts in waiting.filter_map(|task| Mounts::of(view, task)) {
        if mounts.contested().is_some() {
            continue;
        }
        for volume in mounts.volumes().iter().filter(|it| it.name == name) {
            slots.entry(volume.node).or_default().insert(mounts.key());
        }
    }
    let away = slots.into_iter().map(|(node, slots)| (node, Wait::Away(slots)));
    let missing = view.all_volume_pages().filter(|(_, page)| page.missing.contains_key(name));
    let rivals = view.stored_volumes(name).filter_map(|it| view.rival_of(it));
    away.chain(missing.map(|(node, _)| (node, Wait::Missing)))
        .chain(rivals.map(|node| (node, Wait::Rival)))
        .collect()
}
