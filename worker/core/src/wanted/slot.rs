//! Owned slots: those that this node keeps running while no manager is reachable.
//!
//! Managers mark the tasks of such a slot with a [`SlotGrant`]. [`choice`] decides which of them
//! runs, and [`steps`] what each does about that.
//!
//! A task that has ended never runs again. If its version must, the node creates a *stand-in*: a
//! copy under an ID of its own, which managers do not know. It runs until one of their tasks is ready
//! to start, or they withdraw the grant of its original.
//!
//! Only statuses are cached. After a reboot the same choice follows from them, whatever the date.

mod choice;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{
    Assignment, AssignmentItem, CollectMap, Grant, Id, Node, OrderBy, Service, Slot, SlotGrant,
    Task, TaskError, TaskState, TaskStatus, Time, TriggerGrant, Verdict,
};

use self::choice::{Choice, Member};
use super::{Affected, WantedSet};
use crate::{Contact, Observed, Run};

/// The bits in which the IDs of a task and its stand-in differ. A short ID shows the difference.
const STAND_IN_BITS: u128 = (1 << 120) | 1;

/// A service and a slot number.
type Key = (Id<Service>, u64);

/// The node's owned slots.
#[derive(Debug, Default)]
pub(super) struct Slots {
    all: BTreeMap<Key, OwnedSlot>,
    /// This node, once a choice was made.
    node: Option<Id<Node>>,
    /// The cached statuses of stand-ins, so that a reboot gives them no further attempts.
    resumed: BTreeMap<Id<Task>, TaskStatus>,
}

#[derive(Debug, Default, Clone)]
struct OwnedSlot {
    /// The tasks that have its grant.
    tasks: BTreeSet<Id<Task>>,
    chosen: Option<Choice>,
    /// The choice of a node without managers, and when it is due.
    planned: Option<(Option<Choice>, Time)>,
    /// Whether the chosen task has taken over from the others.
    has_taken_over: bool,
    /// The tasks and stand-ins that have a sandbox, and since when each is healthy.
    active: BTreeMap<Id<Task>, Option<Time>>,
    /// The last version that was rolled back here, and its error.
    rolled_back: Option<(u64, TaskError)>,
}

/// The stand-in of a task, or the original of a stand-in.
fn counterpart(id: Id<Task>) -> Id<Task> {
    Id::from_u128(id.as_u128() ^ STAND_IN_BITS)
}

fn has_sandbox(seen: &Observed) -> bool {
    matches!(seen.run, Run::Running | Run::Stopping)
}

