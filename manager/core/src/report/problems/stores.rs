//! The problems of stores, from the states and warnings of `skep store ls`.
//!
//! | first match: a store that a service uses | problem |
//! |---|---|
//! | belongs to one node, which is removed or out of service | none |
//! | has a home that is down or removed, or a group without a leader | `store-unavailable` |
//! | refuses writes for lack of space | `store-full` |
//! | has a warning, such as too few copies | `store-degraded` |
//!
//! Unclaimed data is `store-unclaimed` if a service's store of that name waits for the decision.

use skep_api::{Id, Node, StoreRecord, Time};

use super::nodes;
use crate::state::{NodeFaults, Problem, StoreCopy, View};
use crate::write::admit::node_faults::is_used_on;
use crate::write::replication;
use crate::write::stores::StoreName;

pub(super) const UNAVAILABLE: &str = "store-unavailable";

pub(super) fn problems(view: &View, now: Time) -> Vec<Problem> {
    let is_used = |name: &StoreName| name.services(view).next().is_some();
    let faulty = StoreName::all(view)
        .filter_map(|(name, record)| of_store(view, &name, record, now).filter(|_| is_used(&name)));
    let unclaimed = StoreCopy::listed(view).filter_map(|copy| {
        let name = copy.name().filter(|name| name.record(view).is_none() && is_used(name))?;
        let cause = "a node holds data of this store; adopt or delete it";
        name.copies(view).contains(&copy).then(|| new("store-unclaimed", view, &name, cause, now))
    });
    faulty.chain(unclaimed).collect()
}

/// The problem of a store whose node lacks its files. Only the leader's memory has that.
pub fn of_missing_store(view: &View, name: &StoreName, now: Time) -> Problem {
    new(UNAVAILABLE, view, name, "its files are missing on its node; restore it", now)
}

fn of_store(view: &View, name: &StoreName, record: StoreRecord, now: Time) -> Option<Problem> {
    let problem = |kind, cause: &str, down_node| {
        Some(Problem { down_node, ..new(kind, view, name, cause, now) })
    };
    let is_down = |node: &Id<Node>| view.is_lost(*node);
    if name.node().is_some_and(|id| view.node(id).is_none_or(|it| nodes::is_retired(view, it))) {
        return None;
    }
    if view.is_home_removed(record.home) {
        return problem(UNAVAILABLE, "its home has left the swarm; restore or remove it", None);
    }
    if let Some(home) = record.home.node().filter(is_down) {
        return problem(UNAVAILABLE, "its node is down", Some(home));
    }
    let mut down_member = None;
    if record.is_replicated() {
        if let Some(outage) = replication::group_outage(view) {
            return problem(UNAVAILABLE, &outage.message, None);
        }
        down_member = replication::copies(view).into_iter().map(|(node, _)| node).find(is_down);
    }
    let reports = view.all::<NodeFaults>().filter(|(_, it)| it.full_stores.contains(&record.id));
    let mut reporters = reports.filter_map(|(key, _)| key.parse().ok());
    if reporters.any(|node| !is_down(&node) && is_used_on(view, name, node)) {
        let cause = "it refuses writes; delete data, raise its `size`, or free its node's disk";
        let command = format!("skep store inspect {}", name.display(view));
        return problem("store-full", cause, None).map(|it| it.with_command(command));
    }
    let warnings = name.warnings(view, record);
    problem("store-degraded", warnings.first()?, down_member.filter(|_| warnings.len() == 1))
}

fn new(kind: &str, view: &View, name: &StoreName, cause: &str, now: Time) -> Problem {
    let problem = Problem::new(kind, &name.to_string(), &name.display(view), cause, now);
    Problem { stack: name.stack().to_owned(), ..problem }.with_command("skep store ls")
}
