//! A store's home in records and messages, which only have a field for a node ID.

use crate::{Id, Node, StoreHome, StoreRecord};

impl StoreHome {
    /// The home that a stored or received ID stands for.
    pub fn decode(id: Id<Node>) -> Self {
        if id == StoreRecord::GROUP { Self::Group } else { Self::Node(id) }
    }

    /// The ID that stands for this home in records and messages.
    pub fn encode(self) -> Id<Node> {
        self.node().unwrap_or(StoreRecord::GROUP)
    }
}

impl From<Id<Node>> for StoreHome {
    fn from(id: Id<Node>) -> Self {
        Self::decode(id)
    }
}

impl From<StoreHome> for Id<Node> {
    fn from(home: StoreHome) -> Self {
        home.encode()
    }
}

impl StoreRecord {
    /// The encoding of [`StoreHome::Group`]. No node has this ID.
    pub const GROUP: Id<Node> = Id::from_u128(1 << 64);

    /// The record of the data `id` at `home`.
    pub fn new(id: Id<Self>, home: StoreHome) -> Self {
        Self { id, home: home.encode() }
    }

    /// Where the data is.
    pub fn home(&self) -> StoreHome {
        StoreHome::decode(self.home)
    }

    /// Whether the group holds the store.
    pub fn is_replicated(&self) -> bool {
        self.home() == StoreHome::Group
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_is_stored_as_a_node_id() {
        for (home, stored) in [
            (StoreHome::Group, r#""0000000000003w5e11264sgsg""#),
            (StoreHome::Node(Id::from_u128(1)), r#""0000000000000000000000001""#),
        ] {
            assert_eq!(serde_json::to_string(&home).unwrap(), stored);
            assert_eq!(serde_json::from_str::<StoreHome>(stored).unwrap(), home);
            assert_eq!(StoreRecord::new(Id::from_u128(2), home).home(), home);
        }
    }
}
