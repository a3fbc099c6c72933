//! The reset of a visitor's stack: a rollback to its starter that always ends with new, running tasks.
//!
//! | a service of the starter | unlike in a rollback |
//! |---|---|
//! | has the starter's spec | its tasks are replaced, because their files or memory may be at fault |
//! | is scaled to zero | it gets one replica |
//! | has a route in maintenance | the route serves again |
//!
//! The history gains an entry even if its content stays, from which editors learn of the reset.

use skep_api::{
    Error, ErrorKind, IdGen, Mode, Note, Result, RevisionOrigin, Service, ServiceSpec, Time,
};

use super::History;
use super::rollback::Extent;
use crate::state::StackRevision;
use crate::{Action, Change, Prune, Verb};

impl StackRevision {
    /// Whether a reset added this entry.
    pub fn is_reset(&self) -> bool {
        self.provenance.origin == Some(RevisionOrigin::Reset)
    }
}

impl History<'_> {
    /// Admits a reset: its changes, its actions, and notes on what it leaves alone.
    pub fn admit_reset(&self, ids: &mut IdGen) -> Result<(Vec<Change>, Vec<Action>, Vec<Note>)> {
        let stack = self.stack;
        let starter = self.starter().ok_or_else(|| {
            Error::new(ErrorKind::FailedPrecondition, format!("stack {stack} has no starter"))
                .hint(format!("choose a revision from `skep stack history {stack}`"))
        })?;
        self.admit_return(starter, Prune::Keep, Extent::Reset, ids)
    }

    /// Appends an entry with the content of the newest one.
    pub(super) fn repeat_newest(&mut self, at: Time) {
        let newest = self.entries().next().map(|it| it.services.clone());
        self.append(newest.unwrap_or_default(), at);
    }
}

/// Applies the table to `spec`, with which a rollback would return `current` to `starter`.
pub(super) fn restart(spec: &mut ServiceSpec, starter: &ServiceSpec, current: Option<&Service>) {
    if let Some(service) = current {
        spec.task.force_update = service.spec.task.force_update.wrapping_add(1);
    }
    if let Mode::Replicated { replicas } = &mut spec.mode {
        *replicas = (*replicas).max(1);
    }
    spec.set_maintenance(&starter.options().routes);
}

/// A sentence for each action of a reset.
pub fn reset_effects(actions: &[Action]) -> Vec<String> {
    let describe = |Action { verb, name, .. }: &Action| match verb {
        Verb::Create => format!("service {name} is created with the starter's code and settings"),
        Verb::Update => format!(
            "service {name} restarts with the starter's code and settings, and without the files \
             that it wrote outside its volumes; its data and its saves stay"
        ),
        Verb::Remove => format!("service {name} is removed, because it took the starter's place"),
    };
    actions.iter().map(describe).collect()
}
