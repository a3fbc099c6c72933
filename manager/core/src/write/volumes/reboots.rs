//! Tasks wait for a node that was stopped in an orderly way, because it is probably restarting.

use std::time::Duration;

use skep_api::{Availability, Id, Node, NodeState, Time};

use crate::state::{Change, OrderlyStop, View};

/// How long they wait. A server with much firmware needs a few minutes to boot.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(300);

/// The change that must precede marking a node down after its goodbye, if it has volumes.
pub fn note_orderly_stop(view: &View, node: Id<Node>) -> Option<Change> {
    let is_due = !view.volumes_on(node).is_empty();
    is_due.then(|| view.put_record(&node.to_string(), "", &OrderlyStop {}))
}

/// Whether tasks wait for this node.
pub(crate) fn is_awaited(view: &View, node: &Node) -> bool {
    node.status.state == NodeState::Down
        && node.spec.availability != Availability::Drain
        && view.get_by_id::<OrderlyStop>(node.id).is_some()
}

/// Ends the wait for the nodes that are back, or late.
pub(crate) fn clean_up(view: &View, now: Time) -> Vec<Change> {
    view.remove_records::<OrderlyStop>(|key, _| deadline(view, key).is_none_or(|at| at <= now))
}

pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let deadlines = view.all::<OrderlyStop>().filter_map(|(key, _)| deadline(view, key));
    deadlines.min().map(|at| (at, "tasks stop waiting for a node's restart"))
}

/// `None` if the node is removed, or has connected since it stopped.
fn deadline(view: &View, key: &str) -> Option<Time> {
    let (node, stop) = (view.node(key.parse().ok()?)?, view.record_meta::<OrderlyStop>(key)?);
    let is_back = node.status.state == NodeState::Ready && node.status.since > stop.updated_at;
    (!is_back).then(|| view.deadline(stop.updated_at, WAIT_MAX))
}
