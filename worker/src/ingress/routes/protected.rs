//! Keeps requests for a protected path from entering by another route of its host. Here, a rate limit
//! and maintenance protect a path as a password and an address list do.
//!
//! Routes match `//admin`, `/ADMIN` and `/x/..%2Fadmin` literally, but many servers read each as
//! `/admin`. So paths are compared again in a *loose* form: decoded, in lower case, and without empty
//! segments and `;parameters`.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use skep_api::RouteSpec;

use super::table::{key, wildcard_key};

/// How many protected routes each host has at each loose path.
#[derive(Default)]
pub(super) struct Protected(HashMap<Box<str>, HashMap<Vec<u8>, usize>>);

impl Protected {
    pub(super) fn insert(&mut self, route: &RouteSpec) {
        if restricts(route) {
            let paths = self.0.entry(key(route).into()).or_default();
            *paths.entry(loosen(&route.path).unwrap_or_default()).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, route: &RouteSpec) {
        let Some(paths) = self.0.get_mut(key(route)).filter(|_| restricts(route)) else {
            return;
        };
        let path = loosen(&route.path).unwrap_or_default();
        if let Some(count) = paths.remove(&path).filter(|count| *count > 1) {
            paths.insert(path, count - 1);
        }
        if paths.is_empty() {
            self.0.remove(key(route));
        }
    }

    /// Whether a server could take `path` for that of a protected route which outranks `matched`.
    pub(super) fn is_ambiguous(&self, host: &str, path: &str, matched: &RouteSpec) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let is_wildcard = matched.wildcard_domain().is_some();
        let wildcard = wildcard_key(host).filter(|_| is_wildcard).and_then(|key| self.0.get(key));
        let exact = self.0.get(host);
        if exact.is_none() && wildcard.is_none() {
            return false;
        }
        // No spelling gets past a limit on the whole host, if the request is already under it.
        let count: usize = exact.into_iter().chain(wildcard).map(HashMap::len).sum();
        if count == 1 && matched.path.is_empty() && restricts(matched) && !matched.is_protected() {
            return false;
        }
        // Servers differ in whether they drop parameters before or after decoding.
        let bare = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
        let bare = Vec::from_iter(bare).join("/");
        let longer = loosen(&matched.path).unwrap_or_default().len() + 1;
        [path, &bare].into_iter().any(|path| {
            let Some(path) = loosen(path) else { return true };
            let has_prefix = |paths: &HashMap<Vec<u8>, usize>, shortest: usize| {
                let ends = shortest..=path.len().min(RouteSpec::PATH_BYTES_MAX);
                ends.filter(|end| path.get(*end).is_none_or(|next| *next == b'/'))
                    .any(|end| paths.contains_key(&path[..end]))
            };
            exact.is_some_and(|paths| has_prefix(paths, if is_wildcard { 0 } else { longer }))
                || wildcard.is_some_and(|paths| has_prefix(paths, longer))
        })
    }
}

fn restricts(route: &RouteSpec) -> bool {
    route.is_protected() || route.rate_limit.is_some() || route.maintenance.is_some()
}

/// `None` if the path hides a `..`, whose effect depends on the server.
fn loosen(path: &str) -> Option<Vec<u8>> {
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    let mut loose = Vec::with_capacity(decoded.len());
    for segment in decoded.split(|byte| b"/\\".contains(byte)) {
        match segment.split(|byte| b";\0".contains(byte)).next().unwrap_or_default().trim_ascii() {
            b".." => return None,
            b"" | b"." => {}
            name => {
                loose.push(b'/');
                loose.extend(name.iter().map(u8::to_ascii_lowercase));
            }
        }
    }
    Some(loose)
}
