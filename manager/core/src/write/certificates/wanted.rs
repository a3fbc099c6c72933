//! The certificate source that the routes of a host ask for.

use skep_api::{AcmeSettings, CertificateSource, RouteCertificate, RouteTls, Secret, Service};

use crate::query::secrets::named::{resolve, resolve_in};
use crate::state::View;

/// Top-level domains for which no public CA issues certificates.
const PRIVATE_DOMAINS: [&str; 9] =
    ["localhost", "local", "internal", "test", "example", "invalid", "lan", "home", "arpa"];

pub(super) enum Wanted<'a> {
    Local,
    /// ACME is off, but a certificate that it issued serves until its renewal time.
    LocalOrIssued,
    Acme,
    /// The host needs no certificate, because nodes fall back to that of this wildcard.
    Covered(String),
    Secret(&'a Secret),
    /// The source cannot be used, for this reason.
    Unavailable(String),
}

/// `None` if the host is not served, or has no TLS.
pub(super) fn wanted<'a>(view: &'a View, acme: &AcmeSettings, host: &str) -> Option<Wanted<'a>> {
    let web_ui = view.swarm_settings().web_ui.tls_at(host);
    let (stack, tls) = match (&web_ui, choice(view, host)) {
        (Some(tls), _) => ("", tls),
        (None, Some((service, tls))) => (service.meta.stack.as_str(), tls),
        (None, None) if is_tenant_wildcard(view, host) => ("", &RouteTls::Auto),
        (None, None) => return None,
    };
    let or_covered = |own| covering(view, acme, stack, host).map_or(own, Wanted::Covered);
    Some(match tls {
        RouteTls::Off => return None,
        RouteTls::Local => Wanted::Local,
        RouteTls::Secret(name) => resolve_in(view, stack, name).map_or_else(
            || Wanted::Unavailable(format!("secret `{name}` does not exist; create it")),
            Wanted::Secret,
        ),
        RouteTls::Acme if acme.directory.is_empty() => Wanted::Unavailable(
            "ACME is off; turn it on with `skep swarm update --acme-directory letsencrypt`".into(),
        ),
        RouteTls::Acme => match wildcard_refusal(view, acme, stack, host) {
            Some(reason) => Wanted::Unavailable(reason.to_owned()),
            None => or_covered(Wanted::Acme),
        },
        RouteTls::Auto => match wildcard_secret(view, stack, host) {
            Some(secret) => Wanted::Secret(secret),
            None if acme.directory.is_empty() => or_covered(Wanted::LocalOrIssued),
            None if is_refused_by_server(acme, host) => Wanted::Local,
            None if wildcard_refusal(view, acme, stack, host).is_some() => Wanted::LocalOrIssued,
            None => or_covered(Wanted::Acme),
        },
    })
}

/// The wildcard for the default hosts of tenants, which needs no route.
pub fn tenant_wildcard(view: &View) -> Option<String> {
    let domain = &view.swarm_settings().tenant_domain;
    (!domain.is_empty()).then(|| format!("*.{domain}"))
}

/// Whether `host` is validated by DNS-01: it is a wildcard, or the domain of one that is.
pub fn uses_dns(view: &View, acme: &AcmeSettings, host: &str) -> bool {
    let is_wildcards_domain =
        || matches!(wanted(view, acme, &format!("*.{host}")), Some(Wanted::Acme));
    acme.dns.provider.is_some() && (host.starts_with('*') || is_wildcards_domain())
}

/// The deciding route of a host: one that names a source, if any does.
pub(super) fn choice<'a>(view: &'a View, host: &str) -> Option<(&'a Service, &'a RouteTls)> {
    let choices = view.routes_at(host).map(|(service, route)| (service, &route.tls));
    choices.min_by_key(|(_, tls)| **tls == RouteTls::Auto)
}

/// Why ACME cannot validate `host` for a route of `stack`, if it is a wildcard.
pub(crate) fn wildcard_refusal(
    view: &View,
    acme: &AcmeSettings,
    stack: &str,
    host: &str,
) -> Option<&'static str> {
    let domain = host.strip_prefix('*')?;
    if acme.dns.provider.is_none() {
        return Some(
            "ACME validates a wildcard only by DNS-01; set `skep swarm update --acme-dns`",
        );
    }
    // An alias in a domain of its own would let a tenant choose where the swarm adds a record.
    let is_hosted = tenant_wildcard(view).is_some_and(|all| domain.ends_with(&all[1..]));
    (view.tenant_of_stack(stack).is_some() && !is_hosted)
        .then_some("ACME validates a tenant's wildcard only under the swarm's tenant domain")
}

/// The wildcard from ACME that serves `host` for a route of `stack`.
fn covering(view: &View, acme: &AcmeSettings, stack: &str, host: &str) -> Option<String> {
    let (_, parent) = host.split_once('.').filter(|(label, _)| *label != "*")?;
    let wildcard = format!("*.{parent}");
    let is_own = |(owner, _): (&Service, _)| ["", stack].contains(&owner.meta.stack.as_str());
    if !is_tenant_wildcard(view, &wildcard) && !choice(view, &wildcard).is_some_and(is_own) {
        return None;
    }
    let is_issued = |host: &str| {
        let current = view.get::<RouteCertificate>(host);
        current.is_some_and(|current| matches!(current.source, CertificateSource::Acme(_)))
    };
    let is_covered = match wanted(view, acme, &wildcard)? {
        // A host keeps and renews its own certificate until the wildcard has been issued.
        Wanted::Acme => is_issued(&wildcard) || !is_issued(host),
        Wanted::LocalOrIssued => is_issued(&wildcard),
        Wanted::Local | Wanted::Covered(_) | Wanted::Secret(_) | Wanted::Unavailable(_) => false,
    };
    // Nodes keep no shared key on disk, so a service that starts offline needs its own.
    let starts_offline = |(service, _): (&Service, _)| {
        view.service_settings(service).options.offline_secrets.is_some()
    };
    (is_covered && !view.routes_at(host).any(starts_offline)).then_some(wildcard)
}

fn is_tenant_wildcard(view: &View, host: &str) -> bool {
    host.strip_prefix("*.") == Some(view.swarm_settings().tenant_domain.as_str())
}

/// The secret of a wildcard route that covers `host`, unless it is another stack's.
fn wildcard_secret<'a>(view: &'a View, stack: &str, host: &str) -> Option<&'a Secret> {
    let (owner, tls) = choice(view, &format!("*.{}", host.split_once('.')?.1))?;
    let RouteTls::Secret(name) = tls else { return None };
    let is_shared = owner.meta.stack.is_empty() || owner.meta.stack == stack;
    resolve(view, owner, name).filter(|_| is_shared)
}

fn is_refused_by_server(acme: &AcmeSettings, host: &str) -> bool {
    let is_private = host.rsplit_once('.').is_none_or(|(_, top)| PRIVATE_DOMAINS.contains(&top));
    is_private && acme.directory.contains(".letsencrypt.org/")
}
