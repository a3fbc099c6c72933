//! The problems of tasks that wait for their data. Each cause lists the operator's choices.
//!
//! | kind | while |
//! |---|---|
//! | `volume-missing` | a volume that a service needs is gone from its node's disk |
//! | `volume-unavailable` | a task waits for the node that has its volume |
//! | `volume-ambiguous` | a task waits because another copy may be newer than that of a restored state |

use std::collections::BTreeMap;

use skep_api::{Id, Node, NodeState, Service, Task, Time, UpdateState};

use super::volumes::AMBIGUOUS;
use crate::query::constraint::all_hold;
use crate::query::mounts::Mounts;
use crate::query::moves::{awaited, hostname};
use crate::query::updates::is_made_by;
use crate::query::volumes::{SlotState, slot_of, slot_state};
use crate::state::{
    BackupSettings, CopyCause, Problem, View, Volume, copy_key, is_global, one_line,
};
use crate::write::backup::awaits_restore;
use crate::write::volumes::abandon::holder_name;
use crate::write::volumes::moves::group::User;
use crate::write::volumes::warning::waits_for_volume;

const MISSING: &str = "volume-missing";
const UNAVAILABLE: &str = "volume-unavailable";
/// A cause with three commands, which name a volume and nodes of the greatest lengths.
const CHOICES_BYTES_MAX: usize = 2048;

pub(super) fn problems(view: &View, now: Time) -> impl Iterator<Item = Problem> {
    let mut all = Vec::from_iter(view.unplaced().filter_map(|task| unavailable(view, task)));
    for (node, page) in view.all_volume_pages().filter(|it| !it.1.missing.is_empty()) {
        let users = users_on(view, node);
        all.extend(page.missing.keys().filter_map(|name| {
            let service =
                users.get(name).copied().or_else(|| user(view, &*view.volume(name, node)?))?;
            let cause = format!(
                "volume {name} of {} is missing on {}, so its tasks wait. Attach its disk again{}",
                service.spec.name,
                hostname(view, node),
                choices(view, name, node)
            );
            Some(problem(MISSING, (name, node), service, &cause, now))
        }));
    }
    all.extend(view.all::<Volume>().filter_map(|(_, volume)| contested(view, volume, now)));
    // Slots that share a volume share its problem.
    all.into_iter().map(|it| (it.id.clone(), it)).collect::<BTreeMap<_, _>>().into_values()
}

/// Whether this module lists the copy of `volume` on `node`.
pub(super) fn is_listed(view: &View, volume: &Volume, node: Id<Node>) -> bool {
    view.rival_of(volume) == Some(node) && waiting_user(view, volume).is_some()
}

fn unavailable(view: &View, task: &Task) -> Option<Problem> {
    let mounts = Mounts::of(view, task).filter(|_| task.is_wanted() && waits_for_volume(task))?;
    let (home, service) = (mounts.home()?, view.service(task.service)?);
    let other = mounts.scattered(&home).map(|it| (it.name.clone(), it.node));
    let (name, node) = other.or(home.volumes.first().map(|name| (name.clone(), home.node)))?;
    let state = view.node(node).map(|it| it.status.state);
    // These end by themselves, or have problems of their own.
    let is_passing = matches!(state, Some(NodeState::Unknown | NodeState::Disconnected))
        || view.tasks_in(task.service, task.slot).any(|it| it.is_active() && it.node == Some(node))
        || (service.update_state() == Some(UpdateState::Updating) && !is_made_by(service, task))
        || awaited(view, task).is_some()
        || awaits_restore(&mounts)
        || mounts.contested().is_some()
        || view.missing_volume(&name, node).is_some();
    let remedy = match state {
        _ if is_passing => return None,
        None => "Let that node join again",
        Some(NodeState::Down) => "Start that node",
        Some(_) => "Let that node take the task",
    };
    let (slot, reason) = (mounts.key(), &task.status.err);
    let cause = format!("{slot} is {reason}. {remedy}{}", choices(view, &name, node));
    Some(problem(UNAVAILABLE, (&name, node), service, &cause, task.meta.created_at))
}

