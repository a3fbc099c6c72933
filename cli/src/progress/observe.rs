//! Reading the state of a service that is waited for.

use std::collections::BTreeSet;

use skep_api::{
    DependencyCondition, DeployVerdict, Healthcheck, Mode, MountKind, Note, OrderBy, Service,
    ServiceVerdict, Slot, Task, TaskState, Verdict, map_of,
};
use skep_wire::pb;

use super::current::{by_slot, has_converged};
use super::stall::is_under_way;
use super::{no_verdict, warnings};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::waits::Waits;

/// A service and its up-to-date tasks, except those of the [`returned_slots`].
pub(super) async fn service(client: &Client, id: &str) -> CliResult<(Service, Vec<Task>)> {
    let by_name = pb::ByName { name: id.to_owned() };
    let service = Service::try_from(client.control().get_service(by_name).await?.into_inner())?;
    let mut tasks = up_to_date(client, id).await?;
    let returned = returned_slots(&service, &tasks);
    tasks.retain(|task| !returned.contains(&task.slot));
    Ok((service, tasks))
}

async fn up_to_date(client: &Client, id: &str) -> CliResult<Vec<Task>> {
    tasks(client, id, pb::ListTasksRequest { up_to_date: true, ..Default::default() }).await
}

/// The slots of a global service whose nodes have rolled its release back by themselves, outside the
/// latest update. That is no failure of a later command, unless no other slot is left.
fn returned_slots(service: &Service, tasks: &[Task]) -> BTreeSet<Slot> {
    let mut by_age = Vec::from_iter(tasks);
    by_age.order_by_key(|task| (task.meta.created_at, task.id));
    let newest = map_of(by_age.into_iter().map(|task| (task.slot, task)));
    let completed_at = service.update_status.as_ref().and_then(|status| status.completed_at);
    let returned = newest.values().filter(|task| {
        task.slot.node().is_some()
            && task.status.verdict == Some(Verdict::RolledBack)
            && (task.spec_version != service.spec_version
                || completed_at.is_some_and(|at| task.meta.created_at > at))
    });
    let returned = BTreeSet::from_iter(returned.map(|task| task.slot));
    if returned.len() < newest.len() { returned } else { BTreeSet::new() }
}

/// The warning about the nodes that run another version of a global service: the [`returned_slots`],
/// or those that a window, a lock or a pin holds back. The wait counts only up-to-date tasks.
pub(super) async fn held_warning(client: &Client, service: &Service) -> CliResult<Option<Note>> {
    if service.spec.mode != Mode::Global {
        return Ok(None);
    }
    let count = returned_slots(service, &up_to_date(client, &service.id.to_string()).await?).len();
    if count > 0 {
        return Ok(Some(warnings::returned_nodes(&service.spec.name, count)));
    }
    let request = pb::GetRolloutRequest { service: service.id.to_string() };
    let rollout = client.stacks().get_rollout(request).await?.into_inner();
    let is_held = !super::current::is_updating(service)
        && rollout.versions.iter().any(|it| it.role != "current" && it.running > 0)
        && matches!(
            rollout.state.as_str(),
            "none" | "completed" | "rollback_completed" | "waiting"
        );
    Ok((is_held && !rollout.message.is_empty())
        .then(|| warnings::held_nodes(&service.spec.name, &rollout.message)))
}

/// The fault that makes a change a failure, although the service's tasks run.
pub(super) async fn deploy_fault(
    client: &Client,
    service: &Service,
    tasks: &[Task],
) -> CliResult<Option<CliError>> {
    // Each of these faults shows in a task's status.
    let Some(task) = tasks.iter().find(|it| it.is_wanted() && !it.status.err.is_empty()) else {
        return Ok(None);
    };
    let name = &service.spec.name;
    let request =
        pb::ListRequest { id_prefixes: vec![service.id.to_string()], ..Default::default() };
    let row = client.control().list_services(request).await?.into_inner().services.pop();
    let pb::ServiceRow { deploy, deploy_fault, .. } = row.unwrap_or_default();
    let fault = match DeployVerdict::from(deploy) {
        DeployVerdict::Unknown => return Ok(Some(no_verdict(name))),
        DeployVerdict::Faulty => deploy_fault.unwrap_or_default(),
        _ => return Ok(None),
    };
    let hint = match ServiceVerdict::from(fault.verdict) {
        ServiceVerdict::RouteUnreachable => {
            "listen on 0.0.0.0 at the route's `port`, or set `any_listener`".to_owned()
        }
        ServiceVerdict::Unchecked => Healthcheck::REMEDY.to_owned(),
        _ => format!("see `skep service logs {name}`"),
    };
    let said = crate::escape::field(&task.status.err);
    Ok(Some(CliError::new(format!("its tasks run, but {}\n{said}", fault.cause)).hint(hint)))
}

