//! The verdicts on a service and on its last deploy. Its problems are the faults behind them.
//!
//! | situation, of which the first counts | the service | its deploy |
//! |---|---|---|
//! | an update or rollback is paused | `UpdatePaused` | `Paused` |
//! | a failed update is rolled back | as below | `RolledBack` |
//! | an update or rollback is under way | its first fault, or else busy | `InProgress` |
//! | a task that should run or complete has failed, or has no node | that fault | `Failed` |
//! | tasks are starting, or a job works | its first fault, or else busy | `InProgress` |
//! | every node keeps an earlier version, as for its update window | its first fault, or else good | `InProgress` |
//! | the tasks run with a fault that the deploy answers for | its first fault | `Faulty` |
//! | otherwise | its first fault, or else good | `Succeeded` |

use skep_api::{
    DeployVerdict, Mode, Service, ServiceVerdict, Task, TaskCause, TaskState, Time,
    UpdateFailureAction, UpdateState,
};

use super::{replicas_wanted, services};
use crate::state::{Problem, View};
use crate::write::revision::is_rolled_out;
use crate::{ServiceStatus, is_command_job, is_up_to_date, service_status};

/// A bad verdict on a service, with the problem that reports it.
pub type ServiceFault = (ServiceVerdict, Problem);

/// How a service and its last deploy are.
#[derive(Debug, Clone)]
pub struct Verdicts {
    /// Its numbers.
    pub status: ServiceStatus,
    /// The verdict on the service.
    pub service: ServiceVerdict,
    /// Its faults, the gravest first.
    pub faults: Vec<ServiceFault>,
    /// The verdict on its last deploy.
    pub deploy: DeployVerdict,
    /// Why that is bad.
    pub deploy_fault: Option<ServiceFault>,
}

/// The fault of `service` that has this verdict.
pub(super) fn fault(
    verdict: ServiceVerdict,
    service: &Service,
    cause: &str,
    since: Time,
) -> ServiceFault {
    let kind = match verdict {
        ServiceVerdict::NotRunning | ServiceVerdict::NotAllRunning => "replicas-missing",
        ServiceVerdict::JobFailed => "job-failed",
        ServiceVerdict::FailingRequests => "requests-failing",
        ServiceVerdict::FailingTrigger => "trigger-failing",
        ServiceVerdict::RouteUnreachable => "route-unreachable",
        ServiceVerdict::Unchecked => "health-check-unusable",
        ServiceVerdict::PortClosed => "port-closed",
        ServiceVerdict::DeviceRolledBack => "device-rolled-back",
        _ => "rollout-failed",
    };
    (verdict, Problem::of_service(kind, service, cause, since))
}

/// Applies the module's table. `view` is the whole swarm's.
pub fn verdicts(view: &View, service: &Service, now: Time) -> Verdicts {
    let (status, mut faults) =
        (service_status(view, service), services::faults(view, service, now));
    faults.sort_by_key(|(verdict, _)| *verdict != ServiceVerdict::UpdatePaused);
    let progress = progress(view, service, status);
    let is_settled = progress.grade() == skep_api::Grade::Good;
    let find = |is_it: &dyn Fn(ServiceVerdict) -> bool| faults.iter().find(|it| is_it(it.0));
    // A crash loop whose task runs again, or a run of a schedule, says little about the deploy.
    let has_failed = |verdict| match verdict {
        ServiceVerdict::NotRunning | ServiceVerdict::NotAllRunning => !is_settled,
        ServiceVerdict::JobFailed => service.job.is_some() && !service.spec.is_scheduled(),
        _ => false,
    };
    let (deploy, deploy_fault) = if let Some(it) = find(&|it| it == ServiceVerdict::UpdatePaused) {
        (DeployVerdict::Paused, Some(it))
    } else if let Some(it) = find(&|it| it == ServiceVerdict::RollingBack) {
        (DeployVerdict::RolledBack, Some(it))
    } else if !is_rolled_out(view, service) && service.replicas() != Some(0) {
        (DeployVerdict::InProgress, None)
    } else if let Some(it) = find(&has_failed) {
        (DeployVerdict::Failed, Some(it))
    } else if let Some(it) = find(&|it| fails_deploy(service, it)) {
        (DeployVerdict::Faulty, Some(it))
    } else if (is_settled && !is_held_back(view, service))
        || service.spec.is_scheduled()
        || is_command_job(&service.spec)
    {
        (DeployVerdict::Succeeded, None)
    } else {
        (DeployVerdict::InProgress, None)
    };
    let deploy_fault = deploy_fault.cloned();
    // The previous version may serve well after a rollback.
    faults.retain(|(verdict, _)| *verdict != ServiceVerdict::RollingBack);
    let service = faults.first().map_or(progress, |(verdict, _)| *verdict);
    Verdicts { status, service, faults, deploy, deploy_fault }
}

/// Whether tasks are wanted, and none of them has the current version.
fn is_held_back(view: &View, service: &Service) -> bool {
    let mut wanted = view.tasks_of(service.id).filter(|it| it.is_wanted()).peekable();
    service.spec.mode == Mode::Global
        && wanted.peek().is_some()
        && !wanted.any(|task| is_up_to_date(view, service, task))
}

