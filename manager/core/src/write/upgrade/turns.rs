//! Which nodes may restart into the new release.
//!
//! | a node | gets its turn when |
//! |---|---|
//! | a manager | no node has one, and every other manager responds |
//! | the leader | also every other manager is upgraded |
//! | a worker | every manager is upgraded, its stage is open, and fewer than `parallelism` have one |
//! | ... beside others | each service that they share still runs elsewhere, and at most one holds replicated stores |
//!
//! A turn ends when the node has confirmed the release and has started its tasks again. A task
//! that fails instead, or while its stage is watched, is a failure of its node. A stage passes
//! once it has no worker that could still be upgraded now, and has then been watched. It passes by
//! offline and held workers, which catch up later, but needs one upgraded worker.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::release::UpgradeProgress;
use skep_api::{Id, Node, NodeRole, NodeState, RolloutStage, Service, StoreGroup, TaskState, Time};

use crate::query::constraint::Constraint;
use crate::query::upgrade::{NodeUpgrade, is_offline};
use crate::state::{Change, Resuming, Upgrade, UpgradeReport, UpgradeState, View};

/// The time of a turn beyond the trial: for stopping, and for starting the previous release again.
const TURN_EXTRA: Duration = Duration::from_secs(180);

/// What only the leader knows, as Raft IDs.
#[derive(Debug, Clone, Default)]
pub struct Managers {
    /// Itself.
    pub leader: u64,
    /// Those that respond to it.
    pub reachable: BTreeSet<u64>,
}

/// The leader's next step.
pub fn reconcile(view: &View, managers: &Managers, now: Time) -> Vec<Change> {
    let Some(stored) = view.upgrade().filter(|it| !it.has_ended() || !it.turns.is_empty()) else {
        return view.remove_stale_node_records::<UpgradeReport>();
    };
    let mut upgrade = stored.clone();
    upgrade.end_turns(view, now);
    if upgrade.state == UpgradeState::Running {
        upgrade.advance(view, managers, now);
    }
    if upgrade == *stored { Vec::new() } else { upgrade.store(view) }
}

/// Whether an upgrade goes on without a person, an offline node, a window or a lock.
pub fn is_busy(view: &View, upgrade: &Upgrade) -> bool {
    let nodes = upgrade.nodes(view);
    let (stage, settings) = Stage::of(upgrade, &nodes);
    let has_quorum = !nodes.iter().any(|it| it.0.role == NodeRole::Manager && is_offline(it.0));
    let goes_on = match upgrade.has_managers(view) {
        true => stage.has_coming() || stage.can_pass() || !nodes.iter().any(|it| it.1.is_pending()),
        false => {
            let places = nodes.iter().filter(|it| it.0.role == NodeRole::Manager).map(|it| it.1);
            let mut behind = places.filter(|place| *place != NodeUpgrade::Upgraded);
            has_quorum && behind.all(NodeUpgrade::is_coming)
        }
    };
    let is_stuck = nodes.iter().any(|it| it.0.role == NodeRole::Manager && !it.1.takes_part());
    let will_pause = is_stuck || upgrade.must_pause(&nodes, &stage, &settings);
    !upgrade.turns.is_empty() || (upgrade.state == UpgradeState::Running && (goes_on || will_pause))
}

impl Upgrade {
    /// Also collects the failures.
    fn end_turns(&mut self, view: &View, now: Time) {
        let limit = Duration::from_secs(self.timeout_secs) + TURN_EXTRA;
        self.turns.retain(|id, _| view.node(*id).is_some());
        self.failed.retain(|id, _| view.node(*id).is_some());
        for node in view.nodes() {
            let turn = self.turns.get(&node.id).copied();
            let is_late = turn.is_some_and(|since| now.since(since) > limit);
            let (is_upgraded, report) = (self.is_run_by(view, node), self.report_of(view, node));
            let is_back = node.status.state == NodeState::Ready
                && view.get_by_id::<Resuming>(node.id).is_none();
            let watched = turn.or(self.watched_since.filter(|_| node.role == NodeRole::Worker));
            let watched = watched.filter(|_| is_upgraded && report.is_some());
            let failure =
                match (watched.and_then(|since| failed_service(view, node, since)), report) {
                    (Some(name), _) => Some(format!("a task of {name} failed after its upgrade")),
                    _ if is_upgraded && is_back => None,
                    (_, Some(it)) if it.progress == UpgradeProgress::Failed => {
                        Some(it.error.clone())
                    }
                    _ if is_late && is_upgraded => {
                        Some("its tasks did not start again in time".into())
                    }
                    _ if is_late => Some("it did not return in time".into()),
                    _ => continue,
                };
            self.turns.remove(&node.id);
            if let Some(reason) = failure.filter(|_| !self.skipped.contains(&node.id)) {
                self.failed.insert(node.id, reason);
            }
        }
    }

