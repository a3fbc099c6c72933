//! The services behind the gateway.

use skep_wire::node_call::NodeTarget;
use skep_wire::pb::local_node_client::LocalNodeClient;
use skep_wire::{UserChannel, pb, user_channel};
use tonic::transport::Channel;

use crate::failure::Failure;

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api(UserChannel, NodeTarget);

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        Self(user_channel(channel, Default::default()), NodeTarget::default())
    }

    /// Clients whose [`Self::node`] is the one with this name, if there is one.
    pub(crate) fn on_node(self, node: Option<&String>) -> Result<Self, Failure> {
        let target = NodeTarget::new(node.map(String::as_str));
        Ok(Self(self.0, target.map_err(|error| Failure::invalid(error.message))?))
    }

    pub(crate) fn node(&self) -> LocalNodeClient<UserChannel> {
        self.1.node(self.user_channel())
    }

    fn user_channel(&self) -> UserChannel {
        self.0.clone()
    }

    skep_wire::user_clients!(pub(crate), {
        control: control_client::ControlClient;
        logs: logs_client::LogsClient;
        tasks: tasks_client::TasksClient;
        local_tasks: local_tasks_client::LocalTasksClient;
        node_control: node_control_client::NodeControlClient;
    });

    /// The stored swarm object.
    pub(crate) async fn cluster(&self) -> Result<pb::Cluster, Failure> {
        let answer = self.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        Ok(answer
            .cluster
            .ok_or(skep_wire::WireError::Missing { field: "GetClusterResponse.cluster" })?)
    }

    /// This node's information.
    pub(crate) async fn info(&self) -> Result<pb::InfoResponse, Failure> {
        Ok(self.node_control().info(pb::InfoRequest {}).await?.into_inner())
    }
}

/// Converts a required message.
pub(crate) fn required<P, D>(field: &'static str, message: Option<P>) -> Result<D, Failure>
where
    D: TryFrom<P, Error = skep_wire::WireError>,
{
    Ok(message.ok_or(skep_wire::WireError::Missing { field })?.try_into()?)
}
