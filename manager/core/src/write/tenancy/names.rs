//! Keeps a tenant from acquiring what already exists.
//!
//! | a tenant is to get | result | with `--adopt` |
//! |---|---|---|
//! | a reserved name, or a stack of another tenant | refused | refused |
//! | a stack whose prefix another tenant uses, such as `a_b` beside `a_b_web` | refused | refused |
//! | a stack with objects, images, stores or credentials | refused | handed over |
//! | a stack whose prefix any other owner uses | refused | a warning; the objects keep their owner |
//! | a default host that overlaps another owner's route or domain | refused | a warning |
//! | a default host under the wildcard of a service outside any stack | a warning | a warning |
//! | a stated domain that overlaps another owner's route | a warning | a warning |
//!
//! Managers do not know the volumes on nodes, so [`Tenant::fresh_stacks`] protects those.
//!
//! Nodes record the volumes of such a stack under `STACK@TENANT-ID` ([`Tenant::volume_stack`]).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use skep_api::{
    Error, ErrorKind, Meta, MountKind, Note, Record, Result, STACK_LABEL, Service, ServiceSpec,
    SwarmSettings, Tenant,
};

use crate::query::tenancy::hosts::{covers, is_reserved_host, matches_wildcard, reserved};
use crate::state::{
    Change, Key, Object, StackExpiry, StackVariables, StoreCopy, View, name_some, networks,
    refused, warnings,
};
use crate::write::admit::access::adopted;
use crate::write::admit::name::check_dns;
use crate::write::tenant_data::namespace;

/// Whether the administrator hands over what exists under a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Refuse,
    Adopt,
}

/// Checks that `tenant` may get `stack`. Returns the changes that record the owner of its objects.
pub(super) fn claim_stack(
    view: &View,
    tenant: &Tenant,
    stack: &str,
    existing: Existing,
    warnings: &mut Vec<Note>,
) -> Result<Vec<Change>> {
    check_dns(stack)?;
    if view.swarm_settings().reserved_names.iter().any(|name| is_same_name(name, stack)) {
        return Err(reserved(stack));
    }
    let owns = |of: &&Tenant| of.stacks.iter().any(|own| own.eq_ignore_ascii_case(stack));
    if let Some(owner) = view.tenants().find(owns) {
        return Err(refused(format!("stack {stack} belongs to tenant {}", owner.name)));
    }
    let mut users = prefix_users(view, stack);
    users.retain(|(owner, _)| !tenant.stacks.contains(*owner));
    check_no_tenant(view, stack, &users)?;
    let users = name_some(users.into_iter().map(|(_, user)| user));
    let changes = adoption(view, stack);
    if existing == Existing::Adopt {
        let name = &tenant.name;
        warnings.extend(users.map(|users| warnings::not_adopted(name, users, stack)));
        return Ok(changes);
    }
    if let Some(contents) = name_some(contents(view, stack, &changes).into_iter()) {
        return Err(taken(format!("stack {stack} already exists, with {contents}")).hint(format!(
            "choose another name, or hand the stack over with its secrets and data: `--adopt {stack}`"
        )));
    }
    match users {
        Some(users) => Err(taken(format!("the name {stack} is already in use by {users}"))
            .hint(format!("choose another name, or share the prefix: `--adopt {stack}`"))),
        None => Ok(changes),
    }
}

/// Warns if a service that `tenant` got with its stack uses objects of another owner.
pub(super) fn foreign_objects(view: &View, tenant: &Tenant, service: &Service) -> Option<Note> {
    let component = &service.spec.task.component;
    let secrets = component.secrets.iter().map(|secret| Key::Secret(secret.id));
    let configs = component.configs.iter().map(|config| Key::Config(config.id));
    let used = secrets.chain(configs).chain(networks(&service.spec).map(Key::Network));
    let foreign =
        used.filter(|key| view.stack_of(*key).is_some_and(|of| !tenant.stacks.contains(of)));
    let names = name_some(foreign.map(|key| format!("{} {}", key.parts().0, view.name_of(key))))?;
    Some(warnings::foreign_objects(&service.spec.name, &tenant.name, names))
}