/// The tasks of a service that pass `filter`.
pub(super) async fn tasks(
    client: &Client,
    id: &str,
    filter: pb::ListTasksRequest,
) -> CliResult<Vec<Task>> {
    let request =
        pb::ListTasksRequest { services: vec![id.to_owned()], without_specs: true, ..filter };
    let rows = client.control().list_tasks(request).await?.into_inner().tasks;
    rows.into_iter().map(|row| Ok(Task::try_from(row.task.unwrap_or_default())?)).collect()
}

/// The warnings about the current tasks that were placed away from their volumes' data.
pub(super) async fn volume_warnings(client: &Client, service: &Service) -> CliResult<Vec<Note>> {
    let mut mounts = service.spec.task.component.mounts.iter();
    if !mounts.any(|mount| matches!(mount.kind, MountKind::Volume { source: Some(_), .. })) {
        return Ok(Vec::new());
    }
    let services = vec![service.id.to_string()];
    let request = pb::ListTasksRequest { services, without_specs: true, ..Default::default() };
    let mut notes = Vec::new();
    for row in client.control().list_tasks(request).await?.into_inner().tasks {
        let task = Task::try_from(row.task.unwrap_or_default())?;
        // The task may have been replaced since, on its new node.
        let is_current =
            task.desired <= TaskState::Complete || task.spec_version == service.spec_version;
        let note = warnings::moved_task(&service.spec.name, &row.node_trouble);
        if is_current && !row.node_trouble.is_empty() && !notes.contains(&note) {
            notes.push(note);
        }
    }
    Ok(notes)
}

/// The names of the services that must complete before `service` is updated.
pub(super) fn migrations(service: &Service) -> Vec<String> {
    let needs = service.spec.options().depends_on.iter();
    let awaited = needs.filter(|need| need.condition == DependencyCondition::CompletedSuccessfully);
    awaited.map(|need| need.service.clone()).collect()
}

/// A migration of `waiting` whose current run has failed, with its tasks.
pub(super) async fn failed_migration(
    client: &Client,
    waiting: &Service,
) -> Option<(Service, Vec<Task>)> {
    for name in migrations(waiting) {
        let Ok((migration, tasks)) = service(client, &name).await else { continue };
        let is_done = by_slot(&migration, &tasks).values().all(|it| has_converged(&migration, it));
        if !is_done && super::cause::last_failure(&migration, &tasks).is_some() {
            return Some((migration, tasks));
        }
    }
    None
}

/// Whether one of the unmet dependencies `names`, or one of theirs, is starting or may yet complete.
pub(super) async fn dependencies_advance(client: &Client, names: &[String]) -> CliResult<bool> {
    let (mut queue, mut seen) = (names.to_vec(), BTreeSet::new());
    while let Some(name) = queue.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        // A dependency need not exist.
        let Ok((service, tasks)) = service(client, &name).await else { continue };
        let may_exit = service.workload.is_none_or(|workload| workload.kind.can_complete());
        let runs = |task: &Task| task.is_wanted() && task.status.state == TaskState::Running;
        if tasks.iter().any(|task| is_under_way(task) || (may_exit && runs(task))) {
            return Ok(true);
        }
        let waits = Waits::of_service(client, &name).await?;
        if waits.is_moving {
            return Ok(true);
        }
        queue.extend(waits.dependencies);
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use skep_api::{Id, ServiceSpec, SpecVersion, TaskStatus, Time, UpdateState, UpdateStatus};

    use super::*;

    #[test]
    fn only_a_rollback_outside_the_latest_update_is_disregarded() {
        let mut service = Service::new(Id::from_u128(1), ServiceSpec::default());
        service.spec_version = SpecVersion(2);
        service.update_status = Some(UpdateStatus {
            state: UpdateState::Completed,
            started_at: Time::ZERO,
            completed_at: Some(Time::from_nanos(5)),
            message: String::new(),
            failed_migration: None,
            slots: 1,
        });
        let task = |n| Task::new(Id::from_u128(n), &service, Slot::Node(Id::from_u128(n)));
        for (version, created_at, expected) in [(2, 4, 0), (2, 6, 1), (1, 4, 1)] {
            let mut failed = task(1);
            failed.status = TaskStatus { state: TaskState::Failed, ..TaskStatus::default() }
                .with_verdict(Verdict::RolledBack);
            failed.spec_version = SpecVersion(version);
            failed.meta.created_at = Time::from_nanos(created_at);
            assert_eq!(returned_slots(&service, &[failed.clone(), task(2)]).len(), expected);
            assert!(returned_slots(&service, &[failed]).is_empty(), "it runs nowhere");
        }
    }
}
