//! Divides a service's MQTT sessions and cron runs among its tasks.
//!
//! Each slot has a persistent session at the broker, which passes from task to task, so that the
//! broker keeps the slot's messages in between. A cron run is written to the record together with the
//! next due time, so it is given out once wherever a leader fails.
//!
//! | situation | change |
//! |---|---|
//! | a slot has its first task | that task holds the slot's session |
//! | the holder was told to stop, or has ended | the slot's next task holds it, once that runs |
//! | a session has no holder, or its node is down | it is abandoned: the primary task empties it |
//! | ... and has had no holder for as long as a broker keeps it | it is forgotten |
//! | the primary task no longer runs | the running holder with the newest spec is the primary |
//! | a cron run is due | the task of the last run gets it, else the running one with the newest spec |
//! | ... and no task runs on a ready node | it waits; one run stands for all that are overdue |
//! | ... and the service is scaled to zero | the service is woken |
//! | the service is gone | its records are removed |

use std::collections::BTreeMap;

use skep_api::{
    CronTrigger, Id, NodeState, OrderBy, ScheduleStatus, Service, Task, TaskState, Time,
    TriggerGrant,
};

use super::followed;
use super::scale_to_zero::set_demand;
use crate::state::cron::Timetable;
use crate::state::{
    AssignedRun, Change, CronStatus, ServiceTriggers, Session, TriggerStatus, View,
};

/// The sessions of one service, so that its record fits into an entry. Further tasks get none.
const SESSIONS_MAX: usize = 4096;

/// A service with event triggers.
struct Triggered<'a> {
    view: &'a View,
    key: &'a str,
    service: &'a Service,
    triggers: &'a ServiceTriggers,
}

/// Wakes the services that are scaled to zero and have a run due.
pub(super) fn wake(view: &View, now: Time) -> Vec<Change> {
    let date = view.date(now);
    let is_due = |of: &Triggered<'_>| of.next_runs().any(|(_, next)| next <= date);
    let woken = services(view).filter(|of| is_due(of) && of.service.is_asleep());
    woken.map(|of| set_demand(of.service, 1)).collect()
}

/// Brings forward the next runs that a step back of the calendar has left too far ahead.
pub(super) fn rewind(view: &View, now: Time) -> Vec<Change> {
    let rewind = |of: Triggered<'_>| {
        let mut status = of.status()?.clone();
        for cron in &mut status.cron {
            if let Ok(times) = Timetable::of_trigger(&cron.trigger.expression) {
                followed::rewind(&mut cron.schedule, &times, view.date(now));
            }
        }
        of.write(&status)
    };
    services(view).filter_map(rewind).collect()
}

/// Updates the status of all services with event triggers.
pub(super) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let mut changes = Vec::new();
    for of in services(view) {
        let mut status = of.status().cloned().unwrap_or_default();
        of.share_sessions(&mut status, now);
        of.give_runs(&mut status, view.date(now));
        changes.extend(of.write(&status));
    }
    let is_gone = |key: &str| key.parse().ok().and_then(|id| view.service(id)).is_none();
    for (key, _) in view.all::<ServiceTriggers>().filter(|(key, _)| is_gone(key)) {
        changes.extend(view.remove_record::<ServiceTriggers>(key));
    }
    for (key, _) in view.all::<TriggerStatus>() {
        if is_gone(key) || view.get::<ServiceTriggers>(key).is_none() {
            changes.extend(view.remove_record::<TriggerStatus>(key));
        }
    }
    changes
}

/// When the next run is due that a task can take, or that wakes its service.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = services(view).filter_map(|of| {
        let is_asleep = of.service.is_asleep();
        let runs =
            of.next_runs().filter(|(trigger, _)| is_asleep || of.runner(trigger, None).is_some());
        runs.map(|(_, next)| next).min()
    });
    next.min().map(|date| (view.time_of(date), "a cron trigger is due"))
}

fn services(view: &View) -> impl Iterator<Item = Triggered<'_>> {
    view.all::<ServiceTriggers>().filter_map(move |(key, triggers)| {
        Some(Triggered { view, key, service: view.service(key.parse().ok()?)?, triggers })
    })
}

