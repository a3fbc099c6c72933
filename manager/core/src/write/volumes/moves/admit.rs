//! Admits `skep volume move`, and the move that ends a restore.
//!
//! Repeating a request changes nothing, during its move or after it.

use std::collections::BTreeSet;

use skep_api::{Error, Id, Node, Result, Task, excerpt};

use super::group::{Occupant, slots_that_left};
use crate::query::mounts::Mounts;
use crate::query::moves::{active, hostname, is_connected};
use crate::query::stop::is_restoring;
use crate::query::volumes::{SlotState, slot_state};
use crate::state::{Change, CopyCause, Phase, View, Volume, VolumeMove, name_some, refused};
use crate::write::decide::moves::obstacle;
use crate::write::volumes::edit::Edit;

/// What a user wants to move. Nodes are host names or IDs.
#[derive(Debug, Clone, Default)]
pub struct MoveRequest {
    pub volume: String,
    pub to: String,
    /// `None` for the copy that is in use.
    pub from: Option<String>,
    /// Whether the copy displaces other data: on the destination, and in the slots that left it.
    pub replaces: bool,
}

/// The changes that begin a move, and the move.
pub fn admit_move(view: &View, request: &MoveRequest) -> Result<(Vec<Change>, VolumeMove)> {
    let (name, to) = (&request.volume, view.find_node(&request.to)?.id);
    let from = source(view, name, request.from.as_deref())?;
    let mut moves = active(view).filter(|it| it.volumes.contains(name) && !it.is_return);
    if let Some(same) = moves.find(|it| (it.from, it.to) == (from, Some(to))) {
        return Ok((Vec::new(), same.clone()));
    }
    let earlier = view.earlier_copy(name, from);
    let successor = earlier.as_ref().map(|(volume, _)| volume.node);
    let returning =
        if request.replaces { slots_that_left(view, name, from) } else { BTreeSet::new() };
    let mut next = VolumeMove::of(view, [name.clone()].into(), from, returning);
    (next.to, next.phase) = (Some(to), Phase::Requested);
    let is_rival = |it: &&VolumeMove| {
        let gives_way = it.to.is_none() || (it.is_return && it.awaits_check);
        !gives_way && it.conflicts_with(&next)
    };
    if let Some(rival) = active(view).find(is_rival) {
        return Err(refused(format!("volume {} {}", rival.names(), rival.describe(view)))
            .hint("wait for that, or give it up with `skep volume move --cancel`"));
    }
    let has_arrived = matches!(earlier, Some((_, CopyCause::Moved)))
        && successor == Some(to)
        && view.missing_volume(name, to).is_none();
    if has_arrived || (successor.is_none() && from == to && next.returning.is_empty()) {
        let is_failed = |key: &&str| view.get::<VolumeMove>(key).is_some_and(|it| !it.is_active());
        let failed = next.earlier(view).filter(is_failed);
        let failed = failed.filter_map(|key| view.remove_record::<VolumeMove>(key));
        return Ok((failed.collect(), next));
    }
    if let Some(successor) = successor.filter(|_| !request.replaces) {
        let (old, new) = (hostname(view, from), hostname(view, successor));
        return Err(refused(format!(
            "volume {name} on {old} is an old copy; its data is on {new}"
        ))
        .hint("leave out `--from`, or add `--replace` to go back to the old copy"));
    }
    if let Some(missing) = next.missing(view) {
        let host = hostname(view, from);
        return Err(refused(format!("volume {missing} is missing from the disk of {host}"))
            .hint("`skep problems` lists your choices"));
    }
    if from != to {
        check_copy(view, &next, to, request)?;
    }
    check_tasks(view, &next, to)?;
    Ok((next.begin(view), next))
}

