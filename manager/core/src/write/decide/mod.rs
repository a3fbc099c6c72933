//! The leader's reconcilers.
//!
//! The leader's loop calls [`decide`] with a view, the dirty objects and the time. It returns
//! changes and keeps no state. The reconcilers run in fixed [`phases`] over a draft, so one pass turns
//! a new service into tasks with addresses and nodes. It is idempotent: after its changes are
//! applied, another pass returns none.
//!
//! Each reconciler sees the changes before it. A pass makes a limited number of changes, and leaves
//! the rest dirty.
//!
//! | Modules | Decide |
//! |---|---|
//! | `subnet`, `endpoint` | Subnets, published ports, virtual IPs and task addresses |
//! | `rotation`, `role` | Root rotation and node roles |
//! | `update`, `update_progress`, `order_fallback` | The next step of an update or rollback |
//! | `proof` | Whether an update's version has run, without which it does not complete |
//! | `refresh` | Which tasks of earlier versions restart for a rotated secret or config |
//! | `relabel` | Which tasks restart for a changed node label |
//! | `stages`, `stage_survey` | Which slots an update with stages reaches, and when a stage passes or fails. A `Rollout` record holds the open stage and keeps the previous spec. |
//! | `prefetch` | Whether an old task runs on while its successor, held at READY, fetches the image |
//! | `scale_to_zero`, `autoscale` | The task count in `Service.demand`, from the nodes' load reports; a new leader first waits for those |
//! | `schedule`, `standing` | When a job runs, and which nodes start its runs themselves |
//! | `replicated`, `global`, `job`, `backlog` | Which slots exist and run, and how many tasks may wait for a node |
//! | `nodes`, `disconnect`, `drain` | What happens to the tasks of a changed node, and which stay on one that is down or drained |
//! | `moves` | Which copy of a volume is current, where it goes, and when a move ends |
//! | `restart`, `backoff`, `query::depends_on` | Which tasks are replaced, after what delay, and when a held task starts |
//! | `query::migration` | Whether a migration has completed or failed. `query::depends_on` holds the update until then, and `admit::migration` starts the runs. |
//! | `withdrawal`, `forecast` | When a global service leaves the nodes that an update excludes, and what a new placement will do |
//! | `triggers` | Which task holds each MQTT session, and which gets each cron run |
//! | `place`, `affinity`, `filter`, `rank`, `candidate`, `generic`, `query::devices` | Which node gets a task |
//! | `reap`, `rebalance` | Which tasks are deleted or moved |
//!
//! Update progress comes from two indexes (`View::heads`, `View::made`), restart attempts from
//! `Task.origin`, and the back-off from a task's `start_after`. The leader keeps in memory which
//! tasks are busy and passes that to [`decide_with`], where it only orders a scale-down.

mod affinity;
pub(crate) mod autoscale;
pub(crate) mod backlog;
mod backoff;
mod candidate;
pub(crate) mod disconnect;
pub(crate) mod drain;
mod endpoint;
mod filter;
mod followed;
mod forecast;
mod generic;
pub(crate) mod global;
pub(crate) mod job;
pub(crate) mod moves;
mod nodes;
mod order_fallback;
mod phases;
mod pins;
mod place;
pub(crate) mod prefetch;
pub(crate) mod proof;
mod rank;
mod reap;
mod rebalance;
pub(crate) mod refresh;
mod relabel;
mod replicated;
pub(crate) mod restart;
mod role;
mod rotation;
mod scale_to_zero;
mod schedule;
mod stage_survey;
pub(crate) mod stages;
mod standing;
mod stops;
mod subnet;
#[cfg(test)]
mod tests;
mod triggers;
mod update;
mod update_failure;
mod update_progress;
pub(crate) mod withdrawal;

use std::collections::BTreeSet;

use skep_api::{Id, IdGen, Mode, Node, Service, Slot, Task, Time};

pub use self::autoscale::cpu_demand;
pub use self::disconnect::disconnected_nodes;
pub(crate) use self::filter::Filter;
pub use self::forecast::placement_warnings;
pub(crate) use self::place::{is_forgotten, verdicts};
pub use self::restart::start_at;
pub use self::role::unseated;
pub use self::rotation::{
    RotationProgress, admit_finish_rotation, awaited_nodes, is_left_behind, is_offline,
    is_recorded_key, note_issued_key, renew_at, root_digest, rotation_progress,
};
pub use self::scale_to_zero::{RETURN_PERIODS, demand};
pub use self::schedule::schedule_status;
pub(crate) use self::subnet::first_subnet;
pub(crate) use self::update::outdated_slots;
pub use self::update::{UpdateReason, UpdateWait, waits_for};
use crate::query::dirty::Dirty;
use crate::query::live::retention::{self, Author};
use crate::query::live::{connectivity, retaining};
use crate::query::{rollout, targets};
use crate::state::{Change, Draft, NodeFaults, Resuming, Rollout, Rotation, View};
use crate::write::calendar::expiry;
use crate::write::{enrolment, rollback_workload, tenancy, volumes};

