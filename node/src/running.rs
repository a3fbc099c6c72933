//! The manager in a member's process: starting it, serving its port, and stopping it.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use futures_util::{Stream, StreamExt};
use skep_api::{Caller, Error, ErrorKind, Id, Node, Result, SecretBytes, essential_task};
use skep_daemon::plugin::{
    Bound, Identity, Machine, MemberContext, RETRY_MAX, Remotes, RunningManager, separate_channel,
};
use skep_manager::{Manager, ManagerConfig, NodeSeal};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::cipher::{node_seal, parse_unlock_key};
use crate::dialer::Dialer;
use crate::local_manager::Local;
use crate::port::{self, Port};
use crate::resolver::Resolver;
use crate::ui::Ui;

/// The config of this node's manager.
pub(crate) fn manager_config(
    machine: &Machine,
    node: Id<Node>,
    dialer: &Dialer,
    unlock_key: Option<&SecretBytes>,
) -> ManagerConfig {
    let images = Arc::new(Resolver {
        images: machine.images.clone(),
        #[cfg(feature = "compiler")]
        runtime: machine.runtime.clone(),
        #[cfg(feature = "compiler")]
        dialer: dialer.clone(),
    });
    let (dir, store) = (machine.data_dir.manager(), machine.images.clone());
    let dial = Arc::new(dialer.clone());
    ManagerConfig { dir, node, store, images, dial, unlock_key: unlock_key.cloned() }
}

/// Connects a manager that serves its port to the rest of the node.
pub(crate) fn attach(
    manager: Manager,
    port: Port,
    ui: Arc<Ui>,
    machine: &Machine,
    identity: &Arc<Identity>,
    remotes: &Arc<Remotes>,
) -> RunningManager {
    manager.report_disk_faults(machine.conditions.clone());
    manager.set_dns_hook(machine.config.acme_dns_hook.clone());
    let router = as_peer(manager.router(), identity.clone());
    remotes.set_own(Some(Box::new(move |stream, caller| {
        Box::pin(port::serve(stream, router.clone(), caller))
    })));
    let sealing = tokio::spawn(essential_task(keep_sealed(manager.node_seal(), identity.clone())));
    let pinging = tokio::spawn(essential_task(manager.ping_overdue_nodes()));
    let tasks = [sealing, pinging].map(AbortOnDropHandle::new);
    let (manager, remotes) = (Arc::new(manager), remotes.clone());
    let local = Arc::new(Local { manager: manager.clone(), ui, router: manager.router() });
    let stop = Box::pin(async move {
        manager.step_aside().await;
        remotes.set_own(None);
        drop(port);
        for task in tasks {
            task.abort();
            // It has ended either way.
            let _ = task.await;
        }
        manager.shutdown().await;
    });
    RunningManager { manager: local, stop }
}

/// Becomes a manager.
pub(crate) async fn promote(member: &MemberContext, ui: Arc<Ui>) -> Result<RunningManager> {
    let bound = Bound::new(member.place().listen_addr)?;
    manager_to_join(member)?;
    let asked = separate_channel(member.remotes.clone(), member.identity.clone());
    let unlock_key = match member.identity.seal_to_join(asked, parse_unlock_key).await {
        // The group may have no leader until this node is back in it.
        Err(_) if skep_manager::has_interrupted_join(&member.machine.data_dir.manager()) => {
            member.unlock_key.lock().await.clone()
        }
        result => result?,
    };
    member.unlock_key.lock().await.clone_from(&unlock_key);
    let dialer = Dialer::to(&member.identity);
    let config =
        manager_config(&member.machine, member.place().node_id, &dialer, unlock_key.as_ref());
    let (identity, mut port) = (member.identity.clone(), None);
    let serve = |router| port = Some(Port::open(bound, identity, router));
    // Asking for the unlock key has moved a manager that responds to the front of the list.
    let remote = manager_to_join(member)?;
    let manager = Manager::join(config, &member.place().advertise_addr, &remote, serve).await?;
    *member.unlock_key.lock().await = None;
    let port = port.ok_or_else(|| Error::internal("the manager did not start"))?;
    Ok(attach(manager, port, ui, &member.machine, &member.identity, &member.remotes))
}

/// The first known manager except this node, which is listed if it has lost its Raft log.
fn manager_to_join(member: &MemberContext) -> Result<String> {
    let own = member.place().advertise_addr;
    member.remotes.list().into_iter().find(|addr| *addr != own).ok_or_else(|| {
        Error::new(ErrorKind::Unavailable, "this node has no Raft log and knows no other manager")
            .hint("run `skep swarm leave --force`, then restore a backup with `skep swarm init --restore`")
    })
}

/// Keeps the node's key encrypted on disk while managers are autolocked.
async fn keep_sealed(seals: impl Stream<Item = Option<NodeSeal>>, identity: Arc<Identity>) {
    tokio::pin!(seals);
    while let Some(seal) = seals.next().await {
        while let Err(error) = identity.seal(seal.clone().map(node_seal)) {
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