impl<'a> Triggered<'a> {
    fn status(&self) -> Option<&'a TriggerStatus> {
        self.view.get(self.key)
    }

    fn write(&self, status: &TriggerStatus) -> Option<Change> {
        let is_new = *status != *self.status().unwrap_or(&TriggerStatus::default());
        is_new.then(|| self.view.put_record(self.key, &self.service.meta.stack, status))
    }

    fn next_runs(&self) -> impl Iterator<Item = (&'a CronTrigger, Time)> + use<'a> {
        let all = self.status().into_iter().flat_map(|status| &status.cron);
        all.filter_map(|cron| Some((&cron.trigger, cron.schedule.next?)))
    }

    /// The tasks that should run and have not ended.
    fn wanted(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let tasks = self.view.tasks_of(self.service.id);
        tasks.filter(|task| task.is_wanted() && !task.status.state.is_terminal())
    }

    fn node_state(&self, task: &Task) -> Option<NodeState> {
        Some(self.view.node(task.node?)?.status.state)
    }

    fn share_sessions(&self, status: &mut TriggerStatus, now: Time) {
        let mut slots: BTreeMap<String, Vec<&Task>> = BTreeMap::new();
        for task in self.wanted() {
            if self.triggers.of_task(self.view, task).is_some_and(|summary| summary.mqtt) {
                slots.entry(task.slot.to_string()).or_default().push(task);
            }
        }
        status.sessions.retain(|slot, session| {
            let is_kept = |at| now.since(at) < TriggerGrant::SESSION_EXPIRY;
            slots.contains_key(slot) || session.abandoned_at.is_none_or(is_kept)
        });
        for (slot, tasks) in &mut slots {
            tasks.order_by_key(|task| (task.meta.created_at, task.id));
            if status.sessions.len() < SESSIONS_MAX {
                let first = Session { holder: Some(tasks[0].id), abandoned_at: None };
                status.sessions.entry(slot.clone()).or_insert(first);
            }
        }
        let mut holders = Vec::new();
        for (slot, session) in &mut status.sessions {
            let tasks = slots.get(slot).map_or(&[][..], Vec::as_slice);
            let kept = tasks.iter().find(|task| Some(task.id) == session.holder);
            let holder = kept.or_else(|| tasks.iter().find(|task| runs(task))).copied();
            session.holder = holder.map(|task| task.id);
            let reachable = holder.filter(|task| self.node_state(task) != Some(NodeState::Down));
            session.abandoned_at = reachable.is_none().then(|| session.abandoned_at.unwrap_or(now));
            holders.extend(reachable);
        }
        let running = holders.iter().copied().filter(|task| runs(task));
        let primary = choose(running, status.primary).or(holders.first().copied());
        status.primary = primary.map(|task| task.id);
    }

    fn give_runs(&self, status: &mut TriggerStatus, date: Time) {
        // The triggers of the old image apply until a task of the new one runs.
        let newest = choose(self.wanted().filter(|task| runs(task)), None);
        let summary = match newest {
            Some(task) => self.triggers.of_task(self.view, task),
            None => self.triggers.images.get(&self.service.spec.task.component.image),
        };
        let mut before = std::mem::take(&mut status.cron);
        for trigger in summary.into_iter().flat_map(|summary| &summary.cron) {
            let known = before.iter().position(|cron| cron.trigger == *trigger);
            let mut cron = known.map_or_else(|| begin(trigger, date), |at| before.swap_remove(at));
            self.give_run(&mut cron, date);
            status.cron.push(cron);
        }
    }

    fn give_run(&self, cron: &mut CronStatus, date: Time) {
        if cron.schedule.next.is_none_or(|next| next > date) {
            return;
        }
        let Some(task) = self.runner(&cron.trigger, cron.runs.last().map(|run| run.task)) else {
            return;
        };
        let Ok(times) = Timetable::of_trigger(&cron.trigger.expression) else {
            cron.schedule.next = None;
            return;
        };
        if let Some(due) = followed::advance(&mut cron.schedule, &times, date) {
            cron.runs.push(AssignedRun { due, task: task.id, restarts: task.status.restarts });
            cron.runs.drain(..cron.runs.len().saturating_sub(ScheduleStatus::RUNS_MAX));
        }
    }

    /// The task for the next run of a trigger.
    fn runner(&self, trigger: &CronTrigger, last: Option<Id<Task>>) -> Option<&'a Task> {
        let has_trigger = |task: &Task| {
            let summary = self.triggers.of_task(self.view, task);
            summary.is_some_and(|summary| summary.cron.contains(trigger))
        };
        let is_ready = |task: &Task| runs(task) && self.node_state(task) == Some(NodeState::Ready);
        choose(self.wanted().filter(|task| is_ready(task) && has_trigger(task)), last)
    }
}

fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// The `previous` choice if it is among the tasks, else the one that an update replaces last.
fn choose<'a>(
    tasks: impl Iterator<Item = &'a Task>,
    previous: Option<Id<Task>>,
) -> Option<&'a Task> {
    tasks.max_by_key(|task| {
        (Some(task.id) == previous, task.spec_version, std::cmp::Reverse(task.slot), task.id)
    })
}

fn begin(trigger: &CronTrigger, date: Time) -> CronStatus {
    let mut schedule = ScheduleStatus::default();
    if let Ok(times) = Timetable::of_trigger(&trigger.expression) {
        followed::begin(&mut schedule, &times, date);
    }
    CronStatus { trigger: trigger.clone(), schedule, runs: Vec::new() }
}
