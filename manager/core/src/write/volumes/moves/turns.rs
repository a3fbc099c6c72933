//! The order of the moves that the leader begins, so that a task is stopped only for its own copy.
//!
//! A node gives up its volumes in waves. The moves of a wave are checked together while their tasks run.
//! Small ones are then copied together, which keeps the leader's work linear. A large one has its two
//! nodes to itself. A move whose turn has not come returns to the queue, and keeps its measured size.

use skep_api::{Id, Node};

use crate::query::moves::active;
use crate::state::{Phase, View, VolumeMove};

/// The moves in one wave.
pub(crate) const WAVE_MOVES_MAX: usize = 64;
/// The size of the copies that may share a node: about a second on a slow link.
pub const SHARED_BYTES_MAX: u64 = 16 << 20;
/// The larger copies that run at once. They share the leader's link.
pub const LARGE_COPIES_MAX: usize = 4;

impl VolumeMove {
    /// Whether it may copy beside `others`. One that is not measured yet has to be checked first.
    pub(crate) fn has_turn<'a>(&self, others: impl Iterator<Item = &'a Self>) -> bool {
        let Some(own) = self.bytes else { return true };
        let (mut shared, mut large) = (None::<u64>, 0);
        for other in others {
            let bytes = other.bytes.unwrap_or(if other.awaits_check { 0 } else { u64::MAX });
            large += usize::from(bytes > SHARED_BYTES_MAX);
            if self.nodes().any(|node| other.nodes().any(|it| it == node)) {
                shared = Some(shared.unwrap_or(own).saturating_add(bytes));
            }
        }
        shared.is_none_or(|bytes| bytes <= SHARED_BYTES_MAX)
            && (own <= SHARED_BYTES_MAX || large < LARGE_COPIES_MAX)
    }

    /// The same move, waiting for its turn.
    pub(crate) fn queued(&self) -> Self {
        Self { to: None, awaits_check: false, is_queued: true, ..self.clone() }
    }
}

/// The moves that are being checked or copied.
pub(crate) fn under_way(view: &View) -> impl Iterator<Item = &VolumeMove> {
    active(view).filter(|it| {
        it.to.is_some_and(|to| to != it.from) && it.phase != Phase::Copied && !view.is_lost(it.from)
    })
}

/// The sources whose last wave has not ended.
pub(crate) fn busy_sources(view: &View) -> impl Iterator<Item = Id<Node>> {
    under_way(view).filter(|it| it.phase == Phase::Draining).map(|it| it.from)
}