/// Whether a fault of running tasks makes the last deploy a failure.
fn fails_deploy(service: &Service, fault: ServiceVerdict) -> bool {
    let action = service.spec.update.as_ref().map(|it| it.failure_action);
    match fault {
        ServiceVerdict::RouteUnreachable => true,
        // Scaling, for example, begins no update.
        ServiceVerdict::Unchecked => service.previous.is_none() || service.update_status.is_some(),
        ServiceVerdict::FailingRequests => {
            service.update_state() == Some(UpdateState::Completed)
                && action == Some(UpdateFailureAction::Continue)
        }
        _ => false,
    }
}

/// The verdict on a service without a fault.
fn progress(view: &View, service: &Service, status: ServiceStatus) -> ServiceVerdict {
    let is_starting = |task: &&Task| {
        task.is_wanted()
            && task.status.state < TaskState::Running
            && !task.home().is_some_and(|node| view.is_lost(node))
    };
    let starting = Vec::from_iter(view.tasks_of(service.id).filter(is_starting));
    let wanted = replicas_wanted(view, service);
    // The offline nodes of a global service start their tasks when they return.
    let needed = if service.spec.mode == Mode::Global { wanted.min(1) } else { wanted };
    match service.spec.mode {
        _ if starting.iter().any(|it| it.status.cause == Some(TaskCause::Compiling)) => {
            ServiceVerdict::Compiling
        }
        _ if service.is_asleep() => ServiceVerdict::Asleep,
        Mode::Replicated { replicas: 0 } => ServiceVerdict::ScaledToZero,
        _ if service.update_state() == Some(UpdateState::Updating) => ServiceVerdict::Updating,
        _ if service.update_state() == Some(UpdateState::RollbackStarted) => {
            ServiceVerdict::RollingBack
        }
        _ if service.spec.is_scheduled() && status.running == 0 => ServiceVerdict::Scheduled,
        _ if service.spec.is_scheduled() => ServiceVerdict::InProgress,
        Mode::ReplicatedJob { total_completions, .. } if status.completed >= total_completions => {
            ServiceVerdict::Completed
        }
        Mode::GlobalJob if status.desired == 0 && status.completed > 0 => ServiceVerdict::Completed,
        Mode::ReplicatedJob { .. } | Mode::GlobalJob => ServiceVerdict::InProgress,
        _ if status.running < needed || !starting.is_empty() => ServiceVerdict::Starting,
        _ if status.running == 0 && status.completed > 0 => ServiceVerdict::Finished,
        _ => ServiceVerdict::Running,
    }
}

#[cfg(test)]
mod tests {
    use skep_api::Grade;

    use super::*;
    use crate::tests::cluster;

    #[test]
    fn a_service_and_its_deploy_have_verdicts_that_agree_with_the_problems() {
        use {DeployVerdict as D, ServiceVerdict as S};
        let fails = "run\nupdate web image=web:2\ndecide\nstate web.1 rejected \"no\"\nrun";
        for (script, expected) in [
            ("replicas=2\nrun", (S::Running, D::Succeeded)),
            ("replicas=0\nrun", (S::ScaledToZero, D::Succeeded)),
            ("constraint=node.role==worker\ndecide", (S::Starting, D::InProgress)),
            ("constraint=node.labels.a==b\nrun", (S::NotRunning, D::Failed)),
            ("replicas=2\nrun\nstate web.1 failed \"a\"\ndecide", (S::NotAllRunning, D::Failed)),
            ("restart=none\nrun\nstate web.1 complete\ndecide", (S::Finished, D::Succeeded)),
            ("mode=global\nnode n2\nrun\nnode n2 down\ndecide", (S::Running, D::Succeeded)),
            ("mode=global-job\ndecide", (S::InProgress, D::InProgress)),
            ("mode=global-job\ndecide\nstate web.n1 complete", (S::Completed, D::Succeeded)),
            ("mode=global-job\ndecide\nstate web.n1 failed \"a\"", (S::JobFailed, D::Failed)),
            ("\nrun\nstate web.1 running \"in use\" 8080", (S::PortClosed, D::Succeeded)),
            ("\nrun\nupdate web image=web:2\ndecide", (S::Updating, D::InProgress)),
            (&format!("\n{fails}"), (S::UpdatePaused, D::Paused)),
            (
                &format!("update.action=rollback\n{fails}\nwait 60\nrun"),
                (S::Running, D::RolledBack),
            ),
        ] {
            let swarm = cluster(&format!("node n1\nsvc web {script}"));
            let view = swarm.view();
            let found = verdicts(&view, view.service_named("web").unwrap(), swarm.now);
            assert_eq!((found.service, found.deploy), expected, "{script}");
            let is_bad = [found.service.grade(), found.deploy.grade()].contains(&Grade::Bad);
            let problems = super::super::list(&view, &[], swarm.now);
            assert_eq!(problems.iter().any(|it| it.object == "web"), is_bad, "{script}");
        }
    }
}
