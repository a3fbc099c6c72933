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

use skep_api::{
    ComponentSpec, ComposedPart, Note, PartRole, Reference, RouteSpec, RouteTls, Service, Warnings,
};

use crate::query::live::retention::applied;
use crate::query::secrets::version::are_versions;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::state::routes::merge::{RouteTable, key};
use crate::state::{Change, Key, Object, Rollout, View, warnings};
use crate::write::admit::dangers::version_of;
use crate::write::admit::rollout::note_rollouts;
use crate::write::admit::{StackRequest, blobs};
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
    /// An update of one service from a stack file, by Docker's client.
    FileUpdate,
    Deploy(&'a StackRequest),
    /// It ends every task, so none remains for which a protection would stay.
    Restore,
}

impl Occasion<'_> {
    /// Whether the client's shell and directory have filled in parts of the specs.
    fn is_interpolated(self) -> bool {
        matches!(self, Self::FileUpdate | Self::Deploy(_))
    }
}

/// A warning for each password, address list, secret value, mount and so on that `changes` take from
/// a service.
pub fn removal_warnings(view: &View, changes: &[Change]) -> Vec<String> {
    Note::texts(losses(view, changes, Occasion::Update, None).into_notes())
}

/// Applies the module's table to the whole swarm's `view`. Each line names its service. `scope` is
/// the stack that the caller is limited to.
pub(crate) fn losses(
    view: &View,
    changes: &[Change],
    occasion: Occasion<'_>,
    scope: Option<&str>,
) -> Warnings {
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
    let (mut notes, mut dangers, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for stored in written.iter().filter(|id| seen.insert(**id)).filter_map(|id| view.service(*id)) {
        let own = protections(view, &after, stored, &declared, occasion);
        let mut lost = Warnings { notes: own, dangers: Vec::new() };
        of_service((view, &after), stored, &added, occasion, &mut lost);
        lost.notes.extend(held_nodes::cut_off(view, stored, &outcome));
        notes.extend(lost.notes.iter().map(|what| warnings::loss(&stored.spec.name, what)));
        dangers.extend(lost.dangers.into_iter().map(|it| it.at(version_of(stored))));
        // A rollback's history has that code.
        let next = after.service(stored.id).filter(|next| !is_rolling_back(next));
        notes
            .extend(next.and_then(|it| replacement_warning(stored, &it.spec.task.component.image)));
        for route in after.declared_routes(stored.id) {
            for (owner, other) in after.declared_routes_at(&route.host) {
                if drops_shared_login(view.declared_routes(stored.id), route, other) {
                    notes.push(warnings::shared_password(&owner.spec.name, route));
                }
            }
        }
    }
    // Without `--prune`, a renamed service stays under its old name too.
    if let Occasion::Deploy(request) = occasion
        && added.iter().any(|it| blobs::place(&it.spec).is_some())
    {
        let is_left_out =
            |it: &&Service| request.services.iter().all(|spec| spec.name != it.spec.name);
        let left = after.stack_services(&request.stack).filter(is_left_out);
        for stored in left {
            let mut lost = Warnings::default();
            data::blobs(stored, None, &added, &mut lost);
            notes.extend(lost.notes.iter().map(|what| warnings::loss(&stored.spec.name, what)));
            dangers.extend(lost.dangers.into_iter().map(|it| it.at(version_of(stored))));
        }
    }
    Warnings { notes, dangers }
}

/// Adds the losses of one service, except those of its routes.
fn of_service(
    (view, after): (&View, &View),
    stored: &Service,
    added: &[&Service],
    occasion: Occasion<'_>,
    lost: &mut Warnings,
) {
    // Another kind of mode needs a new service of the same name.
    let (same, next) = (after.service(stored.id), after.service_named(&stored.spec.name));
    if let Some(next) = next {
        values(stored, &next.spec.task.component, occasion, lost);
        lost.notes.extend(restored_secrets(view, stored, next));
        lost.notes.extend(middleware(stored, next));
        lost.notes.extend(data::servers(&stored.spec, &next.spec));
        lost.dangers.extend(blobs::revealed_credentials(&stored.spec, &next.spec));
    }
    if same.is_none() && crate::query::targets::pin::all(view).any(|pin| pin.service == stored.id) {
        lost.notes.push(warnings::ended_pins());
    }
    data::mounts(after, stored, next, occasion, lost);
    data::blobs(stored, next, added, lost);
    lost.notes.extend(data::backups(view, after, stored));
    let next = same.filter(|_| !matches!(occasion, Occasion::Restore));
    lost.notes.extend(data::layers(view, stored, next));
}

fn protections(
    view: &View,
    after: &View,
    stored: &Service,
    declared: &RouteTable<'_>,
    occasion: Occasion<'_>,
) -> Vec<Note> {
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
            found.push(warnings::route_loss(loss, host, path, until));
        }
        let is_opened = old.maintenance.is_some()
            && declared.find(at).is_some_and(|new| new.maintenance.is_none());
        found.extend((is_opened && !is_switch).then(|| warnings::ended_maintenance(host, path)));
    }
    found
}

