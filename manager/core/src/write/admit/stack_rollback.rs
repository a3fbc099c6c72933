//! The rollback of a stack. Like a deploy it is admitted as a whole, against the state that it ends in.

use skep_api::{Error, Id, IdGen, Result, STACK_LABEL, Service, ServiceSpec};

use super::action::{Action, Actions, Verb};
use super::stack::failed;
use super::{port, service};
use crate::query::faults::deploy_fault;
use crate::query::secrets::kept_secrets::{self, Return};
use crate::state::replacement::{Replacement, rotated};
use crate::state::{Change, Key, Object, View, not_found};
use crate::write::secret_rotation;

/// What a rollback does to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RollbackStep {
    /// Removes a service that was added since.
    Remove(Id<Service>),
    /// Gives a service its previous spec.
    Revert(Id<Service>),
    /// Brings back a pruned service with its last spec.
    Restore(Box<Service>),
}

/// Admits `steps` for the services of `stack`: what to propose and what to report.
pub fn admit_rollback_stack(
    view: &View,
    stack: &str,
    steps: &[RollbackStep],
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let is_spared = |step: &&RollbackStep| match step {
        RollbackStep::Revert(id) => view.service(*id).is_some_and(|it| has_rotated(view, it)),
        _ => false,
    };
    let steps = Vec::from_iter(steps.iter().filter(|step| !is_spared(step)));
    let mut resolved = Vec::new();
    for step in steps.iter().copied() {
        resolved.push(match step {
            RollbackStep::Remove(id) => Step::Remove(*id),
            RollbackStep::Revert(id) => Step::Undo(service::previous(own(view, stack, *id)?)?),
            RollbackStep::Restore(pruned) => Step::Undo(&pruned.spec),
        });
    }
    let (mut changes, actions) = admit_steps(view, stack, &resolved, ids)?;
    let undone = steps.iter().filter_map(|step| match step {
        RollbackStep::Remove(id) | RollbackStep::Revert(id) => Some(*id),
        RollbackStep::Restore(_) => None,
    });
    let cause = deploy_fault(view, undone);
    for step in steps {
        if let RollbackStep::Revert(id) = step {
            changes.extend(crate::write::undone::record(view, *id, &cause));
        }
    }
    Ok((changes, actions))
}

/// Whether the last write has only given a service new secret values, and its update has not paused.
/// Another service's failure, or a timeout, must not bring the replaced values back.
fn has_rotated(view: &View, service: &Service) -> bool {
    let is_rotation = |previous: &ServiceSpec| {
        let all = secret_rotation::between(view, previous, &service.spec).unwrap_or_default();
        !all.is_empty()
            && all.iter().all(|it| matches!(it, Replacement::Secret { .. }))
            && rotated(previous, &all) == *service.spec
    };
    view.compat() == skep_api::Compat::Skep
        && !crate::query::rollout::is_paused(service)
        && service.previous.as_deref().is_some_and(is_rotation)
}

/// A step with its spec, which goes to the stack's service of that name or to a new one.
pub(crate) enum Step<'a> {
    Remove(Id<Service>),
    Return(&'a ServiceSpec),
    /// The spec before a deploy that has failed.
    Undo(&'a ServiceSpec),
}

pub(crate) fn admit_steps(
    view: &View,
    stack: &str,
    steps: &[Step<'_>],
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let mut acts = Actions::new(view);
    let mut written = Vec::new();
    for step in steps {
        let (spec, why) = match *step {
            Step::Remove(id) => {
                let (key, name) = (Key::Service(id), &own(view, stack, id)?.spec.name);
                acts.write(Verb::Remove, key, name, vec![Change::Remove(key)]);
                continue;
            }
            Step::Return(spec) => (spec, Return::Rollback),
            Step::Undo(spec) => (spec, Return::Undo),
        };
        let drafted = draft([view, &acts.view()], stack, (spec, why), ids);
        let (verb, id, changes) = drafted.map_err(|error| refused(spec, error))?;
        if written.contains(&id) {
            return Err(Error::invalid(format!("service {} is in the rollback twice", spec.name)));
        }
        written.push(id);
        acts.write(verb, Key::Service(id), &spec.name, changes);
    }
    let after = acts.view();
    for service in written.into_iter().filter_map(|id| after.service(id)) {
        port::check_conflicts(&after, service.id, &service.spec)
            .map_err(|error| refused(&service.spec, error))?;
    }
    Ok(acts.finish())
}

/// Gives the stack's service of that name the spec, or creates it.
fn draft(
    [before, view]: [&View; 2],
    stack: &str,
    (spec, why): (&ServiceSpec, Return),
    ids: &mut IdGen,
) -> Result<(Verb, Id<Service>, Vec<Change>)> {
    if let Some(current) = view.service_named(&spec.name).filter(|found| is_in(found, stack)) {
        let mut changes = service::draft_rollback(view, current, spec, why)?;
        port::release_dropped(&mut changes);
        return Ok((Verb::Update, current.id, changes));
    }
    // A service that the rollback has removed may be the only one with a secret's current version.
    let kept = kept_secrets::apply(before, None, spec, why)?;
    let mut created = service::draft_create(view, kept, ids)?;
    // Like any other that is rolled back, it must not wait for a migration, which may have failed.
    if let [Change::Create(Object::Service(new))] = created.changes.as_mut_slice()
        && new.job.is_none()
        && view.service_settings(new).has_migrations()
    {
        new.update_status = Some(service::requested_rollback(0));
    }
    Ok((Verb::Create, created.id, created.changes))
}

fn own<'a>(view: &'a View, stack: &str, id: Id<Service>) -> Result<&'a Service> {
    let found = view.service(id).filter(|service| is_in(service, stack));
    found.ok_or_else(|| not_found("service", &id.to_string()))
}

fn is_in(service: &Service, stack: &str) -> bool {
    service.spec.labels.get(STACK_LABEL).is_some_and(|label| label == stack)
}

fn refused(spec: &ServiceSpec, error: Error) -> Error {
    failed("roll back", "service", &spec.name, error)
        .hint("nothing was rolled back; deploy the earlier compose file instead")
}
