//! Which of a tenant's tasks may run, and where.
//!
//! | situation | change |
//! |---|---|
//! | a task's tenant is suspended, or may not use its node, ports, routes or bind mounts | the task is stopped, and replaced in its slot |
//! | a new task's tenant is suspended, or may not use its ports, routes or bind mounts | the task stays NEW and says why |
//! | a new task would exceed a quota, counting tasks that are still stopping | the same |
//!
//! Admission cannot foresee the last case: nodes join under a global service, updates overlap old
//! and new tasks, and a rollback restores a larger spec.
//!
//! A stopped task stays in its slot's history, because a node deletes a task's log with the task.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, IdGen, Node, Service, Task, TaskCause, TaskError, TaskState, Time};

use super::quota::{QuotaUse, add, check_growth, task_cost};
use crate::query::tasks::may_run;
use crate::query::tenancy::allowed::{check_runnable, is_barred};
use crate::state::{Change, Object, View};
use crate::write::decide::global;
use crate::write::decide::restart::shut;

/// The services to reconcile after these nodes and services changed.
pub(crate) fn affected(
    view: &View,
    nodes: &BTreeSet<Id<Node>>,
    services: &BTreeSet<Id<Service>>,
) -> BTreeSet<Id<Service>> {
    if view.tenants().next().is_none() {
        return BTreeSet::new();
    }
    let barred = nodes.iter().flat_map(|id| view.tasks_on(*id)).filter(|t| is_barred(view, t));
    let written = services.iter().copied().filter(|id| view.tenant_of_service(*id).is_some());
    barred.map(|task| task.service).chain(written).collect()
}

/// Stops the tasks of `services` that may no longer run, and gives their slots new ones.
pub(crate) fn evict(
    view: &View,
    services: &BTreeSet<Id<Service>>,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for service in services.iter().filter_map(|id| view.service(*id)) {
        let wanted = Vec::from_iter(view.tasks_of(service.id).filter(|task| task.is_wanted()));
        for tasks in wanted.chunk_by(|a, b| a.slot == b.slot) {
            let barred = Vec::from_iter(tasks.iter().filter(|task| is_barred(view, task)));
            changes.extend(barred.iter().map(|task| shut(task)));
            // A replicated service would refill its lowest slots, and delete the history of the rest.
            let slot = tasks[0].slot;
            if barred.len() == tasks.len()
                && service.job.is_none()
                && global::is_open(view, service, slot)
            {
                changes.push(global::fill(view, service, slot, now, ids));
            }
        }
    }
    changes
}

/// Whether an ended task is kept whatever the history limit, so that its log survives a suspension.
pub(crate) fn is_preserved(view: &View, task: &Task) -> bool {
    task.node.is_some() && view.tenant_of_service(task.service).is_some_and(|of| of.suspended)
}

/// Records the owner in each new task of a tenant, because a task outlives its service.
pub(crate) fn record_owners(view: &View, changes: &mut [Change]) {
    for change in changes {
        if let Change::Create(Object::Task(task)) = change
            && let Some(tenant) = view.tenant_of_service(task.service)
        {
            task.meta.stack.clone_from(&tenant.name);
        }
    }
}

/// Whether [`Budget::charge`] refused a task for a quota.
pub(crate) fn waits_for_quota(task: &Task) -> bool {
    task.status.state == TaskState::New && task.status.cause == Some(TaskCause::Quota)
}

/// What the live tasks of each tenant hold during one pass. It is counted on first use.
#[derive(Default)]
pub(crate) struct Budget<'a>(Option<BTreeMap<&'a str, QuotaUse>>);

impl<'a> Budget<'a> {
    /// Charges a new task to its tenant, if it has one, or says why it must wait.
    pub(crate) fn charge(&mut self, view: &'a View, task: &Task) -> Result<(), TaskError> {
        let Some(tenant) = view.tenant(&task.meta.stack) else { return Ok(()) };
        check_runnable(view, tenant, task).map_err(|why| TaskError::new(why, None))?;
        let used = self.0.get_or_insert_with(|| held(view)).entry(&tenant.name).or_default();
        let mut wanted = used.clone();
        add(&mut wanted, view.spec_of(task).into_iter().flat_map(|spec| task_cost(spec)));
        check_growth(tenant, used, &wanted)
            .map_err(|it| TaskError::new(it.message, TaskCause::Quota))?;
        *used = wanted;
        Ok(())
    }
}

fn held(view: &View) -> BTreeMap<&str, QuotaUse> {
    let mut held = BTreeMap::<&str, QuotaUse>::new();
    for task in view.tasks().filter(|task| !task.meta.stack.is_empty()) {
        let is_live =
            task.status.state > TaskState::New && (task.is_active() || may_run(view, task));
        if is_live && let Some(spec) = view.spec_of(task) {
            add(held.entry(&task.meta.stack).or_default(), task_cost(spec));
        }
    }
    held
}
