//! Lists the targets of nodes, pins them, and receives their reports of resuming tasks and cron runs.

mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    CollectMap, CronTrigger, Id, Node, Note, Result, Service, SpecVersion, UpdateReadiness,
};
use skep_manager_core::problems::admit_cron_outcomes;
use skep_manager_core::{
    DeviceProgress, HoldReason, PinOutcome, View, admit_pin_node, admit_readiness_report,
    admit_resuming_report, admit_unpin_node, admit_update_now, device_states,
};
use skep_wire::pb;
use tonic::Request;

use super::{Control, Inner};
use crate::response::{RpcResult, answer};

type Admit = fn(&View, Id<Node>, Option<&str>) -> Result<PinOutcome>;

impl Control {
    pub(crate) async fn list_targets(
        &self,
        request: Request<pb::ListTargetsRequest>,
    ) -> RpcResult<pb::ListTargetsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListTargets").await?;
        answer(list(&control.view(), &request.get_ref().nodes))
    }

    pub(crate) async fn pin_node(
        &self,
        request: Request<pb::PinNodeRequest>,
    ) -> RpcResult<pb::PinNodeResponse> {
        let control = self.current_for_caller(request.extensions(), "PinNode").await?;
        let request = request.get_ref();
        answer(match &request.revision {
            Some(revision) => Box::pin(control.0.pin_to_revision(request, revision)).await,
            None => control.0.write_pins(request, admit_pin_node).await,
        })
    }

    pub(crate) async fn unpin_node(
        &self,
        request: Request<pb::PinNodeRequest>,
    ) -> RpcResult<pb::PinNodeResponse> {
        let control = self.current_for_caller(request.extensions(), "UnpinNode").await?;
        answer(control.0.write_pins(request.get_ref(), admit_unpin_node).await)
    }

    pub(crate) async fn update_now(
        &self,
        request: Request<pb::PinNodeRequest>,
    ) -> RpcResult<pb::PinNodeResponse> {
        let control = self.current_for_caller(request.extensions(), "UpdateNow").await?;
        answer(control.0.write_pins(request.get_ref(), admit_update_now).await)
    }

    pub(crate) async fn report_readiness(
        &self,
        request: Request<pb::ReportReadinessRequest>,
    ) -> RpcResult<pb::ReportReadinessResponse> {
        answer(self.0.store_readiness(request).await)
    }

    pub(crate) async fn report_resuming(
        &self,
        request: Request<pb::ReportResumingRequest>,
    ) -> RpcResult<pb::ReportResumingResponse> {
        answer(self.0.store_resuming(request).await)
    }

    pub(crate) async fn report_cron_outcomes(
        &self,
        request: Request<pb::ReportCronOutcomesRequest>,
    ) -> RpcResult<pb::ReportCronOutcomesResponse> {
        answer(self.0.store_cron_outcomes(request).await)
    }
}

impl Inner {
    async fn write_pins(
        &self,
        request: &pb::PinNodeRequest,
        admit: Admit,
    ) -> Result<pb::PinNodeResponse> {
        self.write(|view, _| {
            let outcome = admit(view, view.find_node(&request.node)?.id, request.stack.as_deref())?;
            let mut response = pb::PinNodeResponse::default();
            (response.services, response.warnings) =
                (outcome.services, Note::texts(outcome.warnings));
            Ok((outcome.changes, response))
        })
        .await
    }

    async fn store_readiness(
        &self,
        request: Request<pb::ReportReadinessRequest>,
    ) -> Result<pb::ReportReadinessResponse> {
        let node = crate::logs::node(&request)?;
        let entry = |row: &pb::ServiceReadiness| {
            let (state, _) = UpdateReadiness::NAMES.into_iter().find(|it| it.1 == row.state)?;
            Some((row.service.parse::<Id<Service>>().ok()?, (row.version, state)))
        };
        let services = request.get_ref().services.iter().filter_map(entry).collect_map();
        let change = admit_readiness_report(&self.group.reader().view(), node, services)?;
        if let Some(change) = change {
            self.group.propose(vec![change]).await?;
        }
        Ok(pb::ReportReadinessResponse::default())
    }

    async fn store_resuming(
        &self,
        request: Request<pb::ReportResumingRequest>,
    ) -> Result<pb::ReportResumingResponse> {
        let node = crate::logs::node(&request)?;
        let tasks = request.get_ref().tasks.iter().filter_map(|id| id.parse().ok()).collect();
        let change = admit_resuming_report(&self.group.reader().view(), node, tasks);
        if let Some(change) = change {
            self.group.propose(vec![change]).await?;
        }
        Ok(pb::ReportResumingResponse::default())
    }

    async fn store_cron_outcomes(
        &self,
        request: Request<pb::ReportCronOutcomesRequest>,
    ) -> Result<pb::ReportCronOutcomesResponse> {
        let (node, report) = (crate::logs::node(&request)?, request.get_ref());
        let rows = report.outcomes.iter();
        let outcomes = Vec::from_iter(
            rows.map(|it| (CronTrigger::new(&it.component, &it.expression), it.has_failed)),
        );
        let change = report.task.parse().ok().and_then(|task| {
            admit_cron_outcomes(&self.group.reader().view(), node, task, &outcomes)
        });
        if let Some(change) = change {
            self.group.propose(vec![change]).await?;
        }
        Ok(pb::ReportCronOutcomesResponse::default())
    }
}

fn list(view: &View, nodes: &[String]) -> Result<pb::ListTargetsResponse> {
    let nodes = nodes.iter().map(|name| Ok(view.find_node(name)?.id));
    let nodes = nodes.collect::<Result<BTreeSet<_>>>()?;
    let mut response = pb::ListTargetsResponse::default();
    for service in view.services() {
        let mut known = BTreeMap::new();
        let mut shown =
            |number| known.entry(number).or_insert_with(|| version(view, service, number)).clone();
        let devices = device_states(view, service).into_iter();
        for device in devices.filter(|it| nodes.is_empty() || nodes.contains(&it.node.id)) {
            let hold = device.is_pinned.then_some(HoldReason::Pinned).or(device.target.hold);
            // A write that replaces no task still raises the version.
            let running = match device.progress {
                DeviceProgress::Running => Some(device.target.version),
                _ => device.serving.map(|task| task.spec_version),
            };
            let mut row =
                pb::NodeTarget { node_id: device.node.id.to_string(), ..Default::default() };
            row.hostname.clone_from(&device.node.description.hostname);
            row.service.clone_from(&service.spec.name);
            row.target = Some(shown(device.target.version));
            row.running = running.map(&mut shown);
            row.state = device.progress.name().to_owned();
            row.hold = hold.map(HoldReason::name).unwrap_or_default().to_owned();
            row.needs_attention = device.progress == DeviceProgress::Failing
                || !matches!(hold, None | Some(HoldReason::Stage | HoldReason::Paused));
            response.targets.push(row);
        }
    }
    Ok(response)
}

fn version(view: &View, service: &Service, number: SpecVersion) -> pb::TargetVersion {
    let mut shown = pb::TargetVersion { version: number.0, ..Default::default() };
    if let Some(spec) = view.spec(service.id, number) {
        shown.revision = view.revision_of(service, spec).unwrap_or_default().to_owned();
        shown.image.clone_from(&spec.task.component.image);
    }
    shown
}
