//! The return of a stack to one of its revisions.
//!
//! | service | result |
//! |---|---|
//! | has another spec than in the revision | rolls back to that |
//! | ... and another kind of mode | is removed and created |
//! | ... and is a `before_update` migration | stays, because an earlier one cannot undo it |
//! | was removed since | is created, unless it is such a migration |
//! | was added since | stays, unless the request prunes |
//! | ... in place of another, or has a port or a route of the revision | is removed |
//!
//! A tenant's history outlasts `stack rm`, which removes the default network. A rollback creates it again.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use skep_api::{
    CollectMap, Error, ErrorKind, IdGen, Mode, NetworkSpec, Note, Reference, RestartCondition,
    Result, STACK_LABEL, ServiceSpec, excerpt,
};

use super::{History, members, reset};
use crate::query::live::retention::applied;
use crate::state::routes::merge::conflict;
use crate::state::{StackRevision, warnings};
use crate::write::admit::stack_rollback::{Step, admit_steps};
use crate::{Action, Change, Prune, admit_create_network, pinned_digest};

/// A shorter number is a position in the history.
const PREFIX_DIGITS_MIN: usize = 4;

/// How much a return to a revision changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Rollback,
    /// See [`reset`].
    Reset,
}

impl History<'_> {
    /// The entry at a position from 1 for the newest, or with that start of an ID.
    pub fn find(&self, name: &str) -> Result<&StackRevision> {
        let mut matching = self.entries().zip(1_usize..).filter_map(|(entry, position)| {
            let is_id = name.len() >= PREFIX_DIGITS_MIN;
            let is_it =
                if is_id { entry.id.starts_with(name) } else { name.parse() == Ok(position) };
            is_it.then_some(entry)
        });
        let found = matching.next();
        let found = found.ok_or_else(|| self.lacks(&format!("no revision {}", excerpt(name))))?;
        match matching.all(|other| other.id == found.id) {
            true => Ok(found),
            false => Err(self.lacks(&format!("several revisions that begin with {name}"))),
        }
    }

    pub(super) fn lacks(&self, what: &str) -> Error {
        let stack = self.stack;
        Error::not_found(format!("stack {stack} has {what}"))
            .hint(format!("`skep stack history {stack}` lists the revisions"))
    }

    /// Admits a rollback to `revision`: its changes, its actions, and notes on what it leaves alone.
    pub fn admit_rollback(
        &self,
        revision: &StackRevision,
        prune: Prune,
        ids: &mut IdGen,
    ) -> Result<(Vec<Change>, Vec<Action>, Vec<Note>)> {
        self.admit_return(revision, prune, Extent::Rollback, ids)
    }

    pub(super) fn admit_return(
        &self,
        revision: &StackRevision,
        prune: Prune,
        extent: Extent,
        ids: &mut IdGen,
    ) -> Result<(Vec<Change>, Vec<Action>, Vec<Note>)> {
        let (view, stack) = (self.view, self.stack);
        let (mut steps, mut restored, mut notes) = (Vec::new(), Vec::new(), Vec::new());
        let newest = self.entries().next();
        let by_name: BTreeMap<&str, _> =
            members(view, stack).map(|it| (it.spec.name.as_str(), it)).collect_map();
        for (name, digest) in &revision.services {
            let mut current = by_name.get(name.as_str()).copied();
            // Even an unchanged one has run again for each later revision.
            if current.is_some_and(|service| service.spec.options().runs_before_update) {
                let has_run = newest.is_some_and(|newest| newest.id != revision.id);
                notes.extend(has_run.then(|| warnings::migration_stays(name)));
                continue;
            }
            let content = self.content(digest).ok_or_else(|| {
                let message = format!("the spec of service {name} was too large to keep");
                Error::new(ErrorKind::FailedPrecondition, message)
                    .hint("deploy the earlier compose file instead")
            })?;
            if let Some(service) = current.filter(|_| extent == Extent::Rollback) {
                notes.extend(scale_note(&service.spec, &content.spec));
                if content.is_of(view, service) {
                    continue;
                }
            }
            if content.spec.options().runs_before_update && current.is_none() {
                notes.push(warnings::migration_removed(name));
                continue;
            }
            let mode = discriminant(&content.spec.mode);
            let unlike = current.take_if(|service| discriminant(&service.spec.mode) != mode);
            steps.extend(unlike.map(|service| Step::Remove(service.id)));
            let spec = restored.push_mut(content.restored(view, stack, current));
            if extent == Extent::Reset {
                reset::restart(spec, &content.spec, current);
            }
        }
        let renamed = LazyCell::new(|| self.renamed_since(revision));
        for added in members(view, stack) {
            let name = &added.spec.name;
            if revision.services.contains_key(name) {
                continue;
            }
            let is_in_the_way = restored.iter().any(|spec| collide(spec, &added.spec));
            let is_renamed =
                !added.spec.options().runs_before_update && renamed.contains(name.as_str());
            if prune == Prune::Remove || is_in_the_way || is_renamed {
                steps.push(Step::Remove(added.id));
            } else {
                notes.push(warnings::later_service(name));
            }
        }
        steps.extend(restored.iter().map(Step::Return));
        let mut changes = self.admit_default_network(&restored, ids, &mut notes)?;
        let with_network = (!changes.is_empty()).then(|| applied(view, &changes));
        let (rest, actions) =
            admit_steps(with_network.as_ref().unwrap_or(view), stack, &steps, ids)?;
        changes.extend(rest);
        Ok((changes, actions, notes))
    }

    /// Creates the default network of a tenant's removed stack, if one of `specs` is attached to it.
    fn admit_default_network(
        &self,
        specs: &[ServiceSpec],
        ids: &mut IdGen,
        notes: &mut Vec<Note>,
    ) -> Result<Vec<Change>> {
        let (view, stack) = (self.view, self.stack);
        let name = format!("{stack}_default");
        let is_used = specs.iter().flat_map(|it| &it.task.networks).any(|it| it.target == name);
        if !is_used || view.tenant_of_stack(stack).is_none() || view.network_named(&name).is_some()
        {
            return Ok(Vec::new());
        }
        notes.push(warnings::default_network(&name));
        let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        let spec = NetworkSpec { name, labels, ..NetworkSpec::default() };
        Ok(admit_create_network(view, spec, ids)?.changes)
    }

    /// The services that took the place of one that `revision` has, directly or through other names.
    fn renamed_since(&self, revision: &StackRevision) -> BTreeSet<&str> {
        let steps = self.entries().zip(self.entries().skip(1));
        let steps = Vec::from_iter(steps.take_while(|(new, _)| new.id != revision.id));
        let mut renamed = BTreeSet::new();
        for (new, old) in steps.into_iter().rev() {
            for (from, to) in renames(&self.only_in(old, new), &self.only_in(new, old)) {
                if revision.services.contains_key(from) || renamed.contains(from) {
                    renamed.insert(to);
                }
            }
        }
        renamed
    }

    /// The specs of the services that `one` has and `other` lacks, except migrations.
    fn only_in(&self, one: &StackRevision, other: &StackRevision) -> Vec<&ServiceSpec> {
        let names = one.services.keys().filter(|name| !other.services.contains_key(*name));
        let specs = names.filter_map(|name| self.spec(one, name));
        specs.filter(|spec| !spec.options().runs_before_update).collect()
    }
}

