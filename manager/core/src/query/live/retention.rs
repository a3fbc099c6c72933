//! Remembers the routes under which a service's earlier tasks were deployed.
//!
//! A task's own spec does not tell, because routes change without replacing tasks. The store
//! [merges](mod@crate::state::routes::merge) this record with the declared routes.
//!
//! | situation | the record |
//! |---|---|
//! | a write replaces the tasks, or an update rolls back by itself | gains the routes until now |
//! | a user changes routes and keeps the tasks | gets the same edit, which so applies at once |
//! | a version has no task left, and is not the previous version of a roll-out | loses it |
//! | all tasks are up to date, and the record adds nothing | is emptied |
//! | ... and a device could return to an ended task of such a version | the same, and that task is removed |
//! | an update began below feature level 7 | is inferred from the kept specs |

use std::borrow::Cow;
use std::collections::BTreeSet;

use skep_api::{
    BasicAuth, ClientNetworks, Id, Mode, Protocol, RouteSpec, Service, ServiceSpec, SpecVersion,
    Task, TaskState, map_of,
};

use crate::query::live::serving_versions;
use crate::query::tenancy::policy::allows_host;
use crate::query::updates::replaces_tasks;
use crate::query::{owned_slot, rollout};
use crate::state::routes::merge::{RetainedVersion, RouteTable, conflict, key, moved, route_ports};
use crate::state::{Change, Object, RetainedRoutes, Rollout, Trial, View};

/// The record must fit into a Raft entry. Beyond this, one protection covers all routes.
pub(crate) const RECORD_BYTES_MAX: usize = 1 << 20;

/// The source of a service's new spec.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    User,
    Leader,
}

/// Adds the records that the services in `changes` need. Each precedes its service, because a large
/// request spans several entries.
pub(crate) fn note(view: &View, changes: &mut Vec<Change>, author: Author) {
    let mut after = None;
    for index in (0..changes.len()).rev() {
        let Change::Update(Object::Service(next)) = &changes[index] else { continue };
        let Some(stored) = view.service(next.id) else { continue };
        let is_same = stored.spec.has_same_routes_text(&next.spec);
        let known = view.get_by_id::<RetainedRoutes>(next.id);
        if stored.spec == next.spec
            || (is_same && known.is_none() && !has_stale_label(view, stored))
        {
            continue;
        }
        let mut record = known.cloned().unwrap_or_else(|| RetainedRoutes::infer(view, stored));
        let after = &*after.get_or_insert_with(|| applied(view, changes));
        let (old, new) = (view.declared_routes(next.id), after.declared_routes(next.id));
        if author == Author::Leader || replaces_tasks(&stored.spec, &next.spec) {
            // Tasks that a rollback found running have been served under its routes since.
            for version in serving_versions(view, stored) {
                if outdated_spec(view, stored, version).is_none() {
                    record.set(version, old);
                }
            }
            record.push(stored.spec_version, old.to_vec());
        } else {
            record.versions.iter_mut().for_each(|version| version.edit(old, new));
        }
        // Not pruned: the leader may still create a task of the replaced spec before this commits.
        let record = record.normalised(after, next);
        // Written even if it is unchanged, so that a removal that was decided earlier is stale.
        if known.is_some() || record.is_needed(after, next) {
            let put = record.put(view, next);
            changes.splice(index..index, put);
        }
    }
}

/// Rewrites the record, so that a pin conflicts with a decision that forgets its version's routes.
pub(crate) fn guard(view: &View, service: &Service) -> Option<Change> {
    view.get_by_id::<RetainedRoutes>(service.id)?.clone().put(view, service)
}

/// The record that gives the earlier `version`, which becomes live, the routes of `spec`.
pub(crate) fn revive(
    view: &View,
    service: &Service,
    version: SpecVersion,
    spec: &ServiceSpec,
) -> Option<Change> {
    let known = view.get_by_id::<RetainedRoutes>(service.id).cloned();
    let mut record = known.unwrap_or_else(|| RetainedRoutes::infer(view, service));
    if record.versions.last().is_none_or(|last| last.until < version.0) {
        record.push(version, view.declared_routes(service.id).to_vec());
    }
    record.set(version, &spec.options().routes);
    record.normalised(view, service).put(view, service)
}

