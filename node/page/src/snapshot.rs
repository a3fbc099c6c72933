//! A swarm snapshot, as rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures_util::future::join_all;
use skep_api::{CollectMap, Id, Mode, Node, NodeState, Service, Task, TaskState, UpdateState};
use skep_wire::pb;
use tonic::Status;

use crate::api::Api;
use crate::colors::hues;
use crate::rows::{Progress, Rows, event, network, node, row, service, swarm, task};

/// The most services explained per snapshot. If more are failing, most share one cause.
const EXPLAINED_MAX: usize = 20;

/// All current rows. Rows unchanged since `before` share its allocation, which avoids comparing
/// them again.
pub(crate) async fn build_rows(
    api: &Api,
    recent: &VecDeque<pb::Event>,
    before: &Rows,
) -> Result<Rows, Status> {
    let tasks = pb::ListTasksRequest { without_specs: true, ..Default::default() };
    let (nodes, services, tasks, networks) = tokio::try_join!(
        async { api.control().list_nodes(pb::ListRequest::default()).await },
        async { api.control().list_services(pb::ListRequest::default()).await },
        async { api.control().list_tasks(tasks).await },
        async { api.control().list_networks(pb::ListRequest::default()).await },
    )?;
    let (nodes, mut services) = (nodes.into_inner(), services.into_inner().services);
    let tasks = tasks.into_inner().tasks.into_iter().filter_map(|row| row.task);
    let tasks = tasks.map(Task::try_from).collect::<Result<Vec<_>, _>>()?;
    let mut rows = vec![swarm(&nodes.leader)];
    let mut lost = BTreeSet::new();
    for message in nodes.nodes {
        let is_reachable = nodes.reachable.contains(&message.id);
        let seen = Node::try_from(message)?;
        rows.push(node(&seen, &nodes.leader, is_reachable));
        lost.extend((seen.status.state == NodeState::Down).then_some(seen.id));
    }
    let mut known = Vec::with_capacity(services.len());
    let serving = serving(&tasks, &lost);
    for judged in &mut services {
        let pb::ServiceRow { running, desired, completed, .. } = *judged;
        let service = Service::try_from(judged.service.take().unwrap_or_default())?;
        // Only managers know which tasks are resuming.
        let running = serving.get(&service.id).copied().unwrap_or_default().min(running);
        let progress = progress(&service, running, desired, completed);
        known.push((service, progress));
    }
    let versions =
        known.iter().map(|(service, _)| (service.id, service.spec_version)).collect_map();
    let is_earlier = |task: &Task| versions.get(&task.service) != Some(&task.spec_version);
    let is_mixed = tasks.iter().any(is_earlier);
    let current = if is_mixed { up_to_date(api).await? } else { BTreeSet::new() };
    // That list omits the failed tasks of a paused update, although they have the newest spec.
    let is_old = |task: &Task| is_earlier(task) && !current.contains(&task.id.to_string());
    let mut finished = finished(&tasks);
    let jobs = known.iter().filter(|(service, _)| service.spec.mode.is_job());
    let jobs: BTreeSet<_> = jobs.map(|(service, _)| service.id).collect();
    finished.retain(|_, task| !is_old(task) && !jobs.contains(&task.service));
    for (service, progress) in &mut known {
        progress.finished =
            finished.values().filter(|task| task.service == service.id).count() as u64;
    }
    let why = explain(api, &known).await;
    let hues = hues(known.iter().map(|(service, _)| service));
    for (((of, progress), judged), why) in known.iter().zip(&services).zip(why) {
        rows.push(service((of, judged), hues[&of.id], *progress, &why));
    }
    let shown = tasks.iter().filter(|task| is_shown(task) || finished.contains_key(&task.id));
    for of in shown.filter(|task| versions.contains_key(&task.service)) {
        rows.push(task(of, is_old(of)));
    }
    for message in networks.into_inner().networks {
        rows.push(network(&skep_api::Network::try_from(message)?));
    }
    rows.extend(recent.iter().map(event));
    Ok(rows.into_iter().map(|(key, value)| row(before, key, value)).collect_map())
}

