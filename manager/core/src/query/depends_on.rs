//! Holds a service's tasks until its `depends_on` conditions are met. Swarm ignores them, and so does
//! `--compat=swarm`.
//!
//! | condition | it is met when |
//! |---|---|
//! | `started` | a task of the other service runs or completed, or that service is scaled to zero |
//! | `healthy` | a task of it runs, which implies that its health check passed, or it is scaled to zero |
//! | `completed_successfully` | a task of its current spec completed, or all tasks of a job |
//!
//! | the service | waits for |
//! |---|---|
//! | has never started | all conditions, and for a service that does not exist |
//! | has started, and no task of its new spec has | its [migrations](super::migration) |
//! | is restarted, scaled or rolled back | nothing |
//!
//! Tasks behind a closed gate are created, placed and prepared. They are held in desired READY, as
//! during a restart delay, so they start as soon as the gate opens. An update replaces no task.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Compat, Dependency, DependencyCondition, Id, Origin, Service, Slot, SpecVersion, Task,
    TaskState, UpdateState,
};

use super::migration;
use super::outdated::Outdated;
use crate::query::{owned_slot, rollout, targets};
use crate::state::{Change, Making, Object, View, new_task};

/// Caches each service's gate, so that it is evaluated once for all its held tasks.
#[derive(Debug, Default)]
pub(crate) struct Gates(BTreeMap<Id<Service>, Option<BTreeSet<SpecVersion>>>);

impl Gates {
    /// Whether `task` may not start yet.
    pub(crate) fn hold(&mut self, view: &View, task: &Task) -> bool {
        let Some(service) = view.service(task.service) else { return false };
        // A closed gate lets the specs through that have run before.
        let closed = self.0.entry(service.id).or_insert_with(|| {
            let ran = view.tasks_of(service.id).filter(|t| service.job.is_none() && was_let_in(t));
            is_closed(view, service).then(|| ran.map(|task| task.spec_version).collect())
        });
        match closed {
            Some(ran) => !ran.contains(&task.spec_version) && !rollout::is_previous(view, task),
            None => {
                is_abandoned(view, service, task) || targets::migration::holds(view, service, task)
            }
        }
    }
}

/// Whether the service's current spec may not start yet.
pub(crate) fn is_closed(view: &View, service: &Service) -> bool {
    !unmet_needs(view, service).is_empty()
}

/// Whether it may not start in `slot` yet.
pub(crate) fn is_closed_for(view: &View, service: &Service, slot: Slot) -> bool {
    is_closed(view, service) || targets::awaits_migration(view, service, slot)
}

/// Describes each condition that closes a service's gate.
pub(crate) fn waits_for(view: &View, service: &Service) -> Vec<String> {
    let describe = |need: Dependency| {
        let name = need.service;
        match need.condition {
            _ if awaited(view, service, &name).is_none() => format!("{name}, which does not exist"),
            DependencyCondition::Started => format!("{name} to start"),
            DependencyCondition::Healthy => format!("{name} to be healthy"),
            DependencyCondition::CompletedSuccessfully => format!("{name} to complete"),
        }
    };
    unmet_needs(view, service).into_iter().map(describe).collect()
}

/// The names of the services that keep `service` from its first start, or from its update.
pub fn unmet_dependencies(view: &View, service: &Service) -> Vec<String> {
    unmet_needs(view, service).into_iter().map(|need| need.service).collect()
}

/// Whether an earlier spec of the service is in effect, and the current one waits for a migration.
pub(crate) fn holds_update(view: &View, service: &Service) -> bool {
    let migrations = migration::of(view, service);
    service.job.is_none()
        && !migrations.iter().all(|migration| migration::has_completed(view, migration))
        && is_pending(view, service)
        && !is_fresh(view, service)
}

/// A task to take the place of `old`. While an update is held, it keeps the spec of `old`, unless
/// that is held too.
pub(crate) fn successor(
    view: &View,
    service: &Service,
    old: &Task,
    id: Id<Task>,
    making: Making,
) -> Change {
    let mut change = new_task(id, service, making);
    if let Change::Create(Object::Task(task)) = &mut change
        && holds_update(view, service)
        && !Gates::default().hold(view, old)
        && !owned_slot::is_undone(view, old)
    {
        task.spec_version = old.spec_version;
        return change;
    }
    targets::apply(view, service, Some(old), change)
}

fn unmet_needs(view: &View, service: &Service) -> Vec<Dependency> {
    if view.compat() == Compat::Swarm {
        return Vec::new();
    }
    let settings = view.service_settings(service);
    let mut unmet: Vec<_> = settings
        .options
        .depends_on
        .iter()
        .filter(|need| !is_met(view, service, need))
        .cloned()
        .collect();
    if unmet.is_empty() {
        return unmet;
    }
    let is_completion =
        |need: &Dependency| need.condition == DependencyCondition::CompletedSuccessfully;
    if has_started(view, service) {
        let migrations = migration::of(view, service);
        unmet.retain(|need| {
            is_completion(need)
                && migrations.iter().any(|it| it.spec.name.eq_ignore_ascii_case(&need.service))
        });
        if !unmet.is_empty() && !is_pending(view, service) {
            unmet.clear();
        }
    } else if is_settled(service) && !is_fresh(view, service) {
        // It was scaled to zero, so no task shows that its spec has run.
        unmet.retain(|need| !is_completion(need));
    }
    unmet
}

