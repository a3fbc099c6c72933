//! The `Stacks` service.

use skep_api::{IdGen, Note, Result};
use skep_manager_core::{Plan, RollbackStep, View, WriteKind, admit_rollback_stack};
use skep_wire::{pb, to_status};
use tonic::Request;

use super::admission::Commit;
use super::write::action;
use super::{Control, Inner, list, pruned};
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn list_pruned_services(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ListPrunedServicesResponse> {
        let control = self
            .for_caller(request.extensions(), "ListPrunedServices")
            .map_err(|e| to_status(&e))?;
        let kept =
            pruned::list(&control.view(), &request.get_ref().name).map_err(|e| to_status(&e))?;
        let services = kept.iter().map(|(service, at)| pb::PrunedService {
            service: Some(list::service(service)),
            pruned_at_ns: at.as_nanos(),
        });
        self.dated(Ok(pb::ListPrunedServicesResponse { services: services.collect() }))
    }

    pub(crate) async fn rollback_stack(
        &self,
        request: Request<pb::RollbackStackRequest>,
    ) -> RpcResult<pb::DeployStackResponse> {
        let control =
            self.for_caller(request.extensions(), "RollbackStack").map_err(|e| to_status(&e))?;
        let this = control.0.offering_shell(request.get_ref().offers_shell);
        answer(this.rollback_stack(request.into_inner()).await)
    }
}

impl Inner {
    async fn rollback_stack(
        &self,
        request: pb::RollbackStackRequest,
    ) -> Result<pb::DeployStackResponse> {
        self.expect_own_stack(&request.stack)?;
        let (view, stack) = (self.view(), &request.stack);
        let kept = pruned::list(&view, stack)?;
        let mut steps = Vec::new();
        for id in &request.remove {
            steps.push(RollbackStep::Remove(view.find_service(id)?.id));
        }
        for target in &request.targets {
            steps.push(match kept.iter().find(|(old, _)| old.id.to_string() == *target) {
                Some((old, _)) => RollbackStep::Restore(Box::new(old.clone())),
                None => RollbackStep::Revert(view.find_service(target)?.id),
            });
        }
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let (mut changes, actions) = admit_rollback_stack(view, stack, &steps, ids)?;
            pruned::record(&self.view(), stack, &mut changes);
            Ok(Plan { actions, ..Plan::from(changes) })
        };
        let restored = draft(&view, &mut self.ids.lock())?;
        let mut found = self.check_restored_images(restored.changes).await?;
        let commit = Commit::of(false, request.losses_first);
        let plan = self.submit(&mut found, WriteKind::Rollback, commit, &mut draft).await?;
        if commit.defers(&plan) {
            return Ok(pb::DeployStackResponse {
                losses: Note::texts(plan.losses),
                ..Default::default()
            });
        }
        Ok(pb::DeployStackResponse {
            actions: plan.actions.iter().map(action).collect(),
            warnings: Note::texts([plan.losses, plan.warnings, found.warnings].concat()),
            ..Default::default()
        })
    }
}
