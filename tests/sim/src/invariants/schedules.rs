//! A scheduled run starts once and not early, however the calendar steps. Only standing tasks
//! exist between runs, finished runs end, and the next run is never far away.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{Id, NodeState, ScheduleStatus, Service, Time};
use skep_manager_core::View;

use super::{Checked, name};
use crate::group::Applied;

/// How long a job may wait for the calendar to pass its earlier runs again, and a few periods more.
const WAIT_MAX: Duration = Duration::from_secs(3 * 3600 + 600);

#[derive(Default)]
pub(super) struct Schedules {
    /// The runs that started, by job and due time.
    started: BTreeSet<(Id<Service>, Time)>,
    /// The latest date that the calendar has shown.
    latest: Time,
}

impl Schedules {
    pub(super) fn check(&mut self, applied: &Applied) -> Checked {
        let view = &applied.after;
        self.latest = self
            .latest
            .max(applied.before.date(applied.entry.time.max(applied.before.time())))
            .max(view.date(view.time()));
        for job in view.services().filter(|service| service.spec.is_scheduled()) {
            let (old, new) = (status(&applied.before, job), status(view, job));
            for run in new.runs.iter().filter(|run| run.started.is_some()) {
                let is_new = old.runs.iter().all(|o| (o.due, o.started) != (run.due, run.started));
                if is_new && (run.due > self.latest || !self.started.insert((job.id, run.due))) {
                    return Err(format!("{} starts twice or early: {run:?}", job.spec.name));
                }
            }
            let created = applied.tasks().filter_map(|(old, new)| new.filter(|_| old.is_none()));
            for task in created.filter(|task| task.service == job.id && !task.is_standing()) {
                if !old.is_running() && !new.is_running() {
                    return Err(format!("{} is created between two runs", name(view, task)));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn at_rest(view: &View, now: Time) -> Checked {
    let all_ready = view.nodes().all(|node| node.status.state == NodeState::Ready);
    for job in view.services().filter(|service| service.spec.is_scheduled()) {
        let status = status(view, job);
        let works = view.tasks_of(job.id).any(|task| task.is_wanted() && !task.is_standing());
        let date = view.date(now);
        let is_off = status.next.is_none_or(|next| next <= date || next > date.after(WAIT_MAX));
        // A hand-over waits for the replaced run to stop.
        let waits = !works
            && view.tasks_of(job.id).any(|task| {
                let node = task.slot.node().and_then(|node| view.node(node));
                task.job_iteration < status.iteration
                    && !task.status.state.is_terminal()
                    && node.is_some()
            });
        if is_off || (all_ready && !waits && works != status.is_running()) {
            return Err(format!("{} is stuck: {status:?}", job.spec.name));
        }
    }
    Ok(())
}

fn status(view: &View, job: &Service) -> ScheduleStatus {
    view.record(&job.id.to_string()).unwrap_or_default()
}