/// Brings the records of these services up to date, and infers those that are missing.
pub(crate) fn reconcile(view: &View, services: &BTreeSet<Id<Service>>) -> Vec<Change> {
    let mut changes = Vec::new();
    for id in services.iter().copied() {
        let known = view.get_by_id::<RetainedRoutes>(id);
        let removal = || view.remove_record::<RetainedRoutes>(&id.to_string());
        let Some(service) = view.service(id) else {
            changes.extend(removal());
            continue;
        };
        let Some(known) = known else {
            let record = RetainedRoutes::infer(view, service);
            if !record.versions.is_empty() {
                changes.extend(record.put(view, service));
            }
            continue;
        };
        // The write of the service has yet to follow.
        if known.versions.last().is_some_and(|last| last.until >= service.spec_version.0) {
            continue;
        }
        let mut record = known.clone().pruned(view, service);
        if view.routes_of(id) == view.declared_routes(id) && !has_outdated(view, service) {
            record.versions.clear();
        }
        let is_needed = record.is_needed(view, service);
        // Only a write checks the version, so one precedes the removal.
        if record != *known || !is_needed {
            changes.extend(remove_fallbacks(view, service));
            changes.extend(record.put(view, service));
            changes.extend(removal().filter(|_| !is_needed));
        }
    }
    changes
}

/// Removes the stopped tasks that would otherwise bring back a version whose routes are forgotten: as
/// a fallback or by a pin, once their node is no longer drained or excluded.
fn remove_fallbacks(view: &View, service: &Service) -> Vec<Change> {
    if service.spec.mode != Mode::Global && !owned_slot::stays(view, service) {
        return Vec::new();
    }
    let serving = serving_versions(view, service);
    let is_forgotten = |task: &Task| {
        (task.desired == TaskState::Shutdown && task.status.is_established())
            && !serving.contains(&task.spec_version)
            && outdated_spec(view, service, task.spec_version).is_some()
    };
    let tasks = view.tasks_of(service.id).filter(|task| {
        is_forgotten(task)
            && owned_slot::last_established(view, service.id, task.slot).is_some_and(is_forgotten)
    });
    tasks.map(|task| Change::TaskDesired { task: task.id, desired: TaskState::Remove }).collect()
}

/// The routes that nodes serve. One that is no longer declared gives way to another service's route,
/// to a published port and to the tenant's policy.
pub(crate) fn served<'a>(view: &'a View, service: &Service) -> Vec<&'a RouteSpec> {
    let (own, extra) = view.routes_of(service.id).split_at(view.declared_routes(service.id).len());
    let is_published =
        |(port, _): &(u16, _)| view.publishers(Protocol::Tcp, *port).next().is_some();
    if own.is_empty() && route_ports(view).iter().any(is_published) {
        return Vec::new();
    }
    let tenant = view.tenant_of_stack(&service.meta.stack);
    let stays = |route: &&RouteSpec| {
        let is_rival = |(_, other): (_, &RouteSpec)| conflict(route, other);
        tenant.is_none_or(|tenant| allows_host(view, tenant, &route.host))
            && !view.declared_routes_at(&route.host).any(is_rival)
    };
    own.iter().chain(extra.iter().filter(stays)).collect()
}

/// The routes of a service that are in force or may be again, whose secrets must therefore stay.
pub(crate) fn needed_by(view: &View, id: Id<Service>) -> impl Iterator<Item = Cow<'_, RouteSpec>> {
    let retained =
        view.get_by_id::<RetainedRoutes>(id).into_iter().flat_map(|record| &record.versions);
    let stored = view.routes_of(id).iter().chain(retained.flat_map(|version| &version.routes));
    let previous = view.service(id).and_then(|service| rollout::previous_spec(view, service));
    let previous = previous.into_iter().flat_map(|spec| spec.options().routes.clone());
    stored.map(Cow::Borrowed).chain(previous.map(Cow::Owned))
}