fn of_route(old: &RouteSpec, new: Option<&RouteSpec>) -> Vec<Note> {
    let password = secret_name(old).and_then(|old| match new.and_then(secret_name) {
        None => Some(warnings::removed_password(old)),
        Some(new) => (new != old).then(|| warnings::replaced_password(old, new)),
    });
    let addresses = old.allow_from.as_ref().and_then(|old| {
        let verb = match new.and_then(|new| new.allow_from.as_ref()) {
            None => "removes",
            Some(new) if new.intersection(old) == new.intersection(new) => return None,
            Some(_) => "adds to",
        };
        Some(warnings::wider_address_list(verb))
    });
    let limit = new.filter(|new| old.rate_limit.is_some() && new.rate_limit.is_none());
    let limit = limit.map(|_| warnings::removed_rate_limit());
    let tls = new.filter(|new| old.tls != RouteTls::Off && new.tls == RouteTls::Off);
    let tls = tls.map(|_| warnings::removed_tls());
    [password, addresses, limit, tls].into_iter().flatten().collect()
}

/// Middleware often checks a login. Another tag of its image is not a removal.
fn middleware(stored: &Service, next: &Service) -> Vec<Note> {
    let [old, new] = [stored, next].map(|service| {
        let parts = ComposedPart::declared(&service.spec);
        let chain = parts.iter().filter(|(role, _)| *role == PartRole::Middleware);
        BTreeSet::from_iter(chain.map(|(_, name)| Reference::split_tag(name).0.to_owned()))
    });
    let is_replaced = stored.spec.task.component.image != next.spec.task.component.image;
    let removed = old.difference(&new).filter(|_| is_replaced);
    removed.map(warnings::removed_middleware).collect()
}

/// The undoing of a failed or aborted update takes back the secret values that it brought.
fn restored_secrets(view: &View, stored: &Service, next: &Service) -> Vec<Note> {
    if !is_rolling_back(next) {
        return Vec::new();
    }
    let restored = stored.spec.task.component.secrets.iter().filter_map(|old| {
        let new = next.spec.task.component.secrets.iter().find(|it| it.target == old.target)?;
        (new.id != old.id && are_versions(view, Key::Secret(old.id), Key::Secret(new.id)))
            .then(|| warnings::earlier_secret(&old.name, &new.name))
    });
    restored.collect()
}

/// Secrets are compared by their files, so that a new version is not a removal.
fn values(stored: &Service, new: &ComponentSpec, occasion: Occasion<'_>, lost: &mut Warnings) {
    fn with_value(spec: &ComponentSpec) -> BTreeSet<&str> {
        let pairs = spec.env.iter().filter_map(|entry| entry.split_once('='));
        pairs.filter(|(_, value)| !value.is_empty()).map(|(name, _)| name).collect()
    }
    let old = &stored.spec.task.component;
    let secrets = old.secrets.iter().filter(|old| {
        new.secrets.iter().all(|new| new.target.name != old.target.name && new.id != old.id)
    });
    // A variable that is still listed has usually lost its value to a shell that does not set it.
    let listed = BTreeSet::from_iter(new.env.iter().filter_map(|entry| entry.split('=').next()));
    let variables = (&with_value(old) - &with_value(new)).into_iter().filter(|name| {
        listed.contains(name) || SECRET_NAMES.iter().any(|part| name.to_uppercase().contains(part))
    });
    let variables = variables.filter(|name| new.secrets.iter().all(|it| it.target.name != **name));
    lost.notes.extend(secrets.map(|secret| warnings::removed_secret(&secret.name)));
    for name in variables {
        match occasion.is_interpolated() && listed.contains(name) {
            true => lost.dangers.push(warnings::emptied_variable(&stored.spec.name, name)),
            false => lost.notes.push(warnings::removed_value(name)),
        }
    }
}