/// The changes after which a pass leaves the rest to the next one; it finishes the current step
/// first. This is 50 Raft entries, so that a service of a million tasks neither fills the memory
/// nor delays all others.
pub const PASS_CHANGES_MAX: usize = 10_000;

/// The result of a pass.
#[derive(Debug, Default)]
pub struct Decision {
    /// The changes, in the order in which they must be applied, even across entries. Any that are
    /// not stored are decided again, because their objects stay dirty.
    pub changes: Vec<Change>,
    /// The objects that stay dirty after the changes are applied, because the pass reached
    /// [`PASS_CHANGES_MAX`] or a service was rolled back.
    pub left: Dirty,
}

/// Tells whether a task has a request or a connection open.
type IsBusy<'a> = &'a dyn Fn(&Task) -> bool;

/// Reconciles the dirty objects, as if all tasks were idle.
pub fn decide(view: &View, dirty: &Dirty, now: Time, ids: &mut IdGen) -> Decision {
    decide_with(view, dirty, now, ids, &|_| false)
}

/// Reconciles the dirty objects. A scale-down keeps the tasks that `is_busy` selects, if it can.
pub fn decide_with(
    view: &View,
    dirty: &Dirty,
    now: Time,
    ids: &mut IdGen,
    is_busy: &dyn Fn(&Task) -> bool,
) -> Decision {
    #[cfg(feature = "planted-bugs")]
    let now = planted_now(view, dirty, now);
    let pass = Pass {
        stored: view,
        draft: Draft::new(view, now.max(view.time())),
        dirty: dirty.expanded(view),
        left: Dirty::new(),
        updates_seen: None,
        ids,
        is_busy,
    };
    pass.run(dirty)
}

/// The next deadline at which [`decide`] must run without an event, and its reason.
pub fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let deadlines = [
        restart::wake_at(view),
        update::wake_at(view),
        nodes::wake_at(view),
        drain::wake_at(view),
        moves::wake_at(view),
        volumes::reboots::wake_at(view),
        refresh::wake_at(view),
        scale_to_zero::wake_at(view),
        autoscale::wake_at(view),
        schedule::wake_at(view),
        triggers::wake_at(view),
        rebalance::wake_at(view),
        expiry::wake_at(view),
        enrolment::wake_at(view),
    ];
    deadlines.into_iter().flatten().min()
}

/// With this bug, a new leader treats the delays of all held tasks as expired.
#[cfg(feature = "planted-bugs")]
fn planted_now(view: &View, dirty: &Dirty, now: Time) -> Time {
    use crate::planted::{Bug, is_planted};
    let forgets = is_planted(Bug::DelayForgotten) && *dirty == Dirty::everything();
    let last = view.held().map(|(time, _)| time).max();
    last.filter(|_| forgets).map_or(now, |last| now.max(last))
}

/// A slot of a service.
type SlotKey = (Id<Service>, Slot);

/// One pass: its changes so far, and the objects that it has yet to reconcile.
struct Pass<'a> {
    stored: &'a View,
    draft: Draft,
    dirty: Dirty,
    left: Dirty,
    /// The draft's change count when the updates were last reconciled.
    updates_seen: Option<usize>,
    ids: &'a mut IdGen,
    is_busy: IsBusy<'a>,
}

