//! Migrations that run on each node. [`crate::query::depends_on`] opens once the nodes that are online have
//! migrated, so a node that returns or joins later must still wait for its own run.
//!
//! | a global or staying slot whose node has not completed the migration | result |
//! |---|---|
//! | has a task of an earlier release | no update replaces it, and its successors keep its version |
//! | has none, or lost it with its node | its new task is held |
//! | already has the release, or is rolled back to an earlier one | it does not wait |

use std::collections::BTreeSet;

use skep_api::{Id, Mode, Origin, Service, Slot, Task, TaskState, Verdict};

use crate::query::dirty::Dirty;
use crate::query::nodes::is_meant_for;
use crate::query::outdated::{is_up_to_date, tasks_differ};
use crate::query::{depends_on, migration, owned_slot, rollout};
use crate::state::View;

/// The migration that the node of `slot` must complete before it gets the service's current version.
pub(crate) fn awaited<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Service> {
    if !may_wait(view, service) {
        return None;
    }
    let last = last_started(view, service, slot);
    let node = view.node(slot.node().or_else(|| last?.node)?)?;
    let is_owed = |migration: &&Service| {
        let completes = |task: &Task| {
            task.status.state == TaskState::Complete
                && match migration.job {
                    Some(_) => crate::query::tasks::is_current(migration, task),
                    None => is_up_to_date(view, migration, task),
                }
        };
        matches!(migration.spec.mode, Mode::GlobalJob | Mode::Global)
            && is_meant_for(view, migration, node)
            && !view.tasks_in(migration.id, Slot::Node(node.id)).any(completes)
    };
    migration::of(view, service).into_iter().find(is_owed).filter(|_| advances(view, service, last))
}

/// The task whose version `slot` keeps while it waits.
pub(super) fn kept<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Task> {
    let last = last_started(view, service, slot)?;
    let is_live = last.is_wanted() || owned_slot::stays(view, service);
    (is_live && rollout::is_whole(view, view.spec_of(last)?)).then_some(last)
}

/// Whether the held `task` waits for its node's migration. An update creates its tasks after that.
pub(crate) fn holds(view: &View, service: &Service, task: &Task) -> bool {
    task.origin != Origin::Update
        && super::awaits_migration(view, service, task.slot)
        && is_up_to_date(view, service, task)
}

/// The global services whose migrations may have completed on a node, changed or been removed.
pub(crate) fn affected(view: &View, dirty: &Dirty) -> BTreeSet<Id<Service>> {
    let has_completed = |migration: &Service| {
        let slots = dirty.slots.range((migration.id, Slot::FIRST)..);
        let slots = slots.take_while(|(id, slot)| *id == migration.id && slot.node().is_some());
        let mut tasks = slots.flat_map(|(id, slot)| view.tasks_in(*id, *slot));
        tasks.any(|task| task.status.state == TaskState::Complete)
    };
    let affected = view.global_services().filter(|service| {
        may_wait(view, service)
            && depends_on::is_settled(service)
            && (!dirty.services.is_empty()
                || migration::of(view, service).into_iter().any(has_completed))
    });
    affected.map(|service| service.id).collect()
}

pub(crate) fn may_wait(view: &View, service: &Service) -> bool {
    view.service_settings(service).has_migrations()
        && (service.spec.mode == Mode::Global || owned_slot::stays(view, service))
}

fn last_started<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Task> {
    let started = view.tasks_in(service.id, slot).filter(|task| {
        (depends_on::was_let_in(task) || task.status.is_established())
            && task.status.verdict != Some(Verdict::RolledBack)
    });
    started.max_by_key(|task| (task.meta.created_at, task.id))
}

/// Whether the service's version is a later release than that of `last`.
fn advances(view: &View, service: &Service, last: Option<&Task>) -> bool {
    use skep_api::UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    let state = service.update_state();
    let is_restored = matches!(state, Some(RollbackStarted | RollbackPaused | RollbackCompleted));
    let Some(last) = last else { return !is_restored };
    // A node that was offline may have missed the release that a rollback restores.
    let was_missed = || {
        let first = service.history.iter().find(|it| !tasks_differ(&it.spec, &service.spec));
        first.is_some_and(|first| first.version > last.spec_version)
    };
    view.spec_of(last).is_some_and(|spec| migration::is_release(spec, &service.spec))
        && (!is_restored || was_missed())
}
