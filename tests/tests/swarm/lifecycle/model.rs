//! What the operator may expect after its commands. It does not predict the swarm's decisions.
//!
//! A command that fails may still have been applied. An expectation is therefore dropped before a
//! command that could end it, and added only after a success, unless it concerns a new release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::Value;

use super::observe::State;
use super::operator::Outcome;
use super::plan::{Flaw, Operation, Order, Placement, Protection, Release, Shape, Step};

#[derive(Default)]
pub(super) struct Model {
    pub(super) shape: Shape,
    pub(super) releases: BTreeMap<u32, Release>,
    /// What the service was while each revision was current, by ID.
    pub(super) revisions: BTreeMap<String, Shipped>,
    /// The files that have created revisions, by ID.
    pub(super) files: BTreeMap<String, Value>,
    was_renamed: bool,
    pub(super) has_removed_secrets: bool,
    /// Loaded releases whose image no connected manager holds.
    unavailable: BTreeSet<u32>,
    pub(super) has_fault: bool,
    /// Since when no request may fail. A fault ends this, and so does a change whose own policy
    /// stops good tasks for bad ones. It begins again once good releases are at rest.
    pub(super) stable_since: Option<Instant>,
    /// The protection under which each release was deployed.
    pub(super) deployed_under: BTreeMap<u32, Protection>,
    /// The protection that an edit of routes gave a release, and when every node had it.
    pub(super) edited_to: BTreeMap<u32, (Protection, Instant)>,
    /// The protections under which a rollback during an update found tasks running, with those tasks.
    found_running: Vec<(Protection, Vec<String>)>,
    /// The releases that must not start, because their migration fails.
    pub(super) unmigrated: BTreeSet<u32>,
    /// The oldest value of the secret `key` that a converged service may have.
    pub(super) key: u32,
    /// The last value of it that every task has had, and since when.
    pub(super) key_everywhere: Option<(u32, Instant)>,
    /// The password files from which the former employee was removed.
    pub(super) revoked: BTreeSet<String>,
}

/// The service in one revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shipped {
    pub(super) release: u32,
    service: Option<&'static str>,
    pub(super) placement: Placement,
}

impl Shipped {
    pub(super) const fn of(state: &State) -> Self {
        let State { current, service, placement, .. } = *state;
        Self { release: current, service, placement }
    }
}

impl Model {
    pub(super) fn new(shape: Shape) -> Self {
        Self { shape, ..Self::default() }
    }

    /// Before a step's commands.
    pub(super) fn begin(&mut self, step: &Step, state: &State) {
        // The releases that the step may roll out.
        let mut targets = Vec::new();
        match step.operation {
            Operation::Deploy(release) | Operation::Rename(release) => {
                targets.push(step.number);
                self.releases.insert(step.number, release);
                self.deployed_under.extend(release.routes.0.map(|it| (step.number, it)));
                self.unmigrated
                    .extend((release.flaw == Flaw::FailedMigration).then_some(step.number));
            }
            // A paused update resumes.
            Operation::Redeploy | Operation::Place(_) => targets.push(state.current),
            // A rollback restores any earlier spec, with its routes and no migration.
            Operation::RollBackService | Operation::RollBackStack | Operation::Restore(_) => {
                match self.restored(step, state) {
                    Some(shipped) => targets.push(shipped.release),
                    None => targets.extend(self.releases.keys()),
                }
                self.edited_to.clear();
                let protection = state.protection.filter(|_| !state.has_converged());
                let tasks = state.tasks.keys().cloned().collect();
                self.found_running.extend(protection.map(|it| (it, tasks)));
                self.unmigrated.clear();
            }
            // An edit of routes alone applies at once, also to the tasks of other releases.
            Operation::EditRoutes(routes) => {
                let live = state.live();
                // An automatic rollback may change the spec just before the edit.
                let is_known = state.is_at_rest() || state.update == "paused";
                let may_lift = |had| routes.0 != Some(had) && (!is_known || state.declares(had));
                let stays = |release: &u32, had| !live.contains(release) || !may_lift(had);
                self.deployed_under.retain(|release, had| stays(release, *had));
                self.edited_to.retain(|release, (had, _)| stays(release, *had));
            }
            Operation::RemoveSecrets => self.has_removed_secrets = true,
            Operation::Inject(..) => self.has_fault = true,
            Operation::Repair => self.has_fault = false,
            _ => {}
        }
        // Stop-first leaves a single replica's requests waiting, and a new protection fails them.
        let has_gap = self.shape.order == Order::Volume
            && state.tasks.len() < 2
            && !state.is_at_rest()
            && state.update != "paused";
        // A service that is removed stops at once.
        let is_replaced = match step.operation {
            Operation::Rename(_) => true,
            Operation::RollBackStack => self.was_renamed,
            _ => self.restored(step, state).is_some_and(|it| it.service != state.service),
        };
        self.was_renamed |= is_replaced;
        if self.has_fault
            || is_replaced
            || has_gap
            || targets.iter().any(|release| self.may_interrupt(*release, state))
        {
            self.stable_since = None;
        }
    }

