//! The secrets that routes take their passwords from. Every node receives them, and no task does.
//!
//! | a write | result |
//! |---|---|
//! | names a secret that is missing, out of the caller's scope, or not the tenant's own | refused, as not found |
//! | gives a route a secret or a new version that is not an htpasswd file | refused |
//! | removes the version in use, without a new one | refused: an older version would revive old passwords |

use std::collections::BTreeSet;

use skep_api::{Error, PasswordFile, Result, RouteSpec, Secret, Service};

use crate::query::live::retention::{needed, needed_by};
use crate::query::secrets::named::of_password;
use crate::state::View;

/// Checks the `basic_auth` of the routes in `after`, the outcome of a write to `before`. `scope` is the
/// only stack that the caller may use.
pub(crate) fn check(before: &View, after: &View, scope: Option<&str>) -> Result<()> {
    let mut checked = BTreeSet::new();
    for (service, route) in needed(after) {
        let Some(name) =
            secret_name(&route).filter(|name| checked.insert((service.id, (*name).to_owned())))
        else {
            continue;
        };
        let was_named = needed_by(before, service.id).any(|old| secret_name(&old) == Some(name));
        let old = of_password(before, service, name).filter(|_| was_named);
        let new = of_password(after, service, name);
        if was_named && old.map(|old| old.id) == new.map(|new| new.id) {
            continue;
        }
        let has_successor = new.is_some_and(|new| before.secret(new.id).is_none());
        if let Some(old) = old.filter(|old| after.secret(old.id).is_none() && !has_successor) {
            let name = &old.spec.name;
            return Err(Error::invalid(format!("secret '{name}' is in use by route {route}"))
                .hint("remove the route or its `basic_auth` first, and let that update complete"));
        }
        let is_in_scope =
            |secret: &&Secret| scope.is_none_or(|own| before.is_in_scope(own, &secret.meta.stack));
        let Some(new) = new.filter(is_in_scope) else {
            return Err(Error::invalid(format!("route {route}: secret not found: {name}"))
                .hint("declare it in the stack, or run `skep secret create NAME FILE`"));
        };
        validate(after, service, new).map_err(|error| Error {
            message: format!(
                "route {route}: secret {name} cannot be its htpasswd file: {}",
                error.message
            ),
            ..error
        })?;
    }
    Ok(())
}

/// The valid htpasswd file that the routes of `service` call `name`. An automatic rollback can restore
/// a route without one.
pub(crate) fn file<'a>(view: &'a View, service: &Service, name: &str) -> Option<&'a Secret> {
    of_password(view, service, name).filter(|secret| validate(view, service, secret).is_ok())
}

/// The name in a route's `basic_auth`.
pub(crate) fn secret_name(route: &RouteSpec) -> Option<&str> {
    route.basic_auth.as_ref().map(|auth| auth.secret.as_str())
}

fn validate(view: &View, service: &Service, secret: &Secret) -> Result<()> {
    let file = PasswordFile::parse(secret.spec.data.expose())?;
    match view.tenant_of_stack(&service.meta.stack) {
        Some(_) => file.check_for_tenant(),
        None => Ok(()),
    }
}
