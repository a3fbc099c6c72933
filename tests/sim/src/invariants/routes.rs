//! Once faults stop, every node has each service's routes, exactly the tasks that serve them, and the
//! hosts' certificates. No node has a suspended tenant's routes.

use std::collections::BTreeMap;

use skep_api::{Id, Node, PortRoute, RouteBackend, RouteCertificate, TaskState};
use skep_manager_core::View;
use skep_worker_core::WantedSet;

use super::Checked;
use crate::agent::Agent;

pub(crate) fn converged(view: &View, agents: &BTreeMap<Id<Node>, Agent>) -> Checked {
    for agent in agents.values() {
        let Some(worker) = &agent.worker else { continue };
        let host = &agent.description.hostname;
        on_node(view, worker.wanted()).map_err(|what| format!("{host} has {what}"))?;
    }
    Ok(())
}

fn on_node(view: &View, wanted: &WantedSet) -> Checked {
    let routed = view.routed_services().filter(|service| {
        !view.tenant_of_stack(&service.meta.stack).is_some_and(|tenant| tenant.suspended)
    });
    if !wanted.routes().keys().copied().eq(routed.map(|service| service.id)) {
        return Err(format!("the routes of {:?}", wanted.routes().keys()));
    }
    for (id, item) in wanted.routes() {
        if item.routes != view.routes_of(*id) {
            return Err(format!("outdated routes: {:?}", item.routes));
        }
        let serving = view.tasks_of(*id).filter(|task| task.status.state == TaskState::Running);
        let mut nodes: Vec<_> = serving.filter(|t| t.is_wanted()).filter_map(|t| t.node).collect();
        let routed = wanted.backend(*id).map(|it| PortRoute::from(RouteBackend::clone(it)).tasks);
        // Managers do not know a stand-in, which serves while its slot has no other task.
        let routed =
            routed.into_iter().flatten().filter(|it| wanted.original_of(it.task).is_none());
        let mut known: Vec<_> = routed.map(|it| it.node).collect();
        nodes.sort_unstable();
        known.sort_unstable();
        if known != nodes {
            return Err(format!("tasks on {known:?} behind {id}, which runs on {nodes:?}"));
        }
    }
    for (host, certificate) in view.all::<RouteCertificate>() {
        let shard = wanted.certificates(RouteCertificate::shard(host));
        if !shard.is_some_and(|all| all.contains(certificate)) {
            return Err(format!("an outdated certificate for {host}, or none"));
        }
    }
    Ok(())
}
