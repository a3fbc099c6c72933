//! The services behind the web UI.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use skep_api::LossesFirst;
use skep_wire::{ANSWER_BYTES_MAX, UserChannel, pb, to_status, user_channel};
use tonic::transport::Channel;

use crate::failure::{Failure, refused};

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    channel: UserChannel,
    /// Set if an update is to respond with its losses first. It becomes true once one has.
    announcement: Option<Arc<AtomicBool>>,
}

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel: user_channel(channel, None), announcement: None }
    }

    fn user_channel(&self) -> UserChannel {
        self.channel.clone()
    }

    /// Clients for one request, whose update is left out if it `asks` first and gives anything up.
    pub(crate) fn announcing(self, asks: bool) -> Self {
        Self { announcement: asks.then(Arc::default), ..self }
    }

    /// Whether an update was left out, so that its warnings are its losses.
    pub(crate) fn has_announced(&self) -> bool {
        self.announcement.as_ref().is_some_and(|it| it.load(Relaxed))
    }

    /// Returns the warnings.
    pub(crate) async fn update_service(
        &self,
        request: pb::UpdateServiceRequest,
    ) -> tonic::Result<Vec<String>> {
        let mut request = tonic::Request::new(request);
        if self.announcement.is_some() {
            let asked = skep_wire::add_record(request.metadata_mut(), &LossesFirst::default());
            asked.map_err(|error| to_status(&error))?;
        }
        let response = self.control().update_service(request).await?;
        let mark =
            skep_wire::records_of(response.metadata()).and_then(|it| it.get::<LossesFirst>());
        let is_made = mark.map_err(|error| to_status(&error))?.is_some();
        self.announcement.iter().for_each(|it| it.store(is_made, Relaxed));
        Ok(response.into_inner().warnings)
    }

    skep_wire::user_clients!(pub(crate), {
        /// The swarm's service.
        control: control_client::ControlClient, ANSWER_BYTES_MAX;
        /// This node's service.
        node: node_control_client::NodeControlClient, ANSWER_BYTES_MAX;
        commands: commands_client::CommandsClient;
        task_streams: task_streams_client::TaskStreamsClient;
        problems: problems_client::ProblemsClient, ANSWER_BYTES_MAX;
        projects: projects_client::ProjectsClient, ANSWER_BYTES_MAX;
        revisions: revisions_client::RevisionsClient, ANSWER_BYTES_MAX;
        rollouts: rollouts_client::RolloutsClient, ANSWER_BYTES_MAX;
        routes: routes_client::RoutesClient, ANSWER_BYTES_MAX;
        targets: targets_client::TargetsClient, ANSWER_BYTES_MAX;
        tenants: tenants_client::TenantsClient, ANSWER_BYTES_MAX;
        backups: backups_client::BackupsClient, ANSWER_BYTES_MAX;
        backup_lineage: backup_lineage_client::BackupLineageClient, ANSWER_BYTES_MAX;
        volume_moves: volume_moves_client::VolumeMovesClient, ANSWER_BYTES_MAX;
        loans: loans_client::LoansClient;
        invitations: invitations_client::InvitationsClient, ANSWER_BYTES_MAX;
        shared_images: shared_images_client::SharedImagesClient, ANSWER_BYTES_MAX;
        sources: sources_client::SourcesClient, ANSWER_BYTES_MAX;
        stack_expiries: stack_expiries_client::StackExpiriesClient, ANSWER_BYTES_MAX;
        store_catalog: store_catalog_client::StoreCatalogClient, ANSWER_BYTES_MAX;
        store_data: store_data_client::StoreDataClient, ANSWER_BYTES_MAX;
        store_replication: store_replication_client::StoreReplicationClient, ANSWER_BYTES_MAX;
        stores: stores_client::StoresClient, ANSWER_BYTES_MAX;
        tenant_templates: tenant_templates_client::TenantTemplatesClient, ANSWER_BYTES_MAX;
        web_ui: web_ui_client::WebUiClient, ANSWER_BYTES_MAX;
        /// What tasks wrote, including removed ones.
        retained_logs: retained_logs_client::RetainedLogsClient, ANSWER_BYTES_MAX;
        /// What tasks wrote.
        logs: logs_client::LogsClient, ANSWER_BYTES_MAX;
    });
}
