//! Tells a node whether it may delete its copy of a volume.

use skep_api::{Error, ErrorKind, Result};
use skep_manager_core::{Removal, Resource};
use skep_wire::{Job, pb};
use tonic::Request;

use super::continuous_backup::BackupService;
use crate::dispatcher::peer;
use crate::response::{RpcResult, answer};

impl BackupService {
    async fn check_removal(&self, request: Request<pb::CheckVolumeRemovalRequest>) -> Result<()> {
        let (view, node) = (self.control.view(), peer(&request)?.node);
        let pb::CheckVolumeRemovalRequest { name, force, is_prune } = request.into_inner();
        let needs = view.needs(Resource::Volume { name: &name, node: Some(node) });
        needs.check(Removal::of(is_prune, force))?;
        let Some(current) = view.current_copy_of(&name, node).filter(|_| is_prune) else {
            return Ok(());
        };
        // A node's report can be older than the loss of its disk.
        let mut job = pb::VolumeCheckJob::default();
        job.present.push(name.clone());
        let asked =
            async { self.jobs.begin(current, Job::CheckVolumes(job)).await?.finish().await };
        asked.await.map(drop).map_err(|error| {
            let message =
                format!("the current copy of volume {name} is not confirmed: {}", error.message);
            Error::new(ErrorKind::FailedPrecondition, message)
        })
    }
}

impl BackupService {
    pub(crate) async fn check_volume_removal(
        &self,
        request: Request<pb::CheckVolumeRemovalRequest>,
    ) -> RpcResult<pb::CheckVolumeRemovalResponse> {
        let checked = Box::pin(self.check_removal(request)).await;
        answer(checked.map(|()| pb::CheckVolumeRemovalResponse {}))
    }

    pub(crate) async fn list_own_copies(
        &self,
        request: Request<pb::ListEarlierCopiesRequest>,
    ) -> RpcResult<pb::EarlierCopies> {
        let view = self.control.view();
        answer(peer(&request).map(|peer| crate::earlier_copies(&view, Some(peer.node))))
    }

    pub(crate) async fn list_volume_dependents(
        &self,
        request: Request<pb::CheckVolumeRemovalRequest>,
    ) -> RpcResult<pb::ListDependentsResponse> {
        let (view, name) = (self.control.view(), &request.get_ref().name);
        answer(peer(&request).map(|peer| {
            let mut response = pb::ListDependentsResponse::default();
            let needs = view.needs(Resource::Volume { name, node: Some(peer.node) });
            response.dependents = crate::needs::listed(&needs);
            response
        }))
    }
}
