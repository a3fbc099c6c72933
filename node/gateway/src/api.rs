//! The services behind the gateway.

use skep_wire::pb::archive_paths_client::ArchivePathsClient;
use skep_wire::pb::archives_client::ArchivesClient;
use skep_wire::pb::control_client::ControlClient;
use skep_wire::pb::local_tasks_client::LocalTasksClient;
use skep_wire::pb::logs_client::LogsClient;
use skep_wire::pb::node_control_client::NodeControlClient;
use skep_wire::pb::task_streams_client::TaskStreamsClient;
use skep_wire::{UserChannel, pb, user_channel};
use tonic::transport::Channel;

use crate::failure::Failure;

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    control: ControlClient<UserChannel>,
    node: NodeControlClient<UserChannel>,
    logs: LogsClient<UserChannel>,
    channel: UserChannel,
}

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        let channel = user_channel(channel, None);
        let max = skep_wire::ANSWER_BYTES_MAX;
        Self {
            control: ControlClient::new(channel.clone()).max_decoding_message_size(max),
            node: NodeControlClient::new(channel.clone()).max_decoding_message_size(max),
            logs: LogsClient::new(channel.clone()).max_decoding_message_size(max),
            channel,
        }
    }

    /// The swarm's service.
    pub(crate) fn control(&self) -> ControlClient<UserChannel> {
        self.control.clone()
    }

    /// This node's service.
    pub(crate) fn node(&self) -> NodeControlClient<UserChannel> {
        self.node.clone()
    }

    /// The log service.
    pub(crate) fn logs(&self) -> LogsClient<UserChannel> {
        self.logs.clone()
    }

    /// This node's own view of its tasks.
    pub(crate) fn local_tasks(&self) -> LocalTasksClient<UserChannel> {
        let client = LocalTasksClient::new(self.channel.clone());
        client.max_decoding_message_size(skep_wire::ANSWER_BYTES_MAX)
    }

    /// The service that extracts archives into this node's tasks.
    pub(crate) fn archives(&self) -> ArchivesClient<UserChannel> {
        ArchivesClient::new(self.channel.clone())
    }

    /// The service that reads their paths.
    pub(crate) fn archive_paths(&self) -> ArchivePathsClient<UserChannel> {
        ArchivePathsClient::new(self.channel.clone())
    }

    /// The service that runs commands in the tasks of any node.
    pub(crate) fn task_streams(&self) -> TaskStreamsClient<UserChannel> {
        TaskStreamsClient::new(self.channel.clone())
    }

    /// The stored swarm object.
    pub(crate) async fn cluster(&self) -> Result<pb::Cluster, Failure> {
        let answer = self.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        Ok(answer
            .cluster
            .ok_or(skep_wire::WireError::Missing { field: "GetClusterResponse.cluster" })?)
    }

    /// This node's information.
    pub(crate) async fn info(&self) -> Result<pb::InfoResponse, Failure> {
        Ok(self.node().info(pb::InfoRequest {}).await?.into_inner())
    }
}

/// Converts a required message.
pub(crate) fn required<P, D>(field: &'static str, message: Option<P>) -> Result<D, Failure>
where
    D: TryFrom<P, Error = skep_wire::WireError>,
{
    Ok(message.ok_or(skep_wire::WireError::Missing { field })?.try_into()?)
}
