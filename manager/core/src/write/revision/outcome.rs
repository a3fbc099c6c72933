//! Which revisions worked, and what follows for the history and for a rollback.
//!
//! An entry is judged when the next one replaces it. It has failed if one of the services that it
//! changed, or that were already failing,
//!
//! - was rolled back by its failure action or by `--rollback-on-failure`;
//! - has an update that is paused, or that has not started a task;
//! - fails most of its requests on most of its running tasks, which began within [`PROVEN_AFTER`];
//! - or has tasks that keep failing or fit no node, and none that ran for [`PROVEN_AFTER`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{CollectMap, RevisionSetbacks, Service, Task, TaskState, UpdateState};

use super::{History, members};
use crate::query::faults::is_unplaceable;
use crate::query::outdated::Outdated;
use crate::query::tasks::{is_failure, is_finished};
use crate::query::updates::has_rolled_back;
use crate::query::{depends_on, rollout};
use crate::state::{Change, NodeFaults, Rollout, Setback, StackRestore, StackRevision, View};

/// A later crash may have its cause outside the revision, such as a database that is down.
const PROVEN_AFTER: Duration = Duration::from_secs(60);

impl StackRevision {
    pub(super) fn setback(&self) -> Option<Setback> {
        self.has_failed.then_some(Setback::Failed).or(self.setback)
    }

    /// The first setback stays.
    fn note(&mut self, setback: Setback) {
        if self.setback().is_none() {
            self.setback = Some(setback);
        }
    }
}

impl History<'_> {
    /// What `stack history` marks. The newest entry has failed if one of its updates is paused.
    pub fn setbacks(&self) -> RevisionSetbacks {
        let mut setbacks = RevisionSetbacks::default();
        for (entry, position) in self.entries().zip(1..) {
            let is_paused =
                position == 1 && self.last_changed().into_iter().any(rollout::is_paused);
            match entry.setback().or(is_paused.then_some(Setback::Failed)) {
                Some(Setback::Failed) => setbacks.failed.push(position),
                Some(Setback::RolledBack) => setbacks.rolled_back.push(position),
                None => {}
            }
        }
        setbacks
    }

    /// Whether the newest entry has a service that the one before, or the last that worked, lacks.
    pub(super) fn adds_service(&self) -> bool {
        let earlier = || self.entries().skip(1);
        let bases = [earlier().next(), earlier().find(|it| it.setback().is_none())];
        let mut names = self.entries().take(1).flat_map(|newest| newest.services.keys());
        names.any(|name| bases.iter().flatten().any(|it| !it.services.contains_key(name)))
    }

    /// What a rollback can change: the digest of each service, except migrations. An ID does not
    /// tell, because 0.5.0 gave each replica count another.
    pub(super) fn code<'e>(&self, entry: &'e StackRevision) -> BTreeMap<&'e str, String> {
        self.code_with(entry, &mut BTreeMap::new())
    }

    /// The same with the digests that are `known` by their keys. Entries share most of their specs.
    fn code_with<'e>(
        &self,
        entry: &'e StackRevision,
        known: &mut BTreeMap<&'e str, Option<String>>,
    ) -> BTreeMap<&'e str, String> {
        let digests = entry.services.iter().filter_map(|(name, key)| {
            let digest = known.entry(key.as_str()).or_insert_with(|| match self.content(key) {
                Some(content) if content.spec.options().runs_before_update => None,
                content => Some(content.map_or_else(|| key.clone(), |it| it.digest())),
            });
            Some((name.as_str(), digest.clone()?))
        });
        digests.collect_map()
    }

    /// Marks the entries that an automatic rollback follows.
    pub(super) fn note_automatic_rollbacks(&mut self) {
        let automatic = self.entries.iter().filter(|(_, entry)| entry.is_automatic_rollback);
        for number in Vec::from_iter(automatic.filter_map(|(number, _)| number.checked_sub(1))) {
            self.entries.entry(number).and_modify(|it| it.note(Setback::Failed));
        }
    }

    /// Judges the entries that the newest one has just replaced. `is_undo` is for `--rollback-on-failure`.
    pub(super) fn judge_replaced(&mut self, is_undo: bool) {
        let mut entries = self.entries();
        let Some(replaced) = entries.nth(1) else { return };
        let changed = replaced.changed_since(entries.find(|it| it.setback().is_none()));
        drop(entries);
        let fails = |it: &Service| changed.contains(&it.spec.name) && is_failing(self.view, it);
        let has_failed = is_undo || members(self.view, self.stack).any(fails);
        if let Some(replaced) = self.entries.values_mut().nth_back(1).filter(|_| has_failed) {
            replaced.note(Setback::Failed);
        }
        self.note_undone();
    }

    /// Marks the entries that the newest one has undone, if it is a rollback or a restore.
    pub(super) fn note_undone(&mut self) {
        let target = self.entries().next().and_then(|it| Some(it.rollback()?.to.clone()));
        let restored_to = self.view.get::<StackRestore>(self.stack).and_then(|it| it.order.at);
        for entry in self.entries.values_mut().rev().skip(1) {
            let is_undone = restored_to.is_some_and(|at| self.view.date_of_past(entry.at) > at);
            if !is_undone && target.as_ref().is_none_or(|id| *id == entry.id) {
                break;
            }
            entry.note(Setback::RolledBack);
        }
    }

    /// The numbers of the entries without a setback, one for each code, newest first.
    pub(super) fn working(&self) -> Vec<u64> {
        let mut found: Vec<(u64, BTreeMap<&str, String>)> = Vec::new();
        let mut known = BTreeMap::new();
        for (number, entry) in self.entries.iter().rev().filter(|it| it.1.setback().is_none()) {
            let code = self.code_with(entry, &mut known);
            match found.iter_mut().find(|(_, other)| *other == code) {
                // The deploy has the commit and the message.
                Some((later, _)) if self.entries[later].is_automatic_rollback => *later = *number,
                Some(_) => {}
                None => found.push((*number, code)),
            }
        }
        found.into_iter().map(|(number, _)| number).collect()
    }
}

