//! The service for the restore of a stack. [`restore`] has its steps.

use skep_api::{Error, IdGen, Result, Time, excerpt};
use skep_manager_core::backup::BackupSettings;
use skep_manager_core::backup::restore::{self, Order, RestoredData, StackRestore};
use skep_manager_core::{StackRequest, View};
use skep_wire::pb;
use tonic::Request;

use super::continuous_backup::BackupService;
use super::write::stack_request;
use crate::response::{RpcResult, answer};

impl BackupService {
    async fn stop_stack(&self, request: pb::RestoreStackRequest) -> Result<pb::RestoreStatus> {
        let (view, (deploy, data)) = (self.control.view(), contents(&request)?);
        let mut order = Order::default();
        (order.to, order.at) = (request.to, request.to_ns.map(Time::from_nanos));
        (order.keeps_data, order.replaces_data) = (request.keeps_data, request.replaces_data);
        (order.command, order.abandon) = (request.command, request.abandon.into_iter().collect());
        let specs = stack_request(deploy.clone())?;
        order.images = specs.services.iter().map(|it| it.task.component.image.clone()).collect();
        let stack = deploy.stack.clone();
        let begin = |view: &View| {
            data.volumes.iter().try_for_each(|(name, ..)| view.check_volume_at_rest(name))?;
            restore::admit_begin(view, &stack, order.clone())
        };
        begin(&view)?;
        if request.dry_run {
            let mut status = status(&view, &stack, 0)?;
            status.plan = restore::plan(&view, &stack, &specs.services, &data);
            let mut ids = self.control.0.ids.lock();
            status.plan.extend(restore::plan_removals(&view, specs, &data, &mut ids));
            return Ok(status);
        }
        let admit = |view: &View, specs: StackRequest, ids: &mut IdGen| {
            restore::draft_finish(view, specs, &data, ids)
        };
        let trial = pb::DeployStackRequest { dry_run: true, ..deploy };
        Box::pin(self.control.0.deploy(trial, &admit)).await?;
        let attempt = self.control.0.write(|view, _| begin(view)).await?;
        status(&self.control.view(), &stack, attempt)
    }

    async fn start_stack(
        &self,
        request: pb::RestoreStackRequest,
    ) -> Result<pb::DeployStackResponse> {
        let (deploy, data) = contents(&request)?;
        let (stack, attempt) = (deploy.stack.clone(), request.attempt);
        let admit = |view: &View, specs: StackRequest, ids: &mut IdGen| {
            restore::admit_finish(view, specs, (attempt, &data), ids)
        };
        let response = Box::pin(self.control.0.deploy(deploy, &admit)).await?;
        let is_over = |view: &View| StackRestore::of_attempt(view, &stack, attempt).is_err();
        self.wait_for(is_over, "the leader has not started the restored stack").await?;
        Ok(response)
    }
}

impl BackupService {
    pub(crate) async fn get_restore(
        &self,
        request: Request<pb::GetRestoreRequest>,
    ) -> RpcResult<pb::RestoreStatus> {
        let this = self.called(request.extensions(), "GetRestore").await?;
        answer(status(&this.control.view(), &request.get_ref().stack, request.get_ref().attempt))
    }

    pub(crate) async fn begin_restore(
        &self,
        request: Request<pb::RestoreStackRequest>,
    ) -> RpcResult<pb::RestoreStatus> {
        let this = self.called(request.extensions(), "BeginRestore").await?;
        answer(Box::pin(this.stop_stack(request.into_inner())).await)
    }

    pub(crate) async fn record_restore_save(
        &self,
        request: Request<pb::RestoreAttempt>,
    ) -> RpcResult<pb::RestoreStatus> {
        let this = self.called(request.extensions(), "RecordRestoreSave").await?;
        let pb::RestoreAttempt { stack, attempt, undo_ns, .. } = request.into_inner();
        let undo = undo_ns.map(Time::from_nanos);
        let admit = |view: &View| restore::admit_saved(view, &stack, attempt, undo);
        let written = this.control.0.write(|view, _| Ok((admit(view)?, ()))).await;
        answer(written.and_then(|()| status(&this.control.view(), &stack, attempt)))
    }

    pub(crate) async fn cancel_restore(
        &self,
        request: Request<pb::RestoreAttempt>,
    ) -> RpcResult<pb::RestoreStatus> {
        let this = self.called(request.extensions(), "CancelRestore").await?;
        let pb::RestoreAttempt { stack, attempt, .. } = request.into_inner();
        let admit = |view: &View| restore::admit_cancel(view, &stack, attempt);
        let written = this.control.0.write(|view, _| Ok((admit(view)?, ()))).await;
        answer(written.and_then(|()| status(&this.control.view(), &stack, 0)))
    }

    pub(crate) async fn finish_restore(
        &self,
        request: Request<pb::RestoreStackRequest>,
    ) -> RpcResult<pb::DeployStackResponse> {
        let this = self.called(request.extensions(), "FinishRestore").await?;
        answer(Box::pin(this.start_stack(request.into_inner())).await)
    }
}

fn status(view: &View, stack: &str, attempt: u64) -> Result<pb::RestoreStatus> {
    let mut status = pb::RestoreStatus {
        recipient: BackupSettings::of(view).map(|it| it.recipient.clone()).unwrap_or_default(),
        ..Default::default()
    };
    let restore = match attempt {
        0 => view.get::<StackRestore>(stack),
        _ => Some(StackRestore::of_attempt(view, stack, attempt)?),
    };
    if let Some(StackRestore { attempt, order, is_stopped, is_saved, undo, .. }) = restore {
        (status.attempt, status.is_stopped, status.is_saved) = (*attempt, *is_stopped, *is_saved);
        (status.to, status.to_ns) = (order.to.clone(), order.at.map(Time::as_nanos));
        (status.undo_ns, status.keeps_data) = (undo.map(Time::as_nanos), order.keeps_data);
    }
    Ok(status)
}

fn contents(request: &pb::RestoreStackRequest) -> Result<(pb::DeployStackRequest, RestoredData)> {
    let saved = request.stack.clone().unwrap_or_default();
    let deploy = saved.deploy.ok_or_else(|| Error::invalid("the request has no stack"))?;
    let mut data = RestoredData {
        keeps_data: request.keeps_data,
        runs: serde_json::from_slice(&saved.runs).map_err(|error| {
            Error::invalid(format!("invalid runs of the stack's jobs: {error}"))
                .hint("use a client of the managers' release")
        })?,
        ..Default::default()
    };
    for volume in &request.volumes {
        let invalid = |_| Error::invalid(format!("invalid node ID `{}`", excerpt(&volume.node)));
        let node = volume.node.parse().map_err(invalid)?;
        data.volumes.push((volume.name.clone(), node, Time::from_nanos(volume.time_ns)));
    }
    Ok((
        pb::DeployStackRequest { dry_run: false, losses_first: false, is_restore: true, ..deploy },
        data,
    ))
}
