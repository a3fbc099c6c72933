//! The index of HTTP routes. A service's label is parsed once per write of the service.

use std::sync::Arc;

use skep_api::{Id, RouteSpec, Service, ServiceRoutes};

use super::View;
use super::map::{Map, Set};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RouteIndex {
    services: Map<Id<Service>, Arc<ServiceRoutes>>,
    /// Each route's host, service and position in the service's list.
    hosts: Set<(Arc<str>, Id<Service>, usize)>,
}

impl RouteIndex {
    pub(super) fn add(&mut self, service: &Service) {
        let declared = ServiceRoutes::new(service.id, RouteSpec::declared(&service.spec.labels));
        if declared.routes.is_empty() {
            return;
        }
        for (index, route) in declared.routes.iter().enumerate() {
            self.hosts.add((route.host.as_str().into(), service.id, index));
        }
        self.services.insert(service.id, Arc::new(declared));
    }

    pub(super) fn take(&mut self, service: &Service) {
        let Some(declared) = self.services.remove(&service.id) else { return };
        for (index, route) in declared.routes.iter().enumerate() {
            self.hosts.take(&(route.host.as_str().into(), service.id, index));
        }
    }
}

impl View {
    /// The services that have routes.
    pub fn routed_services(&self) -> impl Iterator<Item = &Service> {
        self.tables().index.routes.services.iter().filter_map(|(id, _)| self.service(*id))
    }

    /// The routes of a service.
    pub fn routes_of(&self, service: Id<Service>) -> &[RouteSpec] {
        self.routes_item(service).map_or(&[], |declared| declared.routes.as_slice())
    }

    /// All routes, sorted by host.
    pub fn routes(&self) -> impl Iterator<Item = (&Service, &RouteSpec)> {
        self.routes_from("")
    }

    /// The routes whose host is written exactly as `host`.
    pub fn routes_at(&self, host: &str) -> impl Iterator<Item = (&Service, &RouteSpec)> {
        self.routes_from(host).take_while(move |(_, route)| route.host == host)
    }

    /// The routes of a service as nodes receive them. Clones compare by pointer.
    pub(crate) fn routes_item(&self, service: Id<Service>) -> Option<&Arc<ServiceRoutes>> {
        self.tables().index.routes.services.get(&service)
    }

    fn routes_from(&self, host: &str) -> impl Iterator<Item = (&Service, &RouteSpec)> {
        let keys = self.tables().index.routes.hosts.from(&(host.into(), Id::from_u128(0), 0));
        keys.filter_map(|(_, id, index)| {
            Some((self.service(*id)?, self.routes_of(*id).get(*index)?))
        })
    }
}
