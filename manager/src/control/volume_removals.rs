//! Tells a node whether it may delete its copy of a volume, and logs the copies that it has deleted.

use std::sync::Arc;

use skep_api::{Author, Caller, Error, ErrorKind, NodeRole, Result, excerpt};
use skep_manager_core::{Removal, Resource};
use skep_wire::{Job, pb};
use tonic::Request;

use super::continuous_backup::BackupService;
use super::{Control, Inner, StoreService};
use crate::access;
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

    /// Only a manager may name a user. A worker's report is logged under the worker's own name.
    async fn log_removal(&self, request: Request<pb::ReportRemovalRequest>) -> Result<()> {
        let (view, peer) = (self.control.view(), peer(&request)?);
        let pb::ReportRemovalRequest { volumes, is_prune, is_import, credential, from } =
            request.into_inner();
        let node = view.find_node(&peer.node.to_string())?;
        let host = &node.description.hostname;
        let (name, call, stack) = if [peer.role, node.role] == [NodeRole::Manager; 2] {
            let user = credential.parse().map_or(Caller::Local, Caller::User);
            let stack = access::tenant_of(&view, user).map(|it| it.name.clone());
            let call = match (is_import, is_prune) {
                (true, _) => "Import",
                (_, true) => "PruneVolumes",
                _ => "RemoveVolume",
            };
            (access::name_of(&view, Some(&user)), call, stack)
        } else {
            (format!("node {host}"), "ReportRemoval", None)
        };
        let by = Author { name, from: format!("{} at {host}", excerpt(&from)), call: call.into() };
        let control = Control(Arc::new(Inner { by, stack, ..Inner::clone(&self.control.0) }));
        let verb = if is_import { "import into" } else { "remove" };
        let lines =
            volumes.iter().map(|it| format!("{verb} volume {:?} on node {host}", excerpt(it)));
        Self { control, ..self.clone() }.audit(lines.collect()).await
    }

    /// Logs changes of volumes, which the swarm's state does not show.
    pub(super) async fn audit(&self, actions: Vec<String>) -> Result<()> {
        let stores = StoreService { control: self.control.clone(), jobs: self.jobs.clone() };
        Box::pin(stores.audit_all(actions)).await
    }
}

impl BackupService {
    pub(crate) async fn report_removal(
        &self,
        request: Request<pb::ReportRemovalRequest>,
    ) -> RpcResult<pb::ReportRemovalResponse> {
        answer(Box::pin(self.log_removal(request)).await.map(|()| pb::ReportRemovalResponse {}))
    }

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
