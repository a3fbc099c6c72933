//! Keeps a finished job from running again after a restart of its node.
//!
//! A node without managers starts the tasks that its cache lists as unfinished. So the end of a job is
//! reported only once the cache on the disk no longer lists it that way.

use skep_api::{Assignment, AssignmentItem, DirSource, RestartCondition, TaskReport, TaskState};

use super::{Entry, Supervisor};
use crate::tasks::engine::Engine;

/// Whether a task that has reached `state` must never run again, not even as a replacement would.
fn is_final(task: &Assignment, state: TaskState) -> bool {
    let always_restarts =
        task.restart.as_ref().is_some_and(|of| of.condition == RestartCondition::Any);
    match state {
        TaskState::Complete => task.desired == TaskState::Complete || !always_restarts,
        // Another task will do the job's work.
        TaskState::Failed | TaskState::Rejected => task.desired == TaskState::Complete,
        _ => false,
    }
}

/// Whether managers may move a volume after this report. An offline start must not write to it then.
fn frees_volume(task: &Assignment, state: TaskState) -> bool {
    state == TaskState::Shutdown
        && task.grant.dirs.iter().any(|dir| matches!(dir.source, DirSource::Volume(_)))
}

impl<E: Engine> Supervisor<E> {
    /// Queues the reports of this iteration for the managers, or for the next write of the cache.
    pub(super) fn flush_reports(&mut self) {
        let reports = std::mem::take(&mut self.outbox);
        self.cache.note_change(!reports.is_empty());
        let must_be_saved = |report: &TaskReport| {
            let state = report.status.state;
            let task = self.wanted.task(report.task);
            task.is_some_and(|task| is_final(task, state) || frees_volume(task, state))
        };
        let (held, others): (Vec<_>, Vec<_>) = reports.into_values().partition(must_be_saved);
        self.cache.report_after_write(held);
        self.parts.reports.put(others);
    }

    /// Takes over the ends of jobs that the previous process saved but could not report. Call this with
    /// the first assignments, before acting on them.
    pub(super) async fn restore_ended_jobs(&mut self) {
        let may_have_ended = |task: &Assignment| {
            !task.status.state.is_terminal() && is_final(task, TaskState::Complete)
        };
        if !self.wanted.tasks().any(may_have_ended) {
            return;
        }
        let cached = self.cache.read().await.map(|kept| kept.items).unwrap_or_default();
        for item in cached {
            if let AssignmentItem::Task(cached) = item
                && let Some(task) =
                    self.wanted.task(cached.task).filter(|task| may_have_ended(task))
                && is_final(task, cached.status.state)
            {
                let mut entry = Entry::new(task, self.contact());
                entry.seen.status = cached.status;
                self.tasks.insert(task.task, Box::new(entry));
            }
        }
    }
}
