//! A tenant's tasks carry their owner and stay within its quota. An expired tenant is suspended, and
//! a suspended one has no task that may run.

use skep_api::{Quota, Task, TaskState, Time};
use skep_manager_core::View;

use super::{Checked, name};
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    let view = &applied.after;
    for (before, after) in applied.tasks() {
        let Some(task) = after.filter(|task| may_run(task) && !before.is_some_and(may_run)) else {
            continue;
        };
        // Users name a tenant's services after it. The operators' stacks belong to no tenant.
        let service = view.service(task.service).map(|service| service.spec.name.as_str());
        let Some((owner, _)) = service.and_then(|name| name.split_once('_')) else { continue };
        if task.meta.stack != owner && !owner.starts_with(crate::operator::STACK) {
            return Err(format!("{} runs without its tenant", name(view, task)));
        }
        let limit = view.tenant(owner).and_then(|tenant| tenant.quotas.limit(Quota::Tasks));
        let count = view.tasks().filter(|task| task.meta.stack == owner && may_run(task)).count();
        if limit.is_some_and(|limit| count as u64 > limit) {
            return Err(format!("tenant {owner} has {count} tasks, and a quota of {limit:?}"));
        }
    }
    Ok(())
}

pub(super) fn at_rest(view: &View, now: Time) -> Checked {
    for tenant in view.tenants() {
        if tenant.is_expired(view.date(now)) && !tenant.suspended {
            return Err(format!("tenant {} has expired and is not suspended", tenant.name));
        }
        let mut own = view.tasks().filter(|task| task.meta.stack == tenant.name);
        if let Some(task) = own.find(|task| tenant.suspended && may_run(task)) {
            return Err(format!("{} of a suspended tenant may run", name(view, task)));
        }
    }
    Ok(())
}

fn may_run(task: &Task) -> bool {
    task.is_active() && task.status.state > TaskState::New
}
