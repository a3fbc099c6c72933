//! The identity of a caller, as the transport authenticated it.

use std::sync::Arc;

use crate::{Cluster, Digest, Id, Node, NodeRole};

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A user with full access, admitted by the file mode of the node's socket or by a certificate
    /// from the client CA that the node is configured to trust.
    Local,
    /// A user who presented a token or client certificate with this SHA-256 digest. The managers'
    /// store holds their rights, if they have any.
    User(Digest),
    /// A node, identified by its certificate.
    Node(Peer),
    /// An unauthenticated client.
    Stranger,
}

/// The subject of a node's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// The node (the certificate's CN).
    pub node: Id<Node>,
    /// Its swarm (O).
    pub cluster: Id<Cluster>,
    /// Its role (OU).
    pub role: NodeRole,
}

/// The origin of a user's request as the receiving node saw it: an address, or a local user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remote(pub Arc<str>);