/// The result of [`needed_by`] for every service.
pub(crate) fn needed(view: &View) -> impl Iterator<Item = (&Service, Cow<'_, RouteSpec>)> {
    view.services().flat_map(|it| needed_by(view, it.id).map(move |route| (it, route)))
}

/// The routes of a roll-out's previous version, with the edits since.
pub(crate) fn of_previous(view: &View, service: &Service) -> Vec<RouteSpec> {
    let known =
        view.get_by_id::<RetainedRoutes>(service.id).map(|it| it.clone().pruned(view, service));
    let record = known.unwrap_or_else(|| RetainedRoutes::infer(view, service));
    let previous = record.versions.into_iter().find(|version| version.is_previous);
    previous.map_or_else(|| view.declared_routes(service.id).to_vec(), |version| version.routes)
}

/// The state after `changes`, without those that the store would refuse.
pub(crate) fn applied(view: &View, changes: &[Change]) -> View {
    let mut trial = Trial::new(view, view.time());
    changes.iter().for_each(|change| drop(trial.change(change)));
    trial.view()
}

impl RetainedRoutes {
    /// Gives each outdated version the routes of the last kept spec with the same tasks.
    fn infer(view: &View, service: &Service) -> Self {
        let mut record = Self::default();
        if !has_stale_label(view, service) {
            return record;
        }
        // Without stopping tasks, so that a node that returns with one revives no protection.
        let active = view.tasks_of(service.id).filter(|task| task.is_active());
        let previous = Rollout::of(view, service).map(Rollout::previous);
        let live = BTreeSet::from_iter(active.map(|task| task.spec_version).chain(previous));
        let kept = live.iter().filter_map(|it| Some((*it, view.spec(service.id, *it)?)));
        let history = service.history.iter().map(|revision| (revision.version, &revision.spec));
        let specs = map_of(history.chain(kept));
        for version in live {
            let last = outdated_spec(view, service, version).and_then(|own| {
                specs.range(version..).take_while(|(_, later)| !replaces_tasks(own, later)).last()
            });
            let spec = last.map_or(&service.spec, |(_, spec)| *spec);
            record.push(version, spec.options().routes.clone());
        }
        record.pruned(view, service)
    }

    fn push(&mut self, until: SpecVersion, routes: Vec<RouteSpec>) {
        self.versions.push(RetainedVersion { until: until.0, is_previous: false, routes });
    }

    /// Gives one version other routes, if an entry covers it.
    fn set(&mut self, SpecVersion(version): SpecVersion, routes: &[RouteSpec]) {
        let at = self.versions.partition_point(|it| it.until < version);
        let Some(entry) = self.versions.get(at).filter(|it| it.routes != routes) else { return };
        let first = at.checked_sub(1).map_or(0, |before| self.versions[before].until + 1);
        let parts = [
            (first < version).then(|| RetainedVersion { until: version - 1, ..entry.clone() }),
            Some(RetainedVersion { until: version, is_previous: false, routes: routes.to_vec() }),
            (version < entry.until).then(|| entry.clone()),
        ];
        self.versions.splice(at..=at, parts.into_iter().flatten());
    }

    /// Without the entries that cover no live version.
    fn pruned(mut self, view: &View, service: &Service) -> Self {
        let (live, mut from) = (serving_versions(view, service), 0);
        self.versions.retain(|version| {
            let first = SpecVersion(std::mem::replace(&mut from, version.until + 1));
            live.range(first..).next().is_some_and(|it| it.0 <= version.until)
        });
        self.normalised(view, service)
    }

    /// Without the entries that have the same routes as the next, and with the previous version marked.
    fn normalised(mut self, view: &View, service: &Service) -> Self {
        self.versions.reverse();
        self.versions.dedup_by(|earlier, later| earlier.routes == later.routes);
        self.versions.reverse();
        self.versions.pop_if(|last| last.routes == view.declared_routes(service.id));
        let mut previous = Rollout::of(view, service).map(Rollout::previous);
        for version in &mut self.versions {
            version.is_previous = previous.take_if(|it| it.0 <= version.until).is_some();
        }
        self
    }

