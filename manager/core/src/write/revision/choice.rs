//! The revision to which `stack rollback` goes.
//!
//! | first match: the request | the revision |
//! |---|---|
//! | repeats a rollback that no client has seen complete | the same as then |
//! | names one | that one |
//! | finds another kind of rollback in progress, and the stack at a revision that worked | the current one |
//! | otherwise | the last with other code and no [setback](super::outcome) |
//! | finds none, after an automatic rollback | the current one |
//! | finds none, after a user's rollback | the one that it left, unless that failed |
//!
//! The swarm completes a rollback without its client. So only the client's confirmation tells a
//! repetition from the wish to go further back.
//!
//! A large rollback takes several Raft entries, and its revision comes last. Its target is therefore
//! stored beforehand, and a state without a revision that follows counts as that rollback.

use skep_api::{Error, IdGen, Provenance, Result, RevisionOrigin, Rollback, Service};

use super::outcome::is_rolled_out;
use super::{History, members};
use crate::query::rollout::is_paused;
use crate::query::updates::is_rolling_back;
use crate::state::{Setback, StackRevision};
use crate::write::admit::stack_rollback::{Step, admit_steps};
use crate::{Action, Change, Key, Verb};

/// Where a rollback goes.
#[derive(Debug)]
pub struct Choice<'a> {
    /// The revision.
    pub revision: &'a StackRevision,
    /// Whether the services have their specs already: see [`History::admit_completion`].
    pub is_repeated: bool,
    /// The reasons, for the user.
    pub notes: Vec<String>,
}

impl StackRevision {
    pub(super) fn rollback(&self) -> Option<&Rollback> {
        match &self.provenance.origin {
            Some(RevisionOrigin::Rollback(rollback)) => Some(rollback),
            _ => None,
        }
    }
}

