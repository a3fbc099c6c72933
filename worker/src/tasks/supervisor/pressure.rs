//! Periodically checks running tasks for resource pressure, and reports it in their status.

use std::time::Duration;

use skep_api::{Id, Task, TaskCause, TaskError, Time};

use super::faults::EARLY_INTERVAL;
use super::{Entry, Supervisor};
use crate::clock;
use crate::tasks::engine::Engine;

/// The check interval: short enough for a user who investigates, and cheap for a node with ten thousand
/// tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 10_000 });

impl<E: Engine> Supervisor<E> {
    /// Schedules a check after a task starts, unless one is scheduled.
    pub(super) fn sample_soon(&mut self) {
        self.look_at.get_or_insert_with(|| clock::steady().after(POLL_INTERVAL));
        self.early_sample_at.get_or_insert_with(|| clock::steady().after(EARLY_INTERVAL));
    }

    /// Checks all running tasks, if a check is due.
    pub(super) fn look_for_pressure(&mut self, now: Time) {
        if self.look_at.is_none_or(|at| now < at) {
            return;
        }
        let mut changed: Vec<Id<Task>> = Vec::new();
        let mut some_run = false;
        for (id, entry) in &mut self.tasks {
            let (Some(running), Some(task)) = (&entry.running, self.wanted.task(*id)) else {
                continue;
            };
            some_run = true;
            let held = entry.pressure.look(now, running.usage(), &task.grant.limits);
            if held != entry.held {
                entry.held = held;
                entry.set_notice(self.parts.publisher.notice_for(task));
                changed.push(*id);
            }
        }
        self.look_at = some_run.then(|| now.after(POLL_INTERVAL));
        changed.into_iter().for_each(|id| self.advance(id));
    }
}

impl Entry {
    /// Sets the task's notice from its port errors, its triggers, its resource pressure, its
    /// health check and its requests.
    pub(super) fn set_notice(&mut self, ports: TaskError) {
        let all = [&ports.text, &self.mismatch, &self.trigger_notice, &self.held, &self.unchecked];
        let all = all.into_iter().chain(&self.unreachable_route).map(String::as_str);
        let failing = self.requests.are_failing().then_some("most of its requests fail");
        let all = all.filter(|text| !text.is_empty()).chain(failing);
        let text = all.collect::<Vec<_>>().join("; ");
        let cause = (!self.mismatch.is_empty()).then_some(TaskCause::WrongTarget);
        self.seen.notice = TaskError { text, cause, ..ports };
    }
}
