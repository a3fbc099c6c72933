//! The services behind the web UI.

use skep_wire::node_call::NodeTarget;
use skep_wire::pb::local_node_client::LocalNodeClient;
use skep_wire::{UserChannel, pb, user_channel};
use tonic::transport::Channel;

use crate::actions::Outcome;

/// Clients of the node's services. Cheap to clone: they share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    channel: UserChannel,
    /// Whether [`Self::perform`] only describes its write.
    pub(crate) is_dry_run: bool,
}

impl Api {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel: user_channel(channel, Default::default()), is_dry_run: false }
    }

    fn user_channel(&self) -> UserChannel {
        self.channel.clone()
    }

    /// A client of the node with this name, or else of this one.
    pub(crate) fn node_named(
        &self,
        node: Option<&str>,
    ) -> skep_api::Result<LocalNodeClient<UserChannel>> {
        Ok(NodeTarget::new(node)?.node(self.user_channel()))
    }

    /// Has the leader make a write, or its dry run.
    pub(crate) async fn perform(&self, call: pb::perform_request::Call) -> tonic::Result<Outcome> {
        let request = pb::PerformRequest { call: Some(call), dry_run: self.is_dry_run };
        let effects = Box::pin(self.control().perform(request)).await?.into_inner();
        let pb::Effects { changes, losses, warnings } = effects;
        Ok(Outcome { changes, losses, warnings, ..Outcome::default() })
    }

    skep_wire::user_clients!(pub(crate), {
        control: control_client::ControlClient;
        stacks: stacks_client::StacksClient;
        hosting: hosting_client::HostingClient;
        stores: stores_client::StoresClient;
        backups: backups_client::BackupsClient;
        operations: operations_client::OperationsClient;
        logs: logs_client::LogsClient;
        tasks: tasks_client::TasksClient;
        node: local_node_client::LocalNodeClient;
        node_control: node_control_client::NodeControlClient;
    });
}
