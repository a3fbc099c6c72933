//! The services behind the web UI.

use skep_wire::pb::backups_client::BackupsClient;
use skep_wire::pb::control_client::ControlClient;
use skep_wire::pb::invitations_client::InvitationsClient;
use skep_wire::pb::logs_client::LogsClient;
use skep_wire::pb::node_control_client::NodeControlClient;
use skep_wire::pb::problems_client::ProblemsClient;
use skep_wire::pb::projects_client::ProjectsClient;
use skep_wire::pb::retained_logs_client::RetainedLogsClient;
use skep_wire::pb::revisions_client::RevisionsClient;
use skep_wire::pb::rollouts_client::RolloutsClient;
use skep_wire::pb::routes_client::RoutesClient;
use skep_wire::pb::shared_images_client::SharedImagesClient;
use skep_wire::pb::sources_client::SourcesClient;
use skep_wire::pb::stack_expiries_client::StackExpiriesClient;
use skep_wire::pb::store_catalog_client::StoreCatalogClient;
use skep_wire::pb::store_data_client::StoreDataClient;
use skep_wire::pb::store_replication_client::StoreReplicationClient;
use skep_wire::pb::stores_client::StoresClient;
use skep_wire::pb::tenant_templates_client::TenantTemplatesClient;
use skep_wire::pb::tenants_client::TenantsClient;
use skep_wire::pb::web_ui_client::WebUiClient;
use skep_wire::{ANSWER_BYTES_MAX, UserChannel, user_channel};
use tonic::transport::Channel;

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api(UserChannel);

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        Self(user_channel(channel, None))
    }

    /// The swarm's service.
    pub(crate) fn control(&self) -> ControlClient<UserChannel> {
        ControlClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// This node's service.
    pub(crate) fn node(&self) -> NodeControlClient<UserChannel> {
        NodeControlClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn problems(&self) -> ProblemsClient<UserChannel> {
        ProblemsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn projects(&self) -> ProjectsClient<UserChannel> {
        ProjectsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn revisions(&self) -> RevisionsClient<UserChannel> {
        RevisionsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn rollouts(&self) -> RolloutsClient<UserChannel> {
        RolloutsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn routes(&self) -> RoutesClient<UserChannel> {
        RoutesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn tenants(&self) -> TenantsClient<UserChannel> {
        TenantsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn backups(&self) -> BackupsClient<UserChannel> {
        BackupsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn loans(&self) -> skep_wire::pb::loans_client::LoansClient<UserChannel> {
        skep_wire::pb::loans_client::LoansClient::new(self.0.clone())
    }

    pub(crate) fn invitations(&self) -> InvitationsClient<UserChannel> {
        InvitationsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn shared_images(&self) -> SharedImagesClient<UserChannel> {
        SharedImagesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn sources(&self) -> SourcesClient<UserChannel> {
        SourcesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn stack_expiries(&self) -> StackExpiriesClient<UserChannel> {
        StackExpiriesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn store_catalog(&self) -> StoreCatalogClient<UserChannel> {
        StoreCatalogClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn store_data(&self) -> StoreDataClient<UserChannel> {
        StoreDataClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn store_replication(&self) -> StoreReplicationClient<UserChannel> {
        StoreReplicationClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn stores(&self) -> StoresClient<UserChannel> {
        StoresClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn tenant_templates(&self) -> TenantTemplatesClient<UserChannel> {
        TenantTemplatesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn web_ui(&self) -> WebUiClient<UserChannel> {
        WebUiClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// What tasks wrote, including removed ones.
    pub(crate) fn retained_logs(&self) -> RetainedLogsClient<UserChannel> {
        RetainedLogsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// What tasks wrote.
    pub(crate) fn logs(&self) -> LogsClient<UserChannel> {
        LogsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }
}