    /// After a step's commands.
    pub(super) fn end(&mut self, step: &Step, outcome: &Outcome, before: &State, after: &State) {
        let code = outcome.code;
        self.revisions.entry(after.revision().to_owned()).or_insert(Shipped::of(after));
        if let Some(file) = outcome.file.as_ref().filter(|_| after.current == step.number) {
            self.files.insert(after.revision().to_owned(), file.clone());
        }
        // An edit may spell the same routes differently, which changes the label but not the revision.
        if matches!(step.operation, Operation::EditRoutes(_)) {
            self.files.remove(after.revision());
        }
        let loaded = self.releases.iter().filter(|(_, it)| it.is_loaded).map(|(number, _)| *number);
        self.unavailable = loaded.filter(|number| !after.images.contains(number)).collect();
        match step.operation {
            Operation::RotateSecret if code == 0 => self.key = step.number,
            Operation::RevokePassword if code == 0 => {
                self.revoked.extend(before.password_file.clone())
            }
            _ => {}
        }
    }

    /// After the ports have confirmed `state`.
    pub(super) fn confirm(&mut self, step: &Step, state: &State) {
        self.revisions.entry(state.revision().to_owned()).or_insert(Shipped::of(state));
        if self.has_fault || !state.is_at_rest() || !self.all_work(state) {
            return;
        }
        self.stable_since.get_or_insert_with(Instant::now);
        if state.has_converged() && self.key_everywhere.is_none_or(|(key, _)| key < self.key) {
            self.key_everywhere = Some((self.key, Instant::now()));
        }
        if matches!(step.operation, Operation::EditRoutes(_)) && state.has_converged() {
            self.edited_to.extend(state.protection.map(|it| (state.current, (it, Instant::now()))));
        }
    }

    /// The earlier revision that `choice` selects among those that the history offers. A tag that a
    /// registry lacks is found only by the rollback, which it refuses.
    pub(super) fn revision_to_restore<'a>(
        &self,
        state: &'a State,
        choice: usize,
    ) -> Option<(&'a str, Shipped)> {
        let offered =
            state.history.iter().filter(|it| it.refusal.is_empty() && it.id != state.revision());
        let known = offered.filter_map(|it| Some((it.id.as_str(), *self.revisions.get(&it.id)?)));
        let all = Vec::from_iter(
            known.filter(|(_, it)| self.releases[&it.release].flaw != Flaw::MissingTag),
        );
        all.get(choice.checked_rem(all.len())?).copied()
    }

    /// What `step` returns to, if it names a revision.
    pub(super) fn restored(&self, step: &Step, state: &State) -> Option<Shipped> {
        let Operation::Restore(choice) = step.operation else { return None };
        Some(self.revision_to_restore(state, choice)?.1)
    }

    /// Whether a task keeps `protection` because the rollback that removed it has left the task running.
    pub(super) fn retains(&self, protection: Protection, state: &State) -> bool {
        let mut found = self.found_running.iter().filter(|(it, _)| *it == protection);
        found.any(|(_, tasks)| tasks.iter().any(|task| state.tasks.contains_key(task)))
    }

    /// Whether every live release can start and serve.
    pub(super) fn all_work(&self, state: &State) -> bool {
        state.placement.fits() && state.live().into_iter().all(|release| self.works(release))
    }

    pub(super) fn never_starts(&self, release: u32) -> bool {
        matches!(self.releases[&release].flaw, Flaw::MissingTag | Flaw::Unhealthy | Flaw::Crashes)
            || self.unmigrated.contains(&release)
    }

    /// Whether it serves. Only a global service has a release that fails on one node.
    pub(super) fn works(&self, release: u32) -> bool {
        matches!(self.releases[&release].flaw, Flaw::None | Flaw::UnhealthyOnWorker)
            && !self.unavailable.contains(&release)
    }

    /// Whether the service's own policy lets an update to this release fail requests.
    fn may_interrupt(&self, release: u32, state: &State) -> bool {
        match (self.releases[&release].flaw, self.shape.order) {
            // A canary is judged by real requests.
            (Flaw::Traps, _) => true,
            // Stop-first.
            (Flaw::Unhealthy, Order::Volume) | (Flaw::Crashes, Order::Volume | Order::Default) => {
                true
            }
            // The update in progress may have stopped the last task already.
            (_, Order::Volume) => !self.works(release) && !state.is_at_rest(),
            _ => false,
        }
    }
}
