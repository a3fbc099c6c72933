//! Routes: services that every node serves by host name and path on its HTTP and HTTPS ports.
//!
//! This module keeps the [`Router`] in step with the assignments, and touches only the services whose
//! items changed.

mod budget;
mod compress;
mod encoder;
mod hashes;
mod listeners;
mod metrics;
mod options;
#[cfg(test)]
mod options_tests;
mod pages;
mod passwords;
mod protected;
mod rate_limit;
mod router;
mod sticky;
mod table;
#[cfg(test)]
mod tests;
mod web_ui;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use skep_api::{
    Id, PortRoute, RouteBackend, RoutePorts, RouteSpec, Secret, Service, ServiceRoutes,
};
use skep_worker_core::WantedSet;
use tokio::sync::watch;

use self::budget::{Budget, Budgets};
use self::listeners::Listeners;
pub use self::metrics::RouteTraffic;
use self::options::Options;
use self::passwords::Passwords;
use self::rate_limit::RateLimiter;
pub(crate) use self::router::Router;
use self::table::{Entry, Table};
use super::Entrance;
pub use super::access_log::AccessLog;
use super::http::Requests;
use super::route::Route;
use crate::telemetry::traffic::Meters;

pub(super) struct Routes {
    pub(super) router: Arc<Router>,
    pub(super) listeners: Listeners,
    entrance: Entrance,
    services: BTreeMap<Id<Service>, RoutedService>,
    budgets: Budgets,
}

struct RoutedService {
    id: Id<Service>,
    /// The items that were applied last, which are compared by address.
    routes_item: Arc<ServiceRoutes>,
    backend_item: Arc<RouteBackend>,
    tasks: watch::Sender<Arc<Route>>,
    backend: Arc<Requests>,
    entries: Vec<Arc<Entry>>,
    /// The password files that the node has; `None` for one that it cannot read.
    passwords: BTreeMap<Id<Secret>, Option<Arc<Passwords>>>,
}

impl Routes {
    pub(super) fn new(
        entrance: &Entrance,
        ports: RoutePorts,
        access_log: Option<AccessLog>,
    ) -> Self {
        let router = Arc::new(Router { ports, access_log, ..Router::default() });
        // The meters of published ports do not count routed requests.
        let entrance = Entrance { meters: Meters::default(), ..entrance.clone() };
        let listeners = Listeners::new(entrance.clone(), router.clone());
        Self { router, listeners, entrance, services: BTreeMap::new(), budgets: Budgets::default() }
    }

    pub(super) fn has(&self, service: Id<Service>) -> bool {
        self.services.contains_key(&service)
    }

    /// Applies the assignments. Returns whether any route changed.
    pub(super) fn update(&mut self, wanted: &WantedSet) -> bool {
        self.router.certificates.update(wanted);
        let settings = wanted.node_settings();
        let domain = &settings.tenant_domain;
        let before = std::mem::replace(&mut *self.router.tenant_domain.write(), domain.clone());
        let are_hosts_changed =
            self.router.web_ui.set_host(&settings.web_ui_host) || before != *domain;
        let is_changed = |item: &&Arc<ServiceRoutes>| {
            let known = self.services.get(&item.service);
            known.is_none_or(|known| {
                !Arc::ptr_eq(&known.routes_item, item) || !known.has_passwords_of(wanted)
            })
        };
        let changed: Vec<_> = wanted.routes().values().filter(is_changed).collect();
        let removed: Vec<_> =
            self.services.extract_if(.., |id, _| !wanted.routes().contains_key(id)).collect();
        // A request that passed the earlier routes may still be waiting for a task. It keeps the
        // earlier backend, so that it never reaches a task that the new protection is for.
        let mut withdrawn = Vec::new();
        for item in &changed {
            if let Some(service) = self.services.get_mut(&item.service)
                && adds_protection(&service.routes_item.routes, &item.routes)
            {
                let (tasks, changes) = watch::channel(service.backend.route());
                withdrawn.push(std::mem::replace(&mut service.tasks, tasks));
                service.backend = Arc::new(Requests::new(&self.entrance, changes));
            }
        }
        for service in self.services.values_mut() {
            if let Some(item) = wanted.backend(service.id)
                && !Arc::ptr_eq(item, &service.backend_item)
            {
                service.backend_item = item.clone();
                service.tasks.send_replace(backend(&self.entrance, item));
            }
        }
        if changed.is_empty() && removed.is_empty() && !are_hosts_changed {
            return false;
        }
        // Under one lock, so that a route that moves to another service is never missing.
        let router = self.router.clone();
        let mut table = router.table.write();
        for (_, mut service) in removed {
            service.set_routes(Vec::new(), None, &mut table, &self.entrance);
        }
        for item in changed {
            let known = self.services.remove(&item.service);
            let Some(mut service) = known.or_else(|| self.new_service(item, wanted)) else {
                continue;
            };
            service.routes_item = item.clone();
            service.set_passwords(wanted);
            let has_options = item.routes.iter().any(RouteSpec::has_options);
            let budget = has_options.then(|| self.budgets.of(item.tenant.as_deref()));
            service.set_routes(item.routes.clone(), budget.as_ref(), &mut table, &self.entrance);
            self.services.insert(item.service, service);
        }
        // The waiting requests now return to the router, and find the new routes.
        drop((table, withdrawn));
        self.entrance.meters.retain_used();
        self.listeners.are_needed = !self.services.is_empty() || self.router.web_ui.has_host();
        self.listeners.are_wanted = !self.router.tenant_domain.read().is_empty();
        true
    }

