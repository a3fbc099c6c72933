//! Applies the rotation of a secret or config to the earlier live versions of a service.
//!
//! | the service | the earlier versions |
//! |---|---|
//! | is in the middle of a release, or its new placement has found no node | get the new content, so no abort or failure restores the old |
//! | is not | keep theirs: the rotation is an update, and is rolled back if its tasks fail |
//! | is not, but a node has yet to migrate | that node's version gets a new secret, since no update reaches it |
//! | is not, but a node keeps an earlier release or may return to one | that release gets the new content, and the old again if the rotation is rolled back |
//! | gets another update while that rotation is in progress | get the new content then |
//!
//! The store rewrites its specs of those versions when the [`Rotation`] record is written, and
//! [`crate::write::decide::refresh`] restarts their tasks.

pub(crate) mod missed;

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use skep_api::{Service, ServiceSpec, TaskState};

use crate::query::live::live_versions;
use crate::query::outdated::Outdated;
use crate::query::owned_slot::release;
use crate::query::secrets::version;
use crate::query::tasks::is_failure;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::query::{depends_on, rollout, targets};
use crate::state::replacement::{Replacement, rotated};
use crate::state::{Change, Key, Object, Rollout, Rotation, View};
use crate::write::admit::rollout::spec_to_restore;

/// Extends a rotation to the earlier versions of `stored`, if it is in the middle of a release.
/// `changes` has the update of its current version, unless the rotation leaves that alone.
pub(crate) fn during_release(
    view: &View,
    stored: &Service,
    replacements: &[Replacement],
    changes: &mut Vec<Change>,
) {
    if rollout::unplaced::before_failure(view, stored).is_some() {
        let mut live = live_versions(view, stored).split_off(1);
        live.retain(|version| rotated(version.spec, replacements) != **version.spec);
        let versions = live.iter().filter_map(|version| Some(version.number?.0));
        changes.extend(record(view, stored, versions.collect(), replacements));
        return;
    }
    let previous = rollout::previous_spec(view, stored);
    if previous.is_none_or(|previous| between(view, previous, &stored.spec).is_some()) {
        // The record may also name the version that a rollback restores, which must not change.
        let mut own = replacements.to_vec();
        own.retain(|it| previous.is_none_or(|spec| rotated(spec, slice::from_ref(it)) == **spec));
        changes.extend(for_left_behind(view, stored, &own));
        return;
    }
    let mut next = match changes.first() {
        Some(Change::Update(Object::Service(next))) => next.clone(),
        _ => stored.clone(),
    };
    // A rollback then undoes the release, and not the rotation.
    if !depends_on::holds_update(view, stored) && !is_rolling_back(stored) {
        next.previous = spec_to_restore(view, stored);
    }
    if let Some(record) = extend(view, stored, &mut next, replacements) {
        changes.splice(..changes.len().min(1), [Change::Update(Object::Service(next)), record]);
    }
}

/// Whether [`during_release`] would leave an old secret on a node that no update reaches.
pub(crate) fn misses_node(view: &View, stored: &Service, replacements: &[Replacement]) -> bool {
    let Some(previous) = rollout::previous_spec(view, stored) else { return false };
    let mut left_out = replacements.to_vec();
    left_out.retain(|it| rotated(previous, slice::from_ref(it)) != **previous);
    between(view, previous, &stored.spec).is_some_and(|it| !it.is_empty())
        && for_left_behind(view, stored, &left_out).is_some()
}

/// The record that rotates a secret in the versions that nodes keep until they have migrated, and
/// any content in the [`earlier_releases`].
fn for_left_behind(view: &View, stored: &Service, replacements: &[Replacement]) -> Option<Change> {
    let kept = view
        .tasks_of(stored.id)
        .filter_map(|task| targets::unmigrated(view, stored, task.slot))
        .filter(|task| {
            view.spec_of(task).is_some_and(|spec| {
                rotated(spec, replacements).task.component.secrets != spec.task.component.secrets
            })
        });
    let mut versions: BTreeSet<u64> = kept.map(|task| task.spec_version.0).collect();
    let earlier = earlier_releases(view, stored);
    versions.extend(earlier.filter(|it| rotated(it.1, replacements) != *it.1).map(|it| it.0));
    record(view, stored, versions, replacements)
}

