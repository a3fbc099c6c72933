//! The rollback of a stack. Like a deploy it is admitted as a whole, against the state that it ends in.

use skep_api::{Error, Id, IdGen, Result, STACK_LABEL, Service, ServiceSpec, SpecVersion};

use super::action::{Action, Actions, Verb};
use super::stack::failed;
use super::{port, service};
use crate::change::{Change, Key};
use crate::store::{View, not_found};

/// What a rollback does to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollbackStep {
    /// Removes a service that was added since.
    Remove(Id<Service>),
    /// Gives a service the spec of that version, or its previous one.
    Revert(Id<Service>, Option<SpecVersion>),
    /// Brings back a pruned service with the spec of that version, or its last one.
    Restore(Box<Service>, Option<SpecVersion>),
}

/// Admits `steps` for the services of `stack`: what to propose and what to report.
pub fn admit_rollback_stack(
    view: &View,
    stack: &str,
    steps: &[RollbackStep],
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let mut acts = Actions::new(view);
    let mut written = Vec::new();
    for step in steps {
        let view = acts.view();
        let own = |id: Id<Service>| {
            let found = view.service(id).filter(|service| is_in(service, stack));
            found.ok_or_else(|| not_found("service", &id.to_string()))
        };
        let spec = match step {
            RollbackStep::Remove(id) => {
                let key = Key::Service(*id);
                acts.write(Verb::Remove, key, &own(*id)?.spec.name, vec![Change::Remove(key)]);
                continue;
            }
            RollbackStep::Revert(id, None) => service::previous(own(*id)?)?,
            RollbackStep::Revert(id, Some(version)) => service::revision(own(*id)?, *version)?,
            RollbackStep::Restore(pruned, version) => {
                service::revision(pruned, version.unwrap_or(pruned.spec_version))?
            }
        };
        let (verb, id, changes) =
            draft(&view, stack, spec, ids).map_err(|error| refused(spec, error))?;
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
    view: &View,
    stack: &str,
    spec: &ServiceSpec,
    ids: &mut IdGen,
) -> Result<(Verb, Id<Service>, Vec<Change>)> {
    if let Some(current) = view.service_named(&spec.name).filter(|found| is_in(found, stack)) {
        let mut changes = service::draft_rollback(view, current, spec)?;
        port::release_dropped(&mut changes);
        return Ok((Verb::Update, current.id, changes));
    }
    let created = service::draft_create(view, spec.clone(), ids)?;
    Ok((Verb::Create, created.id, created.changes))
}

fn is_in(service: &Service, stack: &str) -> bool {
    service.spec.labels.get(STACK_LABEL).is_some_and(|label| label == stack)
}

fn refused(spec: &ServiceSpec, error: Error) -> Error {
    failed("roll back", "service", &spec.name, error)
        .hint("nothing was rolled back; deploy the earlier compose file instead")
}
