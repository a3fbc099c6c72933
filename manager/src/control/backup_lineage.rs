//! The service for the branches, flaws and restore checks of backups, and for saving single items.

use skep_api::Result;
use skep_manager_core::backup::BackupSettings;
use skep_wire::{pb, to_status};
use tonic::Request;

use super::continuous_backup::BackupService;
use crate::continuous_backup::disabled;
use crate::response::{RpcResult, answer};

impl BackupService {
    /// The first call flushes the stores, unless there is nothing to save.
    pub(super) async fn save(&self, request: pb::SaveDataRequest) -> Result<pb::SaveProgress> {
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

impl BackupService {
    pub(crate) async fn declare_origin(
        &self,
        request: Request<pb::OriginDeclaration>,
    ) -> RpcResult<pb::OriginVerdict> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let verdict = Box::pin(self.backups.declare(node, request.into_inner())).await;
        answer(verdict)
    }

    pub(crate) async fn report_flaws(
        &self,
        request: Request<pb::VolumeFlaws>,
    ) -> RpcResult<pb::ReportFlawsResponse> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let noted = self.backups.note_flaws(node, request.into_inner()).await;
        answer(noted.map(|()| pb::ReportFlawsResponse::default()))
    }

    pub(crate) async fn save_data(
        &self,
        request: Request<pb::SaveDataRequest>,
    ) -> RpcResult<pb::SaveProgress> {
        let this = self.called(request.extensions(), "SaveData").await?;
        answer(Box::pin(this.save(request.into_inner())).await)
    }

    pub(crate) async fn get_lineage(
        &self,
        request: Request<pb::GetLineageRequest>,
    ) -> RpcResult<pb::LineageStatus> {
        let this = self.called(request.extensions(), "GetLineage").await?;
        let mut status = this.backups.lineage();
        if request.get_ref().with_history {
            status.histories = Box::pin(this.backups.histories()).await;
        }
        answer(Ok(status))
    }

    pub(crate) async fn accept_branch(
        &self,
        request: Request<pb::AcceptBranchRequest>,
    ) -> RpcResult<pb::AcceptBranchResponse> {
        let this = self.called(request.extensions(), "AcceptBranch").await?;
        let accepted = Box::pin(this.backups.accept_branch(request.into_inner())).await;
        answer(accepted.map(|()| pb::AcceptBranchResponse::default()))
    }

    pub(crate) async fn record_proofs(
        &self,
        request: Request<pb::RecordProofsRequest>,
    ) -> RpcResult<pb::RecordProofsResponse> {
        let this = self.called(request.extensions(), "RecordProofs").await?;
        let recorded = Box::pin(this.backups.record_proofs(request.into_inner().snapshots)).await;
        answer(recorded.map(|()| pb::RecordProofsResponse::default()))
    }
}