    /// An empty record keeps a protection that an edit has removed from being inferred again.
    fn is_needed(&self, view: &View, service: &Service) -> bool {
        !self.versions.is_empty() || (has_stale_label(view, service) && has_outdated(view, service))
    }

    fn put(mut self, view: &View, service: &Service) -> Option<Change> {
        if serde_json::to_vec(&self).is_ok_and(|json| json.len() > RECORD_BYTES_MAX) {
            let all = std::mem::take(&mut self.versions);
            let protected = all.iter().flat_map(|it| &it.routes).rfind(|it| it.is_protected());
            let mut routes = Vec::from_iter(protected.map(|route| moved(route, (&route.host, ""))));
            routes.iter_mut().for_each(|route| route.port = None);
            self.push(SpecVersion(all.last()?.until), routes);
        }
        Some(view.put_record(&service.id.to_string(), &service.meta.stack, &self))
    }
}

impl RetainedVersion {
    /// Repeats an edit of the declared routes. A protection that the edit does not touch stays.
    fn edit(&mut self, before: &[RouteSpec], after: &[RouteSpec]) {
        let [olds, news, owns] = [before, after, &self.routes].map(RouteTable::new);
        let mut edited = map_of(self.routes.iter().map(|it| (key(it), it.clone())));
        let keys = BTreeSet::from_iter(before.iter().chain(after).map(key));
        for at in keys.into_iter().filter(|at| olds.get(*at) != news.get(*at)) {
            let (old, new, own) = (olds.find(at), news.find(at), owns.find(at));
            let is_restated = olds.get(at).is_none() && owns.get(at).is_some();
            let is_gone = new.is_none() && own.map(protection) == old.map(protection);
            if is_restated || is_gone || (own.is_some() && own == old) {
                edited.remove(&at);
                // The route that takes over may be protected only since the release.
                let lacks = |new: &&RouteSpec| {
                    new.is_protected()
                        && edited.get(&key(new)).map(protection) != Some(protection(new))
                };
                let route = news.get(at).or(new.filter(lacks));
                edited.extend(route.map(|route| (at, moved(route, at))));
                continue;
            }
            let Some((old, new)) = old
                .zip(new)
                .filter(|(a, b)| protection(a) != protection(b) || a.maintenance != b.maintenance)
            else {
                continue;
            };
            // The release may have given the route another host.
            let renamed = self.routes.iter().filter(|it| {
                owns.get(at).is_none()
                    && olds.get(key(it)).is_none()
                    && it.path == at.1
                    && protection(it) == protection(old)
            });
            for (at, model) in
                own.map(|it| (at, it)).into_iter().chain(renamed.map(|it| (key(it), it)))
            {
                let mut route = moved(model, at);
                if old.basic_auth != new.basic_auth {
                    route.basic_auth.clone_from(&new.basic_auth);
                }
                if old.allow_from != new.allow_from {
                    route.allow_from.clone_from(&new.allow_from);
                }
                if old.maintenance != new.maintenance {
                    route.maintenance.clone_from(&new.maintenance);
                }
                edited.insert(at, route);
            }
        }
        self.routes = edited.into_values().collect();
    }
}

fn protection(route: &RouteSpec) -> (Option<&BasicAuth>, Option<&ClientNetworks>) {
    (route.basic_auth.as_ref(), route.allow_from.as_ref())
}

/// Whether a spec that the service still keeps has other routes than the current one.
fn has_stale_label(view: &View, service: &Service) -> bool {
    let history = service.history.iter().map(|revision| &revision.spec);
    let mut specs = view.specs_of(service.id).chain(history);
    specs.any(|spec| !spec.has_same_routes_text(&service.spec))
}

fn has_outdated(view: &View, service: &Service) -> bool {
    serving_versions(view, service)
        .into_iter()
        .any(|version| outdated_spec(view, service, version).is_some())
}

fn outdated_spec<'a>(
    view: &'a View,
    service: &Service,
    version: SpecVersion,
) -> Option<&'a ServiceSpec> {
    view.spec(service.id, version)
        .map(|spec| &**spec)
        .filter(|it| replaces_tasks(it, &service.spec))
}
