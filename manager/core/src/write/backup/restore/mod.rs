//! The restore of a stack. Its record keeps the stack's tasks [stopped](crate::query::stop).
//!
//! | step | by | the record |
//! |---|---|---|
//! | [`admit_begin`] | the client | is created, or passes to a new attempt |
//! | `confirm_stops` | the leader's loop, once no task can write | is stopped |
//! | [`admit_saved`] | the client, once the backups have the present data | gets the time for the undo, only once |
//! | the data is replaced | the client, which has the key | |
//! | [`admit_finish`] | the client, with the specs of that time | lists the runs that count as completed |
//! | `release` | the leader's loop, which replaces all tasks | is removed |
//!
//! Only the loop creates and places tasks, so no decision from before its two steps can follow them.
//! An attempt replaces all of the data again, and so needs to know nothing about earlier ones.

mod finish;
mod runs;
#[cfg(test)]
mod tests;
pub mod volumes;

use skep_api::{Error, ErrorKind, Node, NodeState, Result, STACK_LABEL, Task, TaskState, Time};

pub(crate) use self::finish::release;
pub use self::finish::{admit_finish, draft_finish, plan_removals};
pub use self::runs::{RestoredData, RestoredVolume, Runs, plan, saved_spec};
use crate::query::moves::hostname;
use crate::query::targets::pin;
use crate::query::{orphans, stop};
use crate::state::{Change, Object, View, refused};
pub use crate::state::{Order, StackRestore};

/// The texts of an order: a few paths and names. A webhook's record repeats the command.
const TEXT_BYTES_MAX: usize = 8192;

impl StackRestore {
    /// The restore of `stack`, if `attempt` can continue it.
    pub fn of_attempt<'a>(view: &'a View, stack: &str, attempt: u64) -> Result<&'a Self> {
        let restore = Self::owned(view, stack, attempt)?;
        if !restore.is_stopped {
            restore.check_nodes(view, stack)?;
        }
        Ok(restore)
    }

    fn owned<'a>(view: &'a View, stack: &str, attempt: u64) -> Result<&'a Self> {
        view.get::<Self>(stack).filter(|it| it.attempt == attempt).ok_or_else(|| {
            refused(format!("another command has taken over or ended the restore of stack {stack}"))
                .hint("`skep problems` lists the restore if it is unfinished")
        })
    }

    fn put(&self, view: &View, stack: &str) -> Change {
        view.put_record(stack, stack, self)
    }

    /// The service's name and the node of each task to wait for, including those of removed services.
    fn writers<'a>(
        &'a self,
        view: &'a View,
        stack: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Node)> {
        let may_write = |task: &&Task| {
            // No record has the tasks that were orphaned below feature level 9.
            let is_orphan = task.status.state == TaskState::Orphaned
                && task.node.is_some_and(|node| view.is_lost(node));
            is_orphan || stop::may_write(task) || crate::query::owned_slot::has_grant(view, task)
        };
        let listed = view.tasks().filter(may_write).filter_map(move |task| {
            let (spec, node) = (view.spec_of(task)?, view.node(task.node?)?);
            (spec.labels.get(STACK_LABEL)? == stack).then_some((spec.name.as_str(), node))
        });
        listed.chain(orphans::of_stack(view, stack)).filter(|(_, node)| {
            let names = [&node.description.hostname, &node.id.to_string()];
            let is_abandoned = self.order.abandon.iter().any(|it| names.contains(&it));
            node.status.state != NodeState::Down || (self.order.replaces_data && !is_abandoned)
        })
    }

    fn check_nodes(&self, view: &View, stack: &str) -> Result<()> {
        self.writers(view, stack)
            .try_for_each(|(_, node)| crate::query::held::check(view, node.id))?;
        let offline = self.writers(view, stack).find(|it| it.1.status.state == NodeState::Down);
        let Some((name, node)) = offline else { return Ok(()) };
        let host = hostname(view, node.id);
        Err(refused(format!("service {name} may still run on the offline node {host}")).hint(
            format!("start or remove that node, or add `--abandon {host}` if it is switched off"),
        ))
    }
}

/// Admits stopping a stack, or taking over its restore. Returns the new attempt.
pub fn admit_begin(view: &View, stack: &str, mut order: Order) -> Result<(Vec<Change>, u64)> {
    let texts = [&order.to, &order.command].into_iter().chain(&order.abandon);
    let bytes = texts.map(String::len).sum::<usize>();
    if bytes > TEXT_BYTES_MAX {
        let message =
            format!("the restore's flags have {bytes} bytes; at most {TEXT_BYTES_MAX} fit");
        return Err(Error::invalid(message).hint("remove offline nodes instead of naming them"));
    }
    let earlier = view.get::<StackRestore>(stack);
    if let Some(earlier) = earlier {
        if earlier.completed.is_some() {
            let message = format!("stack {stack} is starting after a restore");
            return Err(Error::new(ErrorKind::Unavailable, message).hint("try again"));
        }
        order.keeps_data &= earlier.order.keeps_data;
    } else {
        check_jobs(view, stack)?;
    }
    check_pins(view, stack)?;
    let restore = StackRestore {
        attempt: view.version(),
        order,
        tenant: tenant_of(view, stack),
        is_stopped: false,
        ..earlier.cloned().unwrap_or_default()
    };
    restore.check_nodes(view, stack)?;
    Ok((vec![restore.put(view, stack)], restore.attempt))
}

