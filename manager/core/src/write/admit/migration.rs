//! Runs migrations again when the services that wait for them are written.
//!
//! | the migration | runs again |
//! |---|---|
//! | is changed by the request | by itself |
//! | failed | with any deploy of a service that waits for it, or an update of one |
//! | has `before_update` | with an update of a service that waits for it |
//! | belongs to another stack | never |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_api::{CollectMap, DependencyCondition, OrderBy, Service, ServiceSpec, SpecVersion};

use super::action::{Action, Verb};
use super::service::next_iteration;
use crate::query::migration;
use crate::query::outdated::tasks_differ;
use crate::state::{Change, Key, Object, View};
use crate::write::revise::revise;

/// Adds the runs that `changes` need. The `actions` of a deploy also name its unchanged services.
pub(super) fn add_runs(view: &View, actions: &[Action], changes: &mut Vec<Change>) {
    let written =
        changes.iter().filter_map(Change::written_service).map(|s| (s.id, s)).collect_map();
    let is_release = |next: &Service| {
        view.service(next.id).is_none_or(|old| migration::is_release(&old.spec, &next.spec))
    };
    let released = written.values().copied().filter(|next| is_release(next));
    let others = actions.iter().filter_map(|action| match (action.verb, action.key) {
        (Verb::Update, Key::Service(id)) => written.get(&id).copied().or(view.service(id)),
        _ => None,
    });
    let mut queue: Vec<_> = others.map(|s| (s, false)).chain(released.map(|s| (s, true))).collect();
    let is_removed = |id| changes.contains(&Change::Remove(Key::Service(id)));
    let mut again = BTreeMap::new();
    while let Some((waiting, is_updated)) = queue.pop() {
        for stored in migration::of(view, waiting) {
            let next = written.get(&stored.id).copied().unwrap_or(stored);
            let is_due = migration::has_failed(view, stored)
                || (is_updated && view.service_settings(next).options.runs_before_update);
            let is_own =
                view.service_settings(stored).stack == view.service_settings(waiting).stack;
            let is_new = is_due && is_own && !again.contains_key(&stored.id);
            if is_new && !starts_over(stored, next) && !is_removed(stored.id) {
                again.insert(stored.id, rerun(view, stored, next));
                queue.push((next, is_updated));
            }
        }
    }
    for change in changes.iter_mut() {
        if let Some(next) = change.written_service().and_then(|written| again.remove(&written.id)) {
            *change = Change::Update(Object::Service(next));
        }
    }
    changes.extend(again.into_values().map(|next| Change::Update(Object::Service(next))));
    put_first(view, changes);
}

fn starts_over(stored: &Service, next: &Service) -> bool {
    match stored.job.zip(next.job) {
        Some((old, new)) => old.iteration != new.iteration,
        None => tasks_differ(&stored.spec, &next.spec),
    }
}

/// `next`, which is what the request makes of `stored`, with a new run.
fn rerun(view: &View, stored: &Service, next: &Service) -> Service {
    if stored.job.is_some() {
        let spec_version = SpecVersion(stored.meta.version);
        return Service { spec_version, job: next_iteration(stored), ..next.clone() };
    }
    let mut spec = ServiceSpec::clone(&next.spec);
    spec.task.force_update = spec.task.force_update.wrapping_add(1);
    revise(view, stored, Arc::new(spec))
}

/// A large request is cut into several entries, and no service may be updated in an entry before
/// its migration's.
fn put_first(view: &View, changes: &mut [Change]) {
    let migrations: BTreeSet<_> = (changes.iter().filter_map(Change::written_service))
        .flat_map(|written| view.service_settings(written).options.depends_on.clone())
        .filter(|need| need.condition == DependencyCondition::CompletedSuccessfully)
        .map(|need| need.service)
        .collect();
    if migrations.is_empty() {
        return;
    }
    let places: Vec<_> =
        (0..changes.len()).filter(|at| changes[*at].written_service().is_some()).collect();
    let mut services: Vec<_> = places.iter().map(|at| changes[*at].clone()).collect();
    services.order_by_key(|change| {
        change.written_service().is_none_or(|s| !migrations.contains(&s.spec.name))
    });
    for (at, change) in places.into_iter().zip(services) {
        changes[at] = change;
    }
}
