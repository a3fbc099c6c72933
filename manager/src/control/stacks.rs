//! The `Stacks` service.

use skep_api::{Result, SpecVersion};
use skep_manager_core::{Occasion, RollbackStep, admit_rollback_stack};
use skep_wire::{pb, to_status};
use tonic::{Request, Response};

use super::image::Found;
use super::losses::effects;
use super::write::action;
use super::{Control, Inner, list, pruned};
use crate::response::RpcResult;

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
        let this = control.0.announcing(request.metadata())?;
        this.respond(this.rollback_stack(request.into_inner()).await.map(Response::new))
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
            let version = target.version.map(SpecVersion);
            steps.push(match kept.iter().find(|(old, _)| old.id.to_string() == target.service) {
                Some((old, _)) => RollbackStep::Restore(Box::new(old.clone()), version),
                None => RollbackStep::Revert(view.find_service(&target.service)?.id, version),
            });
        }
        let (restored, _) = admit_rollback_stack(&view, stack, &steps, &mut self.ids.lock())?;
        let queues = self.check_subscriptions(&view, &restored).await;
        let first = self.announce(&restored, Occasion::Update, &queues);
        let mut warnings = effects(&self.group.reader().view(), &restored, Occasion::Update);
        warnings.extend(queues);
        warnings.extend(self.check_restored_images(restored).await?.warnings);
        if let Some(warnings) = first {
            return Ok(pb::DeployStackResponse { actions: Vec::new(), warnings });
        }
        let actions = self.write(|view, ids| {
            let (mut changes, actions) = admit_rollback_stack(view, stack, &steps, ids)?;
            Found::default().complete(view, &*self.images, ids, &mut changes)?;
            pruned::record(&self.view(), stack, &mut changes);
            Ok((changes, actions))
        });
        let actions = actions.await?.iter().map(action).collect();
        Ok(pb::DeployStackResponse { actions, warnings })
    }
}
