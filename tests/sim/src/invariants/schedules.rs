//! A scheduled run starts once and not early, tasks exist only for runs, and finished runs end.

use std::collections::BTreeSet;

use skep_api::{Id, NodeState, ScheduleStatus, Service, Time};
use skep_manager_core::View;

use super::{Checked, name};
use crate::group::Applied;

/// The runs that started, by job and due time.
#[derive(Default)]
pub(super) struct Schedules(BTreeSet<(Id<Service>, Time)>);

impl Schedules {
    pub(super) fn check(&mut self, applied: &Applied) -> Checked {
        let view = &applied.after;
        for job in view.services().filter(|service| service.spec.is_scheduled()) {
            let (old, new) = (status(&applied.before, job), status(view, job));
            for run in new.runs.iter().filter(|run| run.started.is_some()) {
                let is_new = old.runs.iter().all(|o| (o.due, o.started) != (run.due, run.started));
                if is_new && (run.due > view.time() || !self.0.insert((job.id, run.due))) {
                    return Err(format!("{} starts twice or early: {run:?}", job.spec.name));
                }
            }
            let created = applied.tasks().filter_map(|(old, new)| new.filter(|_| old.is_none()));
            for task in created.filter(|task| task.service == job.id) {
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
        let works = view.tasks_of(job.id).any(|task| task.is_wanted());
        if status.next.is_none_or(|next| next <= now) || (all_ready && works != status.is_running())
        {
            return Err(format!("{} is stuck: {status:?}", job.spec.name));
        }
    }
    Ok(())
}

fn status(view: &View, job: &Service) -> ScheduleStatus {
    view.record(&job.id.to_string()).unwrap_or_default()
}
