//! Shows, promotes and aborts the roll-outs of services.

use skep_api::{Id, IdGen, Mode, Note, Result, Service};
use skep_manager_core::{
    Plan, Promotion, View, WriteKind, admit_abort_rollout, admit_promote_rollout, rollout_status,
};
use skep_wire::pb;
use tonic::Request;

use super::admission::Commit;
use super::{Control, Inner};
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn get_rollout(
        &self,
        request: Request<pb::GetRolloutRequest>,
    ) -> RpcResult<pb::Rollout> {
        let control = self.current_for_caller(request.extensions(), "GetRollout").await?;
        answer(control.0.rollout(&request.get_ref().service))
    }

    pub(crate) async fn promote_rollout(
        &self,
        request: Request<pb::PromoteRolloutRequest>,
    ) -> RpcResult<pb::Rollout> {
        let control = self.current_for_caller(request.extensions(), "PromoteRollout").await?;
        answer(control.0.promote_rollout(request.into_inner()).await)
    }

    pub(crate) async fn abort_rollout(
        &self,
        request: Request<pb::AbortRolloutRequest>,
    ) -> RpcResult<pb::AbortRolloutResponse> {
        let control = self.current_for_caller(request.extensions(), "AbortRollout").await?;
        let this = control.0.offering_shell(request.get_ref().offers_shell);
        answer(Box::pin(this.abort_rollout(request.get_ref())).await)
    }
}

impl Inner {
    async fn promote_rollout(&self, request: pb::PromoteRolloutRequest) -> Result<pb::Rollout> {
        let id = self.service_id(&request.service)?;
        let promotion = if request.force { Promotion::Forced } else { Promotion::AfterPass };
        self.write(|view, _| Ok((admit_promote_rollout(view, id, promotion)?, ()))).await?;
        self.rollout(&id.to_string())
    }

    async fn abort_rollout(
        &self,
        request: &pb::AbortRolloutRequest,
    ) -> Result<pb::AbortRolloutResponse> {
        let id = self.service_id(&request.service)?;
        let restored = admit_abort_rollout(&self.view(), id)?;
        let mut found = self.check_restored_images(restored).await?;
        let mut draft = |view: &View, _: &mut IdGen| admit_abort_rollout(view, id).map(Plan::from);
        let commit = Commit::of(false, request.losses_first);
        let plan = self.submit(&mut found, WriteKind::Rollback, commit, &mut draft).await?;
        if commit.defers(&plan) {
            return Ok(pb::AbortRolloutResponse {
                losses: Note::texts(plan.losses),
                ..Default::default()
            });
        }
        let rotations = skep_manager_core::rotation_warnings(&self.view(), id);
        Ok(pb::AbortRolloutResponse {
            rollout: Some(self.rollout(&id.to_string())?),
            warnings: Note::texts([plan.losses, found.warnings, rotations].concat()),
            ..Default::default()
        })
    }

    fn service_id(&self, name: &str) -> Result<Id<Service>> {
        Ok(self.view().find_service(name)?.id)
    }

    fn rollout(&self, name: &str) -> Result<pb::Rollout> {
        let id = self.service_id(name)?;
        // The caller's view lacks the tenant, whose policy decides which nodes count.
        let reader = self.group.reader();
        let view = reader.view();
        let service = view.find_service(&id.to_string())?;
        let status = rollout_status(&view, service, reader.clock.now());
        let versions = status.versions.into_iter().map(|it| pb::RolloutVersion {
            version: it.version,
            image: it.image,
            role: it.role.to_owned(),
            running: it.running,
            not_running: it.not_running,
            offline: it.offline,
        });
        let failures = status.failures.into_iter().map(|it| pb::RolloutFailure {
            task_id: it.task.to_string(),
            node: it.node,
            slot: it.slot,
            reason: it.reason,
        });
        Ok(pb::Rollout {
            service_id: id.to_string(),
            service_name: service.spec.name.clone(),
            global: matches!(service.spec.mode, Mode::Global | Mode::GlobalJob),
            state: status.state.to_owned(),
            message: status.message,
            stages: status.stages,
            stage: status.stage.map_or(0, |index| index as u32 + 1),
            can_abort: status.can_abort,
            versions: versions.collect(),
            failures: failures.collect(),
            failed: status.failed,
        })
    }
}
