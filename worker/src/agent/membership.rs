//! The node's own membership, as managers send it in the session: its role and trust roots.

use skep_api::{Node, NodeRole};
use skep_wire::{WireError, pb};

/// The node's membership state in its swarm.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Standing {
    /// No manager has been reached yet.
    #[default]
    Unknown,
    /// A member.
    Member(Membership),
    /// A user removed the node from the swarm.
    Removed,
}

/// The settings that managers send to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The role that its certificate must have.
    pub role: NodeRole,
    /// The managers' addresses, such as `192.0.2.1:2377`.
    pub managers: Vec<String>,
    /// The roots to trust, X.509 DER.
    pub roots: Vec<Vec<u8>>,
    /// Whether the node must renew its certificate now.
    pub renew: bool,
}

/// How a node ends its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parting {
    /// The node stops, and its tasks are rescheduled at once.
    Stops,
    /// The node restarts shortly and keeps its tasks.
    Returns,
    /// The node sends no goodbye, because no manager remains to receive it.
    Silent,
}

/// Whether the managers want the node to be one of them, and their Raft group does not have it.
pub(super) fn awaits_seat(message: &pb::SessionMessage) -> bool {
    let node = message.node.clone().and_then(|node| Node::try_from(node).ok());
    node.is_some_and(|node| node.spec.role == NodeRole::Manager && node.seat.is_none())
}

impl TryFrom<pb::SessionMessage> for Membership {
    type Error = WireError;

    fn try_from(message: pb::SessionMessage) -> Result<Self, WireError> {
        let node = message.node.map(Node::try_from).transpose()?;
        Ok(Self {
            role: node.map_or(NodeRole::Worker, |node| node.role),
            managers: message.managers,
            roots: message.roots,
            renew: message.renew,
        })
    }
}
