//! The secrets that routes take their certificates and passwords from. Tasks never receive them.

use skep_api::{Error, Result, RouteSpec, RouteTls, Secret};

use super::action::Actions;
use crate::query::live::retention::{needed, needed_by};
use crate::query::secrets::named::resolve;
use crate::query::secrets::version::Version;
use crate::state::{Change, Key, Object, View};
use crate::write::certificates::wildcard_refusal;
use crate::write::routes::passwords;

/// Refuses changes that leave a route without a usable certificate source or password file. `stack`
/// is the only stack that the caller may use, and `check` verifies the content of a secret for a host.
pub(crate) fn admit_route_secrets(
    view: &View,
    stack: Option<&str>,
    changes: &[Change],
    check: impl Fn(&str, &Secret) -> Result<()>,
) -> Result<()> {
    let is_relevant = |change: &Change| match change {
        Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) => {
            service.spec.has_option(RouteSpec::LABEL)
        }
        Change::Create(Object::Secret(_))
        | Change::Update(Object::Secret(_))
        | Change::Remove(Key::Secret(_)) => view.routed_services().next().is_some(),
        _ => false,
    };
    if !changes.iter().any(is_relevant) {
        return Ok(());
    }
    let mut draft = Actions::new(view);
    draft.add(changes.to_vec());
    let after = draft.view();
    passwords::check(view, &after, stack)?;
    for (service, route) in needed(&after) {
        let existed = || {
            view.routes_at(&route.host).any(|(s, old)| s.id == service.id && old.tls == route.tls)
                || needed_by(view, service.id)
                    .any(|old| old.host == route.host && old.tls == route.tls)
        };
        let acme = &view.swarm_settings().acme;
        if route.tls == RouteTls::Acme
            && let Some(reason) = wildcard_refusal(view, acme, &service.meta.stack, &route.host)
            && !existed()
        {
            return Err(Error::invalid(format!("route {route}: {reason}"))
                .hint("list the hosts, or use `tls: {secret: NAME}`"));
        }
        let RouteTls::Secret(name) = &route.tls else { continue };
        let secret = resolve(&after, service, name);
        let existed = existed();
        if existed && resolve(view, service, name).map(|old| old.id) == secret.map(|new| new.id) {
            continue;
        }
        match secret
            .filter(|secret| stack.is_none_or(|stack| view.is_in_scope(stack, &secret.meta.stack)))
        {
            Some(secret) => check(&route.host, secret)?,
            None if existed => {
                return Err(Error::invalid(format!("secret '{name}' is in use by route {route}"))
                    .hint(
                        "remove the route or change its `tls` first, and let that update complete",
                    ));
            }
            None => {
                return Err(Error::invalid(format!("route {route}: secret not found: {name}"))
                    .hint("declare it in the stack, or run `skep secret create NAME FILE`"));
            }
        }
    }
    Ok(())
}

/// Routes and upstreams use a secret's newest version, so earlier content must get a new one.
pub(super) fn reuse_only_newest(view: &View, versions: &mut [Version]) {
    let Some((newest, older)) = versions.split_first_mut() else { return };
    let mut used = needed(view).flat_map(|(service, route)| {
        let certificate = match &route.tls {
            RouteTls::Secret(name) => Some(name.as_str()),
            _ => None,
        };
        let names = certificate.into_iter().chain(passwords::secret_name(&route));
        Vec::from_iter(names.filter_map(|name| resolve(view, service, name)))
    });
    if older.iter().any(|old| old.same)
        && (used.any(|used| Key::Secret(used.id) == newest.key)
            || super::upstreams::uses(view, newest.key))
    {
        older.iter_mut().for_each(|old| old.same = false);
    }
}
