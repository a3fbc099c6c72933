//! The receiving side of a task's datagram sockets.
//!
//! Each socket tracks reply paths in LRU tables. A reply to a datagram sent to a virtual address
//! appears to come from that address, whichever task received it. A task can reply to any recent
//! sender: another task, even one that managers have not listed yet, or an external client, through
//! the published port that it used.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use skep_api::{Id, Node, Task};
use skep_runtime::{Datagram, InboxHandle};
use tokio::net::UdpSocket;

use super::Member;
use crate::mesh::To;

/// The most virtual addresses tracked per socket; the least recent is then balanced again.
const FLOWS_MAX: usize = 256;
/// The most senders that a socket can reply to; the least recent is evicted.
const SENDERS_MAX: usize = 4096;
/// How long after its last datagram a sender can get replies, as in Linux's connection tracking.
pub(crate) const CLIENT_IDLE: Duration = Duration::from_secs(120);

/// A datagram socket of a task.
pub(super) struct Port {
    pub(super) inbox: InboxHandle,
    flows: Table<SocketAddr, Flow>,
    senders: Table<SocketAddr, Sender>,
}

/// The task that receives this socket's datagrams to a virtual address.
#[derive(Clone, Copy)]
pub(super) struct Flow {
    pub(super) task: Id<Task>,
    /// The task's own address.
    pub(super) real: SocketAddr,
}

/// A datagram's sender.
#[derive(Clone)]
enum Sender {
    /// A task, to this address.
    Task { member: Weak<Member>, asked: SocketAddr },
    /// An external client with this address, at a published port.
    Client { entrance: Weak<UdpSocket>, addr: SocketAddr },
    /// A task or client of another node, with its reply path.
    Remote { node: Id<Node>, back: To },
}

/// The reply path to a sender.
pub(super) enum ReplyPath {
    Task { member: Arc<Member>, asked: SocketAddr },
    Client { entrance: Arc<UdpSocket>, addr: SocketAddr },
    Remote { node: Id<Node>, back: To },
}

impl Port {
    pub(super) fn new(inbox: InboxHandle) -> Self {
        Self { inbox, flows: Table::new(FLOWS_MAX), senders: Table::new(SENDERS_MAX) }
    }

    /// The last receiver for a virtual address.
    pub(super) fn flow(&mut self, to: SocketAddr) -> Option<Flow> {
        self.flows.get(&to).copied()
    }

    pub(super) fn set_flow(&mut self, to: SocketAddr, flow: Flow) {
        self.flows.set(to, flow);
    }

    /// Delivers a datagram from the task `from` to `to`; true if accepted.
    pub(super) fn take(
        &mut self,
        to: SocketAddr,
        (from, peer): (&Arc<Member>, SocketAddr),
        data: Bytes,
    ) -> bool {
        self.hand(peer, Sender::Task { member: Arc::downgrade(from), asked: to }, data)
    }

    /// Delivers another node's datagram; true if accepted.
    pub(super) fn take_from_remote(
        &mut self,
        peer: SocketAddr,
        (node, back): (Id<Node>, To),
        data: Bytes,
    ) -> bool {
        // As for a client of this node's published ports.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        peer.is_ipv4() == self.inbox.addr().is_ipv4()
            && self.hand(peer, Sender::Remote { node, back }, data)
    }

    fn hand(&mut self, peer: SocketAddr, sender: Sender, data: Bytes) -> bool {
        let asked = self.flows.find(|flow| flow.real == peer);
        let taken = self.inbox.offer(Datagram { data, peer: asked.unwrap_or(peer) });
        // A reply needs no reply path.
        if taken && asked.is_none() {
            self.senders.set(peer, sender);
        }
        taken
    }

    /// Delivers an external datagram; true if accepted.
    pub(super) fn take_from_client(
        &mut self,
        data: Bytes,
        addr: SocketAddr,
        entrance: &Arc<UdpSocket>,
    ) -> bool {
        // A dual-stack listener reports IPv4 clients as IPv4-mapped addresses.
        let peer = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        if peer.is_ipv4() != self.inbox.addr().is_ipv4() {
            return false;
        }
        let taken = self.inbox.offer(Datagram { data, peer });
        if taken {
            let entrance = Arc::downgrade(entrance);
            self.senders.set(peer, Sender::Client { entrance, addr });
        }
        taken
    }

    /// The reply path to a recent sender.
    pub(super) fn answer(&mut self, to: SocketAddr) -> Option<ReplyPath> {
        match self.senders.recent(&to, CLIENT_IDLE)? {
            Sender::Task { member, asked } => {
                Some(ReplyPath::Task { member: member.upgrade()?, asked: *asked })
            }
            Sender::Client { entrance, addr } => {
                Some(ReplyPath::Client { entrance: entrance.upgrade()?, addr: *addr })
            }
            Sender::Remote { node, back } => Some(ReplyPath::Remote { node: *node, back: *back }),
        }
    }
}

/// A bounded map that evicts the least recently used entries.
pub(crate) struct Table<K, V> {
    max: usize,
    entries: BTreeMap<K, (V, Instant)>,
}

impl<K: Ord + Clone, V> Table<K, V> {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, entries: BTreeMap::new() }
    }

    pub(crate) fn get(&mut self, key: &K) -> Option<&V> {
        self.recent(key, Duration::MAX)
    }

    /// The entry, if it was used within that time.
    pub(crate) fn recent(&mut self, key: &K, idle: Duration) -> Option<&V> {
        let (_, used) = self.entries.get(key)?;
        if used.elapsed() > idle {
            self.entries.remove(key);
            return None;
        }
        let (value, used) = self.entries.get_mut(key)?;
        *used = Instant::now();
        Some(value)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.entries.retain(|key, _| keep(key));
    }

    fn find(&self, is_it: impl Fn(&V) -> bool) -> Option<K> {
        let found = self.entries.iter().find(|(_, (value, _))| is_it(value));
        found.map(|(key, _)| key.clone())
    }

    pub(crate) fn set(&mut self, key: K, value: V) {
        if !self.entries.contains_key(&key) && self.entries.len() >= self.max {
            // Evict a quarter at once, to amortize the cost under a flood.
            let mut used: Vec<Instant> = self.entries.values().map(|(_, used)| *used).collect();
            let (_, cut, _) = used.select_nth_unstable(self.max / 4);
            let cut = *cut;
            self.entries.retain(|_, (_, used)| *used > cut);
        }
        self.entries.insert(key, (value, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_forgets_the_least_recently_used() {
        let mut table = Table::new(8);
        for key in 0..8 {
            table.set(key, key * 10);
        }
        assert_eq!(table.get(&0), Some(&0));
        for key in 8..1000 {
            table.set(key, key * 10);
            assert!(table.entries.len() <= 8);
            assert_eq!(table.get(&0), Some(&0), "it was used before {key} came");
        }
        assert_eq!(table.get(&999), Some(&9990));
        assert_eq!(table.get(&8), None);
        assert_eq!(table.recent(&999, Duration::ZERO), None, "long ago");
    }
}
