//! Restores a swarm from a backup, with this node as its only manager. Other nodes find it at a
//! former manager's address or through an announcement.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_api::{Availability, Error, ErrorKind, Id, Node, Result};
use skep_daemon::plugin::{Identity, NodeAddresses, Upload};
use skep_manager::{Backup, Genesis, Manager};
use skep_wire::pb;

use crate::dialer::Dialer;
use crate::membership::FullNode;
use crate::running::manager_config;

/// How long to wait for the backup's managers to show that they are alive. Live ones are nearby;
/// most are gone and never respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `swarm init --restore`.
pub(crate) struct Restore {
    pub(crate) file: Upload,
    pub(crate) key: String,
    pub(crate) advertise_addr: String,
    pub(crate) listen_addr: String,
    pub(crate) availability: Availability,
    pub(crate) keep_credentials: bool,
    /// For `skep backup restore`.
    pub(crate) rebuild: Option<pb::RebuildOptions>,
}

impl FullNode {
    /// Restores a swarm.
    pub(crate) async fn restore(&self, restore: Restore) -> Result<Id<Node>> {
        let mut state = self.swarm.change_state().await;
        state.refuse_member()?;
        let machine = self.swarm.machine();
        let (bound, mut place) =
            NodeAddresses::new(&restore.advertise_addr, &restore.listen_addr, &machine.config.join)
                .await?;
        let mut backup = Backup::open(restore.file, &restore.key).await?;
        backup.load_images(&machine.images).await?;
        backup.keeps_credentials = restore.keep_credentials;
        match restore.rebuild {
            // The old manager's data is lost, so this node must not pass for it.
            Some(options) => backup.rebuild = Some(options),
            None => place.node_id = backup.manager_at(place.ip()).unwrap_or(place.node_id),
        }
        let mut others = backup.managers();
        others.retain(|manager| *manager != place.advertise_addr);
        machine.data_dir.forget()?;
        let genesis = Genesis {
            description: self.swarm.description().clone(),
            advertise_addr: place.advertise_addr.clone(),
            availability: restore.availability,
            ..Genesis::default()
        };
        let dialer = Dialer::default();
        let config = manager_config(machine, place.node_id, &dialer, None);
        let manager = Manager::restore(config, backup, genesis).await?;
        let identity = match self.certify(&manager) {
            Ok(identity) => refuse_live_swarm(&identity, others).await.map(|()| identity),
            Err(error) => Err(error),
        };
        let identity = match identity {
            Ok(identity) => identity,
            Err(error) => {
                manager.shutdown().await;
                machine.data_dir.forget()?;
                return Err(error);
            }
        };
        dialer.set_identity(&identity);
        let node_id = place.node_id;
        *state = self.lead(place, identity, (manager, bound)).await?;
        Ok(node_id)
    }
}

/// Refuses to duplicate a live swarm, whose nodes would split between the two.
async fn refuse_live_swarm(identity: &Identity, managers: Vec<String>) -> Result<()> {
    let ask = async |manager: String| {
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, identity.connect(&manager)).await;
        // A manager certificate of this swarm is proof enough.
        matches!(answer, Ok(Ok(_))).then_some(manager)
    };
    let mut answers: FuturesUnordered<_> = managers.into_iter().map(ask).collect();
    while let Some(answer) = answers.next().await {
        let Some(manager) = answer else { continue };
        let message =
            format!("the swarm of this backup is still running: its manager at {manager} responds");
        return Err(Error::new(ErrorKind::FailedPrecondition, message).hint(
            "join it with `skep swarm join`. If it lost its quorum, `skep swarm init \
             --force-new-cluster` on a remaining manager keeps newer state than a backup. To \
             restore anyway, stop its managers first",
        ));
    }
    Ok(())
}