/// Admits replacing the data. A later attempt may have saved restored data, so its `undo` is ignored.
pub fn admit_saved(
    view: &View,
    stack: &str,
    attempt: u64,
    undo: Option<Time>,
) -> Result<Vec<Change>> {
    let restore = StackRestore::owned(view, stack, attempt)?;
    if !restore.is_stopped {
        return Err(refused(format!("stack {stack} has not stopped yet")));
    }
    let saved = StackRestore { is_saved: true, undo, ..restore.clone() };
    Ok(Vec::from_iter((!restore.is_saved).then(|| saved.put(view, stack))))
}

/// Admits starting the stack as it was.
pub fn admit_cancel(view: &View, stack: &str, attempt: u64) -> Result<Vec<Change>> {
    let restore = StackRestore::owned(view, stack, attempt)?;
    if restore.is_saved {
        return Err(unfinished(stack, restore));
    }
    // Unlike a removal, the write fails if another attempt has begun meanwhile.
    Ok([restore.put(view, stack)].into_iter().chain(forget(view, stack)).collect())
}

/// Ends the restore of a stack that is removed.
pub fn forget(view: &View, stack: &str) -> Option<Change> {
    view.remove_record::<StackRestore>(stack)
}

/// Refuses other writes of a stopped stack's services, which the restore would overwrite.
pub(super) fn check_writes(view: &View, changes: &[Change]) -> Result<()> {
    let written = changes.iter().filter_map(Change::written);
    if written.clone().any(Object::is_record::<StackRestore>) {
        return Ok(());
    }
    for object in written {
        let Object::Service(next) = object else { continue };
        for service in [next].into_iter().chain(view.service(next.id)) {
            if let Some(stack) = service.spec.labels.get(STACK_LABEL)
                && let Some(restore) = view.get::<StackRestore>(stack)
            {
                return Err(unfinished(stack, restore));
            }
        }
    }
    Ok(())
}

/// Notes the stacks whose tasks have all ended.
pub(crate) fn confirm_stops(view: &View) -> Vec<Change> {
    let stopping = view.all::<StackRestore>().filter(|(_, it)| !it.is_stopped);
    let stopped = stopping.filter(|(stack, it)| {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::is_planted(crate::planted::Bug::RestoreUnderRunningTasks) {
            return true;
        }
        it.writers(view, stack).next().is_none()
    });
    let confirmed = |it: &StackRestore| StackRestore { is_stopped: true, ..it.clone() };
    stopped.map(|(stack, it)| confirmed(it).put(view, stack)).collect()
}

/// A job that is stopped halfway may have had effects that no restore takes back.
fn check_jobs(view: &View, stack: &str) -> Result<()> {
    let running = view.stack_services(stack).find(|it| {
        let runs = |task: &Task| task.desired == it.goal() && stop::may_write(task);
        it.job.is_some() && !it.spec.is_scheduled() && view.tasks_of(it.id).any(runs)
    });
    let Some(job) = running else { return Ok(()) };
    Err(refused(format!("job {} is running", job.spec.name)).hint("wait for its end, or remove it"))
}

fn check_pins(view: &View, stack: &str) -> Result<()> {
    let mut pinned =
        pin::all(view).filter_map(|it| view.service(it.service).zip(view.node(it.node)));
    let own = pinned.find(|it| it.0.spec.labels.get(STACK_LABEL).is_some_and(|it| it == stack));
    let Some((service, node)) = own else { return Ok(()) };
    let (name, host) = (&service.spec.name, hostname(view, node.id));
    Err(refused(format!("service {name} is pinned on node {host}")).hint(format!(
        "a restore changes the code on every node, so run `skep node unpin {host} {stack}` first"
    )))
}

fn tenant_of(view: &View, stack: &str) -> Option<String> {
    view.tenant_of_stack(stack).map(|tenant| tenant.id.clone())
}

fn unfinished(stack: &str, restore: &StackRestore) -> Error {
    refused(format!("stack {stack} is stopped for a restore")).hint(format!(
        "complete it with `{}`, or give it up with `skep stack rm {stack}`",
        restore.order.command
    ))
}
