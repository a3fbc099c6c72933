//! What managers do by themselves.
//!
//! [`decide`] is called by the one loop of a leader: with a view, with what events marked, and with
//! the time. It returns changes and keeps nothing. It runs the reconcilers in a fixed order over a
//! draft, so that one pass turns a new service into tasks that have their addresses and nodes; a
//! task is running two status reports later. Applying what it returned and deciding again gives
//! nothing new.

pub(crate) mod autoscale;
mod backoff;
mod candidate;
pub(crate) mod constraint;
mod dirty;
pub(crate) mod disconnect;
mod endpoint;
mod filter;
pub(crate) mod gate;
mod generic;
pub(crate) mod global;
mod job;
mod level;
mod nodes;
mod order_fallback;
mod outdated;
mod place;
pub(crate) mod prefetch;
mod rank;
mod reap;
mod rebalance;
mod replicated;
pub(crate) mod restart;
mod role;
mod rotation;
mod scale_to_zero;
mod schedule;
mod subnet;
#[cfg(test)]
mod tests;
mod update;
mod update_progress;

use std::collections::BTreeSet;

use skep_api::{Id, IdGen, Mode, Node, Service, Slot, Time, UpdateState};

pub use self::autoscale::cpu_demand;
pub use self::dirty::Dirty;
pub use self::disconnect::disconnected_nodes;
pub(crate) use self::filter::Filter;
pub use self::gate::unmet_dependencies;
pub use self::outdated::is_up_to_date;
pub(crate) use self::place::{is_forgotten, verdicts};
pub use self::restart::start_at;
pub use self::role::unseated;
pub use self::rotation::{RotationProgress, renew_at, root_digest, rotation_progress};
pub use self::scale_to_zero::{RETURN_PERIODS, demand};
pub use self::schedule::schedule_status;
pub(crate) use self::subnet::first_subnet;
pub(crate) use self::update::outdated_slots;
pub use self::update::{UpdateReason, UpdateWait, waits_for};
use crate::change::Change;
use crate::draft::Draft;
use crate::store::View;
use crate::tenancy;

/// How many changes a pass makes before it leaves the rest to the next one (a few more, since what
/// was begun is finished): 50 raft entries, so that a service of a million tasks neither fills the
/// memory nor keeps all others waiting.
pub const PASS_CHANGES_MAX: usize = 10_000;

/// What was decided.
#[derive(Debug, Default)]
pub struct Decision {
    /// What is to change, in the order in which it can be applied. A caller that cuts the list into
    /// entries keeps the order; what was not stored is decided again, since its keys stay dirty.
    pub changes: Vec<Change>,
    /// What is still dirty once the changes are applied, [`PASS_CHANGES_MAX`] being reached or a
    /// service having gone back to the spec before.
    pub left: Dirty,
}

/// Decides what is to change.
pub fn decide(view: &View, dirty: &Dirty, now: Time, ids: &mut IdGen) -> Decision {
    #[cfg(feature = "planted-bugs")]
    let now = planted_now(view, dirty, now);
    let mut pass = Pass {
        draft: Draft::new(view, now.max(view.time())),
        dirty: dirty.spelt_out(view),
        left: Dirty::new(),
        updates_seen: None,
        ids,
    };
    if !std::mem::take(&mut pass.dirty.networks).is_empty() {
        pass.step(|view, _, _| subnet::allocate(view));
    }
    if std::mem::take(&mut pass.dirty.authority) || !pass.dirty.nodes.is_empty() {
        pass.step(|view, _, ids| rotation::finish(view, ids));
    }
    // Before all else: an update that goes back writes its service.
    pass.updates();
    pass.tenants();
    let mut services = pass.services();
    let nodes = pass.nodes();
    pass.level(&nodes);
    pass.slots();
    pass.step(|view, now, _| schedule::reconcile(view, now));
    // A new run concerns all slots of its job.
    services.extend(&pass.dirty.services);
    // After the restarts: what these gave up makes room for the slots that wait for their turn.
    pass.jobs(&services, &nodes);
    // Again: what the restarts told to stop is no longer in flight.
    pass.updates();
    pass.step(|view, _, _| place::end(view));
    let placed = pass.place();
    pass.reap();
    pass.draft.close(placed);
    pass.rebalance();
    pass.leave_updates();
    pass.left.services.append(&mut pass.dirty.services);
    Decision { changes: pass.draft.finish(), left: pass.left }
}

/// When [`decide`] is to be called though nothing happened, and why.
pub fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let deadlines = [
        restart::wake_at(view),
        update::wake_at(view),
        nodes::wake_at(view),
        scale_to_zero::wake_at(view),
        autoscale::wake_at(view),
        schedule::wake_at(view),
        rebalance::wake_at(view),
        tenancy::tasks::wake_at(view),
    ];
    deadlines.into_iter().flatten().min()
}

