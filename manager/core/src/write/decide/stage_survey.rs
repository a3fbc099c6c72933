//! Surveys a service's tasks for the open stage of its roll-out.
//!
//! A slot *has the new version* from the update's first task in it, also while its node is offline.
//!
//! | the stage has | it updates | its members are |
//! |---|---|---|
//! | a constraint | the slots on matching nodes | those with the new version there |
//! | ... and no replica is on such a node | one replica without volumes, which moves there | that one |
//! | a size | slots that are online, until that many have the new version | those that it updated |
//! | ... and its members that have not failed are offline | one more, up to [`SUBSTITUTES_MAX`] | |
//! | ... that earlier stages have reached | nothing | all with the new version |
//!
//! A slot has *failed* if a task of the new version failed, was rejected by its node, was restarted
//! there after a failure, missed its start deadline, or failed too many requests. A
//! task that managers or a user stopped has not failed. Everything else is
//! read from the stored tasks, in one scan of the service.

use skep_api::{
    Availability, Mode, Node, NodeState, OrderBy, Origin, RolloutStage, Service, Slot, Task,
    TaskState, Time,
};

use super::scale_to_zero;
use super::update_progress::UpdatePolicy;
use crate::query::constraint::Constraint;
use crate::query::held;
use crate::query::mounts::has_volumes;
use crate::query::nodes::{is_meant_for, is_ready};
use crate::query::outdated::Outdated;
use crate::query::targets::{self, HoldReason, guard};
use crate::query::tasks::{is_failure, is_restarted, stays};
use crate::query::updates::is_made_by;
use crate::state::{Rollout, View};

/// How many slots a stage updates beyond its size, because all its members are offline. Without a
/// bound, a version that takes its nodes offline would go through the whole fleet.
const SUBSTITUTES_MAX: u64 = 3;

/// The state of a stage. It does not depend on the time.
#[derive(Debug, Default)]
pub(super) struct Survey<'a> {
    /// The slots that the open stages have yet to update, in order.
    pub(super) due: Vec<Slot>,
    /// Whether a member's node, or one that is due, is between two sessions or downloading.
    pub(super) is_reconnecting: bool,
    /// The tasks of the new version that do not run yet.
    pub(super) starting: Vec<Start<'a>>,
    /// For each slot that counts against the update's parallelism, when it stops counting.
    pub(super) in_flight: Vec<Option<Time>>,
    /// The last failure of each slot, except for accepted ones.
    pub(super) failed: Vec<&'a Task>,
    /// The slots that the threshold is a share of: online members, failed slots and due ones.
    pub(super) size: u64,
    /// The members that are offline and have not failed.
    pub(super) offline: u64,
    /// When the first member will have run for the stage's time to watch.
    pub(super) observed_at: Option<Time>,
}

/// A task of the new version that does not run yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start<'a> {
    pub(super) task: &'a Task,
    /// When its slot counts as failed. `None` if never, or if it already does.
    pub(super) fails_at: Option<Time>,
    /// Whether the new version has neither run nor failed in its slot.
    pub(super) is_first: bool,
}

/// One slot.
struct Row<'a> {
    slot: Slot,
    node: Option<&'a Node>,
    /// When it got the new version.
    joined_at: Option<Time>,
    /// Its wanted task of the new version.
    live: Option<&'a Task>,
    failure: Option<&'a Task>,
    has_run: bool,
    /// When a task of the new version exited as it should.
    completed_at: Option<Time>,
    /// Whether the update could give it a task.
    is_candidate: bool,
    /// Whether that must wait for its node's download.
    is_downloading: bool,
    /// Whether it runs a version that a later write overtook.
    is_overtaken: bool,
}

impl Row<'_> {
    fn state(&self) -> NodeState {
        // A stage must not wait for a held node to reconnect.
        let state = |node: &Node| if node.is_held() { NodeState::Down } else { node.status.state };
        self.node.map_or(NodeState::Ready, state)
    }

    fn matches(&self, constraint: &Constraint<'_>) -> bool {
        self.node.is_some_and(|node| constraint.holds(node))
    }
}

/// The inputs of a survey.
pub(super) struct Surveyor<'a, 'b> {
    pub(super) view: &'a View,
    pub(super) service: &'b Service,
    pub(super) record: &'b Rollout,
    pub(super) policy: &'b UpdatePolicy,
    /// The open stages, of which the last is `stage`.
    pub(super) open: &'b [RolloutStage],
    pub(super) stage: &'b RolloutStage,
}

