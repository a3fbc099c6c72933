//! Adds the manager, Docker's API and the web UI to the daemon.

use std::sync::Arc;

use futures_util::TryStreamExt;
use skep_api::{ClusterSpec, Result, SecretBytes};
use skep_daemon::NodeConfig;
use skep_daemon::plugin::{
    Created, Machine, MemberContext, NodeAddresses, NodeSeal, Plugin, Routes, RunningManager,
    State, Swarm, add_local_tasks, availability, sent,
};
use skep_wire::{pb, to_status};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::service::Routes as Services;

use crate::membership::{FullNode, Init};
use crate::restore::Restore;
use crate::ui::Ui;
use crate::{cipher, rebuild, running};

pub(crate) fn install(
    config: &NodeConfig,
    routes: &Routes,
    stop: &CancellationToken,
) -> Result<Box<dyn Plugin>> {
    let ui = Arc::new(Ui::new(config, routes, stop)?);
    routes.set_http(ui.pages.clone(), skep_gateway::router);
    Ok(Box::new(Full { ui }))
}

struct Full {
    ui: Arc<Ui>,
}

impl Full {
    fn node(&self, swarm: &Arc<Swarm>) -> FullNode {
        FullNode { swarm: swarm.clone(), ui: self.ui.clone() }
    }
}

#[skep_async_impl::async_impl]
impl Plugin for Full {
    async fn listen(&self) -> Result<()> {
        self.ui.open_configured().await
    }

    fn add_services(&self, swarm: &Arc<Swarm>, services: Services) -> Services {
        add_local_tasks(swarm, services).add_service(rebuild::server(self.node(swarm)))
    }

    async fn init(&self, swarm: &Arc<Swarm>, request: pb::InitSwarmRequest) -> Created {
        let node_id = if request.force_new_cluster {
            self.node(swarm).force_new_cluster(&request.advertise_addr, &request.listen_addr).await
        } else {
            let spec = request.spec.map(ClusterSpec::try_from).transpose()?;
            let init = Init {
                availability: availability(request.availability)?,
                advertise_addr: request.advertise_addr,
                listen_addr: request.listen_addr,
                spec: spec.unwrap_or_default(),
            };
            self.node(swarm).init(init).await
        };
        node_id.map_err(|error| to_status(&error))
    }

    async fn restore(
        &self,
        swarm: &Arc<Swarm>,
        mut stream: Streaming<pb::RestoreSwarmRequest>,
    ) -> Created {
        let first = stream.message().await?.unwrap_or_default();
        let restore = Restore {
            availability: availability(first.availability)?,
            file: sent(first.data, stream.map_ok(|message| message.data)),
            key: first.key,
            advertise_addr: first.advertise_addr,
            listen_addr: first.listen_addr,
            keep_credentials: first.keep_credentials,
            rebuild: None,
        };
        self.node(swarm).restore(restore).await.map_err(|error| to_status(&error))
    }

    async fn resume(
        &self,
        swarm: &Arc<Swarm>,
        place: NodeAddresses,
        unlock_key: Option<&SecretBytes>,
    ) -> Result<State> {
        self.node(swarm).resume(place, unlock_key).await
    }

    async fn unlock(&self, swarm: &Arc<Swarm>, key: &str) -> Result<()> {
        self.node(swarm).unlock(key).await
    }

    fn parse_unlock_key(&self, text: &str) -> Result<(SecretBytes, Option<NodeSeal>)> {
        cipher::parse_unlock_key(text)
    }

    async fn promote(&self, member: &MemberContext) -> Result<RunningManager> {
        running::promote(member, self.ui.clone()).await
    }

    fn discard_log(&self, machine: &Machine) -> Result<()> {
        skep_manager::discard_log(&machine.data_dir.manager())
    }
}
