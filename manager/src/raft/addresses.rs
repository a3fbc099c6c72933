//! Members whose address has changed.
//!
//! The membership can change only with a quorum, which may need the moved member. So every ping announces
//! its sender's address, members use what was announced, and the leader stores it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{RaftSeat, Result};
use skep_wire::pb;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Group, no_leader};

const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The addresses that members announced, this one included, by Raft id.
#[derive(Debug, Default)]
pub(crate) struct Addresses(watch::Sender<BTreeMap<u64, String>>);

impl Addresses {
    /// Where to reach a member that the membership lists at `stored`.
    pub(super) fn of(&self, id: u64, stored: &str) -> String {
        self.0.borrow().get(&id).map_or(stored, String::as_str).to_owned()
    }

    /// Released managers announce an empty address.
    pub(crate) fn set(&self, id: u64, addr: &str) {
        if !addr.is_empty() && self.0.borrow().get(&id).is_none_or(|known| known != addr) {
            self.0.send_modify(|all| drop(all.insert(id, addr.to_owned())));
        }
    }

    pub(super) fn list(&self) -> Vec<pb::Member> {
        self.0
            .borrow()
            .iter()
            .map(|(id, addr)| pb::Member { id: *id, addr: addr.clone() })
            .collect()
    }

    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.send_if_modified(|all| {
            all.retain(|id, _| is_member(*id));
            false
        });
    }
}

impl Group {
    /// Stores announced addresses until `end`. Runs on the leader.
    pub(crate) async fn follow_addresses(self: Arc<Self>, end: CancellationToken) {
        let mut announced = self.member.addresses.0.subscribe();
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
        let (raft_id, own) = (stored.id, &self.member);
        let Some(node) = self.node_of(raft_id) else { return Ok(()) };
        let addr = own.addresses.of(raft_id, &stored.addr);
        if addr != stored.addr {
            if raft_id != own.id {
                self.dial_back(raft_id, &addr).await?;
            }
            self.check_entry_space(0)?;
            self.put_member(self.raft().ok_or_else(no_leader)?, raft_id, &addr).await?;
            tracing::info!(%node, old = stored.addr, new = addr, "a manager has a new address");
        }
        let seat = self.reader.view().node(node).and_then(|node| node.seat.clone());
        if seat.is_some_and(|seat| seat.raft_id == raft_id) {
            self.write_seat(node, Some(RaftSeat { raft_id, addr })).await?;
        }
        Ok(())
    }
}