/// The changes that bring the tasks of volume `name` to the copy that is restored on `node`. Call it
/// before the files are replaced too: it fails if they could not follow. The tasks on the `separate`
/// nodes have volumes of their own.
pub fn admit_restore(
    view: &View,
    name: &str,
    node: Id<Node>,
    separate: &BTreeSet<Id<Node>>,
) -> Result<Vec<Change>> {
    let returning = awaiting(view, name, node, separate);
    let mut next = VolumeMove::new([name.to_owned()].into(), node, returning);
    (next.to, next.phase) = (Some(node), Phase::Requested);
    let users = next.users(view);
    if next.returning.is_empty() && view.earlier_copy(name, node).is_none() {
        let mut edit = Edit::new(view);
        let mut volume = edit.take_or_new(name, node);
        volume.end_returns();
        edit.put_binding(volume);
        return Ok(edit.changes());
    }
    // The restore of a stack has stopped its tasks, and brings other specs.
    if users.iter().all(|it| is_restoring(view, it.service)) {
        return Ok(next.switch(view, node));
    }
    check_tasks(view, &next, node)?;
    Ok(next.begin(view))
}

/// Whether no slot of the volume is left with another copy than the restored one on `node`.
pub fn is_restored(view: &View, name: &str, node: Id<Node>) -> bool {
    view.volume(name, node).is_some() && slots_that_left(view, name, node).is_empty()
}

/// The slots on other nodes that a copy of `name` on `node` is restored for: those that left it, or
/// else those of the only such volume, or of the only one whose node is lost. If no service uses that
/// name, the slots of removed ones count, because a restore may bring them back.
fn awaiting(
    view: &View,
    name: &str,
    node: Id<Node>,
    separate: &BTreeSet<Id<Node>>,
) -> BTreeSet<String> {
    let all = view.volumes_named(name);
    let is_gone = |key: &String| slot_state(view, key) == SlotState::Gone;
    let is_unused = all.iter().flat_map(|it| it.slots.keys()).all(is_gone);
    let is_wanted = |key: &String| is_unused || slot_state(view, key) > SlotState::Leftover;
    let left = slots_that_left(view, name, node);
    if !left.is_empty() || view.volume(name, node).is_some_and(|it| it.slots.keys().any(is_wanted))
    {
        return left;
    }
    let mut groups = Vec::new();
    for volume in all.iter().filter(|it| it.node != node && !it.is_removed) {
        let mut slots = slots_that_left(view, name, volume.node);
        slots.extend(volume.slots.keys().cloned());
        groups.extend(slots.iter().any(is_wanted).then_some((volume.node, slots.clone())));
    }
    groups.retain(|(node, _)| !separate.contains(node));
    if groups.len() > 1 {
        groups.retain(|(node, _)| view.is_lost(*node));
    }
    groups.pop().filter(|_| groups.is_empty()).map(|(_, slots)| slots).unwrap_or_default()
}

/// The changes that give up the move of a volume, and that move.
pub fn admit_cancel(
    view: &View,
    name: &str,
    from: Option<&str>,
) -> Result<(Vec<Change>, VolumeMove)> {
    let from = from.map(|node| view.find_node(node)).transpose()?.map(|node| node.id);
    let moves = Vec::from_iter(view.all::<VolumeMove>().map(|(_, it)| it).filter(|it| {
        it.volumes.contains(name) && it.phase != Phase::Copied && from.is_none_or(|n| n == it.from)
    }));
    let one = match moves[..] {
        [one] => one,
        [] => {
            return Err(Error::not_found(format!("volume {} is not moving", excerpt(name)))
                .hint("`skep volume ls --all` shows where it is"));
        }
        _ => return Err(ambiguous(view, name, moves.iter().map(|it| it.from))),
    };
    let is_reachable = !view.is_lost(one.from);
    if one.is_return {
        return Ok((one.fail(view, "cancelled"), one.clone()));
    }
    if is_reachable && one.is_drained(view) {
        let host = hostname(view, one.from);
        return Err(refused(format!("volume {name} moves because {host} is drained"))
            .hint(format!("run `skep node update --availability active {host}` first")));
    }
    if is_reachable && one.is_needed(view) {
        return Err(refused(format!("volume {name} moves because its task needs another node"))
            .hint("roll that change of the service back first"));
    }
    // Unlike the removal, this write conflicts with the end of the copy.
    let mut changes = vec![one.put(view)];
    match is_reachable && one.is_active() {
        true => changes.extend(one.withdraw(view)),
        false => changes.extend(view.remove_record::<VolumeMove>(&one.key())),
    }
    Ok((changes, one.clone()))
}

