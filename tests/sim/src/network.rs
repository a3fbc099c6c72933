//! The network between managers and nodes, with delay, loss, duplication and partitions.
//!
//! Messages of one session keep their order, as those of one connection do.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Assignments, Id, Node, NodeDescription, Service, Task, TaskReport, Time};

use crate::chance::Chance;
use crate::features::Faults;

/// A session of a node with a manager.
pub(crate) type Session = u64;

/// A recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Peer {
    Manager(usize),
    Node(Id<Node>),
}

/// Messages between managers and nodes.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// A node requests a session.
    Open(Id<Node>, Box<NodeDescription>),
    /// It has one.
    Opened(usize, Session),
    /// A node's heartbeat.
    Beat(Id<Node>, Session),
    /// It was heard.
    Heard(Session),
    /// The session is over.
    Over(Session),
    /// Assignments, with their sequence number in the session.
    Assign(Session, u64, Box<Assignments>),
    /// A node's task reports, and its resuming tasks if they have changed.
    Report(Id<Node>, Session, Vec<TaskReport>, Option<BTreeSet<Id<Task>>>),
    /// Its readiness for updates, which is acknowledged like a report.
    Readiness(Id<Node>, Session, skep_api::ReadinessReport),
    /// Open requests to scale-to-zero services.
    Use(Id<Node>, Session, Vec<(Id<Service>, u64)>),
    /// It is written.
    Reported(Session),
}

/// All messages in flight.
#[derive(Default)]
pub(crate) struct Network {
    messages: BTreeMap<(Time, u64), (Peer, Message)>,
    sent: u64,
    /// When the last message to a peer arrives.
    last: BTreeMap<Peer, Time>,
    cut: BTreeSet<Id<Node>>,
    /// Sessions whose connection broke: nothing passes any more, until both ends notice.
    broken: BTreeSet<Session>,
    /// When a message to or from a node was last lost.
    lost: BTreeMap<Id<Node>, Time>,
}

impl Message {
    /// The session that it belongs to.
    fn session(&self) -> Option<Session> {
        match self {
            Self::Open(..) => None,
            Self::Opened(_, session)
            | Self::Beat(_, session)
            | Self::Heard(session)
            | Self::Over(session)
            | Self::Assign(session, ..)
            | Self::Report(_, session, ..)
            | Self::Readiness(_, session, _)
            | Self::Use(_, session, _)
            | Self::Reported(session) => Some(*session),
        }
    }
}

impl Network {
    /// Sends a message to or from a node.
    pub(crate) fn send(
        &mut self,
        (now, node): (Time, Id<Node>),
        to: Peer,
        message: Message,
        faults: &Faults,
        chance: &mut Chance,
    ) {
        let session = message.session();
        let is_lost = self.cut.contains(&node) || chance.permille(faults.message_loss);
        if is_lost || session.is_some_and(|session| self.broken.contains(&session)) {
            self.broken.extend(session);
            self.lost.insert(node, now);
            return;
        }
        let copies = if chance.permille(faults.message_repeat) { 2 } else { 1 };
        for _ in 0..copies {
            let due = now.after(chance.millis(0, faults.delay_max_ms));
            let last = self.last.entry(to).or_default();
            *last = due.max(*last);
            self.sent += 1;
            self.messages.insert((*last, self.sent), (to, message.clone()));
        }
    }

    /// The next message that has arrived by `now`.
    pub(crate) fn receive(&mut self, now: Time) -> Option<(Peer, Message)> {
        let first = self.messages.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// Partitions a node, dropping messages in flight to it.
    pub(crate) fn cut(&mut self, node: Id<Node>) {
        self.cut.insert(node);
        let broken = &mut self.broken;
        self.messages.retain(|_, (to, message)| {
            let passes = *to != Peer::Node(node);
            if !passes {
                broken.extend(message.session());
            }
            passes
        });
    }

    /// Connects a node again.
    pub(crate) fn join(&mut self, node: Id<Node>) {
        self.cut.remove(&node);
    }

    /// Whether all of a node's messages since `then` arrived.
    pub(crate) fn is_whole_since(&self, node: Id<Node>, then: Time) -> bool {
        !self.is_cut(node) && self.lost.get(&node).is_none_or(|lost| *lost < then)
    }

    pub(crate) fn is_cut(&self, node: Id<Node>) -> bool {
        self.cut.contains(&node)
    }
}
