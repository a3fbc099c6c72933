//! Which stores move into or out of the group.
//!
//! | the store's services declare | on a node, it | in the group, it |
//! |---|---|---|
//! | `replicated: true`, at least one | moves into the group | stays |
//! | otherwise, `replicated: false` | stays | moves to the group's leader |
//! | nothing | moves if it was left waiting for a group | stays |

use skep_api::{Id, Node, StoreHome};

/// What is asked of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// It belongs in the group.
    Replicated,
    /// It belongs on one node.
    Single,
}

impl Wanted {
    /// The home that a store at `home` moves to, while `leader` serves the group.
    pub fn destination(self, home: StoreHome, leader: Id<Node>) -> Option<StoreHome> {
        match (self, home) {
            (Self::Replicated, StoreHome::Node(_)) => Some(StoreHome::Group),
            (Self::Single, StoreHome::Group) => Some(StoreHome::Node(leader)),
            _ => None,
        }
    }
}