fn scale_note(now: &ServiceSpec, then: &ServiceSpec) -> Option<Note> {
    let name = &now.name;
    match (now.mode, then.mode) {
        (Mode::Replicated { replicas }, Mode::Replicated { replicas: had }) if replicas != had => {
            Some(warnings::replicas_kept(name, replicas, had))
        }
        _ => None,
    }
}

/// Pairs the services that one write removed with those that it added, the most alike first.
///
/// A build names its image after the service, so a rename may leave nothing in common. Such a pair
/// counts only if neither service has another candidate.
fn renames<'a>(removed: &[&'a ServiceSpec], added: &[&'a ServiceSpec]) -> Vec<(&'a str, &'a str)> {
    let mut candidates = Vec::new();
    for &old in removed {
        for &new in added {
            candidates
                .extend(likeness(old, new).map(|it| (it, old.name.as_str(), new.name.as_str())));
        }
    }
    candidates.sort_unstable();
    let mut pairs = Vec::new();
    while let Some((_, from, to)) = candidates.pop_if(|it| it.0 > Likeness::Kind) {
        candidates.retain(|it| it.1 != from && it.2 != to);
        pairs.push((from, to));
    }
    for &(_, from, to) in &candidates {
        if candidates.iter().filter(|it| it.1 == from || it.2 == to).count() == 1 {
            pairs.push((from, to));
        }
    }
    pairs
}

/// What suggests that one service is another's new name, from the weakest sign.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// Both have the same mounts, and both or neither run to completion.
    Kind,
    /// They also have the same repository or digest.
    Image,
    /// They also have the same command and arguments.
    Command,
    /// They cannot exist together.
    Collision,
}

fn likeness(old: &ServiceSpec, new: &ServiceSpec) -> Option<Likeness> {
    if collide(old, new) {
        return Some(Likeness::Collision);
    }
    let runs_once =
        |it: &ServiceSpec| it.mode.is_job() || it.task.restart.condition == RestartCondition::None;
    let (a, b) = (&old.task.component, &new.task.component);
    if runs_once(old) != runs_once(new) || a.mounts != b.mounts {
        return None;
    }
    let shares_image = Reference::split_tag(&a.image).0 == Reference::split_tag(&b.image).0
        || pinned_digest(&a.image).is_some_and(|it| pinned_digest(&b.image) == Some(it));
    Some(match (shares_image, a.command == b.command && a.args == b.args) {
        (true, true) => Likeness::Command,
        (true, false) => Likeness::Image,
        (false, _) => Likeness::Kind,
    })
}

/// Whether two services cannot exist together.
fn collide(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let mut fixed = one.endpoint.ports.iter().filter(|port| port.published != 0);
    let shares_port = fixed.any(|a| {
        other.endpoint.ports.iter().any(|b| (a.protocol, a.published) == (b.protocol, b.published))
    });
    let routes = &other.options().routes;
    let shares_route = one
        .options()
        .routes
        .iter()
        .any(|a| routes.iter().any(|b| a.host == b.host && conflict(a, b)));
    shares_port || shares_route || one.name.eq_ignore_ascii_case(&other.name)
}