/// Checks the domains that `tenant` has under `settings` and that are not in `had`.
pub(super) fn claim_domains(
    view: &View,
    settings: &SwarmSettings,
    tenant: &Tenant,
    had: &[String],
    existing: Existing,
) -> Result<Vec<Note>> {
    let mut warnings = Vec::new();
    for domain in tenant.domains(&settings.tenant_domain).iter().filter(|new| !had.contains(new)) {
        let is_default = !tenant.policy.domains.contains(domain);
        if is_default && is_reserved_host(settings, domain) {
            return Err(reserved(domain));
        }
        let is_own = |host: &str| {
            covers(domain, host)
                || (is_default && tenant.has_app_host(&settings.tenant_domain, host))
        };
        let mut users = Vec::new();
        let mut fallbacks = Vec::new();
        for (service, route) in view.routes() {
            let is_wildcard = matches_wildcard(&route.host, domain);
            let stack = owner(&service.meta, &service.spec.labels);
            if (is_wildcard || is_own(&route.host)) && !tenant.stacks.contains(stack) {
                let is_fallback = is_wildcard && stack.is_empty();
                let list = if is_fallback { &mut fallbacks } else { &mut users };
                list.push(format!("route {route} of service {}", service.spec.name));
            }
        }
        for other in view.tenants().filter(|other| is_default && other.id != tenant.id) {
            let covered = other.policy.domains.iter().filter(|theirs| is_own(theirs));
            users.extend(covered.map(|theirs| format!("domain {theirs} of tenant {}", other.name)));
        }
        let is_refused = is_default && existing == Existing::Refuse && !users.is_empty();
        let Some(users) = name_some(users.into_iter().chain(fallbacks)) else { continue };
        if is_refused {
            return Err(taken(format!("its host {domain} overlaps {users}")).hint(format!(
                "choose another name, or first give the tenant that domain: `--domains {domain}`"
            )));
        }
        warnings.push(warnings::overlapping_domain(&tenant.name, domain, users));
    }
    Ok(warnings)
}

/// Checks new swarm settings against what tenants have and would get.
pub(crate) fn check_settings(view: &View, new: &SwarmSettings) -> Result<()> {
    let old = view.swarm_settings();
    if (&old.reserved_names, &old.tenant_domain) == (&new.reserved_names, &new.tenant_domain) {
        return Ok(());
    }
    let held = |name: &str, tenant: &Tenant| {
        refused(format!("{name} cannot be reserved: tenant {} has it", tenant.name))
            .hint("take it from the tenant first, or leave it out of `--reserved-names`")
    };
    for name in new.reserved_names.difference(&old.reserved_names) {
        let has = |tenant: &&Tenant| tenant.stacks.iter().any(|stack| is_same_name(name, stack));
        if let Some(tenant) = view.tenants().find(has) {
            return Err(held(name, tenant));
        }
        check_no_tenant(view, name, &prefix_users(view, name))?;
    }
    for (service, route) in view.routes() {
        if let Some(tenant) = view.tenant_of_stack(&service.meta.stack)
            && is_reserved_host(new, &route.host)
            && !is_reserved_host(old, &route.host)
        {
            return Err(held(&route.host, tenant));
        }
    }
    view.tenants().try_for_each(|tenant| {
        let had = tenant.domains(&old.tenant_domain);
        claim_domains(view, new, tenant, &had, Existing::Refuse).map(drop).map_err(|error| Error {
            message: format!("tenant {}: {}", tenant.name, error.message),
            ..error
        })
    })
}

/// Warns an administrator who creates a service that a tenant will control, or whose image it does.
pub fn tenant_warnings(view: &View, spec: &ServiceSpec) -> Vec<Note> {
    let stored = view.service_named(&spec.name);
    let stack = match stored {
        Some(service) => service.meta.stack.as_str(),
        None => spec.labels.get(STACK_LABEL).map_or("", String::as_str),
    };
    let mut warnings = Vec::new();
    if let Some(tenant) = view.tenant_of_stack(stack).filter(|_| stored.is_none()) {
        warnings.push(warnings::stack_of_tenant(stack, &tenant.name));
    }
    let reference = &spec.task.component.image;
    let is_new = stored.is_none_or(|service| service.spec.task.component.image != *reference);
    if let Some(image) = view.image_named(reference.split('@').next().unwrap_or_default())
        && let Some(tenant) = view.tenant_of_stack(&image.meta.stack)
        && is_new
        && !tenant.stacks.contains(stack)
    {
        warnings.push(warnings::image_of_tenant(&image.name, &tenant.name));
    }
    warnings
}

