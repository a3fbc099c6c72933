//! A service is not scaled to zero while it is used through a connected node, even across leader
//! changes. (That an idle one is scaled to zero is checked after the faults stop.)

use std::time::Duration;

use skep_api::{Node, NodeState, Time};
use skep_manager_core::{Change, View};

use super::Checked;
use crate::agent::Agent;
use crate::group::Applied;

/// The longest time until managers record a client, without message loss.
pub(crate) const REPORT_LAG_MAX: Duration = Duration::from_secs(10);
/// How long nodes take to reconnect to a new leader. Slower ones may miss the deadline.
const RETURN_MAX: Duration = Duration::from_secs(5);
/// A write may have been decided this long ago, before a node reconnected.
const DECIDED_MAX: Duration = Duration::from_secs(1);

/// `heard` are the machines whose messages all arrived for a while.
pub(super) fn check<'a>(
    applied: &Applied,
    now: Time,
    mut heard: impl Iterator<Item = &'a Agent>,
) -> Checked {
    let view = &applied.after;
    let slept = applied.entry.changes.iter().filter_map(|change| match change {
        Change::ServiceDemand { service, tasks: 0 } => view.service(*service),
        _ => None,
    });
    let slept: Vec<_> = slept.collect();
    if slept.is_empty() {
        return Ok(());
    }
    let user = heard.find_map(|agent| {
        let node = view.node(agent.node).filter(|node| is_there(view, node))?;
        let mut used =
            agent.clients.used(now).filter(|(_, since)| now.since(*since) > REPORT_LAG_MAX);
        let service = used.find_map(|(id, _)| slept.iter().find(|service| service.id == id))?;
        Some((&service.spec.name, &node.description.hostname))
    });
    match user {
        Some((name, host)) => Err(format!("{name} is to sleep, and somebody at {host} uses it")),
        None => Ok(()),
    }
}

fn is_there(view: &View, node: &Node) -> bool {
    match node.status.state {
        NodeState::Ready => view.time().since(node.status.since) > DECIDED_MAX,
        NodeState::Unknown => view.time().since(node.meta.updated_at) < RETURN_MAX,
        NodeState::Down | NodeState::Disconnected => false,
    }
}
