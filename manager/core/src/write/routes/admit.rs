//! Checks routes against the state that a whole request leaves, so one deploy can move a route between
//! services or replace a published port with a route.
//!
//! | a write adds | result |
//! |---|---|
//! | the host and path of another service | refused, unless both routes have a weight |
//! | a route on the host of a service that the caller cannot see | refused, without naming it |
//! | a host under such a service's wildcard, or a wildcard over its host | the same, except under a wildcard outside any stack, or for a host that is one of the tenant's domains |
//! | a share of a route whose other services differ in `allow_from`, or in having `basic_auth` | refused, unless it removes the web UI's password that they have too |
//! | a second certificate source for a host | refused |
//! | a route, while a service publishes a node's HTTP or HTTPS port | refused |
//! | such a published port, while a route exists | refused |
//! | a route on the web UI's host | refused |
//! | a route to a job | refused |

use std::collections::BTreeMap;

use skep_api::{CollectMap, Error, Id, Protocol, Result, RouteSpec, RouteTls, Service};

use super::{drops_shared_login, protections_differ};
use crate::state::routes::merge::{conflict, route_ports};
use crate::state::{Change, Key, Object, View};

/// Every node holds all routes, at about 1 KB each.
const ROUTES_MAX: usize = 50_000;

/// The services after a request.
struct Outcome<'a> {
    view: &'a View,
    visible: &'a View,
    /// `None` for a removed service.
    written: BTreeMap<Id<Service>, Option<(&'a Service, Vec<RouteSpec>)>>,
}

/// Checks the routes and published ports that `changes` add. `visible` is the caller's part of `view`.
pub fn admit_routes(view: &View, visible: &View, changes: &[Change]) -> Result<()> {
    let written = changes.iter().filter_map(|change| match change {
        Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) => {
            let service: &Service = service;
            Some((service.id, Some((service, service.spec.options().routes.clone()))))
        }
        Change::Remove(Key::Service(id)) => Some((*id, None)),
        _ => None,
    });
    let outcome = Outcome { view, visible, written: written.collect_map() };
    let mut hosts: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    let mut added = Vec::new();
    for (service, routes) in outcome.written.values().flatten() {
        outcome.check_published(service)?;
        let stored = view.declared_routes(service.id).iter();
        let stored = stored.map(|old| ((&old.host, &old.path), old)).collect_map();
        for route in routes {
            hosts.entry(&route.host).or_default().push((*service, route));
            if stored.get(&(&route.host, &route.path)) != Some(&route) {
                added.push((*service, route));
            }
        }
    }
    let Some((_, first)) = added.first() else { return Ok(()) };
    outcome.check_swarm(first)?;
    for (host, routes) in &mut hosts {
        routes.extend(
            view.declared_routes_at(host).filter(|(other, _)| outcome.is_unchanged(other.id)),
        );
        // A route that only an earlier version has still reserves its host against other owners.
        routes.extend(view.routes_at(host).filter(|(other, _)| !outcome.is_visible(other)));
    }
    added.iter().try_for_each(|(service, route)| {
        outcome.check_wildcards(service, route)?;
        outcome.check_route(service, route, &hosts[route.host.as_str()])
    })
}

