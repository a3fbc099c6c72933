//! The runs of a scheduled job, as clients see them.

use skep_api::{Service, Time};
use skep_manager_core::{View, schedule_status, zoned_time};
use skep_wire::pb;

/// The recent runs of `service` and its next one, if it has a schedule.
pub(super) fn status(view: &View, service: &Service, now: Time) -> Option<pb::ScheduleStatus> {
    let status = schedule_status(view, service, now)?;
    let shown =
        |at: Option<Time>| at.map(|at| zoned_time(at, &status.timezone)).unwrap_or_default();
    let queued = status.queued.map(|due| pb::ScheduledRun {
        due: shown(Some(due)),
        state: "queued".to_owned(),
        ..Default::default()
    });
    let runs = status.runs.iter().rev().map(|run| pb::ScheduledRun {
        due: shown(Some(run.due)),
        state: run.state.name().to_owned(),
        started: shown(run.started),
        ended: shown(run.ended),
    });
    let (next, runs) = (shown(status.next), queued.into_iter().chain(runs).collect());
    Some(pb::ScheduleStatus { cron: status.cron, timezone: status.timezone, next, runs })
}