/// The node that was named, or else the one whose copy slots use, or else the only one with a copy.
fn source(view: &View, name: &str, named: Option<&str>) -> Result<Id<Node>> {
    let holds = |node: &Id<Node>| view.holds_volume(name, *node);
    let mut volumes = view.volumes_named(name);
    volumes.retain(|it| !it.is_removed && view.node(it.node).is_some());
    let state = |it: &Volume| it.slots.keys().map(|key| slot_state(view, key)).max();
    let busiest = volumes.iter().filter_map(|it| state(it)).max();
    let used =
        volumes.iter().filter(|it| named.is_some() || (busiest.is_some() && state(it) == busiest));
    let mut nodes = BTreeSet::from_iter(used.map(|it| it.node));
    if let Some(named) = named {
        let node = view.find_node(named)?.id;
        nodes = Some(node).filter(|it| nodes.contains(it) || holds(it)).into_iter().collect();
    } else if nodes.is_empty() {
        let current = view.nodes().filter(|it| view.earlier_copy(name, it.id).is_none());
        nodes.extend(current.map(|node| node.id).filter(holds));
    }
    match nodes.first() {
        Some(node) if nodes.len() == 1 => Ok(*node),
        Some(_) => Err(ambiguous(view, name, nodes.into_iter())),
        None => {
            let place = named.unwrap_or("any node");
            Err(Error::not_found(format!("volume {} is not on {place}", excerpt(name)))
                .hint("`skep volume ls --all` lists the volumes"))
        }
    }
}

fn check_copy(view: &View, next: &VolumeMove, to: Id<Node>, request: &MoveRequest) -> Result<()> {
    for node in next.nodes() {
        crate::query::held::check(view, node)?;
        let host = hostname(view, node);
        if !is_connected(view, node) {
            return Err(refused(format!("node {host} is not ready"))
                .hint("start it; if its volume is lost, run `skep restore volume`"));
        }
    }
    let host = hostname(view, to);
    if let Some(name) = next.volumes.iter().find(|name| next.has_other_owner(view, name, to)) {
        return Err(refused(format!("volume {name} on {host} belongs to another owner"))
            .hint("choose another node, or remove that volume"));
    }
    let is_in_the_way = |name: &&String| next.occupant(view, name, to) != Occupant::Nothing;
    match next.volumes.iter().find(is_in_the_way).filter(|_| !request.replaces) {
        Some(name) => Err(refused(format!("node {host} has other data in a volume {name}")).hint(
            format!("choose another node, or add `--replace`, which keeps it as {name}.old-N"),
        )),
        None => Ok(()),
    }
}

fn check_tasks(view: &View, next: &VolumeMove, to: Id<Node>) -> Result<()> {
    let (names, users) = (next.names(), next.users(view));
    if let Some(user) = users.iter().find(|user| !user.mounts.is_portable()) {
        let service = &user.service.spec.name;
        return Err(refused(format!("{service} has a volume that is named after its node"))
            .hint("use `skep volume export` and `import`"));
    }
    let is_stopped = |task: &&Task| {
        let mounts = Mounts::of(view, task).filter(|_| task.is_active());
        mounts.is_some_and(|it| next.stops(&it, &it.portable_names(), task.home()))
    };
    for task in view.tasks().filter(is_stopped) {
        let Some(spec) = view.spec_of(task) else { continue };
        if spec.mode.is_job() && (task.node.is_some() || crate::is_command_job(spec)) {
            return Err(refused(format!("volume {names} is in use by job {}", spec.name))
                .hint("a restart would repeat its work; wait for its end, or remove it"));
        }
        if users.is_empty() && task.slot.node() == Some(next.from) {
            return Err(refused(format!("the global service {} uses volume {names}", spec.name))
                .hint("its tasks stay on their nodes; use `skep volume export` and `import`"));
        }
    }
    let Some(reason) = obstacle(view, next, to) else { return Ok(()) };
    Err(refused(format!("node {} cannot run {reason}", hostname(view, to)))
        .hint("choose another node, or change that first"))
}

fn ambiguous(view: &View, name: &str, nodes: impl Iterator<Item = Id<Node>>) -> Error {
    let hosts = name_some(nodes.map(|node| hostname(view, node))).unwrap_or_default();
    refused(format!("several nodes have a volume {name}: {hosts}")).hint("name one with `--from`")
}
