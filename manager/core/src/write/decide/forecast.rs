//! Predicts which tasks a change of placement or reservations removes, moves or cannot place.

use skep_api::{Id, Mode, Note, OrderBy, Service, Slot, Task, UpdateFailureAction};

use super::candidate::Candidates;
use super::filter::{Filter, Want};
use super::{restart, withdrawal};
use crate::query::nodes::{could_host, suits};
use crate::query::outdated::Outdated;
use crate::query::updates::{changes_placement, spares_tasks};
use crate::state::{Change, Object, Pin, Trial, View, name_some, warnings};

/// The warnings for a write that `view`, the whole swarm's, has yet to apply.
pub fn placement_warnings(view: &View, changes: &[Change]) -> Vec<Note> {
    let moved = Vec::from_iter(changes.iter().filter_map(|change| {
        let Change::Update(Object::Service(next)) = change else { return None };
        let differs = changes_placement(&view.service(next.id)?.spec, &next.spec);
        (differs && next.job.is_none()).then_some((next, change))
    }));
    if moved.is_empty() {
        return Vec::new();
    }
    // The new specs, with the room that their old tasks leave.
    let (mut trial, mut replaced) = (Trial::new(view, view.time()), Vec::new());
    for (service, change) in moved {
        let outdated = Outdated::new(view, service);
        let mut tasks = Vec::from_iter(view.tasks_of(service.id).filter(|task| {
            task.is_active()
                && task.node.is_some()
                && outdated.is_outdated(task)
                && Pin::of(view, task.service, task.slot).is_none()
        }));
        let mut steps = tasks.iter().map(|task| restart::shut(task)).chain([change.clone()]);
        // Otherwise the write itself is stale, and is refused.
        if steps.all(|step| trial.change(&step).is_ok()) {
            // A slot with two tasks moves if either does.
            let stays = |task: &Task| {
                let node = task.node.and_then(|node| view.node(node));
                node.is_some_and(|node| suits(view, service, node))
            };
            tasks.order_by_key(|task| (task.slot, stays(task)));
            tasks.dedup_by_key(|task| task.slot);
            replaced.push((service, tasks));
        }
    }
    let after = trial.view();
    let (mut candidates, mut warnings) = (Candidates::new(&after), Vec::new());
    for (service, tasks) in replaced {
        let found =
            [excluded(&after, service, &tasks), unplaced(&after, &mut candidates, service, &tasks)];
        let name = &service.spec.name;
        warnings.extend(found.into_iter().flatten().map(|text| warnings::placement(name, text)));
    }
    warnings
}

/// What becomes of the tasks on the nodes that the new spec excludes.
fn excluded(view: &View, service: &Service, tasks: &[&Task]) -> Option<String> {
    let nodes = tasks.iter().filter_map(|task| view.node(task.node?));
    let nodes = nodes.filter(|node| !suits(view, service, node));
    let mut names = Vec::from_iter(nodes.map(|node| node.description.hostname.clone()));
    let tasks = count(names.len());
    names.sort();
    names.dedup();
    let names = name_some(names.into_iter())?;
    let has_node = view.nodes().any(|node| could_host(view, service, node));
    let action = service.spec.update.as_ref().map(|update| update.failure_action);
    let fails = spares_tasks(view) && action != Some(UpdateFailureAction::Continue);
    match service.spec.mode {
        Mode::Global if !has_node && fails => Some(format!(
            "{}, so the update will fail instead of removing {tasks}",
            withdrawal::no_node(view, service)
        )),
        Mode::Global => Some(format!("the new placement removes {tasks}, from {names}")),
        _ if has_node => Some(format!("the new placement moves {tasks} away from {names}")),
        _ => Some(withdrawal::no_node(view, service)),
    }
}

/// How many of `tasks` get no successor.
fn unplaced(
    view: &View,
    candidates: &mut Candidates<'_>,
    service: &Service,
    tasks: &[&Task],
) -> Option<String> {
    let sample = Task::new(Id::from_u128(0), service, Slot::Node(tasks.first()?.node?));
    let want = Want::new(view, &service.spec, &sample, &[]);
    candidates.begin(service.id, &want);
    let mut place = |at: usize| {
        let failure = want.first_failure(candidates, at, None);
        if failure.is_none() {
            candidates.take(at, &want);
        }
        failure
    };
    let nodes = view.summaries();
    let left = match service.replicas() {
        None => {
            let own = tasks
                .iter()
                .filter_map(|task| nodes.binary_search_by_key(&task.node?, |it| it.id).ok());
            let kept = own.filter(|at| suits(view, service, &nodes[*at].node));
            kept.filter(|at| place(*at).is_some_and(|filter| filter != Filter::Ready)).count()
        }
        Some(replicas) => {
            let staying =
                view.tasks_of(service.id).filter(|it| it.is_active() && it.node.is_some());
            let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
            let mut left = tasks.len().min(wanted.saturating_sub(staying.count()));
            for at in 0..nodes.len() {
                while left > 0 && place(at).is_none() {
                    left -= 1;
                }
            }
            left
        }
    };
    let outcome = if spares_tasks(view) { "; no running task stops for one of them" } else { "" };
    (left > 0).then(|| format!("{} cannot be placed{outcome}", count(left)))
}

fn count(tasks: usize) -> String {
    if tasks == 1 { "1 task".to_owned() } else { format!("{tasks} tasks") }
}
