//! The service for the branches and restore checks of continuous backups.

use skep_api::{Error, ErrorKind};
use skep_wire::{pb, to_status};
use tonic::Request;
use tonic::service::Routes;

use super::continuous_backup::BackupService;
use crate::response::{RpcResult, answer};

impl BackupService {
    /// Adds the leader's services for backups.
    pub(crate) fn add_to(self, routes: Routes) -> Routes {
        routes
            .add_service(pb::backup_lineage_server::BackupLineageServer::new(self.clone()))
            .add_service(pb::backup_coverage_server::BackupCoverageServer::new(self.clone()))
            .add_service(pb::backup_broker_server::BackupBrokerServer::new(self.backups.clone()))
            .add_service(pb::backups_server::BackupsServer::new(self))
    }
}

#[skep_async_impl::async_impl]
impl pb::backup_lineage_server::BackupLineage for BackupService {
    async fn declare_origin(
        &self,
        request: Request<pb::OriginDeclaration>,
    ) -> RpcResult<pb::OriginVerdict> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let verdict = Box::pin(self.backups.declare(node, request.into_inner())).await;
        // To a node, a denial means a released manager, to which it uploads without a verdict.
        answer(verdict.map_err(|error| Error { kind: ErrorKind::Unavailable, ..error }))
    }

    async fn get_lineage(
        &self,
        request: Request<pb::GetLineageRequest>,
    ) -> RpcResult<pb::LineageStatus> {
        let this = self.called(request.extensions(), "GetLineage").await?;
        answer(Ok(this.backups.lineage()))
    }

    async fn accept_branch(
        &self,
        request: Request<pb::AcceptBranchRequest>,
    ) -> RpcResult<pb::AcceptBranchResponse> {
        let this = self.called(request.extensions(), "AcceptBranch").await?;
        let accepted = Box::pin(this.backups.accept_branch(request.into_inner())).await;
        answer(accepted.map(|()| pb::AcceptBranchResponse::default()))
    }

    async fn record_proofs(
        &self,
        request: Request<pb::RecordProofsRequest>,
    ) -> RpcResult<pb::RecordProofsResponse> {
        let this = self.called(request.extensions(), "RecordProofs").await?;
        let recorded = Box::pin(this.backups.record_proofs(request.into_inner().snapshots)).await;
        answer(recorded.map(|()| pb::RecordProofsResponse::default()))
    }
}
