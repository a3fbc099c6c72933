//! The service for the branches, flaws and restore checks of backups, and for saving single items.

use skep_api::Result;
use skep_manager_core::backup::BackupSettings;
use skep_wire::{pb, to_status};
use tonic::Request;
use tonic::service::Routes;

use super::continuous_backup::BackupService;
use crate::continuous_backup::disabled;
use crate::response::{RpcResult, answer};

impl BackupService {
    /// Adds the leader's services for backups.
    pub(crate) fn add_to(self, routes: Routes) -> Routes {
        routes
            .add_service(pb::backup_lineage_server::BackupLineageServer::new(self.clone()))
            .add_service(pb::backup_coverage_server::BackupCoverageServer::new(self.clone()))
            .add_service(pb::backup_broker_server::BackupBrokerServer::new(self.backups.clone()))
            .add_service(pb::volume_moves_server::VolumeMovesServer::new(self.clone()))
            .add_service(pb::volume_removals_server::VolumeRemovalsServer::new(self.clone()))
            .add_service(self.restores_server())
            .add_service(pb::backups_server::BackupsServer::new(self))
    }

    /// The first call flushes the stores, unless there is nothing to save.
    async fn save(&self, request: pb::SaveDataRequest) -> Result<pb::SaveProgress> {
        let view = self.control.view();
        BackupSettings::active(&view).ok_or_else(disabled)?;
        let mut progress = self.backups.unsaved(&request).await?;
        if request.requested_ns == 0 && !progress.pending.is_empty() {
            let date = self.control.0.group.reader().date();
            let flushed = self.control.0.write(|view, _| {
                let mut settings = BackupSettings::of(view).ok_or_else(disabled)?.clone();
                settings.flush(date);
                Ok((vec![settings.admit_put(view)?], settings.last_flush()))
            });
            progress.requested_ns = flushed.await?.as_nanos();
        }
        Ok(progress)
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
        answer(verdict)
    }

    async fn report_flaws(
        &self,
        request: Request<pb::VolumeFlaws>,
    ) -> RpcResult<pb::ReportFlawsResponse> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let noted = self.backups.note_flaws(node, request.into_inner()).await;
        answer(noted.map(|()| pb::ReportFlawsResponse::default()))
    }

    async fn save_data(
        &self,
        request: Request<pb::SaveDataRequest>,
    ) -> RpcResult<pb::SaveProgress> {
        let this = self.called(request.extensions(), "SaveData").await?;
        answer(Box::pin(this.save(request.into_inner())).await)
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
