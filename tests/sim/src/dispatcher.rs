//! A leader's side of the sessions: liveness, assignments and reports (semantics part 8). A small
//! model of the manager's shell.
//!
//! | situation | outcome |
//! |---|---|
//! | a node opens a session | its old one ends; the node: READY |
//! | three heartbeats missed | the node: DOWN, its session ends |
//! | a manager becomes leader | nodes: UNKNOWN, DOWN unless they are back within six heartbeats |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Id, Node, NodeDescription,
    NodeState, Service, Task, TaskReport, Time,
};
use skep_manager_core::{
    Change, Object, RETURN_PERIODS, View, admit_resuming_report, assignments, diff,
};

use crate::agent::BEAT;
use crate::group::Ticket;
use crate::network::{Message, Session};

/// Sessions of one leader.
#[derive(Default)]
pub(crate) struct Dispatcher {
    peers: BTreeMap<Id<Node>, NodeSession>,
    /// Node objects to be written: tried until it succeeds.
    writes: BTreeMap<Id<Node>, NodeWrite>,
    /// A node write in flight.
    pub(crate) writing: Option<(Ticket, BTreeMap<Id<Node>, NodeWrite>)>,
    /// Each node's open requests to scale-to-zero services, with the report time.
    uses: BTreeMap<(Id<Service>, Id<Node>), (u64, Time)>,
    /// Reports that are being written, and their senders.
    pub(crate) reporting: BTreeMap<Ticket, (Id<Node>, Session)>,
}

#[derive(Default)]
struct NodeSession {
    session: Option<Open>,
    deadline: Option<Time>,
}

struct Open {
    id: Session,
    sent: Option<BTreeMap<AssignmentKey, AssignmentItem>>,
    sent_at: u64,
    messages: u64,
}

/// A pending node update.
#[derive(Debug, Clone)]
pub(crate) enum NodeWrite {
    Ready(Box<NodeDescription>),
    Down,
    Unknown,
}

impl Dispatcher {
    /// A manager becomes leader.
    pub(crate) fn begin(view: &View, now: Time) -> Self {
        let mut new = Self::default();
        for node in view.nodes().filter(|node| node.status.state != NodeState::Down) {
            let deadline = Some(now.after(BEAT * RETURN_PERIODS));
            new.peers.insert(node.id, NodeSession { session: None, deadline });
            new.writes.insert(node.id, NodeWrite::Unknown);
        }
        new
    }

    pub(crate) fn open(
        &mut self,
        view: &View,
        (node, session): (Id<Node>, Session),
        description: Box<NodeDescription>,
        now: Time,
    ) -> Option<()> {
        view.node(node)?;
        let peer = self.peers.entry(node).or_default();
        peer.session = Some(Open { id: session, sent: None, sent_at: 0, messages: 0 });
        peer.deadline = Some(now.after(BEAT * 3));
        self.writes.insert(node, NodeWrite::Ready(description));
        Some(())
    }

    /// Whether a session is alive; this extends it.
    pub(crate) fn beat(&mut self, node: Id<Node>, session: Session, now: Time) -> bool {
        let known = self.knows(node, session);
        if known && let Some(peer) = self.peers.get_mut(&node) {
            peer.deadline = Some(now.after(BEAT * 3));
        }
        known
    }

    pub(crate) fn knows(&self, node: Id<Node>, session: Session) -> bool {
        let open = self.peers.get(&node).and_then(|peer| peer.session.as_ref());
        open.is_some_and(|open| open.id == session)
    }

    /// Ends and returns the sessions of silent nodes.
    pub(crate) fn expire(&mut self, view: &View, now: Time) -> Vec<(Id<Node>, Session)> {
        let mut over = Vec::new();
        self.peers.retain(|node, peer| {
            let gone = view.node(*node).is_none();
            if gone || peer.deadline.is_some_and(|deadline| deadline <= now) {
                peer.deadline = None;
                over.extend(peer.session.take().map(|open| (*node, open.id)));
                self.writes.insert(*node, NodeWrite::Down);
            }
            !gone
        });
        over
    }

