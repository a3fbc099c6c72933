//! Moves a running node to the machine's new address.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_api::{Error, Result};
use skep_worker::Parting;

use super::{Host, NodeAddresses};
use crate::swarm::{State, Swarm};

/// Reading the interfaces sends no packets.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// How often the node resolves its own name, besides after a change of its interfaces.
const RESOLVE_EVERY: Duration = Duration::from_secs(60);

/// Runs until the node fails to restart at a new address.
pub(crate) async fn follow_machine(swarm: &Arc<Swarm>) -> Error {
    let (mut last_host, mut resolved_at) = (None, Instant::now());
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let old = match &*swarm.state().await {
            State::Member(member) => member.place(),
            State::Outside | State::Locked(_) => continue,
        };
        let (host, mut new) = (Host::read(), old.clone());
        new.follow(&host);
        if last_host.as_ref() != Some(&host) || resolved_at.elapsed() >= RESOLVE_EVERY {
            new.resolve_name().await;
            (last_host, resolved_at) = (Some(host), Instant::now());
        }
        if new != old
            && let Err(error) = Box::pin(relocate(swarm, &old, new)).await
        {
            return error;
        }
    }
}

async fn relocate(swarm: &Arc<Swarm>, old: &NodeAddresses, new: NodeAddresses) -> Result<()> {
    let mut state = swarm.change_state().await;
    let State::Member(member) = &*state else { return Ok(()) };
    // A user's command came first.
    if member.place() != *old {
        return Ok(());
    }
    swarm.store_move(old, &new);
    member.advertise(new.clone()).await;
    if new.listen_addr != old.listen_addr {
        // Its sockets are bound to the old address.
        let unlock_key = member.manager().await.and_then(|manager| manager.unlock_key());
        member.stop(Parting::Returns).await;
        *state = State::Outside;
        *state = swarm.resume(new, unlock_key.as_ref()).await?;
    }
    Ok(())
}

impl Swarm {
    /// Stores a changed place. A full disk does not stop the node: it finds its address again next time.
    pub(crate) fn store_move(&self, old: &NodeAddresses, new: &NodeAddresses) {
        if (&old.advertise_addr, old.ip()) != (&new.advertise_addr, new.ip()) {
            tracing::info!(old = old.advertise_addr, new = new.advertise_addr, ip = %new.ip(), "this node has a new address");
        }
        if old != new
            && let Err(error) = self.machine().data_dir.remember(new)
        {
            tracing::warn!(%error, "this node's addresses were not stored");
        }
    }
}
