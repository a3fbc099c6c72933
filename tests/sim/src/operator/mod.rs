//! A random operator who runs one application, and the promises that Skep makes to its users.
//!
//! | module | holds | to extend it, add |
//! |---|---|---|
//! | [`app`] | the application's policy, releases and routes | a property of a release |
//! | [`commands`] | what the operator can do | a row of its table |
//! | [`control`] | the managers' write path | each new step of `manager/src/control/write.rs` |
//! | [`model`] | what was requested, and what the nodes received and ran | a fact |
//! | [`promises`] | the invariants | a file |
//!
//! The operator waits for the outcome of each write, but not for the update that it starts.

mod app;
mod commands;
mod control;
mod model;
pub(crate) mod promises;

use std::collections::BTreeMap;

use skep_api::{Compat, Id, IdGen, Node};
use skep_manager_core::{Change, View};

use self::app::Policy;
pub(crate) use self::app::{STACK, is_password_file};
use self::commands::{Action, Context};
use self::model::Intent;
pub(crate) use self::model::Model;
use crate::agent::Agent;
use crate::chance::Chance;
use crate::features::{Features, Habits, Use};
use crate::group::Applied;
use crate::users::Command;

/// The operator of one run.
pub(crate) struct Operator {
    pub(crate) model: Model,
    /// The commands that this run uses. A more frequent one is listed more often.
    actions: Vec<Action>,
    /// The last write, until it is committed. A change of leader may lose it.
    pending: Option<(Vec<Change>, Intent)>,
}

impl Operator {
    /// Replaces the users of a run, and keeps its faults.
    pub(crate) fn adjust(features: &mut Features) {
        // Swarm does not make these promises.
        features.compat = Compat::Skep;
        features.nodes = features.nodes.min(3);
        features.habits = Habits {
            commands: 15 + features.habits.commands / 3,
            node_changes: features.habits.node_changes,
            routes: Use::Often,
            ..Habits::default()
        };
    }

    pub(crate) fn new(chance: &mut Chance) -> Self {
        let model = Model::new(Policy::draw(chance));
        Self { model, actions: commands::draw(chance), pending: None }
    }

    /// The next command, if the drawn one applies.
    pub(crate) fn command(
        &mut self,
        view: &View,
        chance: &mut Chance,
        ids: &mut IdGen,
    ) -> Option<Command> {
        let action = chance.pick(&self.actions);
        let (command, intent) =
            Context { view, model: &mut self.model, chance, ids }.run(action)?;
        let changes = command.changes.and_then(|all| control::admitted(view, &self.model, all));
        self.model.refused = changes.as_ref().err().map(|error| (intent, error.clone()));
        self.pending = changes.clone().ok().map(|changes| (changes, intent));
        Some(Command { changes, ..command })
    }

    /// Updates the model with an entry, which may be the operator's write.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        let own = self.pending.take_if(|(changes, _)| *changes == applied.entry.changes);
        self.model.applied(applied, own.map(|(_, intent)| intent));
    }

    /// Updates the model with what the sandboxes have done.
    pub(crate) fn observe(&mut self, agents: &mut BTreeMap<Id<Node>, Agent>) {
        self.model.running.clear();
        for worker in agents.values_mut().filter_map(|agent| agent.worker.as_mut()) {
            self.model.running.extend(worker.running());
            for (task, progress) in worker.take_progress() {
                self.model
                    .tasks
                    .entry(task)
                    .and_modify(|task| task.progress = task.progress.max(Some(progress)));
            }
        }
    }
}
