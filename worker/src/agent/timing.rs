//! The agent's timeouts and retry delays, which follow the node's heartbeat period.
//!
//! Heartbeats also detect a dead connection, at both ends, so an idle worker sends nothing else.

use std::time::Duration;

use skep_api::SessionTiming;
use skep_wire::pb;

/// The delay before the first retry. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The period to assume for a leader that announces none.
const PERIOD_DEFAULT: Duration = Duration::from_secs(1);
/// Opening a session includes a handshake, the wait for a leader and a commit.
const OPEN_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// Up to 20 s, which covers four retransmissions in a row.
const OPEN_TIMEOUT_STEPS_MAX: u32 = 4;
/// How long a reconnection normally takes, well within the two seconds that the leader allows.
const RECONNECT_TIME: Duration = Duration::from_millis(500);

/// The timing that the leader last announced. Zero until then.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Timing {
    pub(super) period: Duration,
    jitter: Duration,
}

impl From<&pb::SessionMessage> for Timing {
    fn from(message: &pb::SessionMessage) -> Self {
        Self {
            period: Duration::from_nanos(message.heartbeat_ns),
            jitter: Duration::from_nanos(message.reconnect_jitter_ns),
        }
    }
}

impl Timing {
    /// The timeouts that the leader derives from the same period.
    pub(super) fn session(self) -> SessionTiming {
        let period = Some(self.period).filter(|period| !period.is_zero());
        SessionTiming::new(period.unwrap_or(PERIOD_DEFAULT))
    }

    /// How long opening a session may take after `failures` failures. A lossy link needs more time,
    /// not more attempts.
    pub(super) fn open_timeout(self, failures: u32) -> Duration {
        let first = self.session().response_timeout().max(OPEN_TIMEOUT_MIN);
        first.max(OPEN_TIMEOUT_MIN * failures.min(OPEN_TIMEOUT_STEPS_MAX))
    }

    /// How long a heartbeat may go without a response before it takes a detour, on a connection whose
    /// last one took `round_trip`.
    pub(super) fn detour_after(self, round_trip: Duration) -> Duration {
        let timing = self.session();
        (round_trip * 2).clamp(timing.detour_after(), timing.response_timeout())
    }

    /// The same for a session that has ended. Nodes that lost it together first take turns to reconnect.
    pub(super) fn detour_after_end(self) -> Duration {
        self.session().detour_after().min(RECONNECT_TIME) + self.jitter
    }

    /// The longest delay between two retries, without jitter.
    pub(super) fn backoff_max(self) -> Duration {
        self.period.max(Duration::from_secs(2))
    }

    /// The delay after `failures` earlier failures. `random` is uniformly distributed. A leader
    /// allows for the jitter once, so retries add only as much of it as their backoff.
    pub(super) fn reconnect_delay(self, failures: u32, random: u32) -> Duration {
        let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures));
        let backoff = backoff.min(self.backoff_max());
        let jitter = if failures == 0 { self.jitter } else { self.jitter.min(backoff) };
        backoff + jitter.saturating_mul(random) / u32::MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_to_the_period_and_are_spread_over_the_jitter() {
        let delays = |timing: Timing, random| {
            [0, 1, 4, 5, 40].map(|failures| timing.reconnect_delay(failures, random).as_millis())
        };
        assert_eq!(delays(Timing::default(), u32::MAX), [100, 200, 1600, 2000, 2000]);
        let timing = Timing { period: Duration::from_secs(60), jitter: Duration::from_secs(3) };
        assert_eq!(delays(timing, 0), [100, 200, 1600, 3200, 60_000]);
        assert_eq!(delays(timing, u32::MAX / 3), [1100, 266, 2133, 4200, 61_000]);
    }
}
