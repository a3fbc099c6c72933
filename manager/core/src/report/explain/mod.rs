//! Human-readable explanations of task placement and of what an update is waiting for.
//!
//! | a task | explanation |
//! |---|---|
//! | waits for its addresses or ports | the exhausted resource |
//! | waits for a node | each node's first failed check, with the numbers |
//! | is held | when it starts, and what it waits for |
//! | ended and is not replaced | the restart policy rule responsible |
//! | is on a node | the constraints and preferences that placed it; its node's autonomous actions |
//!
//! This module makes no decisions and keeps no state: it derives everything from a view and the
//! time, using the decision functions. The output is bounded for any service size.

mod node;
mod task;
#[cfg(test)]
mod tests;
mod update;

use skep_api::{Id, Service, Task, Time};

use self::node::VerdictCache;
use crate::report::assign::{egress, server_egress};
use crate::state::{View, networks};

/// The most tasks explained per service. More would go unread, and they may all be waiting for the
/// same thing.
const TASKS_MAX: usize = 1000;
/// The explanation of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// Per task, ordered by slot and age. Tasks with nothing to explain are omitted.
    pub tasks: Vec<(Id<Task>, Vec<String>)>,
    /// Why its update or rollback is waiting or has stopped; empty if there is none.
    pub update: Vec<String>,
    /// Whether that is the delay between tasks.
    pub is_update_delayed: bool,
    /// Its tasks' allowed egress destinations.
    pub egress: String,
}

/// Explains a service, starting with the tasks that lack something.
pub fn explain_service(view: &View, service: &Service, now: Time) -> Explanation {
    let mut cache = VerdictCache::default();
    let mut tasks = Vec::new();
    for placed in [false, true] {
        let some = view.tasks_of(service.id).filter(|task| task.node.is_some() == placed);
        for task in some {
            if tasks.len() == TASKS_MAX {
                break;
            }
            let lines = explain(view, task, now, &mut cache);
            if !lines.is_empty() {
                tasks.push((task.slot, task.meta.created_at, task.id, lines));
            }
        }
    }
    tasks.sort();
    let waits = |id: Id<Task>| view.task(id).is_some_and(|it| it.is_wanted() && it.node.is_none());
    if let Some((.., lines)) = tasks.iter_mut().find(|(_, _, id, _)| waits(*id)) {
        lines.extend(crate::write::decide::backlog::describe(view, service));
    }
    let tasks = tasks.into_iter().map(|(_, _, id, lines)| (id, lines)).collect();
    let settings = view.service_settings(service);
    let egress = match &settings.external {
        Some(server) => server_egress(view, service.id, server),
        None => {
            egress(view, service.id, networks(&service.spec), settings.options.egress.as_deref())
        }
    };
    Explanation {
        tasks,
        update: update::lines(view, service, now),
        is_update_delayed: update::is_delayed(view, service, now),
        egress: egress.describe(),
    }
}

/// Explains a task. The result may be empty.
pub fn explain_task(view: &View, task: &Task, now: Time) -> Vec<String> {
    explain(view, task, now, &mut VerdictCache::default())
}

fn explain<'a>(
    view: &'a View,
    task: &Task,
    now: Time,
    cache: &mut VerdictCache<'a>,
) -> Vec<String> {
    if task::waits_for_a_node(task) {
        return cache.lines(view, task);
    }
    let mut lines = Vec::new();
    lines.extend(task::unallocated(task));
    lines.extend(task::held(view, task, now));
    lines.extend(task::given_up(view, task, now));
    lines.extend(task::on_its_node(view, task, now));
    lines.extend(view.volume_warning(task.id).map(str::to_owned));
    lines
}
