//! Combines the routes of a service's live versions into the one list that nodes serve.
//!
//! Any task may get any request, so a request needs the protection that each version demands for it.
//! The result consists of ordinary routes.
//!
//! | the version's own route for the request | it demands |
//! |---|---|
//! | is protected | that protection |
//! | is open, and gives the task the same path and port | nothing |
//! | is missing or leads elsewhere, and an open route of the version leads to that path | nothing |
//! | ... and only protected ones do | their protection |
//!
//! Address lists are intersected. A request has one password: the declared route's, or else that of
//! the longest prefix and the newest version.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{CollectMap, RouteSpec, RouteTls, map_of};

use super::bypass::served_prefix;
use crate::state::View;

/// Every manager merges while it applies an entry, and this takes some milliseconds. Beyond it, a
/// route that a protected version lacks is protected as a whole.
const COMPARISONS_MAX: usize = 100_000;

/// Routes by host and path, matched as nodes match them.
pub(crate) struct RouteTable<'a>(BTreeMap<(&'a str, &'a str), &'a RouteSpec>);

impl<'a> RouteTable<'a> {
    pub(crate) fn new(routes: impl IntoIterator<Item = &'a RouteSpec>) -> Self {
        Self(routes.into_iter().map(|route| (key(route), route)).collect_map())
    }

    pub(crate) fn get(&self, key: (&str, &str)) -> Option<&'a RouteSpec> {
        self.0.get(&key).copied()
    }

    /// The route that a request takes.
    pub(crate) fn find(&self, request: (&str, &str)) -> Option<&'a RouteSpec> {
        first_match(request, |key| self.get(key))
    }

    /// The routes whose protection these routes' tasks need, if `request` takes `route`.
    fn demands(
        &self,
        route: &RouteSpec,
        request: (&str, &str),
        is_exact: bool,
    ) -> Vec<&'a RouteSpec> {
        let is_same_way = |own: &RouteSpec| {
            (stripped(own), own.port, &own.redirect_to) == (stripped(route), route.port, &None)
                && (is_exact || own.host == route.host)
        };
        if let Some(own) = self.find(request).filter(|own| own.is_protected() || is_same_way(own)) {
            return vec![own];
        }
        if !is_exact {
            return Vec::from_iter(self.0.values().copied().find(|own| own.is_protected()));
        }
        let seen = &request.1[stripped(route).len()..];
        let ways = Vec::from_iter(self.0.values().copied().filter(|own| {
            let taken = || self.find((&own.host, &format!("{}{seen}", stripped(own))));
            own.redirect_to.is_none()
                && own.port.zip(route.port).is_none_or(|(one, other)| one == other)
                && seen.starts_with(served_prefix(own))
                && taken().map(key) == Some(key(own))
        }));
        let is_open = ways.iter().any(|own| !own.is_protected() && own.port == route.port);
        if is_open { Vec::new() } else { ways }
    }
}

/// The routes in force. The `declared` ones come first, in their order.
pub(crate) fn merge(declared: &[RouteSpec], versions: &[RetainedVersion]) -> Vec<RouteSpec> {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::NewestRoutesOnly) {
        return declared.to_vec();
    }
    let newest = RouteTable::new(declared);
    let dropped = dropped(&newest, versions);
    let base = RouteTable::new(declared.iter().chain(&dropped));
    let lists = versions.iter().map(|version| version.routes.as_slice()).chain([declared]);
    let protected = lists.filter(|routes| routes.iter().any(RouteSpec::is_protected));
    let tables = Vec::from_iter(protected.map(RouteTable::new));
    let all = Vec::from_iter(tables.iter().chain([&base]).flat_map(|it| it.0.values().copied()));
    let paths = boundaries(&all);
    let mut requests = BTreeSet::from_iter(all.iter().map(|route| key(route)));
    for host in BTreeSet::from_iter(all.iter().map(|route| route.host.as_str())) {
        requests.extend(paths.iter().flatten().map(|path| (host, path.as_str())));
    }
    // Wildcards and shorter prefixes sort first, so each route follows those that it overrides.
    let mut merged: BTreeMap<(&str, &str), RouteSpec> = BTreeMap::new();
    for request in requests {
        let Some(route) = base.find(request) else { continue };
        let tables = tables.iter().filter(|_| route.redirect_to.is_none());
        let demands =
            Vec::from_iter(tables.flat_map(|it| it.demands(route, request, paths.is_some())));
        let mut wanted = moved(route, request);
        let passwords = demands.iter().copied().filter(|it| it.basic_auth.is_some());
        let own = newest.get(request).filter(|it| it.basic_auth.is_some());
        let password = own.or_else(|| passwords.max_by_key(|it| it.path.len()));
        wanted.basic_auth = password.and_then(|it| it.basic_auth.clone());
        let lists = demands.iter().filter_map(|it| it.allow_from.clone());
        wanted.allow_from = lists.reduce(|a, b| if a == b { a } else { a.intersection(&b) });
        let above = first_match(request, |key| merged.get(&key).map(|it| moved(it, request)));
        if key(route) != request && above.as_ref() == Some(&wanted) {
            continue;
        }
        // A route strips all of its prefix or none, so this part can only be closed.
        if stripped(&wanted) != stripped(route) {
            if !wanted.is_protected() {
                continue;
            }
            wanted.weight = Some(0);
        }
        merged.insert(request, wanted);
    }
    let mut routes = Vec::from_iter(declared.iter().filter_map(|it| merged.remove(&key(it))));
    routes.extend(merged.into_values());
    routes
}

