//! Members whose address has changed.
//!
//! The membership can change only with a quorum, which may need the moved member. So every ping
//! announces its sender's address, and members use what was announced.

use std::collections::BTreeMap;

use skep_wire::pb;
use tokio::sync::watch;

/// The addresses that members announced, this one included, by Raft ID.
#[derive(Debug, Default)]
pub struct Addresses(watch::Sender<BTreeMap<u64, String>>);

impl Addresses {
    /// Where to reach a member that the membership lists at `stored`.
    pub fn of(&self, id: u64, stored: &str) -> String {
        self.0.borrow().get(&id).map_or(stored, String::as_str).to_owned()
    }

    /// Records an announcement. Managers of release 0.1.0 announce an empty address.
    pub fn set(&self, id: u64, addr: &str) {
        if !addr.is_empty() && self.0.borrow().get(&id).is_none_or(|known| known != addr) {
            self.0.send_modify(|all| drop(all.insert(id, addr.to_owned())));
        }
    }

    /// Notifies of new addresses.
    pub fn watch(&self) -> watch::Receiver<BTreeMap<u64, String>> {
        self.0.subscribe()
    }

    pub(crate) fn list(&self) -> Vec<pb::Member> {
        let all = self.0.borrow();
        all.iter().map(|(id, addr)| pb::Member { id: *id, addr: addr.clone() }).collect()
    }

    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.send_if_modified(|all| {
            all.retain(|id, _| is_member(*id));
            false
        });
    }
}