    /// Records a node's open requests to a service; returns the sum of all recent reports.
    pub(crate) fn used(&mut self, service: Id<Service>, by: (Id<Node>, u64), now: Time) -> u64 {
        self.uses.retain(|_, (_, sent)| now.since(*sent) < BEAT * 5);
        self.uses.insert((service, by.0), (by.1, now));
        let of_service = self.uses.iter().filter(|((other, _), _)| *other == service);
        of_service.map(|(_, (open, _))| open).sum()
    }

    /// Whether a new leader has yet to record which nodes must reconnect.
    pub(crate) fn begins(&self) -> bool {
        let tried = self.writing.iter().flat_map(|(_, tried)| tried.values());
        self.writes.values().chain(tried).any(|write| matches!(write, NodeWrite::Unknown))
    }

    /// Changes of node objects to be proposed now.
    pub(crate) fn node_changes(&mut self, view: &View) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut tried = BTreeMap::new();
        for (id, write) in std::mem::take(&mut self.writes) {
            let Some(stored) = view.node(id) else { continue };
            let mut node = stored.clone();
            node.status.state = match &write {
                NodeWrite::Ready(description) => {
                    node.description = (**description).clone();
                    NodeState::Ready
                }
                NodeWrite::Down => NodeState::Down,
                NodeWrite::Unknown => NodeState::Unknown,
            };
            if node != *stored || matches!(write, NodeWrite::Unknown) {
                changes.push(Change::Update(Object::Node(node)));
                tried.insert(id, write);
            }
        }
        self.writing = (!changes.is_empty()).then_some((0, tried));
        changes
    }

    /// Retries a failed node write, except for superseded updates.
    pub(crate) fn write_again(&mut self, tried: BTreeMap<Id<Node>, NodeWrite>) {
        for (node, write) in tried {
            self.writes.entry(node).or_insert(write);
        }
    }

    /// Unsent assignments, each with its session.
    pub(crate) fn news(&mut self, view: &View) -> Vec<(Id<Node>, Message)> {
        let mut news = Vec::new();
        for (node, peer) in &mut self.peers {
            let Some(open) = &mut peer.session else { continue };
            if open.sent.is_some() && open.sent_at == view.version() {
                continue;
            }
            open.sent_at = view.version();
            let items = assignments(view, *node);
            let message = match &open.sent {
                None => Assignments {
                    kind: AssignmentsKind::Complete,
                    set: items.values().cloned().collect(),
                    remove: Vec::new(),
                },
                Some(sent) => diff(sent, &items),
            };
            open.sent = Some(items);
            let is_complete = message.kind == AssignmentsKind::Complete;
            if is_complete || !message.set.is_empty() || !message.remove.is_empty() {
                let place = open.messages;
                open.messages += 1;
                news.push((*node, Message::Assign(open.id, place, Box::new(message))));
            }
        }
        news
    }

    /// Skips unobserved time.
    pub(crate) fn sleep(&mut self, by: std::time::Duration) {
        for peer in self.peers.values_mut() {
            peer.deadline = peer.deadline.map(|at| at.after(by));
        }
    }
}

/// The changes for a node's reports: only updates of its own tasks.
pub(crate) fn report_changes(
    view: &View,
    node: Id<Node>,
    reports: &[TaskReport],
    resuming: Option<BTreeSet<Id<Task>>>,
) -> Vec<Change> {
    let mut changes = Vec::from_iter(resuming.and_then(|it| admit_resuming_report(view, node, it)));
    for report in reports {
        let Some(task) = view.task(report.task).filter(|task| task.node == Some(node)) else {
            continue;
        };
        let mut status = report.status.clone();
        status.at = task.status.at;
        if status.state >= task.status.state && status != task.status {
            changes.push(Change::TaskStatus { task: task.id, status });
        }
    }
    changes
}
