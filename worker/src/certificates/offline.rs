//! Chooses the route certificates that a node may keep on its disk.
//!
//! | the certificate of a host of a service with `offline_secrets` | stored |
//! |---|---|
//! | is valid for hosts of that service, or of other such services on this node | yes |
//! | is also valid for any other route's host | no |
//! | is a wildcard, and the route is that wildcard, and no other service has a host under it | yes |
//! | is any other wildcard | no |
//!
//! Of every other certificate, it stores only the host and the source.

use std::collections::{BTreeMap, BTreeSet};

use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use skep_api::{AssignmentItem, CertificateSource, Id, RouteCertificate, Service};
use skep_worker_core::WantedSet;

/// Stands for the label that a wildcard matches. Only a wildcard is valid for it.
const ANY_LABEL: &str = "any-label-0f3c9a";

/// The items to cache, so that the routes of `services` are served after a start without managers.
pub(crate) fn items(wanted: &WantedSet, services: &BTreeSet<Id<Service>>) -> Vec<AssignmentItem> {
    let shards = (0..RouteCertificate::SHARDS).filter_map(|shard| wanted.certificates(shard));
    let mut chosen = BTreeMap::new();
    for certificate in shards.flat_map(|shard| shard.iter()) {
        chosen.insert(&certificate.host, certificate.without_key());
    }
    for routes in services.iter().filter_map(|service| wanted.routes().get(service)) {
        for host in routes.routes.iter().map(|route| &route.host) {
            let shard = wanted.certificates(RouteCertificate::shard(host));
            let found = shard.and_then(|shard| shard.iter().find(|one| one.host == *host));
            if let Some(certificate) = found
                && !is_shared(certificate, routes.service, wanted, services)
            {
                let mut certificate = certificate.clone();
                certificate.challenge = None;
                chosen.insert(host, certificate);
            }
        }
    }
    AssignmentItem::certificates(chosen.into_values())
}

/// Whether the key of `certificate` could impersonate hosts that are not the service's own.
fn is_shared(
    certificate: &RouteCertificate,
    service: Id<Service>,
    wanted: &WantedSet,
    offline: &BTreeSet<Id<Service>>,
) -> bool {
    let host = certificate.host.as_str();
    let is_wildcard = host.starts_with("*.");
    // The swarm issues and orders each certificate for one name.
    if !is_wildcard && !matches!(certificate.source, CertificateSource::Secret(_)) {
        return false;
    }
    let Ok(der) = CertificateDer::from_pem_slice(certificate.pem.0.as_bytes()) else { return true };
    let Ok(leaf) = ParsedCertificate::try_from(&der) else { return true };
    let is_valid_for = |host: &str| {
        let name = ServerName::try_from(host.replace('*', ANY_LABEL));
        name.is_ok_and(|name| verify_server_name(&leaf, &name).is_ok())
    };
    let parent = host.split_once('.').map_or("", |(_, parent)| parent);
    // The wildcard beside the host, or the one below it, as in `example.com` with `*.example.com`.
    if !is_wildcard && [parent, host].iter().any(|domain| is_valid_for(&format!("*.{domain}"))) {
        return true;
    }
    let others = wanted.routes().values().filter(|routes| {
        routes.service != service && (is_wildcard || !offline.contains(&routes.service))
    });
    let mut hosts = others.flat_map(|routes| &routes.routes).map(|route| route.host.as_str());
    hosts.any(|other| (is_wildcard || other != host) && is_valid_for(other))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skep_api::{Assignments, AssignmentsKind, RouteSpec, ServiceRoutes};

    use super::*;

    /// `routes` has a service, a host and the names in its certificate. Service 1 is offline.
    fn stored(routes: &[(u128, &str, &str)]) -> Vec<String> {
        let certificates = routes.iter().map(|(_, host, names)| {
            let names: Vec<_> = names.split(' ').map(str::to_owned).collect();
            let made = rcgen::generate_simple_self_signed(names).unwrap();
            let mut certificate = RouteCertificate {
                host: (*host).to_owned(),
                source: CertificateSource::Secret(String::new()),
                ..Default::default()
            };
            certificate.pem.0 = made.cert.pem() + &made.signing_key.serialize_pem();
            certificate
        });
        let mut all = AssignmentItem::certificates(certificates);
        for service in [1, 2] {
            let hosts = routes.iter().filter(|route| route.0 == service);
            let specs = hosts
                .map(|(_, host, _)| RouteSpec { host: (*host).to_owned(), ..Default::default() });
            let routes = ServiceRoutes::new(Id::from_u128(service), specs.collect());
            all.push(AssignmentItem::Routes(Arc::new(routes)));
        }
        let load = |set| {
            let mut wanted = WantedSet::default();
            wanted.apply(Assignments { kind: AssignmentsKind::Complete, set, remove: Vec::new() });
            wanted
        };
        let wanted = load(all);
        let cached = load(items(&wanted, &[Id::from_u128(1)].into()));
        let shards = (0..RouteCertificate::SHARDS).filter_map(|shard| cached.certificates(shard));
        let all = Vec::from_iter(shards.flat_map(|shard| shard.iter()));
        assert_eq!(all.len(), routes.len());
        all.iter().filter(|one| !one.pem.0.is_empty()).map(|one| one.host.clone()).collect()
    }

    #[test]
    fn only_certificates_for_the_services_own_hosts_are_stored() {
        let other = (2, "b.x.test", "b.x.test");
        for (own, is_stored) in [
            ((1, "a.x.test", "a.x.test"), true),
            ((1, "a.x.test", "a.x.test www.a.x.test"), true),
            ((1, "a.x.test", "a.x.test b.x.test"), false),
            ((1, "a.y.test", "*.y.test"), false),
            ((1, "y.test", "y.test *.y.test"), false),
            ((1, "*.x.test", "*.x.test"), false),
            ((1, "*.y.test", "*.y.test"), true),
        ] {
            assert_eq!(
                stored(&[own, other]),
                Vec::from_iter(is_stored.then_some(own.1)),
                "{own:?}"
            );
        }
    }
}
