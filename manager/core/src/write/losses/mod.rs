//! The one list of what a deploy, rollback or restore gives up. A change that only brings new code
//! or settings has an empty list, unless a node is held.
//!
//! | a service loses | unless |
//! |---|---|
//! | a route's password, address list, rate limit, certificate or maintenance | another service of the request takes over the route with it |
//! | a middleware, a secret, a secret's newer value, or a variable's value | |
//! | a mounted volume or host path | the service is removed, and another mounts the volume |
//! | a volume's backups | another service chooses the volume, or backups are disabled |
//! | its blobs | a new service has the same place |
//! | the address of an external server | the service is removed |
//! | the files in its tasks' writable layers | no node has reported any |
//! | code from the editor, or its pins | |
//! | its ports, routes and callers on a held node | a task that the node knows stays, or the node knows none |

mod data;
mod held_nodes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use skep_api::{ComponentSpec, ComposedPart, PartRole, Reference, RouteSpec, RouteTls, Service};

use crate::query::live::retention::applied;
use crate::query::secrets::version::are_versions;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::state::routes::merge::{RouteTable, key};
use crate::state::{Change, Key, Object, Rollout, View};
use crate::write::admit::StackRequest;
use crate::write::admit::rollout::note_rollouts;
use crate::write::editing::replacement_warning;
use crate::write::routes::drops_shared_login;
use crate::write::routes::passwords::secret_name;

/// Parts of the names of environment variables that usually hold secrets. Every Spin variable counts,
/// because the app falls back to its default without an error.
const SECRET_NAMES: [&str; 6] = ["SPIN_VARIABLE_", "PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL"];

/// The kind of request that makes the changes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Occasion<'a> {
    /// An update of one service, or any rollback.
    Update,
    Deploy(&'a StackRequest),
    /// It ends every task, so none remains for which a protection would stay.
    Restore,
}

/// A warning for each password, address list, secret value, mount and so on that `changes` take from
/// a service.
pub fn removal_warnings(view: &View, changes: &[Change]) -> Vec<String> {
    losses(view, changes, Occasion::Update, None)
}

/// Applies the module's table to the whole swarm's `view`. Each line names its service. `scope` is
/// the stack that the caller is limited to.
pub(crate) fn losses(
    view: &View,
    changes: &[Change],
    occasion: Occasion<'_>,
    scope: Option<&str>,
) -> Vec<String> {
    let service_of = |change: &Change| match change {
        Change::Create(Object::Service(it)) | Change::Update(Object::Service(it)) => Some(it.id),
        Change::Remove(Key::Service(id)) => Some(*id),
        _ => None,
    };
    let written = Vec::from_iter(changes.iter().filter_map(service_of));
    let mut changes = Vec::from_iter(changes.iter().filter(|it| service_of(it).is_some()).cloned());
    note_rollouts(view, &mut changes);
    let after = applied(view, &changes);
    // A route may move to another service of the request.
    let declared = RouteTable::new(written.iter().flat_map(|id| after.declared_routes(*id)));
    let present = Vec::from_iter(written.iter().filter_map(|id| after.service(*id)));
    let mut added = present.clone();
    added.retain(|it| view.service_named(&it.spec.name).is_none());
    let ends_tasks = matches!(occasion, Occasion::Restore);
    let outcome = held_nodes::Outcome { after: &after, written: &present, ends_tasks, scope };
    let (mut warnings, mut seen) = (Vec::new(), BTreeSet::new());
    for stored in written.iter().filter(|id| seen.insert(**id)).filter_map(|id| view.service(*id)) {
        let mut lost = protections(view, &after, stored, &declared, occasion);
        lost.extend(of_service((view, &after), stored, &added, occasion));
        lost.extend(held_nodes::cut_off(view, stored, &outcome));
        warnings.extend(lost.iter().map(|what| line(stored, what)));
        // A rollback's history has that code.
        let next = after.service(stored.id).filter(|next| !is_rolling_back(next));
        warnings
            .extend(next.and_then(|it| replacement_warning(stored, &it.spec.task.component.image)));
        for route in after.declared_routes(stored.id) {
            for (owner, other) in after.declared_routes_at(&route.host) {
                if drops_shared_login(view.declared_routes(stored.id), route, other) {
                    warnings.push(format!(
                        "service {} shares route {route} and still asks for its password; remove \
                         it there too",
                        owner.spec.name
                    ));
                }
            }
        }
    }
    // Without `--prune`, a renamed service stays under its old name too.
    if let Occasion::Deploy(request) = occasion
        && added.iter().any(|it| crate::write::admit::blobs::place(&it.spec).is_some())
    {
        let is_left_out =
            |it: &&Service| request.services.iter().all(|spec| spec.name != it.spec.name);
        let left = after.stack_services(&request.stack).filter(is_left_out);
        warnings.extend(left.filter_map(|it| Some(line(it, &data::blobs(it, None, &added)?))));
    }
    warnings
}