impl Outcome<'_> {
    fn check_route(
        &self,
        service: &Service,
        route: &RouteSpec,
        on_host: &[(&Service, &RouteSpec)],
    ) -> Result<()> {
        let name = &service.spec.name;
        let refused =
            |why: String| Error::invalid(format!("route {route} of service {name}: {why}"));
        if service.spec.mode.is_job() {
            return Err(refused("a job cannot have routes".into())
                .hint("use a replicated or global service"));
        }
        if route.host == self.view.swarm_settings().web_ui.host {
            return Err(refused("the host serves the web UI".into()).hint("use another host name"));
        }
        let stored = self.view.declared_routes(service.id);
        for (owner, other) in on_host {
            let is_rival = owner.id != service.id;
            if is_rival && !self.is_visible(owner) {
                return Err(refused(format!("the host is already in use by {}", self.name(owner)))
                    .hint("use another host name, or ask an administrator"));
            }
            if is_rival && conflict(route, other) {
                return Err(refused(format!("it is already in use by {}", self.name(owner))).hint(
                    "use another host or path; to share the traffic, set a `weight` on both routes; \
                     if the service was renamed, deploy with --prune",
                ));
            }
            if is_rival
                && protections_differ(route, other)
                && !drops_shared_login(stored, route, other)
            {
                let owner = self.name(owner);
                return Err(refused(format!(
                    "{owner} shares it with another `basic_auth` or `allow_from`"
                ))
                .hint("protect both alike in one `skep stack deploy`, or remove one route first"));
            }
            if route.tls != other.tls && ![&route.tls, &other.tls].contains(&&RouteTls::Auto) {
                return Err(refused(format!(
                    "{} sets another `tls` for this host",
                    self.name(owner)
                ))
                .hint("a host has one certificate: set `tls` on only one of its routes"));
            }
        }
        Ok(())
    }

    /// Refuses a route that would receive requests for the host of a service that is hidden from the caller.
    fn check_wildcards(&self, service: &Service, route: &RouteSpec) -> Result<()> {
        let overlaps = match route.host.split_once('.') {
            Some(("*", base)) => self.view.routes().any(|(owner, other)| {
                other.host.split_once('.').is_some_and(|(_, parent)| parent == base)
                    && !self.is_visible(owner)
            }),
            Some((_, base)) => (self.view.routes_at(&format!("*.{base}")))
                .any(|(owner, _)| !owner.meta.stack.is_empty() && !self.is_visible(owner)),
            None => false,
        };
        let is_granted = || {
            self.view.tenant_of_stack(&service.meta.stack).is_some_and(|tenant| {
                let shared = &self.view.swarm_settings().tenant_domain;
                tenant.has_app_host(shared, &route.host)
                    || tenant.domains(shared).contains(&route.host)
            })
        };
        if !overlaps || is_granted() {
            return Ok(());
        }
        let name = &service.spec.name;
        Err(Error::invalid(format!(
            "route {route} of service {name}: the host is already in use by another service"
        ))
        .hint("use another host name, or ask an administrator"))
    }

    /// Checks that the swarm can serve more routes, such as `route`.
    fn check_swarm(&self, route: &RouteSpec) -> Result<()> {
        if self.route_counts().sum::<usize>() > ROUTES_MAX {
            return Err(Error::invalid(format!(
                "route {route}: a swarm has at most {ROUTES_MAX} routes"
            ))
            .hint("replace many host names with a wildcard, such as `*.example.com`"));
        }
        for (port, flag) in route_ports(self.view) {
            let stored =
                self.view.publishers(Protocol::Tcp, port).filter(|(_, id)| self.is_unchanged(*id));
            let stored = stored.filter_map(|(_, id)| self.view.service(id));
            let written = self.written.values().flatten().map(|(service, _)| *service);
            if let Some(owner) =
                stored.chain(written.filter(|service| publishes(service, port))).next()
            {
                let owner = self.name(owner);
                return Err(Error::invalid(format!("route {route} needs port {port}, which {owner} publishes"))
                    .hint(format!("replace that published port with a route, or start the daemons with another `{flag}`")));
            }
        }
        Ok(())
    }

    /// Refuses a newly published port on which nodes serve routes.
    fn check_published(&self, service: &Service) -> Result<()> {
        if service.spec.endpoint.ports.is_empty() || !self.has_listeners() {
            return Ok(());
        }
        let stored = self.view.service(service.id);
        let is_new =
            |port| publishes(service, port) && !stored.is_some_and(|old| publishes(old, port));
        let Some((port, flag)) = route_ports(self.view).into_iter().find(|(port, _)| is_new(*port))
        else {
            return Ok(());
        };
        let name = &service.spec.name;
        Err(Error::invalid(format!(
            "service {name} cannot publish port {port}: nodes serve routes on it"
        ))
        .hint(format!(
            "use a route, which needs no published port, or start the daemons with another `{flag}`"
        )))
    }

    fn has_listeners(&self) -> bool {
        !self.view.swarm_settings().web_ui.host.is_empty() || self.route_counts().any(|n| n > 0)
    }

    fn route_counts(&self) -> impl Iterator<Item = usize> {
        let stored = self.view.routed_services().filter(|service| self.is_unchanged(service.id));
        let written = self.written.values().flatten().map(|(_, routes)| routes.len());
        stored.map(|service| self.view.declared_routes(service.id).len()).chain(written)
    }

    fn is_unchanged(&self, service: Id<Service>) -> bool {
        !self.written.contains_key(&service)
    }

    fn is_visible(&self, service: &Service) -> bool {
        !self.is_unchanged(service.id) || self.visible.service(service.id).is_some()
    }

    fn name(&self, service: &Service) -> String {
        match self.is_visible(service) {
            true => format!("service {}", service.spec.name),
            false => "another service".to_owned(),
        }
    }
}

fn publishes(service: &Service, number: u16) -> bool {
    service
        .spec
        .endpoint
        .ports
        .iter()
        .any(|port| (port.protocol, port.published) == (Protocol::Tcp, number))
}