    fn advance(&mut self, view: &View, managers: &Managers, now: Time) {
        let nodes = self.nodes(view);
        let (stage, settings) = Stage::of(self, &nodes);
        let is_stuck =
            |it: &&(&Node, NodeUpgrade)| it.0.role == NodeRole::Manager && !it.1.takes_part();
        if let Some((manager, _)) = nodes.iter().find(is_stuck) {
            let reason = "this manager cannot take the release; upgrade it by hand, or demote it";
            self.failed.insert(manager.id, reason.to_owned());
            self.state = UpgradeState::Paused;
        } else if !nodes.iter().any(|(_, place)| place.is_pending()) {
            self.state = UpgradeState::Completed;
        } else if self.must_pause(&nodes, &stage, &settings) {
            self.state = UpgradeState::Paused;
        } else if !self.has_managers(view) {
            self.turns.extend(self.next_manager(&nodes, managers).map(|node| (node, now)));
        } else if !stage.can_pass() {
            self.watched_since = None;
            self.give_turns(view, &stage, now);
        } else if now.since(*self.watched_since.get_or_insert(now)) >= settings.watch {
            self.pass_stage(view, &nodes, settings.manual);
        }
    }

    fn must_pause(
        &self,
        nodes: &[(&Node, NodeUpgrade)],
        stage: &Stage<'_>,
        settings: &RolloutStage,
    ) -> bool {
        let mut pending = nodes.iter().filter(|(_, place)| place.is_pending());
        let is_failed = |it: &(&Node, NodeUpgrade)| it.1 == NodeUpgrade::Failed;
        pending.clone().all(is_failed)
            || pending.any(|it| is_failed(it) && it.0.role == NodeRole::Manager)
            || settings.max_failures.is_exceeded(self.failed.len() as u64, stage.size)
    }

    fn next_manager(&self, nodes: &[(&Node, NodeUpgrade)], known: &Managers) -> Option<Id<Node>> {
        let managers = nodes.iter().filter(|(node, _)| node.role == NodeRole::Manager);
        let seat = |node: &Node| node.seat.as_ref().map(|seat| seat.raft_id);
        let responds = |node: &Node| {
            node.status.state == NodeState::Ready
                && seat(node).is_some_and(|id| known.reachable.contains(&id))
        };
        if !self.turns.is_empty() || !managers.clone().all(|(node, _)| responds(node)) {
            return None;
        }
        let behind = managers.filter(|(_, place)| *place != NodeUpgrade::Upgraded);
        let is_last = behind.clone().count() == 1;
        let mut ready = behind.filter(|(_, place)| *place == NodeUpgrade::Ready);
        ready.find(|(node, _)| is_last || seat(node) != Some(known.leader)).map(|it| it.0.id)
    }

    fn give_turns(&mut self, view: &View, stage: &Stage<'_>, now: Time) {
        let mut room = stage.room;
        for (node, place, is_selected) in &stage.workers {
            if (self.turns.len() as u64) < self.parallelism
                && (*place, node.status.state) == (NodeUpgrade::Ready, NodeState::Ready)
                && (*is_selected || room > 0)
                && self.may_join_turns(view, node.id)
            {
                self.turns.insert(node.id, now);
                room = room.saturating_sub(1);
            }
        }
    }

    /// Whether no service and no replicated store stops if `node` restarts beside those that do.
    fn may_join_turns(&self, view: &View, node: Id<Node>) -> bool {
        let restarts = |id: &Id<Node>| self.turns.contains_key(id);
        let shares_stores = view
            .all::<StoreGroup>()
            .any(|(_, group)| group.members.contains(&node) && group.members.iter().any(restarts));
        let is_up = |id| view.node(id).is_some_and(|it| it.status.state == NodeState::Ready);
        let mut own = view.tasks_on(node).filter(|task| task.is_active());
        !shares_stores
            && own.all(|own| {
                let tasks = view.tasks_of(own.service).filter(|task| task.is_active());
                let running = tasks.clone().filter(|task| task.status.state == TaskState::Running);
                let mut elsewhere = running.filter_map(|task| task.node).filter(|id| *id != node);
                !tasks.filter_map(|task| task.node).any(|id| restarts(&id))
                    || elsewhere.any(|id| !restarts(&id) && is_up(id))
            })
    }

