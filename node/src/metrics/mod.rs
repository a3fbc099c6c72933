//! What the node measures, for Prometheus: `/metrics` on its socket, and on an address of its own if it is
//! given one.
//!
//! Nothing is done for it while nobody asks: what can be read is read at that moment, what can't is counted
//! where it happens. All that there is is described in [`table`], from which `docs/metrics.md` is made.
//! `prometheus-client` would write this as OpenMetrics, whose counters have names that `promtool check
//! metrics` does not take; the plain format is a page of code.

#[cfg(manager)]
mod backups;
mod collect;
mod page;
pub(crate) mod panics;
#[cfg(manager)]
mod quotas;
mod routes;
#[cfg(manager)]
mod swarm;
mod table;
mod tenant_load;

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::get;
use http::header;

use crate::swarm::Swarm;

/// How many services, and how many other nodes, have series of their own: what a Prometheus takes from one
/// node without a thought. What is more is counted together.
const NAMED_MAX: usize = 500;
/// The name of all others together.
const OTHERS: &str = "(others)";

/// Answers `GET /metrics`.
pub(crate) fn router(swarm: Arc<Swarm>) -> Router {
    Router::new().route("/metrics", get(answer)).with_state(swarm)
}

async fn answer(State(swarm): State<Arc<Swarm>>) -> impl IntoResponse {
    let text = collect::text(&swarm).await;
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}

/// What belongs to the first [`NAMED_MAX`] names, and the rest as one.
fn bounded<K: ToString, T: AddAssign + Default>(all: BTreeMap<K, T>) -> Vec<(String, T)> {
    let mut named: Vec<(String, T)> = Vec::with_capacity(all.len().min(NAMED_MAX + 1));
    for (name, value) in all {
        if let Some((_, others)) = named.get_mut(NAMED_MAX) {
            *others += value;
            continue;
        }
        let is_full = named.len() == NAMED_MAX;
        named.push((if is_full { OTHERS.to_owned() } else { name.to_string() }, value));
    }
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_are_counted_together() {
        let all: BTreeMap<usize, u64> = (0..NAMED_MAX + 3).map(|name| (name, 1)).collect();
        let named = bounded(all);
        assert_eq!(named.len(), NAMED_MAX + 1);
        assert_eq!(named.last(), Some(&(OTHERS.to_owned(), 3)));
        assert_eq!(bounded(BTreeMap::from([("web", 7)])), [("web".to_owned(), 7)]);
    }
}