/// A job's progress is what it has completed, whatever is running.
fn progress(service: &Service, running: u64, desired: u64, completed: u64) -> Progress {
    let [done, wanted] = match service.spec.mode {
        _ if service.spec.is_scheduled() && service.job.is_some_and(|job| job.iteration == 0) => {
            [0, 0]
        }
        Mode::ReplicatedJob { total_completions, .. } => [completed, total_completions],
        Mode::GlobalJob => [completed, completed + desired],
        Mode::Replicated { .. } | Mode::Global => [running, desired],
    };
    Progress { done, finished: 0, wanted }
}

/// The commands that exited with status 0, in the slots where nothing has run or failed since.
fn finished(tasks: &[Task]) -> BTreeMap<Id<Task>, &Task> {
    let mut newest: BTreeMap<_, &Task> = BTreeMap::new();
    // A starting successor decides nothing yet, unless it cannot be placed.
    let decides =
        |task: &&Task| task.status.state >= TaskState::Running || !task.status.err.is_empty();
    for task in tasks.iter().filter(decides) {
        let known = newest.entry((task.service, task.slot)).or_insert(task);
        if task.meta.created_at > known.meta.created_at {
            *known = task;
        }
    }
    let complete = newest.into_values().filter(|task| task.status.state == TaskState::Complete);
    complete
        .filter(|task| task.desired < TaskState::Remove)
        .map(|task| (task.id, task))
        .collect_map()
}

/// Running and desired task counts per service. `service ls` follows Docker and includes stopping
/// tasks and those of lost nodes; here a node failure must be visible.
fn serving(tasks: &[Task], lost: &BTreeSet<Id<Node>>) -> BTreeMap<Id<Service>, u64> {
    let mut serving = BTreeMap::new();
    for task in tasks {
        let runs = [task.status.state, task.desired] == [TaskState::Running; 2];
        if runs && task.node.is_none_or(|node| !lost.contains(&node)) {
            *serving.entry(task.service).or_default() += 1;
        }
    }
    serving
}

/// The tasks that match their service's current spec. Scaling changes a service's version but keeps
/// its tasks.
async fn up_to_date(api: &Api) -> Result<BTreeSet<String>, Status> {
    let wanted =
        pb::ListTasksRequest { up_to_date: true, without_specs: true, ..Default::default() };
    let rows = api.control().list_tasks(wanted).await?.into_inner().tasks;
    Ok(rows.into_iter().filter_map(|row| Some(row.task?.id)).collect())
}

/// Running, starting and stopping tasks, and failed ones for their errors.
fn is_shown(task: &Task) -> bool {
    task.status.state <= TaskState::Running
        || task.desired <= TaskState::Running
        || task.status.state >= TaskState::Failed
}

/// What each service waits for; empty for converged ones.
async fn explain(api: &Api, services: &[(Service, Progress)]) -> Vec<Vec<String>> {
    let mut asked = 0;
    join_all(services.iter().map(|(service, progress)| {
        let is_stuck = progress.done + progress.finished < progress.wanted || is_paused(service);
        asked += usize::from(is_stuck);
        let is_asked = is_stuck && asked <= EXPLAINED_MAX;
        let name = service.id.to_string();
        let mut control = api.control();
        async move {
            if !is_asked {
                return Vec::new();
            }
            // The service may have been removed meanwhile.
            let answer =
                control.explain(pb::ByName { name }).await.map(tonic::Response::into_inner);
            let pb::ExplainResponse { tasks, update, .. } = answer.unwrap_or_default();
            let mut lines = update;
            for line in tasks.into_iter().flat_map(|task| task.lines) {
                if !lines.contains(&line) {
                    lines.push(line);
                }
            }
            lines
        }
    }))
    .await
}

fn is_paused(service: &Service) -> bool {
    matches!(service.update_state(), Some(UpdateState::Paused | UpdateState::RollbackPaused))
}
