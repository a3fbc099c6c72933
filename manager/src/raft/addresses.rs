//! Stores the addresses that moved members have announced, in the membership and in their nodes.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{RaftSeat, Result};
use skep_wire::pb;
use tokio_util::sync::CancellationToken;

use super::Group;

const RETRY_AFTER: Duration = Duration::from_secs(5);

impl Group {
    /// Stores announced addresses until `end`. Runs on the leader.
    pub(crate) async fn follow_addresses(self: Arc<Self>, end: CancellationToken) {
        let mut announced = self.shell().addresses.watch();
        let following = async {
            loop {
                let is_stored = self.store_addresses().await;
                tokio::select! {
                    _ = announced.changed() => {}
                    () = tokio::time::sleep(RETRY_AFTER), if !is_stored => {}
                }
            }
        };
        end.run_until_cancelled(Box::pin(following)).await;
    }

    /// Returns whether the membership and the nodes have all current addresses.
    pub(crate) async fn store_addresses(&self) -> bool {
        let _turn = self.changes.lock().await;
        let mut is_stored = true;
        for member in self.members() {
            if let Err(error) = self.store_address(&member).await {
                tracing::warn!(old = member.addr, %error, "a manager's new address was not stored");
                is_stored = false;
            }
        }
        is_stored
    }

    async fn store_address(&self, stored: &pb::Member) -> Result<()> {
        let raft_id = stored.id;
        let own = self.shell();
        let Some(node) = self.node_of(raft_id) else { return Ok(()) };
        let addr = own.addresses.of(raft_id, &stored.addr);
        if addr != stored.addr {
            if raft_id != own.id {
                self.dial_back(raft_id, &addr).await?;
            }
            self.check_entry_space(0)?;
            self.put_member(raft_id, &addr).await?;
            tracing::info!(%node, old = stored.addr, new = addr, "a manager has a new address");
        }
        let seat = self.reader.view().node(node).and_then(|node| node.seat.clone());
        if seat.is_some_and(|seat| seat.raft_id == raft_id) {
            self.write_member(node, Some(RaftSeat { raft_id, addr })).await?;
        }
        Ok(())
    }
}
