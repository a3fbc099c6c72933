//! The runs of a scheduled job, as nodes report them and as clients see them.

use skep_api::{Result, Service, Time};
use skep_manager_core::{
    View, admit_node_runs, run_totals, schedule_status, volume_moves, zoned_time,
};
use skep_wire::pb;
use tonic::Request;

use super::{Control, Inner};
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn report_runs(
        &self,
        request: Request<pb::ReportRunsRequest>,
    ) -> RpcResult<pb::ReportRunsResponse> {
        answer(self.0.store_runs(request).await)
    }
}

impl Inner {
    async fn store_runs(
        &self,
        request: Request<pb::ReportRunsRequest>,
    ) -> Result<pb::ReportRunsResponse> {
        let (node, report) = (crate::logs::node(&request)?, request.get_ref());
        let Ok(service) = report.service.parse() else { return Ok(Default::default()) };
        let change = admit_node_runs(&self.group.reader().view(), node, service, &report.runs)?;
        if let Some(change) = change {
            self.group.propose(vec![change]).await?;
        }
        Ok(pb::ReportRunsResponse::default())
    }
}

/// Adds the runs of `service` to its explanation, with the nodes' totals and any move.
pub(super) fn with_runs(
    view: &View,
    service: &Service,
    now: Time,
    explanation: pb::ExplainResponse,
) -> pb::ExplainResponse {
    let mut tasks = view.tasks_of(service.id);
    pb::ExplainResponse {
        schedule: status(view, service, now),
        run_totals: run_totals(view, service).unwrap_or_default().0,
        moves_volumes: tasks.any(|task| volume_moves::awaits_transfer(view, task)),
        ..explanation
    }
}

/// The recent runs of `service` and its next one, if it has a schedule.
fn status(view: &View, service: &Service, now: Time) -> Option<pb::ScheduleStatus> {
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