impl<'a> Surveyor<'a, '_> {
    pub(super) fn survey(&self, now: Time) -> Survey<'a> {
        let rows = self.rows(now);
        let total = self.service.replicas().unwrap_or(rows.len() as u64);
        let opened_at = self.record.opened_at;
        let is_earlier = |row: &&Row<'_>| row.joined_at.is_some_and(|at| at < opened_at);
        let earlier = rows.iter().filter(is_earlier).count() as u64;
        let is_reached = earlier >= self.stage.size.map_or(total, |size| size.of(total));
        let constraint = constraint_of(self.stage);
        let is_member = |row: &Row<'_>| match &constraint {
            Some(constraint) if row.matches(constraint) => true,
            Some(_) if row.slot.node().is_some() => false,
            _ => is_reached || !is_earlier(&row),
        };
        let mut survey = Survey::default();
        let (mut members, mut failed) = (0, 0);
        for row in rows.iter().filter(|row| row.joined_at.is_some()) {
            members += u64::from(is_member(row));
            failed += u64::from(is_member(row) && row.failure.is_some());
            self.add(&mut survey, row, is_member(row), now);
        }
        if survey.offline > 0 {
            // The stage can then neither fail nor pass on its failed members.
            members -= failed;
        }
        self.admit(&mut survey, &rows, total, members);
        survey
    }

    /// Counts a slot that has the new version.
    fn add(&self, survey: &mut Survey<'a>, row: &Row<'a>, is_member: bool, now: Time) {
        let is_accepted = self.record.accepts_failure_of(row.slot);
        if let Some(task) = row.failure.filter(|_| !is_accepted) {
            survey.failed.push(task);
            survey.size += 1;
        }
        let is_sound = row.failure.is_none() && !is_accepted;
        let is_replica = row.slot.node().is_none();
        let is_deferred = !row.has_run && guard::is_deferred(self.view, self.service.id, row.slot);
        if row.state() == NodeState::Down || is_deferred {
            if !is_replica
                || row.live.is_none_or(|task| stays(self.view, task) || held::has(self.view, task))
            {
                survey.offline += u64::from(is_member && is_sound);
                return;
            }
            // It is about to move with its version, so a substitute would enlarge the stage.
            survey.is_reconnecting = true;
        }
        if let Some(task) = row.live {
            let gives_up = self.policy.gives_up(self.view, task);
            let ended_at = task.status.state.is_terminal().then_some(task.status.at);
            let landed_at = task.status.started_at.or(ended_at);
            if landed_at.is_none() {
                let fails_at = gives_up.filter(|_| is_sound).and_then(|at| self.heard_by(row, at));
                // A task that ran on a lost node has not replaced the one that still serves.
                let mut tasks = self.view.tasks_in(task.service, task.slot);
                let takes_over = tasks.any(|other| other.id != task.id && other.is_active());
                let is_first = is_sound && (!row.has_run || takes_over);
                survey.starting.push(Start { task, fails_at, is_first });
            }
            let lands_at = landed_at.map(|at| at.after(self.policy.delay)).or(gives_up);
            let has_moved = is_replica && task.origin == Origin::Move && is_sound && !row.has_run;
            if (task.origin == Origin::Update || has_moved) && lands_at.is_none_or(|at| at > now) {
                survey.in_flight.push(lands_at);
            }
        }
        survey.size += u64::from(is_member && is_sound);
        survey.is_reconnecting |= is_member && row.state() != NodeState::Ready;
        // The rest of a fleet may be offline permanently, and gets the version that the others run.
        if (row.failure.is_none() || is_accepted) && (is_member || self.stage.covers_all()) {
            survey.observed_at = survey.observed_at.into_iter().chain(self.observed_at(row)).min();
        }
    }

    /// The start deadline `at`, postponed until the slot's node has had time to report: the task may
    /// have started while managers were down.
    fn heard_by(&self, row: &Row<'_>, at: Time) -> Option<Time> {
        let Some(node) = row.node else { return Some(at) };
        let reported = node.status.since.after(scale_to_zero::silence_max(self.view));
        (node.status.state == NodeState::Ready).then(|| at.max(reported))
    }

    /// When the new version will have run in a slot for the time to watch.
    fn observed_at(&self, row: &Row<'_>) -> Option<Time> {
        let watch = self.stage.watch;
        let running = row.live.filter(|task| targets::state::runs(self.view, task));
        let watched = running.and_then(|task| task.status.started_at);
        let completed_at = row.completed_at.filter(|_| row.failure.is_none());
        let at = completed_at.or(watched.map(|since| self.view.deadline(since, watch)))?;
        // A node that returns is ready before it has reported what happened meanwhile.
        let reports = watch.min(scale_to_zero::silence_max(self.view));
        Some(at.max(row.node?.status.since.after(reports)))
    }

    /// Chooses the slots that the open stages update next.
    fn admit(&self, survey: &mut Survey<'a>, rows: &[Row<'a>], total: u64, members: u64) {
        let constraints: Vec<_> = self.open.iter().filter_map(constraint_of).collect();
        let mut candidates: Vec<_> = rows.iter().filter(|row| row.is_candidate).collect();
        candidates.order_by_key(|row| (!row.is_overtaken, row.is_downloading));
        let (mut due, others): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|row| {
            row.joined_at.is_some() || constraints.iter().any(|one| row.matches(one))
        });
        let joined = rows.iter().filter(|row| row.joined_at.is_some()).count();
        let taken = (joined + due.iter().filter(|row| row.joined_at.is_none()).count()) as u64;
        let sizes = self.open.iter().filter_map(|stage| stage.size);
        let size = sizes.map(|size| size.of(total)).max().unwrap_or(0);
        let needs_one = due.is_empty()
            && !self.record.passed
            && match constraint_of(self.stage) {
                None => members == survey.offline && taken < size + SUBSTITUTES_MAX,
                Some(constraint) => members == 0 && self.may_move_to(&constraint),
            };
        let room = size.saturating_sub(taken).max(needs_one.into());
        due.extend(others.into_iter().take(usize::try_from(room).unwrap_or(usize::MAX)));
        survey.size += due.iter().filter(|row| row.joined_at.is_none()).count() as u64;
        let waits = |row: &Row<'_>| {
            row.is_downloading || (row.slot.node().is_some() && row.state() != NodeState::Ready)
        };
        survey.is_reconnecting |= due.iter().any(|row| waits(row));
        survey.due = due.into_iter().filter(|row| !waits(row)).map(|row| row.slot).collect();
    }

    fn may_move_to(&self, constraint: &Constraint<'_>) -> bool {
        let fits = |node: &Node| {
            is_ready(node) && constraint.holds(node) && is_meant_for(self.view, self.service, node)
        };
        self.service.spec.mode != Mode::Global
            && !has_volumes(&self.service.spec)
            && self.view.nodes().any(fits)
    }

    /// The slots of the service, including those of nodes that are offline.
    fn rows(&self, now: Time) -> Vec<Row<'a>> {
        let (view, service) = (self.view, self.service);
        let outdated = Outdated::new(view, service);
        let tasks: Vec<_> = view.tasks_of(service.id).collect();
        let mut slots = tasks.chunk_by(|a, b| a.slot == b.slot).peekable();
        if service.spec.mode != Mode::Global {
            let kept = slots.filter(|all| all.iter().any(|task| task.desired < TaskState::Remove));
            return kept.map(|all| self.row(&outdated, (all[0].slot, None), all, now)).collect();
        }
        let nodes = view.nodes().filter(|node| is_meant_for(view, service, node));
        let row = |node: &'a Node| {
            let slot = Slot::Node(node.id);
            // Both are ordered by the node's ID.
            while slots.next_if(|all| all[0].slot < slot).is_some() {}
            let all = slots.next_if(|all| all[0].slot == slot).unwrap_or_default();
            self.row(&outdated, (slot, Some(node)), all, now)
        };
        nodes.map(row).collect()
    }

    fn row(
        &self,
        outdated: &Outdated<'_>,
        (slot, node): (Slot, Option<&'a Node>),
        tasks: &[&'a Task],
        now: Time,
    ) -> Row<'a> {
        let (view, record) = (self.view, self.record);
        let age = |task: &&Task| (task.meta.created_at, task.id);
        let all = tasks.iter().copied().filter(|task| task.desired < TaskState::Remove);
        let new = all.clone().filter(|task| record.is_new(outdated, task));
        let old = all.clone().find(|task| task.is_wanted() && outdated.is_outdated(task));
        let live = new.clone().filter(|task| task.is_wanted()).max_by_key(age);
        let failure = new.clone().filter(|task| is_failure(view, task)).max_by_key(age);
        let failure = failure
            .or_else(|| record.requests.failure_of(slot).and_then(|_| new.clone().max_by_key(age)));
        let newest = all.clone().max_by_key(age);
        let ends_with_new = old.is_none() && newest.is_some_and(|it| record.is_new(outdated, it));
        let has_new = live.is_some() || failure.is_some() || ends_with_new;
        let node = node.or_else(|| view.node(live.or(old).or(newest)?.node?));
        let is_free = match (old, slot) {
            (Some(old), _) => live.is_none() && !stays(view, old) && !held::has(view, old),
            (None, Slot::Node(_)) => !has_new,
            (None, Slot::Number(_)) => {
                !has_new && newest.is_some_and(|task| !is_restarted(view, task, now))
            }
        };
        let takes_tasks = |node: &Node| {
            node.status.state != NodeState::Down
                && node.spec.availability == Availability::Active
                && !node.is_held()
        };
        let completed = new.clone().filter(|task| task.status.state == TaskState::Complete);
        let hold = is_free.then(|| targets::hold(view, self.service, slot)).flatten();
        let is_downloading = hold == Some(HoldReason::Downloading);
        Row {
            slot,
            node,
            joined_at: new.clone().map(|task| task.meta.created_at).min().filter(|_| has_new),
            live,
            failure,
            has_run: new.clone().any(|task| task.status.started_at.is_some()),
            completed_at: completed.map(|task| task.status.at).min(),
            is_candidate: is_free
                && (hold.is_none() || is_downloading)
                && (slot.node().is_none() || node.is_some_and(takes_tasks))
                // A slot that failed gets one turn for each spec version.
                && !(has_new && all.clone().any(|task| is_made_by(self.service, task))),
            is_downloading,
            is_overtaken: old.is_some_and(|task| task.spec_version > record.previous()),
        }
    }
}

fn constraint_of(stage: &RolloutStage) -> Option<Constraint<'_>> {
    Constraint::parse(stage.constraint.as_deref()?).ok()
}
