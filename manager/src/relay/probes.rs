//! Which nodes accept mesh connections from the leader.
//!
//! A node is probed when it first listens, when its address changes, and when another node fails to reach
//! it. Only failed probes are repeated: they do not arrive, so they cost a metered node nothing.

use std::time::{Duration, Instant};

use skep_api::PeerPlace;

/// Failures in a row before a node is reported. One may be a lost packet.
const FAILURES_MIN: u32 = 2;
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The probes of one node.
#[derive(Debug, Default)]
pub(super) struct Probes {
    last: Option<(PeerPlace, Instant)>,
    failures: u32,
    /// Another node failed to reach it since the last probe.
    pub(super) is_suspect: bool,
}

impl Probes {
    pub(super) fn is_due(&self, place: PeerPlace, now: Instant) -> bool {
        match (self.last.filter(|(probed, _)| *probed == place), self.failures) {
            (None, _) | (_, 1..FAILURES_MIN) => true,
            (_, 0) => self.is_suspect,
            (Some((_, at)), _) => now >= at + RETRY_AFTER,
        }
    }

    pub(super) fn record(&mut self, place: PeerPlace, accepted: bool, now: Instant) {
        let failures = if accepted { 0 } else { self.failures.saturating_add(1) };
        *self = Self { last: Some((place, now)), failures, is_suspect: false };
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.failures >= FAILURES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reachable_node_is_probed_again_only_for_a_reason() {
        let [here, moved] = [1, 2].map(|host| PeerPlace::At(([192, 0, 2, host], 7946).into()));
        let (mut probes, now) = (Probes::default(), Instant::now());
        assert!(probes.is_due(here, now));
        probes.record(here, true, now);
        assert!(!probes.is_due(here, now + RETRY_AFTER) && probes.is_due(moved, now));
        probes.is_suspect = true;
        for _ in 0..FAILURES_MIN {
            assert!(probes.is_due(here, now) && !probes.is_unreachable());
            probes.record(here, false, now);
        }
        assert!(probes.is_unreachable());
        assert!(!probes.is_due(here, now) && probes.is_due(here, now + RETRY_AFTER));
    }
}
