//! A dry run predicts its deploy.

use std::collections::BTreeSet;

use skep_api::{Mode, ServiceSpec, UpdateFailureAction};
use skep_manager_core::{Key, Verb, View};

use crate::group::Applied;
use crate::invariants::Checked;
use crate::operator::app::{self, Placement};
use crate::operator::model::Intent;
use crate::operator::{Model, stack};

/// A dry run says how many tasks go, and its deploy is not refused.
pub(super) fn dry_run(model: &Model, view: &View) -> Checked {
    if let Some((Intent::Previewed(preview), error)) = &model.refused
        && preview.specs == stack::specs(view)
    {
        return Err(format!("a deploy is refused after its dry run: {}", error.message));
    }
    let Some((preview, web)) = model.preview.as_ref().zip(app::web(view)) else { return Ok(()) };
    let placement = &preview.file.placement;
    if *placement == Placement::of(&web.spec) || preview.specs != stack::specs(view) {
        return Ok(());
    }
    let tasks = view
        .tasks_of(web.id)
        .filter(|it| it.is_active() && model.shipped.pin(it.slot, u64::MAX).is_none());
    let placed = Vec::from_iter(tasks.filter_map(|it| Some((it.slot, view.node(it.node?)?))));
    let excluded = placed.iter().filter(|(_, node)| !placement.matches(node));
    let count = BTreeSet::from_iter(excluded.map(|(slot, _)| slot)).len();
    let has_node = view.nodes().any(|node| placement.matches(node));
    let continues = model.policy.update.failure_action == UpdateFailureAction::Continue;
    let expected = match web.spec.mode {
        _ if count == 0 => None,
        Mode::Global if has_node || continues => Some(format!("removes {count} task")),
        Mode::Global => Some(format!("will fail instead of removing {count} task")),
        _ if has_node => Some(format!("moves {count} task")),
        _ => Some("no node matches".to_owned()),
    };
    let is_right = match &expected {
        Some(words) => preview.warnings.contains(words),
        None => ["remov", "moves"].iter().all(|word| !preview.warnings.contains(word)),
    };
    match is_right {
        true => Ok(()),
        false => Err(format!("a dry run says {:?} instead of {expected:?}", preview.warnings)),
    }
}

/// The deploy changes the services and settings that its dry run has listed, and no others.
pub(super) fn deploy(model: &Model, applied: &Applied) -> Checked {
    let Some(Intent::Previewed(preview)) = &model.written else { return Ok(()) };
    let (before, after) = (stack::specs(&applied.before), stack::specs(&applied.after));
    if before != preview.specs {
        return Ok(());
    }
    let mut listed = BTreeSet::new();
    for action in preview.actions.iter().filter(|it| matches!(it.key, Key::Service(_))) {
        let parts = match action.verb {
            Verb::Update => action.changes.clone(),
            Verb::Create => vec!["created"],
            Verb::Remove => vec!["removed"],
        };
        // A deploy without a login takes that of a live version, which may have ended since.
        listed.extend(
            parts.into_iter().filter(|it| *it != "credentials").map(|it| (&action.name, it)),
        );
    }
    let mut seen = BTreeSet::new();
    for name in before.keys().chain(after.keys()) {
        let parts = match (before.get(name), after.get(name)) {
            (Some(old), Some(new)) => differences(old, new),
            (None, _) => vec!["created"],
            (_, None) => vec!["removed"],
        };
        seen.extend(parts.into_iter().map(|part| (name, part)));
    }
    match listed == seen {
        true => Ok(()),
        false => Err(format!("a dry run has listed {listed:?}, but its deploy changes {seen:?}")),
    }
}

/// The compose keys that differ, of those that the application uses.
fn differences(old: &ServiceSpec, new: &ServiceSpec) -> Vec<&'static str> {
    let (a, b) = (&old.task.component, &new.task.component);
    let parts = [
        ("image", a.image != b.image),
        ("environment", a.env != b.env),
        ("secrets", a.secrets != b.secrets),
        ("deploy.labels", old.labels != new.labels),
        ("deploy.replicas", old.mode != new.mode),
        ("deploy.placement", old.task.placement != new.task.placement),
        ("deploy.resources.reservations", old.task.reservations != new.task.reservations),
    ];
    parts.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect()
}
