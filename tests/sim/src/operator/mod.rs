//! A random operator who runs one application, and the promises that Skep makes to its users.
//!
//! | module | holds | to extend it, add |
//! |---|---|---|
//! | [`app`] | the application's policy, releases and routes | a property of a release |
//! | [`commands`] | what the operator can do | a row of its table |
//! | [`stack`] | the commands that deploy a file or restore a revision | the same |
//! | [`restores`] | backups, restores and the data that they replace | the same |
//! | [`control`] | the managers' write path | each new step of `Admission::complete` |
//! | [`model`] | what was requested, and what the nodes received and ran | a fact |
//! | [`shipped`] | the revisions and pins that the operator has seen | a fact |
//! | [`promises`] | the invariants | a file |
//!
//! The operator waits for the outcome of each write, but not for the update that it starts.

mod app;
mod commands;
mod control;
mod model;
pub(crate) mod promises;
mod restores;
mod shipped;
mod stack;

use std::collections::BTreeMap;

use skep_api::{Compat, Id, IdGen, Node, Time};
use skep_manager_core::{Change, View};
use skep_worker_core::Ending;

use self::app::Policy;
pub(crate) use self::app::{STACK, is_password_file};
use self::commands::{Action, Context};
use self::model::Intent;
pub(crate) use self::model::Model;
use crate::agent::Agent;
use crate::chance::Chance;
use crate::features::{Features, Habits, Use};
use crate::group::Applied;
use crate::sandbox::Luck;
use crate::users::Command;

/// What an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Releases, routes and secrets.
    Basic,
    /// Also revisions, dry runs, placement and pins, mostly on devices.
    Fleet,
    /// Releases with migrations, backups and restores.
    Restores,
}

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
    pub(crate) fn adjust(features: &mut Features, scope: Scope) {
        // Swarm does not make these promises.
        features.compat = Compat::Skep;
        features.nodes = features.nodes.min(3);
        // A repeated acknowledgement makes a node believe that its next report is stored.
        features.reports_resuming = scope == Scope::Fleet && features.faults.message_repeat == 0;
        features.habits = Habits {
            commands: 15 + features.habits.commands / 3,
            node_changes: features.habits.node_changes,
            routes: Use::Often,
            ..Habits::default()
        };
    }

    pub(crate) fn new(chance: &mut Chance, scope: Scope) -> Self {
        let model = Model::new(Policy::draw(chance, scope));
        Self { model, actions: commands::draw(chance, scope), pending: None }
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
        self.model.refused = changes.as_ref().err().map(|error| (intent.clone(), error.clone()));
        self.pending = changes.clone().ok().map(|changes| (changes, intent));
        Some(Command { changes, ..command })
    }

    /// Updates the model with an entry, which may be the operator's write.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        let own = self.pending.take_if(|(changes, _)| *changes == applied.entry.changes);
        self.model.applied(applied, own.map(|(_, intent)| intent));
    }

    /// Updates the model with what the sandboxes have done, and fails those on the wrong device.
    pub(crate) fn observe(
        &mut self,
        agents: &mut BTreeMap<Id<Node>, Agent>,
        luck: Luck,
        now: Time,
    ) {
        self.model.running.clear();
        self.model.originals.clear();
        let reported = agents.values().filter(|agent| agent.has_reported_all());
        self.model.reported = reported.map(|agent| agent.node).collect();
        for Agent { worker, description, .. } in agents.values_mut() {
            let Some(worker) = worker else { continue };
            for task in Vec::from_iter(worker.running()) {
                self.model.running.insert(task);
                self.model.originals.insert(worker.wanted().original_of(task).unwrap_or(task));
                let known =
                    self.model.release_of(worker.wanted().original_of(task).unwrap_or(task));
                if luck == Luck::Bad && known.is_some_and(|it| it.release.fails_on(description)) {
                    worker.end_run(task, Ending::Exited(1), now);
                }
            }
            for (task, progress) in worker.take_progress() {
                self.model
                    .tasks
                    .entry(task)
                    .and_modify(|task| task.progress = task.progress.max(Some(progress)));
            }
        }
    }
}
