//! The index of the HTTP routes in force. A service's label is parsed once per write of the service.

pub(crate) mod bypass;
pub(crate) mod merge;

use std::sync::Arc;

use skep_api::{Id, RouteSpec, Service, ServiceRoutes, ServiceSpec, SpecVersion};

use super::map::{Map, Set};
use super::{Tables, View};
use crate::state::routes::merge::merge;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RouteIndex {
    services: Map<Id<Service>, Arc<ServiceRoutes>>,
    /// The routes in the spec of each service that has retained routes.
    declared: Map<Id<Service>, Arc<[RouteSpec]>>,
    /// Each route's host, service and position in the service's list.
    hosts: Set<(Arc<str>, Id<Service>, usize)>,
}

impl RouteIndex {
    pub(super) fn take(&mut self, service: Id<Service>) {
        self.declared.remove(&service);
        let Some(item) = self.services.remove(&service) else { return };
        for (index, route) in item.routes.iter().enumerate() {
            self.hosts.take(&(route.host.as_str().into(), service, index));
        }
    }
}

impl Tables {
    /// Indexes the routes of a service, after a write of it or of its retained routes.
    pub(super) fn index_routes(&mut self, id: Id<Service>) {
        self.index.routes.take(id);
        let Some(service) = self.services.get(id) else { return };
        let mut routes = service.spec.options().routes.clone();
        if let Some(merged) = self.retained_routes(id).map(|it| merge(&routes, &it.versions)) {
            self.index.routes.declared.insert(id, std::mem::replace(&mut routes, merged).into());
        }
        for (index, route) in routes.iter().enumerate() {
            self.index.routes.hosts.add((route.host.as_str().into(), id, index));
        }
        if !routes.is_empty() {
            self.index.routes.services.insert(id, Arc::new(ServiceRoutes::new(id, routes)));
        }
    }
}

impl View {
    /// The services that have routes.
    pub fn routed_services(&self) -> impl Iterator<Item = &Service> {
        self.tables().index.routes.services.iter().filter_map(|(id, _)| self.service(*id))
    }

    /// The routes of a service, with what its earlier live versions add. Declared ones come first.
    pub fn routes_of(&self, service: Id<Service>) -> &[RouteSpec] {
        self.routes_item(service).map_or(&[], |item| item.routes.as_slice())
    }

    /// The routes in the current spec of a service.
    pub(crate) fn declared_routes(&self, service: Id<Service>) -> &[RouteSpec] {
        match self.tables().index.routes.declared.get(&service) {
            Some(declared) => declared,
            None => self.routes_of(service),
        }
    }

    /// Like [`Self::routes_at`], for the routes in current specs.
    pub(crate) fn declared_routes_at(
        &self,
        host: &str,
    ) -> impl Iterator<Item = (&Service, &RouteSpec)> {
        let keys = self.tables().index.routes.hosts.from(&(host.into(), Id::from_u128(0), 0));
        keys.take_while(move |key| *key.0 == *host).filter_map(|(_, id, index)| {
            Some((self.service(*id)?, self.declared_routes(*id).get(*index)?))
        })
    }

    /// The specs that a service, its tasks or its roll-out refer to.
    pub(crate) fn specs_of(&self, service: Id<Service>) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        let specs = self.tables().specs.from(&(service, SpecVersion(0)));
        specs.take_while(move |(key, _)| key.0 == service).map(|(_, shared)| &shared.spec)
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
