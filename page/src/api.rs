//! The services behind the page.

use skep_wire::ANSWER_BYTES_MAX;
use skep_wire::pb::control_client::ControlClient;
use skep_wire::pb::logs_client::LogsClient;
use skep_wire::pb::node_control_client::NodeControlClient;
use skep_wire::pb::routes_client::RoutesClient;
use skep_wire::pb::tenants_client::TenantsClient;
use tonic::transport::Channel;

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api(Channel);

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        Self(channel)
    }

    /// The swarm's service.
    pub(crate) fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// This node's service.
    pub(crate) fn node(&self) -> NodeControlClient<Channel> {
        NodeControlClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn routes(&self) -> RoutesClient<Channel> {
        RoutesClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn tenants(&self) -> TenantsClient<Channel> {
        TenantsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// What tasks wrote.
    pub(crate) fn logs(&self) -> LogsClient<Channel> {
        LogsClient::new(self.0.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }
}
