//! The secrets that routes and upstreams name. They get the newest version, and no task receives it.

use skep_api::{Secret, Service, Upstream};

use super::version;
use crate::query::live::live_versions;
use crate::query::tenancy::allowed::limited_writer;
use crate::state::{Loan, View};

/// The newest version of the secret that a route of `service` calls `name`: its stack's, or else one
/// that belongs to no stack.
pub(crate) fn resolve<'a>(view: &'a View, service: &Service, name: &str) -> Option<&'a Secret> {
    resolve_in(view, &service.meta.stack, name)
}

/// Like [`resolve`], for the routes of `stack`.
pub(crate) fn resolve_in<'a>(view: &'a View, stack: &str, name: &str) -> Option<&'a Secret> {
    let scoped = format!("{stack}_{name}");
    [(stack, scoped.as_str()), (stack, name), ("", name)].into_iter().find_map(|(stack, name)| {
        let versions = version::secrets(view, stack, name, |_| false);
        let secret = view.secret_named(versions.first().map_or(name, |newest| &newest.name))?;
        (!versions.is_empty() || secret.meta.stack == stack).then_some(secret)
    })
}

/// The secret of a `basic_auth`. A tenant gets only its own, because it could otherwise test
/// guesses against the passwords in a secret that belongs to no stack.
pub(crate) fn of_password<'a>(view: &'a View, service: &Service, name: &str) -> Option<&'a Secret> {
    let tenant = view.tenant_of_stack(&service.meta.stack);
    resolve(view, service, name)
        .filter(|secret| tenant.is_none_or(|tenant| tenant.stacks.contains(&secret.meta.stack)))
}

/// The key of an upstream of `stack`. A name of an earlier version also gives the newest.
///
/// A user who can change an upstream's URL can obtain its key. The secret is therefore:
///
/// | the upstream of | its secret |
/// |---|---|
/// | an invitation, or a service outside any stack | belongs to no stack |
/// | a stack with a tenant, or with a credential of its own that can write | is that stack's |
/// | another stack | is that stack's, or else belongs to no stack |
pub(crate) fn of_upstream<'a>(
    view: &'a View,
    stack: &str,
    upstream: &Upstream,
) -> Option<&'a Secret> {
    let named = resolve_in(view, stack, &upstream.secret).or_else(|| {
        // Rotations remove old versions.
        let (base, number) = upstream.secret.rsplit_once("-v")?;
        resolve_in(view, stack, base)
            .filter(|it| number.parse::<u64>().is_ok() && it.spec.name != base)
    })?;
    let (owner, base) = version::line(&named.meta, &named.spec.name, &named.spec.labels);
    let newest =
        view.secret_named(&version::secrets(view, owner, base, |_| false).first()?.name)?;
    (newest.meta.stack == stack || limited_writer(view, stack).is_none()).then_some(newest)
}

/// The upstreams of all invitations and live versions, each with its user and that user's stack.
pub(crate) fn upstreams(view: &View) -> impl Iterator<Item = (String, &str, Upstream)> {
    let lent = view.all::<Loan>().flat_map(|(name, loan)| {
        loan.upstreams.iter().map(move |it| (format!("invitation {name}"), "", it.clone()))
    });
    lent.chain(view.services().flat_map(move |service| {
        let live = live_versions(view, service).into_iter();
        live.flat_map(|version| version.spec.options().upstreams.clone()).map(move |it| {
            (format!("service {}", service.spec.name), service.meta.stack.as_str(), it)
        })
    }))
}
