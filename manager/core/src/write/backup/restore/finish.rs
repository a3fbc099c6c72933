//! Starts the restored code as if its services were new. They keep their IDs, ports and histories,
//! but no task, update or previous version, so no stage, failure action or device can return to the
//! later code.

use std::collections::BTreeSet;
use std::mem::discriminant;

use skep_api::{Id, IdGen, Mode, Node, Note, Result, Service, Slot, SpecVersion, Task, TaskState};

use super::{RestoredData, check_pins, forget, runs, tenant_of};
use crate::query::live::retention::applied;
use crate::query::nodes::could_host;
use crate::query::{orphans, stop};
use crate::state::{Change, Key, Object, Rollout, Rotation, StackRestore, View, refused, warnings};
use crate::write::losses::{Occasion, losses};
use crate::{Action, Prune, StackRequest, admit_stack, is_command_job};

/// Admits the specs of the backup, once `attempt` has replaced the data.
pub fn admit_finish(
    view: &View,
    request: StackRequest,
    (attempt, data): (u64, &RestoredData),
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let stack = &request.stack;
    let restore = StackRestore::owned(view, stack, attempt)?;
    if !restore.is_stopped || !restore.is_saved || restore.completed.is_some() {
        return Err(refused(format!("the restore of stack {stack} is not waiting for its specs")));
    }
    check_pins(view, stack)?;
    draft_finish(view, request, data, ids)
}

/// The same at any time, for a dry run: no stack is stopped for specs that would be refused.
pub fn draft_finish(
    view: &View,
    mut request: StackRequest,
    data: &RestoredData,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let stack = request.stack.clone();
    let (completed, _) = runs::apply(&mut request.services, data);
    #[cfg(feature = "planted-bugs")]
    let completed = planted_jobs(view, &mut request, completed);
    request.prune = Prune::Remove;
    // No update can change a mode.
    let recreated = view.stack_services(&stack).filter(|old| {
        let spec = request.services.iter().find(|it| it.name == old.spec.name);
        spec.is_some_and(|it| discriminant(&it.mode) != discriminant(&old.spec.mode))
    });
    let mut changes = Vec::from_iter(recreated.map(|it| Change::Remove(Key::Service(it.id))));
    let (deployed, actions) = admit_stack(&applied(view, &changes), request, ids)?;
    changes.extend(deployed);
    let after = applied(view, &changes);
    changes.retain(|change| match change {
        Change::Update(Object::Service(_)) => false,
        Change::Create(object) | Change::Update(object) => !object.is_record::<Rotation>(),
        _ => true,
    });
    for next in members(&after, &stack) {
        let Some(stored) = view.service(next.id) else { continue };
        changes.push(Change::Update(Object::Service(Service {
            meta: stored.meta.clone(),
            spec_version: SpecVersion(stored.meta.version),
            previous: None,
            update_status: None,
            ..next.clone()
        })));
        changes.extend(view.remove_record::<Rollout>(&next.id.to_string()));
        changes.extend(view.remove_record::<Rotation>(&next.id.to_string()));
    }
    // Last, so that the stack stays stopped if a request of several entries is cut short.
    let restore = view.get::<StackRestore>(&stack).cloned().unwrap_or_default();
    changes.push(StackRestore { completed: Some(completed), ..restore }.put(view, &stack));
    Ok((changes, actions))
}

/// A line of the plan for each thing that the restore gives up.
pub fn plan_removals(
    view: &View,
    request: StackRequest,
    data: &RestoredData,
    ids: &mut IdGen,
) -> Vec<String> {
    match draft_finish(view, request, data, ids) {
        Ok((changes, _)) => {
            Note::texts(losses(view, &changes, Occasion::Restore, None).into_notes())
        }
        Err(error) => vec![warnings::refused_restore(&error.message).into()],
    }
}

/// Ends the restore of `stack` once it has its specs, or has lost its services and its tenant.
pub(crate) fn release(view: &View, stack: &str, ids: &mut IdGen) -> Vec<Change> {
    let Some(restore) = view.get::<StackRestore>(stack) else { return Vec::new() };
    let Some(completed) = &restore.completed else {
        let is_gone =
            restore.tenant != tenant_of(view, stack) && members(view, stack).next().is_none();
        return Vec::from_iter(forget(view, stack).filter(|_| is_gone));
    };
    let mut changes = Vec::new();
    // A restore that replaced no data has not asked whether the offline nodes are switched off.
    let own = BTreeSet::from_iter(members(view, stack).map(|service| service.id));
    for (_, node) in view.nodes_down().filter(|_| !restore.order.replaces_data) {
        let left =
            view.tasks_on(node).filter(|it| own.contains(&it.service) && stop::may_write(it));
        changes.extend(orphans::note(view, node, left));
    }
    for service in members(view, stack) {
        changes.extend(view.tasks_of(service.id).map(|task| Change::Remove(Key::Task(task.id))));
        let Some(owed) = completed.get(&service.spec.name) else { continue };
        for slot in slots(view, service, owed) {
            let mut task = Task::new(ids.next(), service, slot);
            (task.desired, task.status.state) = (TaskState::Shutdown, TaskState::Complete);
            task.status.message = "completed before the restored backup".into();
            changes.push(Change::Create(Object::Task(task)));
        }
    }
    changes.extend(forget(view, stack));
    changes
}

fn slots(view: &View, service: &Service, owed: &BTreeSet<Id<Node>>) -> Vec<Slot> {
    match service.spec.mode {
        Mode::Replicated { replicas } => (1..=replicas).map(Slot::Number).collect(),
        Mode::ReplicatedJob { total_completions, .. } => {
            (0..total_completions).map(Slot::Number).collect()
        }
        Mode::Global | Mode::GlobalJob => {
            let has_run = |it: &&Node| !owed.contains(&it.id) && could_host(view, service, it);
            view.nodes().filter(has_run).map(|node| Slot::Node(node.id)).collect()
        }
    }
}

fn members<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    view.stack_services(stack).filter(|service| !is_command_job(&service.spec))
}

/// With this bug, the completed jobs keep their later specs and runs.
#[cfg(feature = "planted-bugs")]
fn planted_jobs(
    view: &View,
    request: &mut StackRequest,
    mut completed: crate::state::Completed,
) -> crate::state::Completed {
    use crate::planted::{Bug, is_planted};
    for job in members(view, &request.stack).filter(|_| is_planted(Bug::RestoreKeepsMigration)) {
        if job.job.is_some() && crate::query::migration::has_completed(view, job) {
            request.services.retain(|spec| spec.name != job.spec.name);
            request.services.push((*job.spec).clone());
            completed.insert(job.spec.name.clone(), BTreeSet::new());
        }
    }
    completed
}