impl History<'_> {
    /// Chooses the revision for a request that names `name`, which may be empty.
    pub fn choose(&self, name: &str) -> Result<Choice<'_>> {
        if let Some(revision) = self.repeated(name) {
            let notes = vec![format!("completing the rollback to {}", self.describe(revision))];
            return Ok(Choice { revision, is_repeated: true, notes });
        }
        let (revision, notes) = match name {
            "" => self.last_that_worked()?,
            name => (self.find(name)?, Vec::new()),
        };
        Ok(Choice { revision, is_repeated: false, notes })
    }

    /// The provenance of the entry that a rollback to `revision` adds, for a request with `name`.
    pub fn rollback_provenance(&self, revision: &StackRevision, name: &str) -> Provenance {
        let rollback = Rollback { to: revision.id.clone(), unconfirmed: Some(name.to_owned()) };
        let origin = Some(RevisionOrigin::Rollback(rollback));
        let mut provenance =
            Provenance::of_manager(&format!("Roll back to {}", revision.id), origin);
        provenance.commit.clone_from(&revision.provenance.commit);
        provenance
    }

    /// Resumes the services at which the last rollback has paused. The actions name all its services.
    pub fn admit_completion(&self, ids: &mut IdGen) -> Result<(Vec<Change>, Vec<Action>)> {
        let services = self.last_changed();
        let paused = services.iter().filter(|it| is_paused(it)).map(|it| Step::Return(&it.spec));
        let (changes, _) = admit_steps(self.view, self.stack, &Vec::from_iter(paused), ids)?;
        let actions = services.iter().map(|service| Action {
            verb: Verb::Update,
            key: Key::Service(service.id),
            name: service.spec.name.clone(),
            changes: Vec::new(),
        });
        Ok((changes, actions.collect()))
    }

    /// The changes to commit before a rollback to the revision `id`, for a request with `name`.
    pub fn announce_rollback(mut self, id: &str, name: &str) -> Vec<Change> {
        let Some(newest) = self.entries.values_mut().next_back() else {
            return Vec::new();
        };
        newest.left_by = Some(Rollback { to: id.to_owned(), unconfirmed: Some(name.to_owned()) });
        self.changes()
    }

    /// Attributes the newest entry, which no request has stored, to an announced rollback.
    pub(super) fn note_cut_rollback(&mut self) {
        let provenance =
            self.entries().zip(self.entries().skip(1)).next().and_then(|(new, old)| {
                let Rollback { to, unconfirmed } = old.left_by.as_ref()?;
                let (target, name) = (self.find(to).ok()?, unconfirmed.as_deref()?);
                // The rollback may have written nothing, and a later deploy been cut.
                let has_begun = new.changed_since(Some(old)).into_iter().any(|service| {
                    new.services
                        .get(service)
                        .is_none_or(|it| target.services.get(service) == Some(it))
                });
                has_begun.then(|| self.rollback_provenance(target, name))
            });
        let newest = self.entries.values_mut().next_back().filter(|it| !it.is_automatic_rollback);
        if let Some((newest, provenance)) = newest.zip(provenance) {
            newest.provenance = provenance;
            self.note_undone();
        }
    }

    /// Records that a client has seen the end of the last rollback, if that has completed.
    pub fn confirm_rollback(mut self) -> Vec<Change> {
        let is_complete = self.last_changed().iter().all(|it| is_rolled_out(self.view, it));
        let newest = self.entries.values_mut().next_back().filter(|_| is_complete);
        match newest.and_then(|it| it.provenance.origin.as_mut()) {
            Some(RevisionOrigin::Rollback(rollback)) if rollback.unconfirmed.is_some() => {
                rollback.unconfirmed = None;
                self.changes()
            }
            _ => Vec::new(),
        }
    }

    fn repeated(&self, name: &str) -> Option<&StackRevision> {
        let newest = self.entries().next()?;
        if let Some(Rollback { to, unconfirmed }) = newest.rollback() {
            let is_same = unconfirmed.as_deref() == Some(name);
            return is_same.then(|| self.find(to).unwrap_or(newest));
        }
        let is_under_way = name.is_empty() && self.last_changed().into_iter().any(is_rolling_back);
        self.returned_to(newest).filter(|_| is_under_way).map(|_| newest)
    }

    /// An earlier entry that worked with the code of `newest`.
    fn returned_to(&self, newest: &StackRevision) -> Option<&StackRevision> {
        let code = self.code(newest);
        self.entries().skip(1).find(|it| it.setback().is_none() && self.code(it) == code)
    }

    fn last_that_worked(&self) -> Result<(&StackRevision, Vec<String>)> {
        let stack = self.stack;
        let unchanged = || self.lacks("no earlier revision: its code and settings did not change");
        let newest = self.entries().next().ok_or_else(unchanged)?;
        // They differ if a service that was added later has stayed.
        let target = newest.rollback().and_then(|it| self.find(&it.to).ok());
        let present = [newest, target.unwrap_or(newest)].map(|it| self.code(it));
        let mut notes = Vec::new();
        let others = || self.entries().filter(|it| !present.contains(&self.code(it)));
        let chosen = others().find(|it| it.setback().is_none()).map(|it| &it.id);
        for entry in others().filter(|it| it.setback().is_none() || Some(&it.id) != chosen) {
            let shown = self.describe(entry);
            let note = match entry.setback() {
                Some(Setback::Failed) => format!("skipping {shown}, which failed"),
                Some(Setback::RolledBack) => format!("skipping {shown}, which was rolled back"),
                None => format!("returning to {shown}, the last different one that worked"),
            };
            if !notes.contains(&note) {
                notes.push(note);
            }
            if entry.setback().is_none() {
                return Ok((entry, notes));
            }
        }
        if let Some(same) = self.returned_to(newest).filter(|_| newest.is_automatic_rollback) {
            notes.push(format!("the stack has already returned to {}", self.describe(same)));
            return Ok((newest, notes));
        }
        let left = newest.rollback().and_then(|_| self.entries().nth(1));
        if let Some(left) = left.filter(|it| it.setback() == Some(Setback::RolledBack)) {
            let shown = self.describe(left);
            let note =
                format!("no earlier revision is left, so this undoes the rollback from {shown}");
            return Ok((left, vec![note]));
        }
        if notes.is_empty() {
            return Err(unchanged());
        }
        let message = format!("each other revision of stack {stack} failed or was rolled back");
        Err(Error::not_found(message)
            .hint(format!("choose one from `skep stack history {stack}`, and name it with --to")))
    }

    /// The services that the newest entry has added or changed.
    pub(super) fn last_changed(&self) -> Vec<&Service> {
        let mut entries = self.entries();
        let changed = entries.next().map(|it| it.changed_since(entries.next())).unwrap_or_default();
        members(self.view, self.stack).filter(|it| changed.contains(&it.spec.name)).collect()
    }

    /// The ID, with the message of the deploy that shipped it.
    pub(super) fn describe(&self, StackRevision { id, .. }: &StackRevision) -> String {
        let deploys = self.entries().filter(|it| it.id == *id && it.rollback().is_none());
        match deploys.map(|it| &it.provenance.message).find(|message| !message.is_empty()) {
            Some(message) => format!("revision {id} ({message})"),
            None => format!("revision {id}"),
        }
    }
}