/// To a leader that forgets delays, every delay of a held task is over when it begins.
#[cfg(feature = "planted-bugs")]
fn planted_now(view: &View, dirty: &Dirty, now: Time) -> Time {
    use crate::planted::{Bug, is_planted};
    let forgets = is_planted(Bug::DelayForgotten) && *dirty == Dirty::everything();
    let last = view.held().map(|(time, _)| time).max();
    last.filter(|_| forgets).map_or(now, |last| now.max(last))
}

/// A slot of a service.
type SlotKey = (Id<Service>, Slot);

/// One pass: what it decided so far, and what it has still to look at.
struct Pass<'a> {
    draft: Draft,
    dirty: Dirty,
    left: Dirty,
    /// How far the draft was when the updates were looked at last.
    updates_seen: Option<usize>,
    ids: &'a mut IdGen,
}

impl Pass<'_> {
    /// Adds what a reconciler decides and marks what that touches. Returns how many changes it were.
    fn step(&mut self, decide: impl FnOnce(&View, Time, &mut IdGen) -> Vec<Change>) -> usize {
        // The draft is only written in place once nobody looks at it any more.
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

    /// Takes the updates that are under way further. There are few, each costs what is in flight,
    /// and any of them may have waited for just this moment: so all of them are looked at, unless
    /// nothing moved since that was done last.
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
        let made = self.step(|view, now, ids| {
            view.service(id).map_or_else(Vec::new, |s| update::reconcile(view, s, now, ids))
        });
        if made >= update::STEP_SLOTS_MAX {
            self.left.updates.insert(id);
        }
        let view = self.draft.view();
        let Some(service) = view.service(id).filter(|_| made > 0) else { return };
        self.left.nodes.extend(update::left_behind(&view, service, view.tasks_of(id)));
        let state = service.update_status.as_ref().map(|update| update.state);
        if state == Some(UpdateState::RollbackPaused) {
            // What failed before the rollback is no longer left to it.
            self.left.services.insert(id);
        }
    }

    /// Leaves to the next pass what updates have to do by now. What else was decided may be what one
    /// waited for: a task that never got a node and was ended.
    fn leave_updates(&mut self) {
        if self.updates_seen != Some(self.draft.moves()) {
            let (view, now) = (self.draft.view(), self.draft.now());
            let due = view.updating().filter(|service| update::is_due(&view, service, now));
            self.left.updates.extend(due.map(|service| service.id));
        }
    }

    /// Suspends expired tenants, and stops the tasks that their tenants may no longer run.
    fn tenants(&mut self) {
        self.step(|view, now, _| tenancy::tasks::expire(view, now));
        let Dirty { records, nodes, services, .. } = &self.dirty;
        let affected = tenancy::tasks::affected(&self.draft.view(), records, nodes, services);
        self.step(|view, now, ids| tenancy::tasks::evict(view, &affected, now, ids));
        // A resumed tenant's slots have history to trim.
        let view = self.draft.view();
        let tasks = affected.iter().flat_map(|id| view.tasks_of(*id));
        self.dirty.slots.extend(tasks.map(|task| (task.service, task.slot)));
        self.dirty.services.extend(affected);
    }

    /// Decides about services; returns those that it looked at.
    fn services(&mut self) -> BTreeSet<Id<Service>> {
        self.step(|view, now, _| autoscale::reconcile(view, now));
        self.step(|view, now, _| scale_to_zero::reconcile(view, now));
        let view = self.draft.view();
        self.dirty.nodes.extend(nodes::due(&view, self.draft.now()));
        for node in &self.dirty.nodes {
            self.dirty.services.extend(nodes::services_to_compare(&view, *node));
        }
        drop(view);
        let services = std::mem::take(&mut self.dirty.services);
        for id in services.iter().copied() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.services.insert(id);
                continue;
            }
            let made = self.step(|view, now, ids| service(view, id, now, ids));
            if made >= PASS_CHANGES_MAX {
                self.left.services.insert(id);
            }
            self.step(|view, now, _| {
                view.service(id).map_or_else(Vec::new, |s| update::begin(view, s, now))
            });
            self.update(id);
            self.dirty.slots.extend(restart::crowded(&self.draft.view(), id));
            self.dirty.slots.extend(disconnect::slots(&self.draft.view(), id));
            self.step(|view, _, _| endpoint::allocate(view, id));
            self.step(|view, _, _| Vec::from_iter(schedule::clean_up(view, id)));
        }
        services
    }

    /// Decides about nodes; returns those that it looked at. After the services: a task that an update replaces is to stop in order,
    /// and is not thrown out for constraints that it was not made with.
    fn nodes(&mut self) -> BTreeSet<Id<Node>> {
        let nodes = std::mem::take(&mut self.dirty.nodes);
        for node in nodes.iter().copied() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.nodes.insert(node);
                continue;
            }
            self.step(|view, now, ids| global::on_node(view, node, now, ids));
            self.dirty.slots.extend(nodes::slots_of_unfit(&self.draft.view(), node));
            self.step(|view, now, _| nodes::reconcile(view, node, now));
            self.step(|view, _, _| role::reconcile(view, node));
        }
        nodes
    }

    /// Raises the feature level if one of these nodes is a manager whose version is another.
    fn level(&mut self, nodes: &BTreeSet<Id<Node>>) {
        let view = self.draft.view();
        let manages = |id: &Id<Node>| view.node(*id).is_some_and(|node| node.seat.is_some());
        let raised = if nodes.iter().any(manages) { level::raise(&view) } else { None };
        drop(view);
        self.draft.close(raised.into_iter().collect());
    }

    /// Replaces what ended or lost its node, and starts what waited for long enough.
    fn slots(&mut self) {
        let (view, now) = (self.draft.view(), self.draft.now());
        self.dirty.slots.extend(restart::due(&view, now));
        self.dirty.slots = &self.dirty.slots - &restart::filled(&view, &self.dirty.slots, now);
        drop(view);
        for slot in self.dirty.slots.clone() {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.slots.insert(slot);
                continue;
            }
            let made = self.step(|view, now, ids| restart::reconcile(view, slot, now, ids));
            let view = self.draft.view();
            if restart::is_bare(&view, slot, self.draft.now()) {
                self.left.services.insert(slot.0);
            }
            // Only if something became of the slot: looking at its node looks at the slot again.
            if let Some(service) = view.service(slot.0).filter(|_| made > 0) {
                let tasks = view.tasks_in(slot.0, slot.1);
                self.left.nodes.extend(update::left_behind(&view, service, tasks));
            }
        }
    }

    /// Decides about jobs, given the services and nodes that were looked at.
    fn jobs(&mut self, services: &BTreeSet<Id<Service>>, nodes: &BTreeSet<Id<Node>>) {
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

    /// Gives addresses and nodes to what has none. Nothing that follows looks at it, so that a task
    /// that is made and placed in one pass is tried once.
    fn place(&mut self) -> Vec<Change> {
        // They may wait for their service's endpoint.
        for service in self.draft.view().services_with_fresh() {
            self.step(|view, _, _| endpoint::allocate(view, service));
        }
        let view = self.draft.view();
        let allocation = endpoint::allocate_tasks(&view);
        let scheduled = place::schedule(&view, allocation, self.draft.now());
        if !scheduled.changes.is_empty() {
            // The next pass sees which of their tasks got no node.
            self.left.updates.extend(view.updating().map(|service| service.id));
        }
        drop(view);
        self.left.slots.extend(scheduled.left);
        scheduled.changes
    }

    /// Moves tasks, of one service at a time, once there is nothing else to do: what a move is weighed
    /// against is what there is.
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

    /// Forgets the tasks that slots have too many of. Nothing is decided from that in this pass: each slot
    /// stands for itself, and what is forgotten is an event that begins another pass.
    fn reap(&mut self) {
        for slot in &self.dirty.slots {
            if self.draft.len() >= PASS_CHANGES_MAX {
                self.left.slots.insert(*slot);
                continue;
            }
            let view = self.draft.view();
            let changes = reap::reconcile(&view, *slot);
            if update::is_relieved(&view, slot.0, &changes) {
                self.left.updates.insert(slot.0);
            }
            drop(view);
            self.draft.close(changes);
        }
    }
}

/// What its mode makes of a service. Jobs have their turn after the restarts.
fn service(view: &View, id: Id<Service>, now: Time, ids: &mut IdGen) -> Vec<Change> {
    let changes = match view.service(id) {
        None => replicated::remove_all(view, id),
        Some(service) => match service.spec.mode {
            Mode::Replicated { replicas } => {
                let replicas = service.replicas().unwrap_or(replicas);
                replicated::reconcile(view, service, replicas, now, ids)
            }
            Mode::Global => global::reconcile(view, service, now, ids),
            Mode::ReplicatedJob { .. } | Mode::GlobalJob => Vec::new(),
        },
    };
    cut(changes)
}

/// As many changes as a pass may make; each of them stands on its own.
fn cut(mut changes: Vec<Change>) -> Vec<Change> {
    changes.truncate(PASS_CHANGES_MAX);
    changes
}
