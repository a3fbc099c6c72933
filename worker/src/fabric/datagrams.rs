//! A task's datagram sockets, as places that datagrams come to.
//!
//! There are no connections here, but there are answers: who sent to a virtual address sees the
//! answer come from there, whichever task took the datagram; and a task answers whoever sent it
//! something lately: another task, which managers may not have listed yet, or a client outside the
//! networks, through the published port that it asked at. This is remembered for each socket, in
//! tables that forget what was used least recently.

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

/// How many virtual addresses a socket sends to, before the least recent is chosen a task for anew.
const FLOWS_MAX: usize = 256;
/// How many others a socket can answer, before the least recent is forgotten.
const SENDERS_MAX: usize = 4096;
/// How long after its last datagram the sender can be answered: what Linux's connection tracking allows.
pub(crate) const CLIENT_IDLE: Duration = Duration::from_secs(120);

/// A datagram socket of a task.
pub(super) struct Port {
    pub(super) inbox: InboxHandle,
    flows: Table<SocketAddr, Flow>,
    senders: Table<SocketAddr, Sender>,
}

/// Who takes what this socket sends to a virtual address.
#[derive(Clone, Copy)]
pub(super) struct Flow {
    pub(super) task: Id<Task>,
    /// The task's own address.
    pub(super) real: SocketAddr,
}

/// Who sent a datagram.
#[derive(Clone)]
enum Sender {
    /// A task, to this address.
    Task { member: Weak<Member>, asked: SocketAddr },
    /// A client outside, at a published port, where it has this address.
    Client { entrance: Weak<UdpSocket>, addr: SocketAddr },
    /// A task or a client of another node, which is answered that way.
    Afar { node: Id<Node>, back: To },
}

/// How a datagram goes back to who sent one.
pub(super) enum Answer {
    Task { member: Arc<Member>, asked: SocketAddr },
    Client { entrance: Arc<UdpSocket>, addr: SocketAddr },
    Afar { node: Id<Node>, back: To },
}

impl Port {
    pub(super) fn new(inbox: InboxHandle) -> Self {
        Self { inbox, flows: Table::new(FLOWS_MAX), senders: Table::new(SENDERS_MAX) }
    }

    /// Who took what was sent to a virtual address last.
    pub(super) fn flow(&mut self, to: SocketAddr) -> Option<Flow> {
        self.flows.get(&to).copied()
    }

    pub(super) fn set_flow(&mut self, to: SocketAddr, flow: Flow) {
        self.flows.set(to, flow);
    }

    /// A datagram that the task `from` sent to `to`; says whether it was taken.
    pub(super) fn take(
        &mut self,
        to: SocketAddr,
        (from, peer): (&Arc<Member>, SocketAddr),
        data: Bytes,
    ) -> bool {
        self.hand(peer, Sender::Task { member: Arc::downgrade(from), asked: to }, data)
    }

    /// A datagram from another node; says whether it was taken.
    pub(super) fn take_from_afar(
        &mut self,
        peer: SocketAddr,
        (node, back): (Id<Node>, To),
        data: Bytes,
    ) -> bool {
        // As for a client of this node's published ports.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        peer.is_ipv4() == self.inbox.addr().is_ipv4()
            && self.hand(peer, Sender::Afar { node, back }, data)
    }

    fn hand(&mut self, peer: SocketAddr, sender: Sender, data: Bytes) -> bool {
        let asked = self.flows.find(|flow| flow.real == peer);
        let taken = self.inbox.offer(Datagram { data, peer: asked.unwrap_or(peer) });
        // An answer needs no way back of its own.
        if taken && asked.is_none() {
            self.senders.set(peer, sender);
        }
        taken
    }

    /// A datagram from outside; says whether it was taken.
    pub(super) fn take_from_client(
        &mut self,
        data: Bytes,
        addr: SocketAddr,
        entrance: &Arc<UdpSocket>,
    ) -> bool {
        // A client of an entrance for both families has its IPv4 address written as an IPv6 one.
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

    /// The way back to who sent something lately.
    pub(super) fn answer(&mut self, to: SocketAddr) -> Option<Answer> {
        match self.senders.recent(&to, CLIENT_IDLE)? {
            Sender::Task { member, asked } => {
                Some(Answer::Task { member: member.upgrade()?, asked: *asked })
            }
            Sender::Client { entrance, addr } => {
                Some(Answer::Client { entrance: entrance.upgrade()?, addr: *addr })
            }
            Sender::Afar { node, back } => Some(Answer::Afar { node: *node, back: *back }),
        }
    }
}

/// A map that has so many entries at most, and forgets the least recently used.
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
            // A quarter at once: a flood of new ones costs each of them little.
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
