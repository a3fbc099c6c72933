//! Applies the rotation of a secret or config to the earlier live versions of a service.
//!
//! | the service | the earlier versions |
//! |---|---|
//! | is in the middle of a release | get the new content, so no abort or failure restores the old |
//! | is not | keep theirs: the rotation is an update, and is rolled back if its tasks fail |
//! | is not, but a node has yet to migrate | that node's version gets a new secret, since no update reaches it |
//! | gets another update while that rotation is in progress | get the new content then |
//!
//! The store rewrites its specs of those versions when the [`Rotation`] record is written, and
//! [`crate::decide::refresh`] restarts their tasks.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skep_api::{ComponentSpec, Config, Id, Record, Secret, Service, ServiceSpec, TaskState};

use super::live_versions;
use crate::admit::version;
use crate::change::{Change, Key, Object};
use crate::decide::{Outdated, gate, is_failure, node_migration};
use crate::rollout::{self, Rollout, replaces_tasks};
use crate::store::View;

/// The latest rotation in a service's earlier versions, stored under its ID until no task has the
/// old content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rotation {
    /// The spec versions whose tasks have old content if they are older than this record.
    pub(crate) versions: BTreeSet<u64>,
    pub(crate) replacements: Vec<Replacement>,
}

impl Record for Rotation {
    const KIND: &'static str = "rotation";
}

/// A version of a secret or config, and the ID and name of the one that replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Replacement {
    Secret { old: Id<Secret>, new: Id<Secret>, name: String },
    Config { old: Id<Config>, new: Id<Config>, name: String },
}

impl Replacement {
    /// `None` unless the keys are two different secrets or configs.
    pub(crate) fn new(old: Key, new: Key, name: &str) -> Option<Self> {
        let name = name.to_owned();
        match (old, new) {
            _ if old == new => None,
            (Key::Secret(old), Key::Secret(new)) => Some(Self::Secret { old, new, name }),
            (Key::Config(old), Key::Config(new)) => Some(Self::Config { old, new, name }),
            _ => None,
        }
    }

    fn successor(&self) -> Key {
        match self {
            Self::Secret { new, .. } => Key::Secret(*new),
            Self::Config { new, .. } => Key::Config(*new),
        }
    }

    fn apply(&self, component: &mut ComponentSpec) {
        match self {
            Self::Secret { old, new, name } => {
                for reference in component.secrets.iter_mut().filter(|it| it.id == *old) {
                    (reference.id, reference.name) = (*new, name.clone());
                }
            }
            Self::Config { old, new, name } => {
                for reference in component.configs.iter_mut().filter(|it| it.id == *old) {
                    (reference.id, reference.name) = (*new, name.clone());
                }
            }
        }
    }
}

/// `spec` with the new versions. The paths and permissions of its files stay the same.
pub(crate) fn rotated(spec: &ServiceSpec, replacements: &[Replacement]) -> ServiceSpec {
    let mut spec = spec.clone();
    replacements.iter().for_each(|it| it.apply(&mut spec.task.component));
    spec
}

/// Extends a rotation to the earlier versions of `stored`, if it is in the middle of a release.
/// `changes` has the update of its current version, unless the rotation leaves that alone.
pub(crate) fn during_release(
    view: &View,
    stored: &Service,
    replacements: &[Replacement],
    changes: &mut Vec<Change>,
) {
    let previous = rollout::previous_spec(view, stored);
    if previous.is_none_or(|previous| between(view, previous, &stored.spec).is_some()) {
        // The record may also name the version that a rollback restores, which must not change.
        let mut own = replacements.to_vec();
        own.retain(|it| previous.is_none_or(|spec| rotated(spec, slice::from_ref(it)) == **spec));
        changes.extend(for_unmigrated(view, stored, &own));
        return;
    }
    let mut next = match changes.first() {
        Some(Change::Update(Object::Service(next))) => next.clone(),
        _ => stored.clone(),
    };
    // A rollback then undoes the release, and not the rotation.
    if !gate::holds_update(view, stored) && !rollout::is_rolling_back(stored) {
        next.previous = rollout::spec_to_restore(view, stored);
    }
    if let Some(record) = extend(view, stored, &mut next, replacements) {
        changes.splice(..changes.len().min(1), [Change::Update(Object::Service(next)), record]);
    }
}

/// Whether [`during_release`] would leave an old secret on a node that has yet to migrate.
pub(crate) fn misses_node(view: &View, stored: &Service, replacements: &[Replacement]) -> bool {
    let Some(previous) = rollout::previous_spec(view, stored) else { return false };
    let mut left_out = replacements.to_vec();
    left_out.retain(|it| rotated(previous, slice::from_ref(it)) != **previous);
    between(view, previous, &stored.spec).is_some_and(|it| !it.is_empty())
        && for_unmigrated(view, stored, &left_out).is_some()
}

/// The record that rotates a secret in the versions that nodes keep until they have migrated.
fn for_unmigrated(view: &View, stored: &Service, replacements: &[Replacement]) -> Option<Change> {
    let kept = view
        .tasks_of(stored.id)
        .filter_map(|task| node_migration::unmigrated(view, stored, task.slot))
        .filter(|task| {
            view.spec_of(task).is_some_and(|spec| {
                rotated(spec, replacements).task.component.secrets != spec.task.component.secrets
            })
        });
    let mut versions: BTreeSet<u64> = kept.map(|task| task.spec_version.0).collect();
    versions.first()?;
    let key = stored.id.to_string();
    versions.extend(view.get::<Rotation>(&key).into_iter().flat_map(|it| &it.versions));
    let record = Rotation { versions, replacements: replacements.to_vec() };
    let change = view.put_record(&key, &stored.meta.stack, &record);
    view.can_store(&change).then_some(change)
}

/// Like [`during_release`], for a deploy whose tasks differ only in the content of secrets. A changed
/// config is part of its release, because an earlier version may not understand it.
pub(crate) fn of_deploy(view: &View, stored: &Service, changes: &mut Vec<Change>) {
    if let Some(Change::Update(Object::Service(next))) = changes.first()
        && Rollout::of(view, stored).is_some()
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
    let is_overtaken = replaces_tasks(&stored.spec, &next.spec)
        && !has_failed
        && !rollout::is_rolling_back(stored);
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
fn between(view: &View, old: &ServiceSpec, new: &ServiceSpec) -> Option<Vec<Replacement>> {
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
    if live.is_empty() || !view.can_store(&change) {
        return None;
    }
    let recent = next.history.iter_mut().filter(|it| it.version >= rollout.previous());
    for spec in recent.map(|revision| &mut revision.spec).chain(&mut next.previous) {
        *spec = Arc::new(rotated(spec, replacements));
    }
    Some(change)
}