impl Pass<'_> {
    /// Adds a reconciler's changes and marks the objects that they affect. Returns their number.
    fn step(&mut self, decide: impl FnOnce(&View, Time, &mut IdGen) -> Vec<Change>) -> usize {
        // The draft is modified in place only while no view of it is held.
        let view = self.draft.view();
        let mut changes = decide(&view, self.draft.now(), self.ids);
        tenancy::tasks::record_owners(&view, &mut changes);
        drop(view);
        let made = changes.len();
        for event in self.draft.add(changes) {
            self.dirty.mark(&event);
        }
        made
    }

    /// Advances all updates in progress, unless the draft is unchanged since the last call. They
    /// are few and cheap, and any change may unblock one.
    fn updates(&mut self) {
        let moves = Some(self.draft.moves());
        if std::mem::replace(&mut self.updates_seen, moves) == moves {
            return;
        }
        let all: Vec<_> = self.draft.view().updating().map(|service| service.id).collect();
        for id in all {
            self.update(id);
        }
    }

    fn update(&mut self, id: Id<Service>) {
        if self.has_rolled_back(id) && update::completes(&self.draft.view(), id, self.draft.now()) {
            self.left.updates.insert(id);
            return;
        }
        let is_held = |view: &View| {
            view.service(id).map(|service| {
                let state = service.update_state();
                Rollout::holding(view, service).map(|_| state)
            })
        };
        let was_held = is_held(&self.draft.view());
        let made = self.step(|view, now, ids| {
            let Some(service) = view.service(id) else { return Vec::new() };
            let mut changes = update::reconcile(view, service, now, ids);
            connectivity::note(view, &mut changes);
            retention::note(view, &mut changes, Author::Leader);
            changes
        });
        if made >= update::STEP_SLOTS_MAX {
            self.left.updates.insert(id);
        }
        if made == 0 {
            return;
        }
        self.step(|view, _, _| Vec::from_iter(rollout::clean_up(view, id)));
        let view = self.draft.view();
        let Some(service) = view.service(id) else { return };
        if is_held(&view) != was_held {
            // Its slots and nodes may now get another version.
            self.left.services.insert(id);
        }
        self.left.nodes.extend(update::left_behind(&view, service, view.tasks_of(id)));
        let state = service.update_state();
        if rollout::is_paused(service) || state == Some(skep_api::UpdateState::RollbackCompleted) {
            // It no longer handles the tasks that failed before a rollback, those without a node,
            // or the excluded nodes.
            self.left.services.insert(id);
        }
    }

    /// Whether this pass has rolled a service back. All writes of an object are merged into the first,
    /// so whatever must not precede the rollback's effects waits for the next pass.
    fn has_rolled_back(&self, id: Id<Service>) -> bool {
        let version = |view: &View| view.service(id).map(|service| service.spec_version);
        version(&self.draft.view()) != version(self.stored)
    }

    /// Prunes the retained routes, ports and egress lists.
    fn prune_retained(&mut self, dirty: &BTreeSet<Id<Service>>) {
        let (rolled_back, mut rest): (BTreeSet<_>, _) =
            retaining(&self.draft.view()).partition(|id| self.has_rolled_back(*id));
        rest.extend(dirty.difference(&rolled_back));
        self.left.updates.extend(rolled_back);
        self.step(|view, _, _| connectivity::reconcile(view, &rest));
        // Twice, because only the routes that result from a pruned record show whether it adds any.
        if self.step(|view, _, _| retention::reconcile(view, &rest)) > 0 {
            self.step(|view, _, _| retention::reconcile(view, &rest));
        }
    }

    /// Leaves to the next pass the updates that this one unblocked, for example by ending a task
    /// that never got a node.
    fn leave_updates(&mut self) {
        if self.updates_seen != Some(self.draft.moves()) {
            let (view, now) = (self.draft.view(), self.draft.now());
            let due = view.updating().filter(|service| update::is_due(&view, service, now));
            self.left.updates.extend(due.map(|service| service.id));
        }
    }

    /// Leaves drains and rotations to the next pass, which sees whether the successors got nodes.
    fn leave_drains(&mut self) {
        if self.draft.len() > 0 {
            self.left.slots.extend(drain::slots(&self.draft.view()));
            self.left.updates.extend(self.draft.view().services_with::<Rotation>());
        }
    }

    fn remove_stale_node_records(&mut self) {
        self.step(|view, _, _| view.remove_stale_node_records::<Resuming>());
        self.step(|view, _, _| view.remove_stale_node_records::<NodeFaults>());
    }

    /// Marks the services that the written records affect.
    fn mark_affected_by_records(&mut self) {
        let view = self.draft.view();
        for record in std::mem::take(&mut self.dirty.records) {
            self.dirty.services.extend(view.services_affected_by(record));
        }
    }

    /// Stops the tasks that their tenants may no longer run.
    fn tenants(&mut self) {
        let Dirty { nodes, services, .. } = &self.dirty;
        let affected = tenancy::tasks::affected(&self.draft.view(), nodes, services);
        self.step(|view, now, ids| tenancy::tasks::evict(view, &affected, now, ids));
        // A resumed tenant's slots have history to trim.
        let view = self.draft.view();
        let tasks = affected.iter().flat_map(|id| view.tasks_of(*id));
        self.dirty.slots.extend(tasks.map(|task| (task.service, task.slot)));
        self.dirty.services.extend(affected);
    }

    /// Reconciles the dirty services, and returns them.
    fn services(&mut self) -> BTreeSet<Id<Service>> {
        self.step(|view, now, _| autoscale::reconcile(view, now));
        self.step(|view, now, _| scale_to_zero::reconcile(view, now));
        self.step(|view, now, _| triggers::wake(view, now));
        let view = self.draft.view();
        self.dirty.services.extend(targets::migration::affected(&view, &self.dirty));
        self.mark_pinned_nodes(&view);
        self.dirty.nodes.extend(nodes::due(&view, self.draft.now()));
        for node in &self.dirty.nodes {
            self.dirty.services.extend(nodes::services_to_compare(&view, *node));
        }
        drop(view);
        // Before a service stops such a task, and fills its slot again.
        for node in self.dirty.nodes.clone() {
            self.step(|view, _, _| nodes::interrupted(view, node));
        }
        let services = std::mem::take(&mut self.dirty.services);
        for id in services.iter().copied() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.services.insert(id);
                continue;
            }
            let is_busy = self.is_busy;
            let made = self.step(|view, now, ids| service(view, id, is_busy, now, ids));
            if made >= PASS_CHANGES_MAX {
                self.left.services.insert(id);
            }
            self.step(|view, now, _| {
                view.service(id).map_or_else(Vec::new, |s| update::begin(view, s, now))
            });
            self.step(|view, _, _| Vec::from_iter(rollout::clean_up(view, id)));
            self.update(id);
            self.dirty.slots.extend(restart::crowded(&self.draft.view(), id));
            self.dirty.slots.extend(disconnect::slots(&self.draft.view(), id));
            self.dirty.slots.extend(rollout::unplaced::slots(&self.draft.view(), id));
            self.dirty.nodes.extend(nodes::unfit_after_write(&self.draft.view(), id));
            self.step(|view, _, _| endpoint::allocate(view, id));
            self.step(|view, _, _| Vec::from_iter(schedule::clean_up(view, id)));
            self.step(|view, _, _| Vec::from_iter(rollback_workload::clean_up(view, id)));
            self.step(|view, _, _| Vec::from_iter(crate::write::resubmission::clean_up(view, id)));
        }
        services
    }

    /// Reconciles the dirty nodes, and returns them. This follows the services, so that a task that
    /// an update replaces stops gracefully instead of being rejected for the new constraints.
    fn nodes(&mut self) -> BTreeSet<Id<Node>> {
        let nodes = std::mem::take(&mut self.dirty.nodes);
        for node in nodes.iter().copied() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.nodes.insert(node);
                continue;
            }
            // First, because it may mark the node down.
            self.step(|view, _, _| role::reconcile(view, node));
            self.step(|view, now, ids| global::on_node(view, node, now, ids));
            self.dirty.slots.extend(nodes::slots_of_unfit(&self.draft.view(), node));
            self.step(|view, now, _| nodes::reconcile(view, node, now));
            self.dirty.slots.extend(relabel::slots(&self.draft.view(), node));
        }
        nodes
    }

    /// Raises the stored feature level to that of this version.
    fn upgrade(&mut self) {
        if let Some(raise) = self.stored.raise_level() {
            self.left.merge(&Dirty::everything());
            self.draft.close(vec![raise]);
        }
    }

    /// Replaces tasks that ended or lost their node, and starts those whose delay is over.
    fn slots(&mut self) {
        let (view, now) = (self.draft.view(), self.draft.now());
        self.dirty.slots.extend(restart::due(&view, now));
        self.dirty.slots.extend(drain::slots(&view));
        self.dirty.slots = &self.dirty.slots - &restart::filled(&view, &self.dirty.slots, now);
        drop(view);
        for slot in self.dirty.slots.clone() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.slots.insert(slot);
                continue;
            }
            let made = self.step(|view, now, ids| restart::reconcile(view, slot, now, ids));
            self.step(|view, now, ids| relabel::reconcile(view, slot, now, ids));
            let view = self.draft.view();
            if restart::is_bare(&view, slot, self.draft.now()) {
                self.left.services.insert(slot.0);
            }
            // Only if the slot changed, because reconciling its node marks the slot again.
            if let Some(service) = view.service(slot.0).filter(|_| made > 0) {
                let tasks = view.tasks_in(slot.0, slot.1);
                self.left.nodes.extend(update::left_behind(&view, service, tasks));
                if service.update_status.is_none() && rollout::clean_up(&view, slot.0).is_some() {
                    self.left.services.insert(slot.0);
                }
            }
        }
    }

    /// Reconciles the jobs that these services and nodes affect.
    fn jobs(&mut self, services: &BTreeSet<Id<Service>>, nodes: &BTreeSet<Id<Node>>) {
        if !(services.is_empty() && nodes.is_empty()) {
            self.step(|view, _, _| standing::clean_up(view));
        }
        for (service, part) in job::parts(&self.draft.view(), services, &self.dirty.slots, nodes) {
            let made = if self.draft.len() < PASS_CHANGES_MAX {
                self.step(|view, now, ids| job::reconcile(view, (service, &part), now, ids))
            } else {
                PASS_CHANGES_MAX
            };
            if made >= PASS_CHANGES_MAX {
                self.left.services.insert(service);
            }
        }
    }

    /// Allocates addresses and nodes. No later step reads the result, so it is not applied to the
    /// draft.
    fn place(&mut self) -> Vec<Change> {
        // They may wait for their service's endpoint.
        for service in self.draft.view().services_with_fresh() {
            self.step(|view, _, _| endpoint::allocate(view, service));
        }
        let view = self.draft.view();
        let allocation = endpoint::allocate_tasks(&view);
        let scheduled = place::schedule(&view, allocation, self.draft.now());
        backlog::mark_relieved(&view, &scheduled.changes, &mut self.left);
        if !scheduled.changes.is_empty() {
            // The next pass sees which of their tasks got no node.
            self.left.updates.extend(view.updating().map(|service| service.id));
        }
        let mut changes = volumes::home::before_placing(&view, &scheduled.changes);
        drop(view);
        self.left.slots.extend(scheduled.left);
        changes.extend(scheduled.changes);
        changes
    }

    /// Moves the tasks of at most one service, and only in a pass without other changes, so that
    /// moves are judged against the actual placement.
    fn rebalance(&mut self) {
        let all: Vec<_> = self.draft.view().rebalanced().map(|service| service.id).collect();
        let mut moved = false;
        if self.draft.len() == 0 {
            moved = all.iter().any(|id| {
                self.step(|view, now, ids| rebalance::reconcile(view, *id, now, ids)) > 0
            });
        }
        if moved {
            let placed = self.place();
            self.draft.close(placed);
        }
        if self.draft.len() > 0 {
            self.left.updates.extend(all);
        }
    }

    /// Removes tasks beyond the history limit. No later step of this pass reads the result: slots
    /// are independent, and each removal starts another pass.
    fn reap(&mut self) {
        let retaining = BTreeSet::from_iter(retaining(&self.draft.view()));
        for slot in &self.dirty.slots {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.slots.insert(*slot);
                continue;
            }
            let view = self.draft.view();
            let mut changes = reap::reconcile(&view, *slot);
            let warnings = volumes::warning::removals(&view, &changes);
            changes.splice(..0, warnings);
            // A record of retained settings may be needed only for a deleted task's spec.
            let frees_record = !changes.is_empty() && retaining.contains(&slot.0);
            if frees_record || update::is_relieved(&view, slot.0, &changes) {
                self.left.updates.insert(slot.0);
            }
            drop(view);
            self.draft.close(changes);
        }
    }
}

/// Reconciles a service's tasks according to its mode. Jobs are reconciled after the restarts.
fn service(
    view: &View,
    id: Id<Service>,
    is_busy: IsBusy<'_>,
    now: Time,
    ids: &mut IdGen,
) -> Vec<Change> {
    let changes = match view.service(id) {
        None => replicated::remove_all(view, id),
        Some(service) => match service.spec.mode {
            Mode::Replicated { replicas } => {
                let replicas = service.replicas().unwrap_or(replicas);
                replicated::reconcile(view, service, (replicas, is_busy), now, ids)
            }
            Mode::Global => global::reconcile(view, service, now, ids),
            Mode::ReplicatedJob { .. } | Mode::GlobalJob => Vec::new(),
        },
    };
    truncate(changes)
}

/// Truncates independent changes to the limit of a pass.
fn truncate(mut changes: Vec<Change>) -> Vec<Change> {
    changes.truncate(PASS_CHANGES_MAX);
    changes
}
