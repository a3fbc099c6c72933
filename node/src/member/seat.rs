//! The manager in a member's process: starting it, serving its port, and stopping it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use futures_util::{Stream, StreamExt};
use skep_api::{Caller, Error, ErrorKind, Result, SecretBytes, abort_on_panic};
use skep_manager::{Manager, NodeSeal};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{Common, Member, RETRY_MAX};
use crate::dialer::Dialer;
use crate::identity::Identity;
use crate::port::{Bound, Port};
use crate::remotes::{self, Remotes};
use crate::routes::Part;
use crate::swarm::Machine;

/// How often the leader contacts lost nodes and probes new ones. A node that is off costs a packet.
const CONTACT_EVERY: Duration = Duration::from_secs(5);

/// A manager that has started, and the port that it is to serve.
pub(crate) type OwnManager = (Manager, Bound);

/// The manager in this process, and its port.
pub(super) struct RunningManager {
    manager: Arc<Manager>,
    port: Port,
    /// Encrypts the node's key for autolock.
    sealing: AbortOnDropHandle<()>,
    pinging: AbortOnDropHandle<()>,
}

impl RunningManager {
    pub(super) fn open(
        (manager, bound): OwnManager,
        machine: &Machine,
        identity: &Arc<Identity>,
        remotes: &Remotes,
    ) -> Self {
        let port = bound.serve(identity.clone(), manager.router());
        manager.report_disk_faults(machine.conditions.clone());
        manager.set_dns_hook(machine.options.acme_dns_hook.clone());
        Self::take(manager, port, identity, remotes)
    }

    pub(super) fn part(&self) -> Part {
        Part::Manager(self.manager.clone())
    }

    pub(super) fn is_only_manager(&self) -> bool {
        self.manager.view().nodes().filter(|node| node.seat.is_some()).count() < 2
    }

    fn take(manager: Manager, port: Port, identity: &Arc<Identity>, remotes: &Remotes) -> Self {
        remotes.set_own(Some(as_peer(manager.router(), identity.clone())));
        let sealing = keep_sealed(manager.node_seal(), identity.clone());
        let sealing = AbortOnDropHandle::new(tokio::spawn(abort_on_panic(sealing)));
        let pinging = tokio::spawn(abort_on_panic(manager.ping_overdue_nodes()));
        Self { manager: Arc::new(manager), port, sealing, pinging: AbortOnDropHandle::new(pinging) }
    }

    /// Transfers leadership and stops.
    pub(super) async fn give_up(self, remotes: &Remotes) {
        self.manager.step_aside().await;
        remotes.set_own(None);
        drop(self.port);
        for task in [self.sealing, self.pinging] {
            task.abort();
            // It has ended either way.
            let _ = task.await;
        }
        self.manager.shutdown().await;
    }
}

impl Member {
    /// Provides the key that opens the database of an interrupted join.
    pub(crate) async fn resume_join_with(&self, unlock_key: Option<&SecretBytes>) {
        *self.common.unlock_key.lock().await = unlock_key.cloned();
    }

    /// The manager in this process.
    pub(crate) async fn manager(&self) -> Option<Arc<Manager>> {
        self.common.seat.lock().await.as_ref().map(|seat| seat.manager.clone())
    }

    /// The key that unlocked this node's manager.
    pub(crate) async fn unlock_key(&self) -> Option<SecretBytes> {
        self.manager().await?.unlock_key()
    }
}

impl Common {
    /// Becomes a manager.
    pub(super) async fn start_own_manager(&self) -> Result<RunningManager> {
        let bound = Bound::new(self.place().listen_addr)?;
        self.manager_to_join()?;
        let asked = remotes::separate_channel(self.remotes.clone(), self.identity.clone());
        let unlock_key = match self.identity.seal_to_join(asked).await {
            // The group may have no leader until this node is back in it.
            Err(_) if skep_manager::has_interrupted_join(&self.machine.folder.manager()) => {
                self.unlock_key.lock().await.clone()
            }
            told => told?,
        };
        self.unlock_key.lock().await.clone_from(&unlock_key);
        let dialer = Dialer::to(&self.identity);
        let config =
            self.machine.manager_config(self.place().node_id, &dialer, unlock_key.as_ref());
        let (identity, mut port) = (self.identity.clone(), None);
        let serve = |router| port = Some(bound.serve(identity, router));
        // Asking for the unlock key has moved a manager that responds to the front of the list.
        let remote = self.manager_to_join()?;
        let manager = Manager::join(config, &self.place().advertise_addr, &remote, serve).await?;
        *self.unlock_key.lock().await = None;
        let port = port.ok_or_else(|| Error::internal("the manager did not start"))?;
        manager.report_disk_faults(self.machine.conditions.clone());
        manager.set_dns_hook(self.machine.options.acme_dns_hook.clone());
        Ok(RunningManager::take(manager, port, &self.identity, &self.remotes))
    }

    /// The first known manager except this node, which is listed if it has lost its Raft log.
    fn manager_to_join(&self) -> Result<String> {
        let own = self.place().advertise_addr;
        self.remotes.list().into_iter().find(|addr| *addr != own).ok_or_else(|| {
            Error::new(ErrorKind::Unavailable, "this node has no Raft log and knows no other manager")
                .hint("run `skep swarm leave --force`, then restore a backup with `skep swarm init --restore`")
        })
    }

    /// Returns when the manager stops participating.
    pub(super) async fn manager_failed(&self) -> Error {
        let manager = self.seat.lock().await.as_ref().map(|seat| seat.manager.clone());
        match manager {
            Some(manager) => manager.failed().await,
            None => std::future::pending().await,
        }
    }
}

/// While this node leads: tells lost nodes where it is, because they may know no remaining manager, and
/// probes the mesh ports of the others. The first round starts before lost nodes' tasks are rescheduled.
/// Any manager also lets the swarm's calendar correct the time at which it validates certificates.
pub(super) async fn contact_nodes(common: Arc<Common>) {
    let mut seated = common.seated.subscribe();
    while seated.wait_for(|seated| *seated).await.is_ok() {
        let manager = common.seat.lock().await.as_ref().map(|seat| seat.manager.clone());
        if let Some(manager) = manager {
            if let Some(date) = manager.certificate_date() {
                common.identity.lower_time(date);
            }
            common
                .worker
                .tell_manager(manager.lost_nodes(), common.place().addressing.resolved)
                .await;
            manager.record_mesh_probes(&common.worker.probe_mesh(manager.mesh_probes_due()).await);
        }
        sleep(CONTACT_EVERY).await;
    }
}

/// Keeps the node's key encrypted on disk while managers are autolocked.
async fn keep_sealed(seals: impl Stream<Item = Option<NodeSeal>>, identity: Arc<Identity>) {
    tokio::pin!(seals);
    while let Some(seal) = seals.next().await {
        while let Err(error) = identity.seal(seal.clone()) {
            tracing::error!(%error, "the node's key was not encrypted");
            sleep(RETRY_MAX).await;
        }
    }
}

/// The manager's services for its own node's worker, under the current certificate.
fn as_peer(router: Router, identity: Arc<Identity>) -> Router {
    router.layer(from_fn(move |mut request: Request, next: Next| {
        request.extensions_mut().insert(Caller::Node(identity.current().peer));
        next.run(request)
    }))
}