impl WantedSet {
    /// Decides what runs in the owned slots of `node`. After every event, the shell calls this and
    /// acts on the result until there is none. `now` is the time of [`step`](crate::step).
    pub fn settle_slots<'a>(
        &mut self,
        node: Id<Node>,
        contact: Contact,
        now: Time,
        seen: impl Fn(Id<Task>) -> Option<&'a Observed>,
    ) -> Option<Affected> {
        self.slots.node = Some(node);
        let mut affected = Affected::default();
        for key in Vec::from_iter(self.slots.all.keys().copied()) {
            let before = &self.slots.all[&key];
            let (slot, previous) = (self.decided(before, contact, now, &seen), before.chosen);
            let has_switched = slot.chosen != previous;
            if has_switched
                || (&slot.active, slot.has_taken_over) != (&before.active, before.has_taken_over)
            {
                affected.tasks.extend(&slot.tasks);
                affected.tasks.extend(slot.chosen.map(Choice::id));
            }
            if has_switched {
                self.dismiss(previous, &mut affected);
                self.install(slot.chosen, &mut affected);
            }
            self.slots.all.insert(key, slot);
        }
        self.slots.all.retain(|_, slot| !(slot.tasks.is_empty() && slot.active.is_empty()));
        (!affected.tasks.is_empty()).then_some(affected)
    }

    /// When [`Self::settle_slots`] must be called without an event.
    pub fn slots_due(&self, contact: Contact) -> Option<Time> {
        let due = |slot: &OwnedSlot| slot.planned.filter(|(choice, _)| *choice != slot.chosen);
        let slots = (contact == Contact::CutOff).then(|| self.slots.all.values())?;
        slots.filter_map(due).map(|(_, at)| at).min()
    }

    /// Whether the node may have to run the version of `task` even after that has ended.
    pub fn is_in_owned_slot(&self, task: Id<Task>) -> bool {
        self.slot_grant(task).is_some()
    }

    fn slot_grant(&self, task: Id<Task>) -> Option<&SlotGrant> {
        self.task(task)?.grant.slot.as_deref()
    }

    /// The grant that managers sent for a task, or for the original of a stand-in.
    pub fn assigned_grant(&self, id: Id<Task>) -> Option<&Grant> {
        Some(&self.task(self.original_of(id).unwrap_or(id))?.grant)
    }

    /// The task that `id` stands in for, if it is a stand-in.
    pub fn original_of(&self, id: Id<Task>) -> Option<Id<Task>> {
        Some(counterpart(id)).filter(|original| self.is_in_owned_slot(*original))
    }

    /// Whether `id` is a stand-in, or one runs in its slot.
    pub fn is_covered_by_stand_in(&self, id: Id<Task>) -> bool {
        let runs_stand_in = |slot: &OwnedSlot| match slot.chosen {
            Some(choice @ Choice::StandIn(_)) => slot.active.contains_key(&choice.id()),
            _ => false,
        };
        self.original_of(id).is_some() || self.slot_of(id).is_some_and(runs_stand_in)
    }

    fn slot_of(&self, id: Id<Task>) -> Option<&OwnedSlot> {
        let grant = self.assigned_grant(id)?.slot.as_ref()?;
        self.slots.all.get(&(self.task(id)?.service, grant.number))
    }

    /// The next state of a slot.
    fn decided<'a>(
        &self,
        before: &OwnedSlot,
        contact: Contact,
        now: Time,
        seen: &impl Fn(Id<Task>) -> Option<&'a Observed>,
    ) -> OwnedSlot {
        let mut members = Vec::from_iter(before.tasks.iter().filter_map(|id| {
            Some(Member { task: self.task(*id)?, grant: self.slot_grant(*id)?, seen: seen(*id)? })
        }));
        members.order_by_key(|it| std::cmp::Reverse((it.task.created_at, it.task.task)));
        let (choice, delay) = choice::without_managers(&members, self.is_recalled()).unzip();
        let known = before.planned.filter(|(planned, _)| *planned == choice);
        let due = now.after(delay.unwrap_or(Duration::ZERO));
        let due = known.map_or(due, |(_, at)| at.min(due));
        let chosen = match contact {
            Contact::Managed => choice::with_managers(&members, before.chosen),
            Contact::CutOff if due <= now => choice,
            Contact::CutOff => before.chosen,
        };
        let ids = before.tasks.iter().chain(before.active.keys()).copied();
        let active = ids.chain(before.chosen.map(Choice::id)).filter_map(|id| {
            let state = seen(id).filter(|seen| has_sandbox(seen))?.state_here();
            let since = before.active.get(&id).copied().flatten().unwrap_or(now);
            Some((id, (state == TaskState::Running).then_some(since)))
        });
        let failed = members.iter().find(|it| it.seen.status.verdict == Some(Verdict::RolledBack));
        let failed = failed.map(|it| (it.grant.version, it.seen.status.error()));
        let takes_over = |newest: &Member<'_>| {
            chosen == Some(Choice::Task(newest.task.task))
                && newest.seen.run == Run::Running
                && newest.seen.status.is_established()
        };
        OwnedSlot {
            tasks: before.tasks.clone(),
            chosen,
            planned: Some((choice, due)),
            has_taken_over: members.first().is_some_and(takes_over),
            active: active.collect_map(),
            rolled_back: failed.or_else(|| before.rolled_back.clone()),
        }
    }

    /// Follows a message from managers, which may have replaced the stand-ins and their routes.
    pub(super) fn update_slots(&mut self, affected: &mut Affected) {
        let mut all = std::mem::take(&mut self.slots.all);
        for id in &affected.tasks {
            if let Some((task, grant)) = self.task(*id).zip(self.slot_grant(*id)) {
                all.entry((task.service, grant.number)).or_default().tasks.insert(*id);
            }
        }
        for slot in all.values_mut() {
            slot.tasks.retain(|id| self.tasks.contains_key(id) && self.is_in_owned_slot(*id));
            match slot.chosen {
                Some(Choice::StandIn(original)) if slot.tasks.contains(&original) => {
                    self.install(slot.chosen, affected);
                }
                _ => self.dismiss(slot.chosen.take(), affected),
            }
            slot.has_taken_over = false;
        }
        self.slots.all = all;
    }

    fn dismiss(&mut self, choice: Option<Choice>, affected: &mut Affected) {
        affected.tasks.extend(choice.map(Choice::id));
        if let Some(stand_in @ Choice::StandIn(_)) = choice {
            self.tasks.remove(&stand_in.id());
            self.slots.resumed.remove(&stand_in.id());
        }
    }

    /// Lists the chosen task, and leads the node's own clients to it.
    fn install(&mut self, choice: Option<Choice>, affected: &mut Affected) {
        let Some((choice, node)) = choice.zip(self.slots.node) else { return };
        if let Choice::StandIn(original) = choice {
            let stand_in = self.task(original).map(|task| Box::new(self.stand_in(task)));
            self.tasks.extend(stand_in.map(|task| (task.task, task)));
        }
        let Some(task) = self.tasks.get(&choice.id()) else { return };
        let is_other_image = |other: &Assignment| {
            other.service == task.service
                && other.desired < TaskState::Shutdown
                && other.grant.image != task.grant.image
        };
        for port in &task.ports {
            let route = self.ports.get_mut(&(port.protocol, port.published));
            if let Some(route) = route.filter(|route| route.service == task.service)
                && route.tasks.iter().all(|routed| routed.task != task.task)
            {
                // Managers may have described the port for another version.
                route.target = port.target;
                route.kind.take_if(|_| self.tasks.values().any(|other| is_other_image(other)));
            }
        }
        affected.tasks.insert(task.task);
        affected.names.extend(task.grant.networks.iter().map(|network| network.id));
        affected.ports = true;
        self.route_to(choice.id(), node);
    }

    fn stand_in(&self, original: &Assignment) -> Assignment {
        let id = counterpart(original.task);
        let slot = original.name.rsplit_once('.').map_or("", |(slot, _)| slot);
        let mut task = Assignment {
            task: id,
            name: format!("{slot}.{id}"),
            desired: TaskState::Running,
            status: self.slots.resumed.get(&id).cloned().unwrap_or_default(),
            kill: None,
            ..original.clone()
        };
        // Only the managers' tasks are members of the slot, report requests and perform cron runs.
        (task.grant.slot, task.grant.reports_requests) = (None, false);
        task.grant.triggers.iter_mut().for_each(|triggers| triggers.cron_runs.clear());
        // The original's addresses may be another task's by now, but the service's never are.
        for network in &mut task.grant.networks {
            let mut services = self.names(network.id).into_iter().flat_map(|it| &it.services);
            let vip = services.find(|it| it.service == original.service).and_then(|it| it.vip);
            network.addr = vip.unwrap_or(network.addr);
        }
        task
    }

    /// The grant of a task's triggers, in which the chosen task has its slot's MQTT session.
    pub fn triggers(&self, id: Id<Task>) -> Option<Box<TriggerGrant>> {
        let mut triggers = self.task(id)?.grant.triggers.clone()?;
        if let Some(slot) = self.slot_of(id)
            && slot.chosen.map(Choice::id) == Some(id)
            && slot.active.keys().all(|other| *other == id)
            && let Some(grant) = &self.assigned_grant(id)?.slot
        {
            let node = self.slots.node.filter(|_| grant.number == 0);
            triggers.session =
                Some(node.map_or(Slot::Number(grant.number), Slot::Node).to_string());
        }
        Some(triggers)
    }

    /// Takes the stand-ins out of cached items. The cache lists them as to be removed.
    pub(super) fn resume_stand_ins(&mut self, items: &mut Vec<AssignmentItem>) {
        let keys = BTreeSet::from_iter(items.iter().map(AssignmentItem::key));
        items.retain(|item| match item {
            AssignmentItem::Task(task)
                if task.desired == TaskState::Remove
                    && keys.contains(&skep_api::AssignmentKey::Task(counterpart(task.task))) =>
            {
                self.slots.resumed.insert(task.task, task.status.clone());
                false
            }
            _ => true,
        });
    }
}
