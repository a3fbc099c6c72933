//! How long nodes get to reconnect, and how long their connections may be silent.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, Node, SessionTiming};
use skep_manager_core::View;

use crate::storage::StoreReader;

/// Reconnections are spread so that managers get at most 500 per second.
const JITTER_PER_NODE: Duration = Duration::from_millis(2);

/// The time over which nodes spread their reconnections. It changes only when the swarm's size
/// doubles or halves, because every node must be told.
pub(super) fn jitter(view: &View) -> Duration {
    let nodes = view.nodes_len().next_power_of_two();
    JITTER_PER_NODE.saturating_mul(u32::try_from(nodes).unwrap_or(u32::MAX))
}

/// A response extension that marks a connection as carrying a node's heartbeats. The server can then
/// detect a dead connection without pings.
#[derive(Clone)]
pub struct Heartbeats {
    pub(crate) reader: Arc<StoreReader>,
    pub(crate) node: Id<Node>,
}

impl Heartbeats {
    /// How long the connection may go without such a response, at the node's current period.
    pub fn silence_max(&self) -> Duration {
        let view = self.reader.view();
        let period = view.heartbeat_period(self.node);
        SessionTiming::new(period).connection_silence_max().saturating_add(jitter(&view))
    }
}