/// Removes the spare entries of the stacks whose newest revision has been rolled out, and works.
pub(crate) fn clean_up(view: &View) -> Vec<Change> {
    let spare = view.all::<StackRevision>().filter(|(_, entry)| entry.is_spare);
    let stacks = BTreeSet::from_iter(spare.filter_map(|(key, _)| Some(key.rsplit_once('/')?.0)));
    let mut changes = Vec::new();
    for stack in stacks {
        let works =
            |it: &Service| is_rolled_out(view, it) && !has_rolled_back(it) && !is_failing(view, it);
        if members(view, stack).all(works) {
            let mut history = History::stored(view, stack);
            history.entries.retain(|_, entry| !entry.is_spare);
            changes.extend(history.changes());
        }
    }
    changes
}

/// Whether `service` has no update or rollback that is pending, in progress or paused.
pub(crate) fn is_rolled_out(view: &View, service: &Service) -> bool {
    match service.update_state() {
        None => Rollout::of(view, service).is_none(),
        Some(state) => state.is_over(),
    }
}

/// A migration shows in the service that waits for it, and a schedule's run says little about a deploy.
fn is_failing(view: &View, service: &Service) -> bool {
    if service.spec.options().runs_before_update || service.spec.is_scheduled() {
        return false;
    }
    if rollout::is_paused(service) || depends_on::holds_update(view, service) {
        return true;
    }
    let outdated = Outdated::new(view, service);
    let tasks = Vec::from_iter(view.tasks_of(service.id).filter(|it| !outdated.is_outdated(it)));
    let count = |is_it: &dyn Fn(&Task) -> bool| tasks.iter().filter(|it| is_it(it)).count();
    let runs = |task: &Task| task.status.state == TaskState::Running;
    let fails_requests = |task: &Task| runs(task) && fails_requests_early(view, task) == Some(true);
    if 2 * count(&fails_requests) > count(&runs) {
        return true;
    }
    let is_proven = |task: &Task| {
        let end = if runs(task) { view.time() } else { task.status.at };
        let has_lasted = task.status.started_at.is_some_and(|at| end.since(at) >= PROVEN_AFTER);
        has_lasted || is_finished(view, task)
    };
    let is_stuck = count(&|it| it.status.started_at.is_some()) == 0
        && (service.update_state() == Some(UpdateState::Updating) || count(&is_unplaceable) > 0);
    count(&is_proven) == 0 && (is_stuck || count(&|it| is_failure(view, it)) > count(&runs))
}

/// The node's last report may be later than the first failure, which favours the revision.
fn fails_requests_early(view: &View, task: &Task) -> Option<bool> {
    let key = task.node?.to_string();
    let fails = view.get::<NodeFaults>(&key)?.failing_requests.contains(&task.id);
    let reported_at = view.record_meta::<NodeFaults>(&key)?.updated_at;
    Some(fails && reported_at.since(task.status.started_at?) < PROVEN_AFTER)
}