/// Gives `stack` the images and labelled objects that are meant for it and have no owner.
fn adoption(view: &View, stack: &str) -> Vec<Change> {
    let prefix = format!("{stack}/");
    let images = view.images().filter(|o| o.meta.stack.is_empty() && o.name.starts_with(&prefix));
    let images = images.cloned().map(|mut image| {
        stack.clone_into(&mut image.meta.stack);
        Change::Update(Object::Image(image))
    });
    images.chain(adopted(view, stack)).collect()
}

/// Describes what the owner of `stack` has once `adoption` is applied.
fn contents(view: &View, stack: &str, adoption: &[Change]) -> Vec<String> {
    let unowned = adoption.iter().filter_map(|change| match change {
        Change::Update(object) => Some(object.key()),
        _ => None,
    });
    let describe = |key: Key| {
        let name = view.name_of(key);
        match (key, name.split_once('/')) {
            // Certificates outlive their routes for a while, and no API returns their keys.
            (Key::Config(_), Some((kind, _))) if kind.contains("certificate") => None,
            // They apply only to objects that exist.
            (Key::Config(_), Some((StackExpiry::KIND | StackVariables::KIND, _))) => None,
            // An unclaimed copy goes to no tenant that got the stack without a hand-over.
            (Key::Config(_), Some((StoreCopy::KIND, _))) => None,
            (Key::Config(_), Some((kind, name))) => Some(format!("{kind} {name}")),
            _ => Some(format!("{} {name}", key.parts().0)),
        }
    };
    view.owned_by(|of| of == stack).into_iter().chain(unowned).filter_map(describe).collect()
}

/// The uses of names that only the owner of `stack` could create, each with the stack that has it.
fn prefix_users<'a>(view: &'a View, stack: &str) -> Vec<(&'a str, String)> {
    let longer: Vec<_> = view.stacks().filter(|other| has_prefix(other, stack)).collect();
    let mut users = Vec::new();
    let mut note = |owner: &'a str, kind: &str, name: &str| {
        if has_prefix(name, stack) && !longer.iter().any(|other| has_prefix(name, other)) {
            users.push((owner, format!("{kind} {name}")));
        }
    };
    view.networks().for_each(|o| note(owner(&o.meta, &o.spec.labels), "network", &o.spec.name));
    view.secrets().for_each(|o| note(owner(&o.meta, &o.spec.labels), "secret", &o.spec.name));
    view.configs().for_each(|o| note(owner(&o.meta, &o.spec.labels), "config", &o.spec.name));
    let mut images = Vec::new();
    for service in view.services() {
        let owner = owner(&service.meta, &service.spec.labels);
        let component = &service.spec.task.component;
        note(owner, "service", &service.spec.name);
        for mount in &component.mounts {
            if let MountKind::Volume { source: Some(name), .. } = &mount.kind {
                note(owner, "volume", name);
            }
        }
        // A loaded image takes precedence over a registry's, except for another tenant.
        if component.image.starts_with(stack)
            && namespace(&component.image) == Some(stack)
            && view.tenant_of_stack(owner).is_none()
        {
            images.push((owner, format!("the image of service {}", service.spec.name)));
        }
    }
    users.extend(images);
    users
}

fn check_no_tenant(view: &View, name: &str, users: &[(&str, String)]) -> Result<()> {
    match users.iter().find_map(|(owner, user)| Some((view.tenant_of_stack(owner)?, user))) {
        Some((tenant, user)) => {
            Err(taken(format!("the name {name} is in use by {user} of tenant {}", tenant.name))
                .hint("choose another name"))
        }
        None => Ok(()),
    }
}

/// An object from before owners were recorded has only its label.
fn owner<'a>(meta: &'a Meta, labels: &'a BTreeMap<String, String>) -> &'a str {
    match meta.stack.as_str() {
        "" => labels.get(STACK_LABEL).map_or("", String::as_str),
        stack => stack,
    }
}

/// Whether `name` begins with `STACK_`. Names are unique without regard to case.
fn has_prefix(name: &str, stack: &str) -> bool {
    name.split_at_checked(stack.len())
        .is_some_and(|(head, rest)| head.eq_ignore_ascii_case(stack) && rest.starts_with('_'))
}

/// Whether two names give the same host name.
fn is_same_name(a: &str, b: &str) -> bool {
    a.replace('_', "-").eq_ignore_ascii_case(&b.replace('_', "-"))
}

fn taken(message: String) -> Error {
    Error::new(ErrorKind::AlreadyExists, message)
}
