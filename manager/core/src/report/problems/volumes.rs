//! The problems of volumes that are not where their tasks are.
//!
//! | kind | while |
//! |---|---|
//! | `volume-left-behind` | a slot has run without a copy of its data that still exists, or whose disk may return |
//! | `volume-ambiguous` | an unused copy may have data that the current one lacks |
//! | `volume-move-failing` | a move has no destination, its last attempt failed, or its source is down |

use std::collections::BTreeMap;

use skep_api::Time;

use super::volume_waits as waits;
use crate::query::mounts::split_key;
use crate::query::moves::hostname;
use crate::query::volumes::{SlotState, slot_of, slot_state};
use crate::state::{CopyCause, EarlierCopy, Problem, View, Volume, VolumeMove, copy_key};
use crate::write::decide::moves::impasse;
use crate::write::volumes::moves::group::{User, is_mounted};
use crate::write::volumes::moves::is_supported;

const LEFT_BEHIND: &str = "volume-left-behind";
pub(super) const AMBIGUOUS: &str = "volume-ambiguous";
const MOVE_FAILING: &str = "volume-move-failing";

pub(super) fn problems(view: &View, now: Time) -> Vec<Problem> {
    // Volumes that shared a copy share its problem.
    let mut copies = BTreeMap::new();
    for volume in view.volumes() {
        let problems = volume.earlier.iter().filter_map(|copy| match copy.cause {
            CopyCause::Displaced => displaced(view, &volume, copy),
            _ if waits::is_listed(view, &volume, copy.node) => None,
            _ => missed(view, &volume, copy),
        });
        copies.extend(problems.map(|problem| (problem.id.clone(), problem)));
    }
    let failing = view.all::<VolumeMove>().filter_map(|(_, it)| failing(view, it, now));
    copies.into_values().chain(failing).chain(waits::problems(view, now)).collect()
}

fn missed(view: &View, volume: &Volume, copy: &EarlierCopy) -> Option<Problem> {
    let (name, node, own) = (&volume.name, copy.node, view.volume(&volume.name, copy.node));
    let is_missing = copy.cause == CopyCause::Left && view.missing_volume(name, node).is_some();
    if !copy.is_missed() || !(is_missing || view.holds_volume(name, node)) {
        return None;
    }
    let names = [name.clone()].into();
    let is_concerned = |key: &&String| own.is_none() || copy.slots.contains(*key);
    let users =
        volume.slots.keys().filter(is_concerned).filter_map(|it| User::of(view, it, &names));
    let User { service, slot, mounts, .. } = users.max_by_key(|it| it.state)?;
    let (old, new, user) = (hostname(view, node), hostname(view, volume.node), &service.spec.name);
    let others = || own.iter().flat_map(|it| it.slots.keys());
    let (kind, cause) = match copy.cause {
        CopyCause::Left if is_missing => (
            LEFT_BEHIND,
            format!(
                "{user}.{slot} started on {new} without the data of volume {name}, which is missing on \
                 {old}; attach its disk, or run `skep volume abandon --node {old} {name}`"
            ),
        ),
        CopyCause::Left => (
            LEFT_BEHIND,
            format!(
                "{user}.{slot} started on {new} without the data that volume {name} has on {old}; \
                 bring it back, or remove that copy"
            ),
        ),
        _ if is_mounted(view, &names, node) => return None,
        _ if others().any(|it| slot_state(view, it) > SlotState::Gone) => return None,
        _ => (
            AMBIGUOUS,
            format!(
                "{user}.{slot} uses volume {name} on {new}, but the copy on {old} may have other \
                 data; use that instead, or remove it"
            ),
        ),
    };
    // Another replica keeps its data and its node, so the slot goes back instead.
    let is_shared = others()
        .chain(volume.slots.keys().filter(|it| !is_concerned(it)))
        .any(|key| split_key(key).is_some_and(|(of, _)| of.eq_ignore_ascii_case(user)));
    let can_copy = !is_shared && is_supported(view, node) && is_supported(view, volume.node);
    let to = if can_copy && view.is_sound(volume.node) { &new } else { &old };
    let command = match is_missing {
        true => "skep volume ls --all".to_owned(),
        false => format!("skep volume move --replace --from {old} {name} {to}"),
    };
    let since = Time::from_nanos(volume.since_ns(&mounts.key()));
    let problem = Problem::new(kind, &copy_key(name, node), name, &cause, since);
    Some(Problem { stack: service.meta.stack.clone(), ..problem }.with_command(command))
}

/// A slot that was a leftover has a task again.
fn displaced(view: &View, volume: &Volume, copy: &EarlierCopy) -> Option<Problem> {
    let key = copy.slots.iter().find(|it| slot_state(view, it) == SlotState::Busy)?;
    let (name, node) = (&volume.name, copy.node);
    let mut held = view.volumes_on(node).into_keys();
    let kept = held.rfind(|it| view.set_aside_from(it, node) == Some(name))?;
    let cause = format!(
        "{key} runs without its earlier files, which a move has set aside as {kept} on {}; export \
         or remove that volume",
        hostname(view, node)
    );
    let since = Time::from_nanos(volume.bound_ns.unwrap_or_default());
    let problem = Problem::new(LEFT_BEHIND, &copy_key(&kept, node), &kept, &cause, since);
    let stack = slot_of(view, key)?.0.meta.stack.clone();
    Some(Problem { stack, ..problem }.with_command("skep volume ls --all"))
}

fn failing(view: &View, moving: &VolumeMove, now: Time) -> Option<Problem> {
    let is_stalled = moving.is_active() && view.is_lost(moving.from);
    let cause = match impasse(view, moving) {
        _ if is_stalled => format!("the volume {}; its tasks wait", moving.describe(view)),
        Some(impasse) => impasse,
        None if moving.error.is_empty() => return None,
        None if moving.is_active() => {
            format!("the volume {}, after a failure", moving.describe(view))
        }
        None => format!("the volume {}; repeat or cancel the move", moving.describe(view)),
    };
    let volume = moving.volumes.first()?;
    let stack = view.held_volume(volume, moving.from).and_then(|held| held.stack);
    let problem = Problem::new(MOVE_FAILING, &moving.key(), volume, &cause, now);
    let command = if is_stalled { "skep node ls" } else { "skep volume ls --all" };
    Some(Problem { stack: stack.unwrap_or_default(), ..problem }.with_command(command))
}
