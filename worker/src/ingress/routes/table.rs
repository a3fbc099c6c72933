//! Matches a host and a path to a route. A lookup takes the same time however many routes there are.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use hyper::HeaderMap;
use skep_api::{Id, OrderBy, RouteSpec, RouteTls, Service};

use super::metrics::RouteMeter;
use super::options::Options;
use super::protected::Protected;
use super::rate_limit::RateLimiter;
use super::sticky;
use crate::ingress::forwarded::Source;
use crate::ingress::http::Requests;

/// 2^32 divided by the golden ratio. Its multiples are evenly spread over any run of requests.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// One route of one service.
pub(super) struct Entry {
    pub(super) spec: RouteSpec,
    pub(super) service: Id<Service>,
    pub(super) backend: Arc<Requests>,
    pub(super) limiter: Option<Arc<RateLimiter>>,
    pub(super) meter: Arc<RouteMeter>,
    /// Present if the route has any.
    pub(super) options: Option<Options>,
}

/// The routes with one host and path, sorted by service.
#[derive(Default)]
pub(super) struct Group {
    entries: Vec<Arc<Entry>>,
    position: AtomicU32,
}

#[derive(Default)]
pub(super) struct Table {
    /// Groups by the [`key`] of their host, and by path.
    hosts: HashMap<Box<str>, HashMap<Box<str>, Group>>,
    pub(super) protected: Protected,
}

impl Table {
    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        self.protected.insert(&entry.spec);
        let paths = self.hosts.entry(key(&entry.spec).into()).or_default();
        let group = paths.entry(entry.spec.path.as_str().into()).or_default();
        group.entries.push(entry);
        group.entries.order_by_key(|entry| entry.service);
    }

    pub(super) fn remove(&mut self, entry: &Entry) {
        self.protected.remove(&entry.spec);
        let (host, path) = (key(&entry.spec), entry.spec.path.as_str());
        let Some(paths) = self.hosts.get_mut(host) else { return };
        let Some(group) = paths.get_mut(path) else { return };
        group.entries.retain(|other| other.service != entry.service);
        if group.entries.is_empty() {
            paths.remove(path);
        }
        if paths.is_empty() {
            self.hosts.remove(host);
        }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.hosts.values().flat_map(HashMap::values).flat_map(|group| &group.entries)
    }

    /// Whether a route of the same host has `tls: off`, which decides for all of them.
    pub(super) fn has_tls_off(&self, route: &RouteSpec) -> bool {
        let groups = self.hosts.get(key(route)).into_iter().flat_map(HashMap::values);
        groups.flat_map(|group| &group.entries).any(|entry| entry.spec.tls == RouteTls::Off)
    }

    /// The longest matching prefix of the exact host, or else of its wildcard.
    pub(super) fn find(&self, host: &str, path: &str) -> Option<&Group> {
        let wildcard = wildcard_key(host);
        let hosts = [Some(host), wildcard].into_iter().flatten().filter(|_| !host.starts_with('.'));
        hosts.filter_map(|host| self.hosts.get(host)).find_map(|paths| {
            let slashes = path.rmatch_indices('/').map(|(index, _)| index);
            let ends = [path.len()].into_iter().chain(slashes).chain([0]);
            ends.filter(|end| *end <= RouteSpec::PATH_BYTES_MAX)
                .find_map(|end| paths.get(&path[..end]))
        })
    }
}

impl Group {
    /// Chooses by a sticky route's cookie, or else by weight. Skips services that have no task or are
    /// in maintenance, while another is available.
    pub(super) fn choose(&self, headers: &HeaderMap, source: Source) -> Option<&Arc<Entry>> {
        // An automatic rollback can restore a conflict. Every node then picks the same service.
        if self.entries.iter().any(|entry| entry.spec.weight.is_none()) {
            return self.entries.first();
        }
        let weight = |entry: &Entry| u64::from(entry.spec.weight.unwrap_or_default());
        let weighted = self.entries.iter().filter(|entry| weight(entry) > 0);
        let (available, others): (Vec<_>, Vec<_>) = weighted.partition(|entry| {
            let route = entry.backend.route();
            (!route.port.tasks.is_empty() || route.scales_to_zero)
                && entry.spec.maintenance.is_none()
        });
        let candidates = if available.is_empty() { others } else { available };
        let sessions = candidates.iter().filter(|entry| entry.spec.sticky);
        let sessions =
            sessions.filter_map(|entry| Some((*entry, sticky::read(entry, headers, source)?)));
        // A client that was moved between services has a cookie for each.
        if let Some((entry, _)) = sessions.min_by_key(|(_, task)| task.is_none()) {
            return Some(entry);
        }
        let total: u64 = candidates.iter().map(|entry| weight(entry)).sum();
        let point =
            (u64::from(self.position.fetch_add(GOLDEN_STEP, Ordering::Relaxed)) * total) >> 32;
        let mut sum = 0;
        let chosen = candidates.into_iter().find(|entry| {
            sum += weight(entry);
            point < sum
        });
        chosen.or(self.entries.first())
    }
}

/// The key of the wildcard that matches `host`.
pub(super) fn wildcard_key(host: &str) -> Option<&str> {
    host.find('.').map(|dot| &host[dot..])
}

/// The key of `*.example.com` is `.example.com`.
pub(super) fn key(spec: &RouteSpec) -> &str {
    spec.host.trim_start_matches('*')
}
