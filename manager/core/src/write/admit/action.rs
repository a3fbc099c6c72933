//! Requests that change several objects and report an action for each.

use super::diff;
use crate::state::{Change, Draft, Key, Object, View};

/// A reported action on an object: `Creating service x`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    /// The operation.
    pub verb: Verb,
    /// Its target.
    pub key: Key,
    /// Its name.
    pub name: String,
    /// The compose keys that an update changes; empty if none.
    pub changes: Vec<&'static str>,
}

/// An operation on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// It is created.
    Create,
    /// It is updated, possibly without change.
    Update,
    /// It is removed.
    Remove,
}

/// A request's actions so far.
pub(super) struct Actions {
    draft: Draft,
    reported: Vec<Action>,
}

impl Actions {
    pub(super) fn new(view: &View) -> Self {
        Self { draft: Draft::new(view, view.time()), reported: Vec::new() }
    }

    /// The store with all actions applied. Drop it before adding the next.
    pub(super) fn view(&self) -> View {
        self.draft.view()
    }

    /// Adds an action on an object.
    pub(super) fn write(&mut self, verb: Verb, key: Key, name: &str, changes: Vec<Change>) {
        let view = self.view();
        let differs = |change: &Change| match change {
            Change::Update(Object::Service(next)) => {
                let before = view.service(next.id)?;
                Some(diff::differences(&before.spec, &next.spec))
            }
            Change::Update(Object::Network(next)) => {
                Some(diff::network_differences(&view.network(next.id)?.spec, &next.spec))
            }
            _ => None,
        };
        let reported = changes.iter().find_map(differs).unwrap_or_default();
        drop(view);
        self.add(changes);
        self.reported.push(Action { verb, key, name: name.to_owned(), changes: reported });
    }

    /// Adds changes that are not reported.
    pub(super) fn add(&mut self, changes: Vec<Change>) {
        self.draft.add(changes);
    }

    /// The changes to propose, in order, and the actions to report.
    pub(super) fn finish(self) -> (Vec<Change>, Vec<Action>) {
        (self.draft.finish(), self.reported)
    }
}