/// The record that gives the [`earlier_releases`] the secrets that the write of `next` exchanges, by
/// whatever command. A rollback also undoes the rotation of a config.
pub(crate) fn of_write(view: &View, stored: &Service, next: &Service) -> Option<Change> {
    let (old, new) = (&stored.spec.task.component, &next.spec.task.component);
    if !targets::may_lag(view, stored) || (old.secrets == new.secrets && old.configs == new.configs)
    {
        return None;
    }
    let undoes = is_rolling_back(next)
        && between(view, &stored.spec, &next.spec).is_some()
        && Rollout::of(view, stored).is_some();
    if !undoes && !release::is_same(&stored.spec, &next.spec) {
        return None;
    }
    let pairs = version::references(old).zip(version::references(new));
    let exchanged = Vec::from_iter(pairs.filter(|(old, new)| old != new));
    let (mut versions, mut replacements) = (BTreeSet::new(), Vec::new());
    for (number, spec) in earlier_releases(view, stored) {
        for own in version::references(&spec.task.component) {
            let is_it = |old: Key| old == own || version::are_versions(view, old, own);
            let new = exchanged.iter().find(|it| is_it(it.0)).map(|it| it.1);
            if let Some(it) = new.and_then(|new| Replacement::new(own, new, name_in(next, new)?)) {
                versions.insert(number);
                replacements.push(it);
            }
        }
    }
    record(view, stored, versions, &replacements)
}

/// The view lacks an object that the same request creates.
fn name_in(service: &Service, key: Key) -> Option<&str> {
    let component = &service.spec.task.component;
    let secrets = component.secrets.iter().map(|it| (Key::Secret(it.id), it.name.as_str()));
    let configs = component.configs.iter().map(|it| (Key::Config(it.id), it.name.as_str()));
    secrets.chain(configs).find(|it| it.0 == key).map(|it| it.1)
}

/// The other releases that owned slots run or may return to, except the one that a rollback restores.
fn earlier_releases<'a>(
    view: &'a View,
    stored: &'a Service,
) -> impl Iterator<Item = (u64, &'a ServiceSpec)> {
    let restored = Rollout::of(view, stored).map(Rollout::previous);
    let live = targets::may_lag(view, stored).then(|| live_versions(view, stored));
    let live = live.into_iter().flatten().filter(move |it| it.number != restored);
    live.filter(|it| !release::is_same(it.spec, &stored.spec))
        .filter_map(|it| Some((it.number?.0, &**it.spec)))
}

/// The record that applies `replacements` to `versions`, if there are any.
pub(crate) fn record(
    view: &View,
    stored: &Service,
    mut versions: BTreeSet<u64>,
    replacements: &[Replacement],
) -> Option<Change> {
    versions.first()?;
    let key = stored.id.to_string();
    versions.extend(view.get::<Rotation>(&key).into_iter().flat_map(|it| &it.versions));
    let record = Rotation { versions, replacements: replacements.to_vec() };
    Some(view.put_record(&key, &stored.meta.stack, &record))
}

/// Like [`during_release`], for a deploy whose tasks differ only in the content of secrets. A changed
/// config is part of its release, because an earlier version may not understand it.
pub(crate) fn of_deploy(view: &View, stored: &Service, changes: &mut Vec<Change>) {
    if let Some(Change::Update(Object::Service(next))) = changes.first()
        && (Rollout::of(view, stored).is_some()
            || rollout::unplaced::before_failure(view, stored).is_some())
        && let Some(secrets) = between(view, &stored.spec, &next.spec)
        && secrets.iter().all(|it| matches!(it, Replacement::Secret { .. }))
    {
        during_release(view, stored, &secrets, changes);
    }
}