fn line(service: &Service, what: &str) -> String {
    format!("service {}: this change {what}", service.spec.name)
}

/// The losses of one service, except those of its routes.
fn of_service(
    (view, after): (&View, &View),
    stored: &Service,
    added: &[&Service],
    occasion: Occasion<'_>,
) -> Vec<String> {
    // Another kind of mode needs a new service of the same name.
    let (same, next) = (after.service(stored.id), after.service_named(&stored.spec.name));
    let mut lost = Vec::new();
    if let Some(next) = next {
        lost.extend(values(&stored.spec.task.component, &next.spec.task.component));
        lost.extend(restored_secrets(view, stored, next));
        lost.extend(middleware(stored, next));
        lost.extend(data::servers(&stored.spec, &next.spec));
    }
    if same.is_none() && crate::query::targets::pin::all(view).any(|pin| pin.service == stored.id) {
        lost.push("removes it from pinned nodes too, and ends those pins".to_owned());
    }
    lost.extend(data::mounts(after, stored, next));
    lost.extend(data::blobs(stored, next, added));
    lost.extend(data::backups(view, after, stored));
    lost.extend(data::layers(
        view,
        stored,
        same.filter(|_| !matches!(occasion, Occasion::Restore)),
    ));
    lost
}

fn protections(
    view: &View,
    after: &View,
    stored: &Service,
    declared: &RouteTable<'_>,
    occasion: Occasion<'_>,
) -> Vec<String> {
    let ends_tasks = matches!(occasion, Occasion::Restore);
    // `route maintenance off` is an update that changes nothing else.
    let is_switch = matches!(occasion, Occasion::Update)
        && after.service(stored.id).is_some_and(|next| {
            !is_rolling_back(next) && !replaces_tasks(&stored.spec, &next.spec)
        });
    let [before, in_force] = [view, after].map(|view| RouteTable::new(view.routes_of(stored.id)));
    let mut until =
        "; the protection stays until the tasks that were deployed with it have gone".to_owned();
    let keeps_tasks = |next: &Service| Rollout::of(after, next).is_none() && !is_rolling_back(next);
    if after.service(stored.id).is_some_and(keeps_tasks) {
        until += &format!(" (`skep service update --force {}` replaces all)", stored.spec.name);
    }
    let routes = view.routes_of(stored.id).iter().chain(after.declared_routes(stored.id));
    let mut found = Vec::new();
    for at @ (host, path) in BTreeSet::from_iter(routes.map(key)) {
        let Some(old) = before.find(at) else { continue };
        let lost_now = of_route(old, in_force.find(at));
        for loss in of_route(old, declared.find(at)) {
            let until = if ends_tasks || lost_now.contains(&loss) { "" } else { &until };
            found.push(format!("{loss} of route {host}{path}{until}"));
        }
        let is_opened = old.maintenance.is_some()
            && declared.find(at).is_some_and(|new| new.maintenance.is_none());
        found.extend(
            (is_opened && !is_switch)
                .then(|| format!("ends the maintenance of route {host}{path}")),
        );
    }
    found
}

