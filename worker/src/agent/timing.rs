//! The agent's timeouts and retry delays, which follow the node's heartbeat period.

use std::time::Duration;

use skep_wire::pb;

/// The delay before the first retry. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// The timing that the leader last announced. Zero until then, and from earlier releases.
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
    /// How long a heartbeat's response may take. A new leader waits six periods for the node, which
    /// must give up a silent manager before then.
    pub(super) fn response_timeout(self) -> Duration {
        self.period.clamp(Duration::from_secs(4), Duration::from_secs(30))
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