/// The record that keeps a rotation in progress from being undone along with the update `next`.
pub(crate) fn overtaken(view: &View, stored: &Service, next: &mut Service) -> Option<Change> {
    let previous = rollout::previous_spec(view, stored)?;
    let mut kept = between(view, previous, &stored.spec)?;
    // A write that names another version undoes the rotation, or replaces it. A return to another
    // release merely brings its older secret along.
    let is_release = between(view, previous, &next.spec).is_none();
    let created = |id| view.secret(id).map(|secret| secret.meta.created_at);
    let is_older =
        |a, b| matches!((a, b), (Key::Secret(a), Key::Secret(b)) if created(a) < created(b));
    kept.retain(|it| {
        let is_rival = |key| {
            key != it.successor()
                && version::are_versions(view, key, it.successor())
                && !(is_release && is_older(key, it.successor()))
        };
        let is_undoing =
            matches!(it, Replacement::Secret { old, new, .. } if created(*new) < created(*old));
        !is_undoing && !version::references(&next.spec.task.component).any(is_rival)
    });
    // Only a task that ran with the new content can speak against it.
    let (record, outdated) = (Rollout::of(view, stored)?, Outdated::new(view, stored));
    let mut tasks = view.tasks_of(stored.id).filter(|it| it.status.state != TaskState::Rejected);
    let has_failed = tasks.any(|task| record.is_new(&outdated, task) && is_failure(view, task));
    let is_overtaken =
        replaces_tasks(&stored.spec, &next.spec) && !has_failed && !is_rolling_back(stored);
    is_overtaken.then(|| extend(view, stored, next, &kept))?
}

/// Appends `record` to a write of the same record in `changes`, since a request can write it only
/// once. Returns `None` if there is no such write.
pub(crate) fn merge(record: &Change, changes: &mut [Change]) -> Option<()> {
    let (Change::Create(Object::Config(added)) | Change::Update(Object::Config(added))) = record
    else {
        return None;
    };
    let written = changes.iter_mut().find_map(|change| match change {
        Change::Create(Object::Config(it)) | Change::Update(Object::Config(it)) => {
            (it.id == added.id).then_some(it)
        }
        _ => None,
    })?;
    let mut both: Rotation = serde_json::from_slice(&written.spec.data).ok()?;
    let more: Rotation = serde_json::from_slice(&added.spec.data).ok()?;
    both.versions.extend(more.versions);
    both.replacements.extend(more.replacements);
    written.spec.data = Arc::new(serde_json::to_vec(&both).ok()?);
    Some(())
}

/// The rotations that lead from `old` to `new`, if their tasks differ in nothing else.
pub(crate) fn between(
    view: &View,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Option<Vec<Replacement>> {
    let pairs =
        version::references(&old.task.component).zip(version::references(&new.task.component));
    let replacements: Vec<_> = pairs
        .filter(|(old, new)| version::are_versions(view, *old, *new))
        .filter_map(|(old, new)| Replacement::new(old, new, view.name_of(new)))
        .collect();
    (!replaces_tasks(&rotated(old, &replacements), new)).then_some(replacements)
}

/// Rotates the earlier specs in `next`, and returns the record that does so in the store.
fn extend(
    view: &View,
    stored: &Service,
    next: &mut Service,
    replacements: &[Replacement],
) -> Option<Change> {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::RollbackUndoesRotation) {
        return None;
    }
    let (key, rollout) = (stored.id.to_string(), Rollout::of(view, stored)?);
    let mut live = live_versions(view, stored);
    live.retain(|version| rotated(version.spec, replacements) != **version.spec);
    let mut record = Rotation { versions: BTreeSet::new(), replacements: replacements.to_vec() };
    // The update replaces the current version's tasks, but begins again at its first stage.
    let left = live.iter().filter(|it| rollout.stage > 0 || replaces_tasks(it.spec, &stored.spec));
    record.versions.extend(left.filter_map(|version| Some(version.number?.0)));
    record.versions.extend(view.get::<Rotation>(&key).into_iter().flat_map(|it| &it.versions));
    let change = view.put_record(&key, &stored.meta.stack, &record);
    if live.is_empty() {
        return None;
    }
    let recent = next.history.iter_mut().filter(|it| it.version >= rollout.previous());
    for spec in recent.map(|revision| &mut revision.spec).chain(&mut next.previous) {
        *spec = Arc::new(rotated(spec, replacements));
    }
    Some(change)
}
