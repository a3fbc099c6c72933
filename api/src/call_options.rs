//! Records that change how a released call is performed.

use serde::{Deserialize, Serialize};

use crate::Record;

/// With `CheckVolumeRemoval` and `RemoveNetwork`: a prune chose the resource, and no user has named it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruning {}

impl Record for Pruning {
    const KIND: &'static str = "pruning";
}

/// With `Export`: the volume may be an earlier copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnyCopy {}

impl Record for AnyCopy {
    const KIND: &'static str = "any-copy";
}

/// With `PutFile`: a message without data ends a complete file. To a server, a cancelled stream
/// looks like one that has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedEnd {}

impl Record for MarkedEnd {
    const KIND: &'static str = "marked-end";
}

/// With `Goodbye`: the node leaves the swarm, so no task waits for its restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaving {}

impl Record for Leaving {
    const KIND: &'static str = "leaving";
}

/// With the response to `Explain`: a task waits for a move of its volumes that is under way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovingVolumes {}

impl Record for MovingVolumes {
    const KIND: &'static str = "moving-volumes";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sent_form_of_the_options_is_stable() {
        let mut records = crate::Records::default();
        records.put(&MarkedEnd {});
        records.put(&Pruning {});
        assert_eq!(records.encode(), br#"{"marked-end":{},"pruning":{}}"#);
    }
}