fn contested(view: &View, volume: &Volume, now: Time) -> Option<Problem> {
    let (rival, service) = (view.rival_of(volume)?, waiting_user(view, volume)?);
    let (name, [own, other]) = (&volume.name, [volume.node, rival].map(|it| hostname(view, it)));
    let command = format!("skep volume move --replace --from {other} {name} {other}");
    let cause = format!(
        "{} waits, because the restored swarm uses volume {name} on {own}, and the copy on {other} \
         may be newer. Use that with `{command}`, or keep the one on {own} with `skep volume \
         abandon --node {other} {name}`",
        service.spec.name
    );
    Some(problem(AMBIGUOUS, (name, rival), service, &cause, now).with_command(command))
}

fn waiting_user<'a>(view: &'a View, volume: &Volume) -> Option<&'a Service> {
    let names = [volume.name.clone()].into();
    let mut users = volume.slots.keys().filter_map(|key| User::of(view, key, &names));
    users.find(|it| it.mounts.contested().is_some()).map(|it| it.service)
}

/// A service whose next task needs `volume`.
fn user<'a>(view: &'a View, volume: &Volume) -> Option<&'a Service> {
    let names = [volume.name.clone()].into();
    let mut slots = volume.slots.keys().filter(|key| slot_state(view, key) > SlotState::Leftover);
    slot_of(view, slots.find(|key| User::of(view, key, &names).is_some())?).map(|it| it.0)
}

/// For each volume that a task expects on `node`, a service that has such a task or is due to get one.
fn users_on(view: &View, node: Id<Node>) -> BTreeMap<String, &Service> {
    let Some(host) = view.node(node) else { return BTreeMap::new() };
    let tasks = view.tasks_on(node).filter(|task| task.is_active());
    let global = view
        .services()
        .filter(|it| is_global(it) && all_hold(&it.spec, host))
        .map(|it| Mounts::new(view, (it.id, skep_api::Slot::Node(node)), &it.spec, &it.meta.stack));
    let mut users = BTreeMap::new();
    for mounts in global.chain(tasks.filter_map(|task| Mounts::of(view, task))) {
        let names = mounts.names_on(node, &host.description.hostname).into_iter();
        let expected = names.filter(|name| mounts.expects(name, node));
        users.extend(expected.filter_map(|name| Some((name, view.service(mounts.service)?))));
    }
    users
}

/// The end of a sentence, with the commands that do without the copy of `name` on `node`.
fn choices(view: &View, name: &str, node: Id<Node>) -> String {
    let (host, mut text) = (holder_name(view, name, node), String::new());
    if BackupSettings::stored(view).is_some() {
        let elsewhere = if view.is_lost(node) { " --node NODE" } else { "" };
        text += &format!(
            ", or restore the volume with `skep restore volume {name}@{host}{elsewhere} --key-file FILE`"
        );
    } else if !view.is_lost(node) && view.missing_volume(name, node).is_some() {
        text += &format!(
            ", or scale the service to 0 and run `skep volume import {name} FILE` on {host}"
        );
    }
    let volume = view.volume(name, node);
    let mut earlier = volume.iter().flat_map(|it| &it.earlier).filter(|it| {
        !matches!(it.cause, CopyCause::Blank | CopyCause::Displaced)
            && !it.is_removed
            && view.is_within_reach(name, it.node)
    });
    if let Some(copy) = earlier.next() {
        let from = hostname(view, copy.node);
        // A drained node takes no task.
        let to = if view.is_sound(copy.node) || view.is_lost(node) { &from } else { &host };
        text += &format!(
            ", or use the earlier copy with `skep volume move --replace --from {from} {name} {to}`"
        );
    }
    text + &format!(", or start empty with `skep volume abandon --node {host} {name}`")
}

fn problem(
    kind: &str,
    (name, node): (&str, Id<Node>),
    service: &Service,
    cause: &str,
    since: Time,
) -> Problem {
    let problem = Problem::new(kind, &copy_key(name, node), name, cause, since);
    let (stack, cause) = (service.meta.stack.clone(), one_line(cause, CHOICES_BYTES_MAX));
    Problem { stack, cause, ..problem }.with_command("skep volume ls --all")
}
