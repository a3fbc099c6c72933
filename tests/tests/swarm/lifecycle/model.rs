//! What the operator may expect after its commands. It does not predict the swarm's decisions.
//!
//! A command that fails may still have been applied. An expectation is therefore dropped before a
//! command that could end it, and added only after a success, unless it concerns a new release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::observe::State;
use super::plan::{Flaw, Operation, Order, Protection, Release, Shape, Step};

#[derive(Default)]
pub(super) struct Model {
    shape: Shape,
    releases: BTreeMap<u32, Release>,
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
    /// The releases that must not start, because their migration fails.
    pub(super) unmigrated: BTreeSet<u32>,
    /// The oldest value of the secret `key` that a converged service may have.
    pub(super) key: u32,
    /// The password files from which the former employee was removed.
    pub(super) revoked: BTreeSet<String>,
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
            Operation::Deploy(release) => {
                targets.push(step.number);
                self.releases.insert(step.number, release);
                self.deployed_under.extend(release.routes.0.map(|it| (step.number, it)));
                self.unmigrated
                    .extend((release.flaw == Flaw::FailedMigration).then_some(step.number));
            }
            // A rollback restores any earlier spec, with its secrets and routes and no migration.
            Operation::RollBackService | Operation::RollBackStack => {
                targets.extend(self.releases.keys());
                self.key = 0;
                self.edited_to.clear();
                self.unmigrated.clear();
            }
            // The update is the rotation itself.
            Operation::Abort if state.previous == Some(state.current) => self.key = 0,
            // An edit of routes alone applies at once, also to the tasks of other releases.
            Operation::EditRoutes(routes) => {
                let live = state.live();
                // An automatic rollback may change the spec just before the edit.
                let is_known = state.is_at_rest() || state.update == "paused";
                let may_lift =
                    |had| routes.0 != Some(had) && (!is_known || state.protection == Some(had));
                let stays = |release: &u32, had| !live.contains(release) || !may_lift(had);
                self.deployed_under.retain(|release, had| stays(release, *had));
                self.edited_to.retain(|release, (had, _)| stays(release, *had));
            }
            Operation::Inject(..) => self.has_fault = true,
            Operation::Repair => self.has_fault = false,
            _ => {}
        }
        // Stop-first leaves a single replica's requests waiting, and a new protection fails them.
        let has_gap = self.shape.order == Order::Volume
            && state.tasks.len() < 2
            && !state.is_at_rest()
            && state.update != "paused";
        if self.has_fault
            || has_gap
            || targets.iter().any(|release| self.may_interrupt(*release, state))
        {
            self.stable_since = None;
        }
    }

    /// After a step's commands.
    pub(super) fn end(&mut self, step: &Step, code: i32, before: &State, after: &State) {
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
        if self.has_fault || !state.is_at_rest() || !self.all_work(state) {
            return;
        }
        self.stable_since.get_or_insert_with(Instant::now);
        if matches!(step.operation, Operation::EditRoutes(_)) && state.has_converged() {
            self.edited_to.extend(state.protection.map(|it| (state.current, (it, Instant::now()))));
        }
    }

    /// Whether every live release can start and serve.
    pub(super) fn all_work(&self, state: &State) -> bool {
        state.live().into_iter().all(|release| self.works(release))
    }

    pub(super) fn never_starts(&self, release: u32) -> bool {
        matches!(self.releases[&release].flaw, Flaw::MissingTag | Flaw::Unhealthy | Flaw::Crashes)
            || self.unmigrated.contains(&release)
    }

    fn works(&self, release: u32) -> bool {
        self.releases[&release].flaw == Flaw::None && !self.unavailable.contains(&release)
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