    fn pass_stage(&mut self, view: &View, nodes: &[(&Node, NodeUpgrade)], is_manual: bool) {
        let is_lost = |(node, place): &&(&Node, NodeUpgrade)| {
            *place == NodeUpgrade::Upgraded
                && is_offline(node)
                && self.report_of(view, node).is_some()
        };
        let lost = Vec::from_iter(nodes.iter().filter(is_lost).map(|(node, _)| node.id));
        if !lost.is_empty() {
            let reason = "it went down after its upgrade";
            self.failed.extend(lost.into_iter().map(|node| (node, reason.to_owned())));
        } else if is_manual {
            self.state = UpgradeState::AwaitingPromotion;
        } else {
            (self.stage, self.watched_since) = (self.stage + 1, None);
        }
    }
}

/// A service whose task has failed on `node` since then. Jobs and tenants fail for their own reasons,
/// and any restart ends a task that runs once.
fn failed_service<'a>(view: &'a View, node: &Node, since: Time) -> Option<&'a str> {
    let failed = view.tasks_on(node.id).filter(|task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.status.at >= since
    });
    let mut services = failed.filter_map(|task| view.service(task.service));
    let counts = |it: &&Service| {
        !it.spec.mode.is_job()
            && it.spec.task.restart.condition != skep_api::RestartCondition::None
            && view.tenant_of_stack(&it.meta.stack).is_none()
    };
    services.find(counts).map(|service| service.spec.name.as_str())
}

/// The workers, as the current stage sees them.
struct Stage<'a> {
    /// Those that take part, each with whether a constraint of this stage or an earlier one selects it.
    workers: Vec<(&'a Node, NodeUpgrade, bool)>,
    /// How many workers are upgraded after this stage.
    size: u64,
    /// How many more it takes, besides the selected ones.
    room: u64,
    /// Whether this stage or an earlier one has a constraint.
    selects: bool,
    is_last: bool,
}

impl<'a> Stage<'a> {
    fn of(upgrade: &Upgrade, nodes: &[(&'a Node, NodeUpgrade)]) -> (Self, RolloutStage) {
        let stages = RolloutStage::parse_list(&upgrade.rollout);
        let mut open = stages.or_else(|_| RolloutStage::parse_list("")).unwrap_or_default();
        let is_last = upgrade.stage + 1 >= open.len();
        open.truncate(upgrade.stage + 1);
        let selects = |stage: &RolloutStage, node| {
            let text = stage.constraint.as_deref();
            text.and_then(|text| Constraint::parse(text).ok()).is_some_and(|it| it.holds(node))
        };
        let takes_part = |(node, place): &&(&Node, NodeUpgrade)| {
            node.role == NodeRole::Worker && place.takes_part()
        };
        let workers =
            Vec::from_iter(nodes.iter().filter(takes_part).map(|&(node, place)| {
                (node, place, open.iter().any(|stage| selects(stage, node)))
            }));
        let sizes = open.iter().filter_map(|stage| stage.size);
        let counted = sizes.map(|size| size.of(workers.len() as u64)).max().unwrap_or_default();
        let has_begun = |place| matches!(place, NodeUpgrade::Upgraded | NodeUpgrade::Restarting);
        let room =
            counted.saturating_sub(workers.iter().filter(|it| has_begun(it.1)).count() as u64);
        let size = counted.max(workers.iter().filter(|it| it.2).count() as u64);
        let selects = open.iter().any(|stage| stage.constraint.is_some());
        let settings = open.pop().expect("there is always a last stage");
        (Self { workers, size, room, selects, is_last }, settings)
    }

    fn is_open_to(&self, is_selected: bool) -> bool {
        is_selected || self.room > 0
    }

    fn has_coming(&self) -> bool {
        self.workers.iter().any(|it| it.1.is_coming() && self.is_open_to(it.2))
    }

    fn can_pass(&self) -> bool {
        let has = |wanted| self.workers.iter().any(|it| it.1 == wanted);
        let is_tried =
            self.workers.iter().any(|it| it.1 == NodeUpgrade::Upgraded && (it.2 || !self.selects));
        !self.is_last && !has(NodeUpgrade::Restarting) && !self.has_coming() && is_tried
    }
}
