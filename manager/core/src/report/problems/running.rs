//! The problems of a service whose tasks run. Each is listed once for the service.
//!
//! | a running task | problem |
//! |---|---|
//! | fails most of its requests | `requests-failing` |
//! | has an event trigger with a fault | `trigger-failing` |
//! | has a published port that is not open, or that leads to no listener | `port-closed` |
//! | has a route that reaches none of its listeners | `route-unreachable` |
//! | has a health check that cannot run | `health-check-unusable` |
//! | is on a device that has rolled the current version back | `device-rolled-back` |

use std::collections::BTreeSet;

use skep_api::{Id, Service, ServiceVerdict, Task, TaskCause, Time};

use super::verdict::{self, ServiceFault};
use crate::query::in_shell;
use crate::query::targets::state::runs;
use crate::query::targets::{self, HoldReason};
use crate::state::{FailingCron, NodeFaults, View, name_some};

/// The services with a task that fails most of its requests.
pub fn failing_services(view: &View) -> BTreeSet<Id<Service>> {
    let reported = view.all::<NodeFaults>().flat_map(|(_, faults)| &faults.failing_requests);
    let tasks = reported.filter_map(|id| view.task(*id));
    tasks.filter(|task| serves(view, task)).map(|task| task.service).collect()
}

pub(super) fn faults(view: &View, service: &Service, now: Time) -> Vec<ServiceFault> {
    #[cfg(feature = "planted-bugs")]
    if crate::planted::is_planted(crate::planted::Bug::RunningTaskHasNoProblem) {
        return Vec::new();
    }
    let running = Vec::from_iter(view.tasks_of(service.id).filter(|task| serves(view, task)));
    let nodes_where = |has_fault: &dyn Fn(&Task) -> bool| {
        let nodes = running.iter().filter(|it| has_fault(it)).filter_map(|it| view.node(it.node?));
        name_some(BTreeSet::from_iter(nodes.map(|it| it.description.hostname.clone())).into_iter())
    };
    let problem = |kind, cause: String| verdict::fault(kind, service, &cause, now);
    let logs = || format!("skep service logs {}", service.spec.name);
    let mut problems = Vec::new();
    // A failing cron trigger has its own problem, and its runs count as requests.
    if view.all::<NodeFaults>().next().is_some()
        && view.get::<FailingCron>(&service.id.to_string()).is_none()
    {
        let faults = |task: &Task| NodeFaults::around(view, task);
        let requests =
            |it: &Task| faults(it).is_some_and(|of| of.failing_requests.contains(&it.id));
        let triggers =
            |it: &Task| faults(it).is_some_and(|of| of.failing_triggers.contains(&it.id));
        if let Some(nodes) = nodes_where(&requests) {
            let cause = format!("most of its requests fail on {nodes}");
            let (verdict, problem) = problem(ServiceVerdict::FailingRequests, cause);
            problems.push((verdict, problem.with_command(logs())));
        } else if let Some(nodes) = nodes_where(&triggers) {
            problems.push(match skep_api::ExternalServer::is_bound(&service.spec) {
                true => problem(
                    ServiceVerdict::FailingRequests,
                    format!("its server fails new connections from {nodes}"),
                ),
                false => problem(
                    ServiceVerdict::FailingTrigger,
                    format!("a trigger has a fault on {nodes}"),
                ),
            });
        }
    }
    if let Some(nodes) = nodes_where(&|task| NodeFaults::has_unreachable_route(view, task)) {
        problems.push(problem(
            ServiceVerdict::RouteUnreachable,
            format!("a route reaches no listener on {nodes}"),
        ));
    }
    if let Some(nodes) = nodes_where(&|task| in_shell::is_unchecked(view, task)) {
        let cause = format!("its health check cannot run on {nodes}");
        problems.push(problem(ServiceVerdict::Unchecked, cause));
    }
    if let Some(fault) = running.iter().find_map(|task| port_fault(task))
        && let Some(nodes) = nodes_where(&|task| port_fault(task).as_ref() == Some(&fault))
    {
        problems.push(problem(ServiceVerdict::PortClosed, format!("{fault} on {nodes}")));
    }
    let has_returned = |task: &Task| {
        view.service_settings(service).options.stays_on_disconnect
            && targets::target(view, service, task.slot).hold == Some(HoldReason::RolledBack)
    };
    if let Some(nodes) = nodes_where(&has_returned) {
        let cause = format!("the current version failed and was rolled back on {nodes}");
        problems.push(problem(ServiceVerdict::DeviceRolledBack, cause));
    }
    problems
}

fn serves(view: &View, task: &Task) -> bool {
    task.is_wanted() && runs(view, task)
}

fn port_fault(task: &Task) -> Option<String> {
    let closed = task.status.closed_ports.first().map(|it| format!("port {it} cannot be opened"));
    let has_wrong_target = task.status.cause == Some(TaskCause::WrongTarget);
    closed.or_else(|| has_wrong_target.then(|| "a published port leads to no listener".to_owned()))
}