    fn new_service(
        &self,
        routes: &Arc<ServiceRoutes>,
        wanted: &WantedSet,
    ) -> Option<RoutedService> {
        let backend_item = wanted.backend(routes.service)?.clone();
        let (tasks, changes) = watch::channel(backend(&self.entrance, &backend_item));
        let backend = Arc::new(Requests::new(&self.entrance, changes));
        Some(RoutedService {
            id: routes.service,
            routes_item: routes.clone(),
            backend_item,
            tasks,
            backend,
            entries: Vec::new(),
            passwords: BTreeMap::new(),
        })
    }
}

impl RoutedService {
    /// An offline secret expires without a change of the routes.
    fn has_passwords_of(&self, wanted: &WantedSet) -> bool {
        let mut files = self.routes_item.password_files.values();
        files.all(|id| wanted.secret(*id).is_some() == self.passwords.contains_key(id))
    }

    /// An unchanged file keeps the passwords that it has accepted.
    fn set_passwords(&mut self, wanted: &WantedSet) {
        let old = std::mem::take(&mut self.passwords);
        for id in self.routes_item.password_files.values() {
            if let Some(secret) = wanted.secret(*id) {
                let passwords = old.get(id).cloned().unwrap_or_else(|| Passwords::new(secret));
                self.passwords.insert(*id, passwords);
            }
        }
    }

    fn options(&self, spec: &RouteSpec, budget: &Arc<Budget>) -> Options {
        let files = &self.routes_item.password_files;
        let passwords = spec
            .basic_auth
            .as_ref()
            .and_then(|auth| self.passwords.get(files.get(&auth.secret)?)?.clone());
        Options::new(spec, passwords, budget.clone())
    }

    /// An unchanged route keeps its counters and rate limits. Routes with options need a `budget`.
    fn set_routes(
        &mut self,
        routes: Vec<RouteSpec>,
        budget: Option<&Arc<Budget>>,
        table: &mut Table,
        entrance: &Entrance,
    ) {
        let served = routes.iter().filter(|route| route.redirect_to.is_none());
        let ports = served.map(|route| route.port.unwrap_or_default());
        entrance.fabric.set_routed_ports(self.id, ports.collect());
        let old = std::mem::take(&mut self.entries);
        old.iter().for_each(|entry| table.remove(entry));
        let mut old: HashMap<_, _> =
            old.into_iter().map(|entry| (entry.spec.to_string(), entry)).collect();
        for spec in routes {
            let (limiter, meter) = match old.remove(&spec.to_string()) {
                Some(old) if old.spec == spec => (old.limiter.clone(), old.meter.clone()),
                _ => (spec.rate_limit.map(RateLimiter::new).map(Arc::new), Arc::default()),
            };
            let options = budget.filter(|_| spec.has_options()).map(|it| self.options(&spec, it));
            let backend = self.backend.clone();
            let entry =
                Arc::new(Entry { spec, service: self.id, backend, limiter, meter, options });
            table.insert(entry.clone());
            self.entries.push(entry);
        }
    }
}

/// Whether a path has a password or an address list in `new` that it lacks in `old`.
fn adds_protection(old: &[RouteSpec], new: &[RouteSpec]) -> bool {
    let old: HashMap<_, _> = old.iter().map(|it| ((&it.host, &it.path), it)).collect();
    new.iter().filter(|route| route.is_protected()).any(|route| {
        let known = old.get(&(&route.host, &route.path));
        known
            .is_none_or(|it| it.basic_auth != route.basic_auth || it.allow_from != route.allow_from)
    })
}

fn backend(entrance: &Entrance, item: &RouteBackend) -> Arc<Route> {
    let port = Arc::new(PortRoute::from(item.clone()));
    Arc::new(Route { scales_to_zero: item.scales_to_zero, ..Route::new(port, entrance) })
}