fn of_route(old: &RouteSpec, new: Option<&RouteSpec>) -> Vec<String> {
    let password = secret_name(old).and_then(|old| match new.and_then(secret_name) {
        None => Some(format!("removes the password (`basic_auth: {old}`)")),
        Some(new) => (new != old).then(|| format!("replaces {old} with {new} as the `basic_auth`")),
    });
    let addresses = old.allow_from.as_ref().and_then(|old| {
        let verb = match new.and_then(|new| new.allow_from.as_ref()) {
            None => "removes",
            Some(new) if new.intersection(old) == new.intersection(new) => return None,
            Some(_) => "adds to",
        };
        Some(format!("{verb} the address list (`allow_from`)"))
    });
    let limit = new.filter(|new| old.rate_limit.is_some() && new.rate_limit.is_none());
    let limit = limit.map(|_| "removes the `rate_limit`".to_owned());
    let tls = new.filter(|new| old.tls != RouteTls::Off && new.tls == RouteTls::Off);
    let tls = tls.map(|_| "turns off the `tls`".to_owned());
    [password, addresses, limit, tls].into_iter().flatten().collect()
}

/// Middleware often checks a login. Another tag of its image is not a removal.
fn middleware(stored: &Service, next: &Service) -> Vec<String> {
    let [old, new] = [stored, next].map(|service| {
        let parts = ComposedPart::declared(&service.spec);
        let chain = parts.iter().filter(|(role, _)| *role == PartRole::Middleware);
        BTreeSet::from_iter(chain.map(|(_, name)| Reference::split_tag(name).0.to_owned()))
    });
    let is_replaced = stored.spec.task.component.image != next.spec.task.component.image;
    let removed = old.difference(&new).filter(|_| is_replaced);
    removed.map(|name| format!("removes the middleware {name}")).collect()
}

/// The undoing of a failed or aborted update takes back the secret values that it brought.
fn restored_secrets(view: &View, stored: &Service, next: &Service) -> Vec<String> {
    if !is_rolling_back(next) {
        return Vec::new();
    }
    let restored = stored.spec.task.component.secrets.iter().filter_map(|old| {
        let new = next.spec.task.component.secrets.iter().find(|it| it.target == old.target)?;
        (new.id != old.id && are_versions(view, Key::Secret(old.id), Key::Secret(new.id))).then(|| {
            format!(
                "returns from secret {} to the earlier value in {}; if that has leaked, replace it \
                 with `skep secret rotate`",
                old.name, new.name
            )
        })
    });
    restored.collect()
}

/// Secrets are compared by their files, so that a new version is not a removal.
fn values(old: &ComponentSpec, new: &ComponentSpec) -> Vec<String> {
    fn with_value(spec: &ComponentSpec) -> BTreeSet<&str> {
        let pairs = spec.env.iter().filter_map(|entry| entry.split_once('='));
        pairs.filter(|(_, value)| !value.is_empty()).map(|(name, _)| name).collect()
    }
    let secrets = old.secrets.iter().filter(|old| {
        new.secrets.iter().all(|new| new.target.name != old.target.name && new.id != old.id)
    });
    // A variable that is still listed has usually lost its value to a shell that does not set it.
    let listed = BTreeSet::from_iter(new.env.iter().filter_map(|entry| entry.split('=').next()));
    let variables = (&with_value(old) - &with_value(new)).into_iter().filter(|name| {
        listed.contains(name) || SECRET_NAMES.iter().any(|part| name.to_uppercase().contains(part))
    });
    let variables = variables.filter(|name| new.secrets.iter().all(|it| it.target.name != **name));
    let secrets = secrets.map(|secret| format!("removes the secret {}", secret.name));
    secrets
        .chain(variables.map(|name| format!("removes the value of the variable {name}")))
        .collect()
}