/// The service that `waiter` depends on under `name`. The tenant `shop` may name `shop_eu_db` before
/// the stack `shop_eu` exists, and must not learn that service's state.
pub(crate) fn awaited<'a>(view: &'a View, waiter: &Service, name: &str) -> Option<&'a Service> {
    let service = view.service_named(name)?;
    let owner = &service.meta.stack;
    let overlaps = |own: &String| {
        [(own, owner), (owner, own)].iter().any(|(short, long)| {
            long.strip_prefix(short.as_str()).is_some_and(|rest| rest.starts_with('_'))
        })
    };
    let tenant = view.tenant_of_stack(&waiter.meta.stack);
    let is_hidden =
        tenant.is_some_and(|it| !it.stacks.contains(owner) && it.stacks.iter().any(overlaps));
    (!is_hidden).then_some(service)
}

fn is_met(view: &View, waiter: &Service, need: &Dependency) -> bool {
    let Some(service) = awaited(view, waiter, &need.service) else { return false };
    let is_in = |states: &[TaskState]| {
        view.tasks_of(service.id).any(|task| states.contains(&task.status.state))
    };
    match need.condition {
        DependencyCondition::Started => {
            is_in(&[TaskState::Running, TaskState::Complete]) || service.is_asleep()
        }
        DependencyCondition::Healthy => is_in(&[TaskState::Running]) || service.is_asleep(),
        DependencyCondition::CompletedSuccessfully => migration::has_completed(view, service),
    }
}

/// Whether the task was told to run, or follows one that ran.
pub(crate) fn was_let_in(task: &Task) -> bool {
    matches!(task.desired, TaskState::Running | TaskState::Complete)
        || task.status.started_at.is_some()
        || task.origin == Origin::Restart
}

fn has_started(view: &View, service: &Service) -> bool {
    view.tasks_of(service.id).any(was_let_in)
}

/// Whether the tasks of an earlier spec still wait for the service's first start.
fn is_fresh(view: &View, service: &Service) -> bool {
    let outdated = Outdated::new(view, service);
    // The tasks that ran may have been reaped, but only a version that has run is kept.
    !has_started(view, service)
        && rollout::previous_spec(view, service).is_none()
        && view.tasks_of(service.id).any(|task| task.is_wanted() && outdated.is_outdated(task))
}

/// Whether the current spec got past its migrations, or is one that the service returned to.
pub(crate) fn is_settled(service: &Service) -> bool {
    !matches!(service.update_state(), None | Some(UpdateState::Updating | UpdateState::Paused))
}

/// Whether the current spec needs the migrations, and none of its tasks has got past the gate.
pub(crate) fn is_pending(view: &View, service: &Service) -> bool {
    let settings = view.service_settings(service);
    let is_due = match &service.previous {
        _ if service.job.is_some() => true,
        Some(old) => {
            settings.options.runs_before_update || migration::is_release(old, &service.spec)
        }
        None => false,
    };
    let outdated = Outdated::new(view, service);
    let is_current = |task: &Task| match service.job {
        Some(_) if !settings.is_scheduled => crate::query::tasks::is_current(service, task),
        // The ended tasks of an equal, earlier spec ran before other migrations.
        _ => {
            task.spec_version == service.spec_version
                || (task.is_wanted() && !outdated.is_outdated(task))
        }
    };
    is_due
        && !is_settled(service)
        && !view.tasks_of(service.id).any(|task| was_let_in(task) && is_current(task))
}

/// Whether `task` waited for a migration, and a rollback is about to replace it.
fn is_abandoned(view: &View, service: &Service, task: &Task) -> bool {
    service.update_state() == Some(UpdateState::RollbackStarted)
        && !was_let_in(task)
        && view.task_settings(task).is_some_and(|settings| settings.has_migrations())
        && Outdated::new(view, service).is_outdated(task)
        && !targets::is_own_release(view, service, task)
}

/// Whether `task` waited for the migration of its release, and that of a later deploy has opened the gate.
pub(crate) fn is_overtaken(view: &View, task: &Task) -> bool {
    // An update creates tasks only behind an open gate.
    let has_waited = !was_let_in(task)
        && task.origin != Origin::Update
        && view.task_settings(task).is_some_and(|settings| settings.has_migrations());
    let service = view.service(task.service).filter(|it| has_waited && it.job.is_none());
    let Some((service, own)) = service.zip(view.spec_of(task)) else { return false };
    let is_same_release =
        |version| view.spec(service.id, version).is_some_and(|it| !migration::is_release(own, it));
    view.compat() == Compat::Skep
        && !is_same_release(service.spec_version)
        && !is_same_release(targets::after(view, service, task.slot, Some(task)).version)
        && !rollout::is_previous(view, task)
        && !Gates::default().hold(view, task)
        && !view.tasks_of(service.id).any(|it| was_let_in(it) && is_same_release(it.spec_version))
}

#[cfg(test)]
mod tests {
    use skep_api::Tenant;

    use super::*;
    use crate::tests::cluster;

    #[test]
    fn a_tenant_awaits_no_service_of_a_stack_with_an_overlapping_name() {
        let mut swarm = cluster("node n1\nsvc shop_web\nsvc shop_eu_db");
        let view = swarm.view();
        let mut changes = vec![view.put_record("shop", "shop", &Tenant::new("1".into(), "shop"))];
        for mut service in view.services().cloned() {
            service.meta.stack = service.spec.name.rsplit_once('_').unwrap().0.to_owned();
            changes.push(crate::Change::Update(crate::Object::Service(service)));
        }
        swarm.apply(changes);
        let view = swarm.view();
        let sees =
            |waiter, name| awaited(&view, view.service_named(waiter).unwrap(), name).is_some();
        assert!(!sees("shop_web", "shop_eu_db"));
        assert!(sees("shop_web", "shop_web") && sees("shop_eu_db", "shop_web"));
    }
}
