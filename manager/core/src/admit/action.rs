//! Requests that change several objects, and tell what they do to each.

use super::diff;
use crate::change::{Change, Key, Object};
use crate::draft::Draft;
use crate::store::View;

/// Something that is done to an object, as it is told: `Creating service x`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    /// What is done.
    pub verb: Verb,
    /// What it is done to.
    pub key: Key,
    /// Its name.
    pub name: String,
    /// What an update changes, in the words of compose files; nothing if all is as it was.
    pub changes: Vec<&'static str>,
}

/// What is done to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// It is made.
    Create,
    /// It is updated, if only to what it is.
    Update,
    /// It is removed.
    Remove,
}

impl Verb {
    /// The word that Docker's client says: `Creating`, `Updating`, `Removing`.
    pub const fn progressive(self) -> &'static str {
        match self {
            Self::Create => "Creating",
            Self::Update => "Updating",
            Self::Remove => "Removing",
        }
    }
}

/// What a request does so far.
pub(super) struct Actions {
    draft: Draft,
    told: Vec<Action>,
}

impl Actions {
    pub(super) fn new(view: &View) -> Self {
        Self { draft: Draft::new(view, view.time()), told: Vec::new() }
    }

    /// The store with all of it. Let go of it before adding the next.
    pub(super) fn view(&self) -> View {
        self.draft.view()
    }

    /// Adds what is done to an object.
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
        let told = changes.iter().find_map(differs).unwrap_or_default();
        drop(view);
        self.add(changes);
        self.told.push(Action { verb, key, name: name.to_owned(), changes: told });
    }

    /// Adds changes that nobody needs to be told of.
    pub(super) fn add(&mut self, changes: Vec<Change>) {
        self.draft.add(changes);
    }

    /// What to propose, in this order, and what to tell.
    pub(super) fn finish(self) -> (Vec<Change>, Vec<Action>) {
        (self.draft.finish(), self.told)
    }
}
