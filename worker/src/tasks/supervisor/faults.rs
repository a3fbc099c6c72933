//! Finds the faults that leave a task running, for the managers' list of problems.

use std::time::Duration;

use skep_api::{Id, Task, TaskState, Time};
use skep_wire::pb;
use skep_worker_core::HealthState;

use super::Supervisor;
use crate::tasks::engine::Engine;

/// A new task is sampled at this interval, so that the deploy that waits for it sees its faults.
pub(super) const EARLY_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a task is sampled together with its resource pressure.
const EARLY_PERIOD: Duration = Duration::from_secs(15);
/// The length of each list in a report, which managers store as one record.
const REPORTED_MAX: usize = 1000;

impl<E: Engine> Supervisor<E> {
    /// Applies what managers want to know about a task.
    pub(super) fn follow_grant(&mut self, id: Id<Task>) {
        let Some(task) = self.wanted.task(id) else { return };
        // A task that stops loses this flag, and its counts may not be reported yet.
        if task.grant.reports_requests {
            self.parts.present.watch(id);
        } else if task.desired <= TaskState::Running {
            self.parts.present.unwatch(id);
        }
        let member = self.parts.fabric.members(std::iter::once(id)).pop();
        if member.is_some_and(|it| it.set_route_ports(&task.grant.route_ports)) {
            self.sample_now();
        }
    }

    /// Has the loop's next turn update the report, which a deploy may be about to read.
    pub(super) fn sample_now(&mut self) {
        self.early_sample_at = Some(crate::clock::steady());
    }

    /// Samples the tasks that are due, and updates the node's report.
    pub(super) fn sample_faults(&mut self, now: Time) {
        let are_all_due = self.look_at.is_some_and(|at| at <= now);
        if !are_all_due && self.early_sample_at.is_none_or(|at| now < at) {
            return;
        }
        self.early_sample_at = None;
        let (mut report, mut changed) = (pb::ReportFaultsRequest::default(), Vec::new());
        let mut written = pb::WrittenFiles::default();
        for (id, entry) in &mut self.tasks {
            let (Some(running), Some(task)) = (&entry.running, self.wanted.task(*id)) else {
                continue;
            };
            let is_new = entry.started_at.is_some_and(|at| now.since(at) < EARLY_PERIOD);
            if is_new {
                self.early_sample_at = Some(now.after(EARLY_INTERVAL));
            }
            let was_failing = entry.requests.are_failing();
            if is_new || are_all_due {
                entry.requests.sample(self.parts.present.outcomes(*id));
                entry.has_written_layer = running.stats().unwrap_or_default().has_written_layer;
            }
            let has_started = entry.seen.health != Some(HealthState::Starting);
            let member = self.parts.fabric.members(std::iter::once(*id)).pop();
            let member = member.filter(|_| has_started);
            if member.as_ref().is_some_and(|it| it.unreachable_ports().is_some()) {
                report.unreachable_ports.push(id.to_string());
            }
            let route = member.and_then(|it| it.unreachable_route());
            let has_news = route != entry.unreachable_route;
            entry.unreachable_route = route;
            if entry.unreachable_route.is_some() {
                report.unreachable_routes.push(id.to_string());
            }
            if !entry.unchecked.is_empty() {
                report.unusable_checks.push(id.to_string());
            }
            if entry.has_written_layer {
                report.written_layers.push(id.to_string());
                written
                    .tasks
                    .push(pb::TaskFiles { task: id.to_string(), paths: running.written_files() });
            }
            if entry.has_baseline_code {
                report.baseline_tasks.push(id.to_string());
            }
            if has_news || entry.requests.are_failing() != was_failing {
                entry.set_notice(self.parts.publisher.notice_for(task));
                changed.push(*id);
            }
            if entry.requests.are_failing() {
                report.failing_requests.push(id.to_string());
            }
            if !entry.trigger_notice.is_empty() {
                report.failing_triggers.push(id.to_string());
            }
        }
        report.full_stores.extend(self.parts.stores.full().iter().map(ToString::to_string));
        report.failing_devices.clone_from(&self.parts.serial_ports.buses.faults().borrow());
        self.parts.reports.set_faults(truncated(report));
        written.tasks.truncate(REPORTED_MAX);
        self.parts.reports.set_written_files(written);
        changed.into_iter().for_each(|id| self.advance(id));
    }
}

fn truncated(mut report: pb::ReportFaultsRequest) -> pb::ReportFaultsRequest {
    for list in [
        &mut report.failing_requests,
        &mut report.failing_triggers,
        &mut report.unreachable_routes,
        &mut report.unreachable_ports,
        &mut report.unusable_checks,
        &mut report.written_layers,
        &mut report.baseline_tasks,
        &mut report.full_stores,
    ] {
        list.truncate(REPORTED_MAX);
    }
    report
}