pub(crate) fn key(route: &RouteSpec) -> (&str, &str) {
    (&route.host, &route.path)
}

/// A copy of `route` with another host and path.
pub(crate) fn moved(route: &RouteSpec, (host, path): (&str, &str)) -> RouteSpec {
    let mut copy = route.clone();
    copy.strip_prefix &= route.path.is_empty() == path.is_empty();
    (copy.host, copy.path) = (host.to_owned(), path.to_owned());
    copy
}

/// The routes that only the previous version has. They follow the declared maintenance and certificate.
fn dropped(declared: &RouteTable<'_>, versions: &[RetainedVersion]) -> Vec<RouteSpec> {
    let with_source = declared.0.values().filter(|route| route.tls != RouteTls::Auto);
    let sources = map_of(with_source.map(|route| (&route.host, &route.tls)));
    let previous = versions.iter().filter(|it| it.is_previous).flat_map(|it| &it.routes);
    let mut routes = Vec::from_iter(previous.filter(|it| declared.get(key(it)).is_none()).cloned());
    for route in &mut routes {
        if let Some(above) = declared.find(key(route)) {
            route.maintenance.clone_from(&above.maintenance);
        }
        if let Some(source) = sources.get(&route.host) {
            route.tls.clone_from(source);
        }
    }
    routes
}

/// The paths at which a demand can change on any host, unless they are too many or too long.
fn boundaries(all: &[&RouteSpec]) -> Option<BTreeSet<String>> {
    let hosts = BTreeSet::from_iter(all.iter().map(|route| &route.host));
    let prefixes = BTreeSet::from_iter(all.iter().map(|route| stripped(route)).chain([""]));
    let paths = BTreeSet::from_iter(all.iter().map(|route| &route.path));
    let factors = [hosts.len(), prefixes.len(), paths.len(), all.len()];
    if factors.into_iter().fold(1, usize::saturating_mul) > COMPARISONS_MAX {
        return None;
    }
    let joined = prefixes.iter().flat_map(|it| paths.iter().map(move |path| format!("{it}{path}")));
    joined.map(|path| (path.len() <= RouteSpec::PATH_BYTES_MAX).then_some(path)).collect()
}

/// Tries the prefixes from the longest, for the exact host and then for its wildcard.
fn first_match<T>(
    (host, path): (&str, &str),
    get: impl Fn((&str, &str)) -> Option<T>,
) -> Option<T> {
    let on_host = |host: &str| {
        let mut ends = [path.len()].into_iter().chain(path.rmatch_indices('/').map(|(at, _)| at));
        ends.find_map(|end| get((host, &path[..end])))
    };
    on_host(host).or_else(|| on_host(&format!("*.{}", host.split_once('.')?.1)))
}

fn stripped(route: &RouteSpec) -> &str {
    if route.strip_prefix { &route.path } else { "" }
}

/// The routes of the spec versions after those of the entry before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetainedVersion {
    /// The last of these spec versions.
    pub(crate) until: u64,
    /// Whether a roll-out can return to them. Otherwise only the routes' protection remains.
    pub(crate) is_previous: bool,
    pub(crate) routes: Vec<RouteSpec>,
}

/// Whether two services cannot both have these routes of one host.
pub(crate) fn conflict(route: &RouteSpec, other: &RouteSpec) -> bool {
    let is_shared = route.weight.is_some() && other.weight.is_some();
    route.path == other.path && (!is_shared || route.redirect_to != other.redirect_to)
}

/// The ports on which nodes serve routes, each with the daemon's flag.
pub(crate) fn route_ports(view: &View) -> BTreeSet<(u16, &'static str)> {
    view.nodes().flat_map(|node| node.description.route_ports.enabled()).collect()
}
