//! The nodes and tasks that a tenant's policy allows, and the users that are limited to a stack.

use skep_api::{AccessSpec, Node, Role, Task, TaskState, Tenant};

use crate::query::constraint::Constraint;
use crate::query::stop;
use crate::query::tenancy::policy::check_task;
use crate::state::View;

/// Whether a [stop], or the state or policy of its tenant, forbids an active task.
pub(crate) fn is_barred(view: &View, task: &Task) -> bool {
    if task.is_active() && task.status.state > TaskState::New && stop::reason(view, task).is_some()
    {
        return true;
    }
    let Some(tenant) = view.tenant_of_service(task.service) else { return false };
    let node = task.node.and_then(|id| view.node(id));
    // It was created before its stack had a tenant, so it runs unconfined.
    let is_unconfined = task.meta.stack.is_empty();
    task.is_active()
        && (is_unconfined
            || (task.status.state > TaskState::New && check_runnable(view, tenant, task).is_err())
            || node.is_some_and(|node| !allows_node(tenant, node)))
}

/// Why `task` may not run on any node now.
pub(crate) fn check_runnable(view: &View, tenant: &Tenant, task: &Task) -> Result<(), String> {
    if tenant.suspended {
        return Err(format!("tenant {} is suspended", tenant.name));
    }
    check_task(view, tenant, task).map_err(|error| error.message)
}

/// Whether the tenant's policy allows `node`.
pub(crate) fn allows_node(tenant: &Tenant, node: &Node) -> bool {
    let policy = &tenant.policy;
    let holds = |text: &String| Constraint::parse(text).is_ok_and(|one| one.holds(node));
    (policy.nodes.is_empty() || policy.nodes.iter().any(|name| is_named(node, name)))
        && policy.constraints.iter().all(holds)
}

pub(crate) fn is_named(node: &Node, name: &str) -> bool {
    node.description.hostname.eq_ignore_ascii_case(name) || name.parse() == Ok(node.id)
}

/// Names a user that can write to `stack`, but cannot see the whole swarm.
pub(crate) fn limited_writer(view: &View, stack: &str) -> Option<String> {
    if let Some(tenant) = view.tenant_of_stack(stack) {
        return Some(format!("the tenant {}", tenant.name));
    }
    let access = view.accesses().find(|it| written_stack(&it.spec) == Some(stack))?;
    Some(format!("the credential {}", access.spec.name))
}

pub(crate) fn written_stack(spec: &AccessSpec) -> Option<&str> {
    spec.stack.as_deref().filter(|_| spec.role > Role::Viewer)
}
