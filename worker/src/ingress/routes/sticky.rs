//! The cookie that keeps a client on one task. Its name identifies the service and its value the task,
//! so every node reads it alike and keeps no state.
//!
//! It has no `Domain`. Over HTTPS its name starts with `__Host-`, so that another host of the same
//! domain cannot set it.

use hyper::header::{CACHE_CONTROL, COOKIE, HeaderMap, HeaderValue, SET_COOKIE};
use skep_api::{Id, Task};

use super::table::Entry;
use crate::ingress::forwarded::Source;

/// `None` without a cookie for the entry's service, and `Some(None)` if its task no longer serves.
pub(super) fn read(entry: &Entry, headers: &HeaderMap, source: Source) -> Option<Option<Id<Task>>> {
    let start = name(entry, source) + "=";
    let lines = headers.get_all(COOKIE).into_iter();
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = pairs.find_map(|pair| pair.trim_ascii().strip_prefix(start.as_bytes()))?;
    let value = str::from_utf8(value).ok().and_then(|hex| u64::from_str_radix(hex, 16).ok());
    let route = entry.backend.route();
    Some(route.port.tasks.iter().map(|routed| routed.task).find(|task| Some(token(*task)) == value))
}

pub(super) fn write(entry: &Entry, task: Id<Task>, headers: &mut HeaderMap, source: Source) {
    // It grants nothing. Withheld from a cross-site POST, it would be replaced and the session lost.
    let secure = if source.is_https { "; Secure; SameSite=None" } else { "" };
    let cookie = format!("{}={:016x}; Path=/; HttpOnly{secure}", name(entry, source), token(task));
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        headers.append(SET_COOKIE, cookie);
        // A shared cache would give every client this task.
        headers.append(CACHE_CONTROL, HeaderValue::from_static("private"));
    }
}

fn name(entry: &Entry, source: Source) -> String {
    let prefix = if source.is_https { "__Host-" } else { "" };
    format!("{prefix}skep_route_{:016x}", token(entry.service))
}

/// Tells IDs apart without disclosing them. Nodes of all releases must agree on it.
fn token<T>(id: Id<T>) -> u64 {
    (id.as_u128() ^ (id.as_u128() >> 64)) as u64
}
