//! The timeouts of a node's session, which the agent and the leader both derive from its heartbeat
//! period.
//!
//! Counted from the last heartbeat that arrived, at the default period of 1 s:
//!
//! | at the latest | what happens |
//! |---|---|
//! | 1.1 s | the agent sends the next heartbeat |
//! | 1.35 s | the leader starts to ping the node directly |
//! | 1.6 s | the agent repeats the heartbeat through other managers |
//! | 3 s | without any sign of life, the node is down |
//! | 5.1 s | the agent gives up the connection and moves its session |
//! | 7 s | the manager closes the connection |

use std::time::Duration;

/// The heartbeats that a node may miss, as in Swarm.
const BEATS_MISSED_MAX: u32 = 3;
/// The time for a TLS handshake with another manager and a heartbeat through it, on a busy machine.
const DETOUR_TIME: Duration = Duration::from_secs(1);
/// Shorter delays are ordinary scheduling noise.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// A response needs a few retransmissions on a lossy link, and a follower may wait for an election.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(4);
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// The timeouts for one heartbeat period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionTiming {
    /// The heartbeat period.
    pub period: Duration,
}

impl SessionTiming {
    /// The timeouts for `period`.
    pub const fn new(period: Duration) -> Self {
        Self { period }
    }

    /// How late a heartbeat may be before the leader pings its node.
    pub fn ping_after(self) -> Duration {
        (self.period / 4).clamp(DELAY_MIN, RESPONSE_TIMEOUT_MAX / 4)
    }

    /// How long the agent waits for a response before it repeats a heartbeat through other managers.
    pub fn detour_after(self) -> Duration {
        self.ping_after() * 2
    }

    /// How long the leader waits for a sign of life: three periods, unless a detour needs longer.
    pub fn silence_max(self) -> Duration {
        let detour = self.pause_max().saturating_add(self.detour_after() + DETOUR_TIME);
        self.period.saturating_mul(BEATS_MISSED_MAX).max(detour)
    }

    /// How long a new leader waits for the node.
    pub fn return_max(self) -> Duration {
        self.silence_max().saturating_mul(2)
    }

    /// How long the agent waits for a response before it gives up the connection.
    pub fn response_timeout(self) -> Duration {
        self.period.clamp(RESPONSE_TIMEOUT_MIN, RESPONSE_TIMEOUT_MAX)
    }

    /// How long a manager keeps a connection without heartbeats. The node's session, or its move to
    /// another connection, is over by then.
    pub fn connection_silence_max(self) -> Duration {
        let moved = self.silence_max().saturating_add(self.response_timeout());
        moved.max(self.period.saturating_mul(BEATS_MISSED_MAX + 1))
    }

    /// The longest pause between a response and the next heartbeat. The leader adds up to a tenth.
    fn pause_max(self) -> Duration {
        self.period.saturating_add(self.period / 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeouts_keep_their_order_at_every_period() {
        let longer = |period: &Duration| period.checked_add(*period / 50);
        let periods = std::iter::successors(Some(Duration::from_millis(10)), longer);
        // The longest period that the protocol can carry.
        for period in periods.take_while(|period| period.as_nanos() <= u64::MAX.into()) {
            let timing = SessionTiming::new(period);
            let sent = timing.pause_max();
            let detour_arrives = sent + timing.detour_after() + DETOUR_TIME;
            let session_moves = sent + timing.response_timeout() + DETOUR_TIME;
            assert!(timing.ping_after() < timing.detour_after(), "{period:?}");
            assert!(timing.detour_after() < timing.response_timeout(), "{period:?}");
            assert!(detour_arrives <= timing.silence_max(), "{period:?}");
            assert!(timing.silence_max() < timing.return_max(), "{period:?}");
            assert!(timing.silence_max() < timing.connection_silence_max(), "{period:?}");
            assert!(session_moves < timing.connection_silence_max(), "{period:?}");
        }
    }

    #[test]
    fn a_node_is_down_after_three_periods_unless_a_detour_needs_longer() {
        for (period, silence) in
            [(10, 1111), (100, 1210), (750, 2250), (1000, 3000), (60_000, 180_000)]
        {
            let timing = SessionTiming::new(Duration::from_millis(period));
            assert_eq!(timing.silence_max().as_millis(), silence, "{period} ms");
        }
    }
}
