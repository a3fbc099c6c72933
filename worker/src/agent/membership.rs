//! What managers say of the node itself, in its session: what it is to be, and whom to trust.

use skep_api::{Node, NodeRole};
use skep_wire::{WireError, pb};

/// What the node is to its swarm.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Standing {
    /// No manager was reached yet.
    #[default]
    Unknown,
    /// A member.
    Member(Membership),
    /// None any more: a user removed it.
    Removed,
}

/// What a member is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// What its certificate is to say.
    pub role: NodeRole,
    /// Where managers are reached, `192.0.2.1:2377`.
    pub managers: Vec<String>,
    /// The roots to trust, X.509 DER. Empty from managers who say nothing of it.
    pub roots: Vec<Vec<u8>>,
    /// Whether it is to renew its certificate now.
    pub renew: bool,
}

/// How a node ends its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parting {
    /// It stops, and what it runs moves elsewhere at once.
    Stops,
    /// It is back in a moment, and keeps its tasks.
    Returns,
    /// It says nothing: there is nobody who stays to hear it.
    Silent,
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
